//! Checks that work gets done: with the clock stopped the server must become idle with nothing due, and once faults
//! stop every job must run and every row must eventually be deleted.

use std::time::Duration;

use millpond_rules::id::{QueueNumber, Sequence};
use millpond_rules::job::{Fetch, JobAction, JobQueueChange, JobState, Span};
use millpond_rules::queue::DeliveryState;
use millpond_rules::record::Record;
use millpond_rules::time::Timestamp;
use millpond_rules::{Command, JobCommand};

use super::World;
use super::stored::Job;
use super::workload::{PLAIN, QUEUES, delete_queue, settlement, target};
use crate::auditor::{Breach, Verdict, demand};
use crate::driver::Simulation;
use crate::invariants;

/// The number of rounds of fetching within which every job must have run.
const ROUNDS_MAX: u64 = 500;
/// Expiry is looked for once a second, so a job can outlast its retention by that long.
const EXPIRY_LAG: Duration = Duration::from_secs(2);

impl World {
    /// Runs the server with the clock stopped until it is idle. Transactions stay open.
    pub(super) fn rest(&mut self) -> Verdict {
        let now = self.run_until_idle()?;
        self.calls.retain(|_, call| !call.abandoned);
        self.check_idle(now)
    }

    fn check_idle(&self, now: Timestamp) -> Verdict {
        let stored = &self.stored;
        for (ticket, call) in &self.calls {
            if let Command::Job(JobCommand::Wait { queue, job: id, .. }) = &call.request {
                let job = stored.find(queue, *id);
                demand!(
                    job.is_some_and(|job| job.state() <= JobState::Active),
                    "#{ticket} waits for {job:?}"
                );
                continue;
            }
            let Some((queue, fetch)) = call.fetch().filter(|(_, fetch)| fetch.wait > Span::ZERO) else {
                return Err(Breach(format!("#{ticket} is never answered: {call:?}")));
            };
            let is_wanted = |job: &&Job| {
                job.row.group.is_none() && (fetch.min_priority, fetch.max_priority) == (i32::MIN, i32::MAX)
            };
            let job = stored.runnable(queue, now).filter(is_wanted).filter(|_| !fetch.ignore_start);
            demand!(job.is_none(), "#{ticket} keeps waiting although it can lease {job:?}");
        }
        demand!(stored.dump.external.is_empty(), "SQL commands are left: {:?}", stored.dump.external);
        let overdue = stored.dump.deliveries.iter().find(|row| {
            let is_timed = matches!(row.state, DeliveryState::Delayed | DeliveryState::Leased);
            is_timed && row.due_at <= now && stored.name_of(row.queue) != Some(PLAIN)
        });
        demand!(overdue.is_none(), "at {now:?}, timed work is left for {overdue:?}");
        let mut running = stored.schedules.values().filter(|row| row.paused_at.is_none());
        let late = running.find(|row| row.next_at.is_none_or(|next| next <= now));
        demand!(late.is_none(), "at {now:?}, a schedule has not fired: {late:?}");
        let deleted = stored.dump.records.iter().find(|record| matches!(record, Record::DeletedQueue(_)));
        demand!(deleted.is_none(), "the entries of a deleted queue are left: {deleted:?}");
        let busy = stored.queues.values().find(|row| {
            row.cancel_before.is_some()
                || !row.cancelled_batches.is_empty()
                || row.groups_counted_to < Sequence::LAST
        });
        demand!(busy.is_none(), "background work is left in {busy:?}");
        self.ledger.doomed.check_idle(stored)?;
        super::rates::check_idle(stored, now)
    }

    fn call(&mut self, requests: impl IntoIterator<Item = Command>) -> Verdict {
        requests.into_iter().for_each(|request| self.submit(request));
        self.rest()
    }

    /// Stops the faults, runs every job, lets retention end, and deletes the queues.
    pub(super) fn drain(&mut self) -> Verdict {
        self.stop_faults()?;
        std::mem::take(&mut self.transactions).into_iter().try_for_each(|open| self.end(open))?;
        self.rest()?;
        self.driver.clock.pass(Duration::from_secs(30));
        self.rest()?;
        demand!(self.calls.is_empty(), "fetches wait beyond their deadline: {:?}", self.calls);
        let now = self.driver.now();
        self.driver.clock.pass(EXPIRY_LAG);
        self.rest()?;
        let expired =
            self.stored.jobs.values().find(|job| job.lease().is_none() && job.delivery.expires_at <= now);
        demand!(expired.is_none(), "at {now:?}, an expired job is not deleted: {expired:?}");
        let schedules = self.stored.schedules.values();
        let mut requests: Vec<_> = schedules
            .map(|row| {
                Command::Job(JobCommand::DeleteSchedule {
                    queue: row.queue.clone(),
                    key: row.spec.key.clone(),
                })
            })
            .collect();
        requests.extend(QUEUES.map(|queue| Command::ResumeQueue { queue: queue.into() }));
        let mut unlimited = Box::<JobQueueChange>::default();
        (unlimited.rate_limit, unlimited.group_rate_limit) = (Some(None), Some(None));
        requests.extend(
            QUEUES.map(|queue| Command::Job(JobCommand::UpdateQueue(queue.into(), unlimited.clone()))),
        );
        self.call(requests)?;
        self.workload.group_limit = None;
        self.run_every_job()?;

        if self.driver.streams.faults.chance(500) {
            self.outlast_retention(|job| job.row.batch_place().is_none())?;
            // A final job's retention starts after its members have ended, and they are kept for it.
            self.outlast_retention(|_| true)?;
        }
        self.call(QUEUES.into_iter().chain([PLAIN]).map(|queue| delete_queue(queue, true)))?;
        let dump = self.driver.dump()?;
        let row = dump.deliveries.iter().find(|row| row.queue != QueueNumber::NONE);
        let left = (row, dump.records.first(), dump.claims.first());
        demand!(left == (None, None, None), "deleting the queues left {left:?}");
        invariants::check(&self.driver.open.environment, &dump, &self.driver.settings)
    }

    fn outlast_retention(&mut self, is_checked: fn(&Job) -> bool) -> Verdict {
        for _ in 0..3 {
            self.driver.clock.pass(Duration::from_secs(30 * 24 * 3600));
            self.rest()?;
        }
        let is_needed = |job: &Job| {
            let mut children = self.stored.related(job, "child");
            job.state() == JobState::Completed && children.any(|child| child.state() != JobState::Completed)
        };
        let mut jobs =
            self.stored.jobs.values().filter(|job| is_checked(job) && !self.stored.keeps_member(job));
        let is_deleted_later = |job: &Job| {
            let settings = &job.row.settings;
            let is_routine =
                job.state() == JobState::Completed || job.is_refused() || job.row.gave_way_to.is_some();
            let if_failed = settings.delete_failed_after.filter(|_| !is_routine);
            let batch = job.final_of().and_then(|id| self.stored.batches.get(&id));
            let keeps_failures = settings.delete_failed_after == Some(Span::ZERO)
                && batch.is_some_and(|batch| batch.counts().failed > 0);
            if_failed.unwrap_or(settings.delete_after) != Span::ZERO && !keeps_failures
        };
        let kept = jobs.find(|job| is_deleted_later(job) && !is_needed(job));
        demand!(kept.is_none(), "a job outlives its retention: {kept:?}");
        Ok(())
    }

    fn run_every_job(&mut self) -> Verdict {
        for _ in 0..ROUNDS_MAX {
            let now = self.driver.now();
            let queues: Vec<_> =
                QUEUES.into_iter().filter(|queue| self.stored.runnable(queue, now).is_some()).collect();
            if queues.is_empty() {
                return Ok(());
            }
            for queue in queues {
                let mut fetch = Fetch::default();
                fetch.max_jobs = 1_000;
                let leased_before = self.stored.queues.get(queue).map(|row| self.stored.counters(row.queue));
                self.call([Command::Job(JobCommand::Fetch(queue.into(), fetch))])?;
                let leased = self.stored.queues.get(queue).map(|row| self.stored.counters(row.queue));
                let job = self.stored.runnable(queue, now).filter(|_| leased == leased_before);
                demand!(job.is_none(), "a fetch did not lease {job:?}");
                let active =
                    self.stored.jobs.values().filter(|job| *job.queue == *queue && job.lease().is_some());
                let settle = settlement(JobAction::Complete, active.map(|job| target(job.row.id)).collect());
                self.call([Command::Job(JobCommand::Settle(queue.into(), settle))])?;
            }
            self.driver.clock.pass(Duration::from_secs(3));
            self.rest()?;
        }
        Err(Breach("jobs are still runnable after all rounds of fetching".to_owned()))
    }
}
