//! Application transactions that send, edit and settle jobs. They stay open past the ends of the leases that they
//! claim, and while the jobs that they edit start.

use std::collections::BTreeMap;

use millpond_rules::external::ExternalSend;
use millpond_rules::id::{MessageId, Sequence};
use millpond_rules::job::{ExternalJob, JobAction, JobState, JobStep};
use millpond_rules::{Command, JobCommand, LeaseKey};
use millpond_store::{AppTransactionError, MemoryAppTransaction};

use super::World;
use super::commands::{EVENTS, SCHEDULES};
use super::requests::Call;
use super::stored::Stored;
use super::workload::{settlement, target};
use crate::auditor::{Verdict, demand};

/// The most transactions that are open at once.
const OPEN_MAX: usize = 4;

pub(super) struct Transaction {
    app: MemoryAppTransaction,
    claimed: Vec<LeaseKey>,
    has_edit: bool,
}

impl Transaction {
    /// Checks that the server has not ended a claimed lease in a way that could deliver its job again.
    pub(super) fn check(&self, stored: &Stored) -> Verdict {
        for lease in &self.claimed {
            let job = stored.jobs.values().find(|job| job.delivery.sequence == lease.delivery);
            let is_safe =
                job.is_none_or(|job| job.lease() == Some(*lease) || job.state() == JobState::Completed);
            demand!(is_safe, "an open transaction holds {lease:?}, but the job is {job:?}");
        }
        Ok(())
    }
}

/// Checks at the response to a fetch or a send that it missed no earlier SQL commit. A response
/// waits for every change before it, so the commands that it saw have left the stored intake.
pub(super) fn check_read_your_writes(call: &Call, stored: &Stored) -> Verdict {
    let follows_sql = match &call.request {
        Command::Job(JobCommand::Commit(steps)) => steps.iter().any(|step| matches!(step, JobStep::Send(..))),
        Command::Job(
            JobCommand::Call(..)
            | JobCommand::Fetch(..)
            | JobCommand::Flow(..)
            | JobCommand::Publish { .. }
            | JobCommand::Send(..)
            | JobCommand::SendAfter { .. },
        ) => true,
        _ => false,
    };
    let missed = stored.dump.external.iter().find(|own| call.intake.contains(&own.id));
    demand!(!follows_sql || missed.is_none(), "a request missed the SQL command {missed:?}: {call:?}");
    Ok(())
}

impl World {
    /// Writes a command in a new or open transaction, and often commits it or rolls it back. Does nothing
    /// on SQLite, which accepts no commands from SQL.
    pub(super) fn use_sql(&mut self) -> Verdict {
        let index = self.driver.streams.ids.size(0, OPEN_MAX - 1);
        let mut open = if index < self.transactions.len() {
            self.transactions.swap_remove(index)
        } else {
            let Some(app) = self.driver.disk.begin_transaction() else { return Ok(()) };
            Transaction { app, claimed: Vec::new(), has_edit: false }
        };
        open.app.set_now(self.driver.now());
        let written = self.write(&mut open);
        self.driver.trace.note(|| format!("SQL: {written:?}, holding {:?}", open.claimed));
        if self.driver.streams.ids.chance(if open.claimed.is_empty() && !open.has_edit { 300 } else { 700 }) {
            self.transactions.push(open);
            return Ok(());
        }
        self.end(open)
    }

    pub(super) fn end(&mut self, open: Transaction) -> Verdict {
        if self.driver.streams.faults.chance(200) {
            self.driver.trace.note(|| "SQL: rollback".to_owned());
            return Ok(());
        }
        if !open.claimed.is_empty() {
            self.driver.note("SQL settlements");
        }
        let committed = open.app.commit();
        demand!(committed.is_ok(), "a transaction did not commit: {committed:?}");
        self.stored.dump.external = self.driver.dump()?.external;
        self.driver.trace.note(|| format!("SQL: commit; the intake is {:?}", self.stored.dump.external));
        Ok(())
    }

    fn write(&mut self, open: &mut Transaction) -> Result<(), AppTransactionError> {
        let (now, workload) = (self.driver.now(), &mut self.workload);
        let queue = workload.queue();
        match workload.random.below(22) {
            0 | 1 => open.app.job(ExternalJob::Send(queue, workload.jobs(now))),
            2 | 3 => open.app.job(ExternalJob::Flow(workload.flow(now))),
            4 => {
                let event = workload.one_of(&EVENTS).into();
                open.app.job(ExternalJob::Publish(event, Box::new(workload.published(now)), BTreeMap::new()))
            }
            5 => {
                let ids = workload.pick_ids(&self.stored, &queue, |job| job.state() <= JobState::Active);
                let settle = settlement(JobAction::Cancel, ids.into_iter().map(target).collect());
                open.app.job(ExternalJob::Settle(queue, settle))
            }
            6 => {
                let (message, content) =
                    (MessageId { sent_at: now, sequence: Sequence(0), nonce: 0 }, workload.message());
                let send =
                    ExternalSend { queue, partition: None, message, content, visible_at: None, key: None };
                // After a clock jump and a restart, `now` can be ahead of the server, which the invariants reject.
                open.app.set_now(self.stored.now());
                open.app.send(send).map(drop)
            }
            7 => open.app.allow_settle(&queue),
            8..14 => {
                let edit = workload.edit(&self.stored, now);
                open.has_edit |= edit.is_some();
                edit.map_or(Ok(()), |edit| open.app.job(edit))
            }
            19 | 20 if workload.has_tenants => {
                open.app.job(ExternalJob::Send(queue, workload.debounced_jobs(now)))
            }
            21 if self.stored.schedules.values().any(|row| row.queue == queue) => {
                open.app.job(ExternalJob::Unschedule(queue, workload.one_of(&SCHEDULES).0.into()))
            }
            _ => self.settle_held(open),
        }
    }

    fn settle_held(&mut self, open: &mut Transaction) -> Result<(), AppTransactionError> {
        use JobAction::{Complete, Delete, Fail};
        let Some(held) = self.workload.pick_held() else { return Ok(()) };
        let mut fenced = target(held.id);
        fenced.generation = Some(held.lease.generation);
        match self.workload.random.below(8) {
            0 => return open.app.extend(&held.queue, held.lease, std::time::Duration::from_secs(5)),
            1 => return open.app.cancel(&held.queue, held.lease.message),
            2 => open.app.complete(held.lease, None)?,
            _ => {
                let settle =
                    settlement(self.workload.one_of(&[Complete, Complete, Fail, Delete]), vec![fenced]);
                open.app.settle_job(held.lease, ExternalJob::Settle(held.queue, settle))?;
            }
        }
        open.claimed.push(LeaseKey { delivery: held.lease.delivery, generation: held.lease.generation });
        Ok(())
    }
}
