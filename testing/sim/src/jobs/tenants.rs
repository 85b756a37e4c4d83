//! Draws the requests that build backlogs of several groups, snooze jobs and debounce sends, and checks group lists.

use millpond_rules::id::{CommitSequence, Sequence};
use millpond_rules::job::{GroupCounts, JobAction, JobEntry, JobQueueRow, JobStep, JobValue, NewJob, Span};
use millpond_rules::record::Record;
use millpond_rules::time::Timestamp;
use millpond_rules::{ChangeSet, Command, JobCommand, JobOutcome};

use super::World;
use super::commands::{GROUPS, SENT};
use super::requests::Call;
use super::stored::Stored;
use super::workload::{Workload, settlement, target};
use crate::auditor::{Verdict, demand};
use crate::driver::Simulation;

impl Workload {
    pub(super) fn tenant_request(&mut self, stored: &Stored, now: Timestamp) -> JobCommand {
        let fair = stored.queues.iter().find(|(_, row)| row.fair).filter(|_| self.random.chance(700));
        let queue = fair.map_or_else(|| self.queue(), |(name, _)| (**name).into());
        match self.random.below(40) {
            0..4 => JobCommand::Send(queue, (0..4).map(|_| self.backlog_job()).collect()),
            4..11 => self.debounced_send(queue, stored, now),
            11..17 => self.snooze().unwrap_or_else(|| JobCommand::Fetch(queue, self.fetch())),
            17..24 => {
                let ids = self.pick_ids(stored, &queue, |job| job.lease().is_some());
                JobCommand::Settle(
                    queue,
                    settlement(JobAction::Complete, ids.into_iter().map(target).collect()),
                )
            }
            24 => JobCommand::Commit(vec![JobStep::CancelAll(queue)]),
            25 => JobCommand::GroupWaits { queue, groups: GROUPS.map(Box::from).into() },
            26..29 => JobCommand::ListGroups {
                queue,
                after: self.maybe(300, |own| own.group().id),
                limit: self.one_of(&[1, 10]),
            },
            _ => JobCommand::Fetch(queue, self.fetch()),
        }
    }

    fn backlog_job(&mut self) -> NewJob {
        let mut job = NewJob::default();
        (job.data, job.group) = (Some(self.text(SENT)), self.maybe(750, Self::group));
        job
    }

    fn snooze(&mut self) -> Option<JobCommand> {
        let held = self.pick_held()?;
        let mut target = target(held.id);
        (target.generation, target.delay) =
            (Some(held.lease.generation), Some(Span(self.one_of(&[0, 300, 3_000]))));
        Some(JobCommand::Settle(held.queue, settlement(JobAction::Release, vec![target])))
    }
}

/// Returns the counts in a group's entry. Version 0.3 stored only the number of active jobs.
pub(super) fn group_counts(value: &JobValue) -> GroupCounts {
    match value {
        JobValue::Count(active) => GroupCounts { active: *active, ..GroupCounts::default() },
        JobValue::Group(counts) => *counts,
        _ => GroupCounts::default(),
    }
}

/// Checks a list of groups, given that nothing was committed during its call.
pub(super) fn check_list(call: &Call, outcome: &JobOutcome, stored: &Stored) -> Verdict {
    let Command::Job(JobCommand::ListGroups { queue: name, after, limit }) = &call.request else {
        return Ok(());
    };
    let prefix = format!("{:08x}/active/", stored.queues[&**name].queue.0);
    let groups = stored.entries.iter().filter_map(|(key, value)| {
        let id = key.strip_prefix(&prefix).filter(|id| Some(*id) > after.as_deref())?;
        Some((id.into(), group_counts(value)))
    });
    let expected = JobOutcome::Groups(groups.take(*limit).collect());
    demand!(*outcome == expected, "{call:?} returned {outcome:?} instead of {expected:?}");
    Ok(())
}

impl World {
    /// Restarts an idle server on the group counts that version 0.3 would have stored.
    pub(super) fn restart_with_uncounted_groups(&mut self) -> Verdict {
        let dump = self.driver.dump()?;
        let commit = CommitSequence(dump.commit.0 + 1);
        let mut changes = ChangeSet { commit, environment: dump.environment, ..ChangeSet::default() };
        for record in &dump.records {
            match record {
                Record::Job(JobEntry { value: JobValue::Group(GroupCounts { active: 0, .. }), .. }) => {
                    changes.records_removed.push(record.key());
                }
                Record::Job(JobEntry { key, value: JobValue::Group(counts) }) => {
                    let entry = JobEntry { key: key.clone(), value: JobValue::Count(counts.active) };
                    changes.records_put.push(Record::Job(entry));
                }
                Record::JobQueue(row) => {
                    let mut row = JobQueueRow::clone(row);
                    row.groups_counted_to = Sequence(0);
                    changes.records_put.push(Record::JobQueue(row.into()));
                }
                _ => {}
            }
        }
        self.driver.note("restarts with uncounted groups");
        self.driver.open.io.commit(changes);
        self.driver.open.io.write();
        self.crash()
    }
}
