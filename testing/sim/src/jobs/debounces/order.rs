//! Checks that no debounced payload runs after a newer one of its key, whether by a retry or by a repeated send.

use std::collections::BTreeMap;
use std::time::Duration;

use millpond_rules::JobCommand;
use millpond_rules::id::QueueNumber;
use millpond_rules::job::{JobId, JobState, NewJob, Policy};
use millpond_rules::time::Timestamp;

use crate::auditor::{Verdict, demand};
use crate::driver::EventCounts;
use crate::jobs::history::Commit;
use crate::jobs::stored::{Job, Stored};
use crate::jobs::workload::Workload;

const MERGES_KEPT_FOR: Duration = Duration::from_secs(3600);

/// The debounced sends that a client may repeat.
#[derive(Default)]
pub(in crate::jobs) struct Repeats {
    sent: Vec<NewJob>,
    /// A merged send that a newer one has followed.
    overtaken: Option<JobCommand>,
}

impl Workload {
    pub(in crate::jobs) fn debounced_send(
        &mut self,
        mut queue: Box<str>,
        stored: &Stored,
        now: Timestamp,
    ) -> JobCommand {
        if let Some(repeat) = self.repeats.overtaken.take() {
            return repeat;
        }
        let mut jobs = self.debounced_jobs(now);
        jobs.iter_mut().for_each(|job| job.id = Some(self.fresh_id()));
        let merged =
            self.repeats.sent.iter().find_map(|send| Some((send.clone(), stored.merged_into(send)?)));
        if let Some((send, holder)) = merged {
            queue = (*holder.queue).into();
            jobs.iter_mut().for_each(|job| job.key.clone_from(&send.key));
            self.repeats =
                Repeats { sent: Vec::new(), overtaken: Some(JobCommand::Send(queue.clone(), vec![send])) };
        } else {
            self.repeats.sent.extend(jobs.last().cloned());
        }
        JobCommand::Send(queue, jobs)
    }
}

impl Stored {
    /// Returns the job that has the payload of a send, which has created none of its own.
    fn merged_into(&self, send: &NewJob) -> Option<&Job> {
        let id = send.id?;
        self.jobs.values().find(|job| job.has_payload_of(send) && job.row.root.is_none() && job.row.id != id)
    }

    /// Iterates over the other debounced jobs of a debounced job's key.
    fn debounced_beside<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = &'a Job> {
        self.sharing_key(job).filter(|other| other.row.debounced)
    }
}

/// When each send was merged into another's job.
#[derive(Clone, Default)]
pub(in crate::jobs) struct Merges(BTreeMap<(QueueNumber, JobId), Timestamp>);

impl Merges {
    pub(in crate::jobs) fn committed(&mut self, commit: &Commit<'_>, coverage: &mut EventCounts) -> Verdict {
        let Commit { before, after, causes } = commit;
        for (name, send) in causes.debounces() {
            let Some((queue, id)) = after.queues.get(name).zip(send.id) else { continue };
            let holds = |job: &&Job| job.has_payload_of(send) && job.row.root.is_none();
            let is_recent = |at: &Timestamp| after.now().since(*at) <= MERGES_KEPT_FOR;
            if before.jobs.values().any(|job| holds(&job)) {
                continue;
            }
            if self.0.get(&(queue.queue, id)).is_some_and(is_recent) {
                let holder = after.jobs.values().find(holds);
                demand!(holder.is_none(), "a repeated send brought its old payload back: {holder:?}");
                *coverage.entry("repeated debounces").or_default() += 1;
            } else if after.merged_into(send).is_some() {
                self.0.insert((queue.queue, id), before.now());
            }
        }
        Ok(())
    }
}

impl Commit<'_> {
    pub(in crate::jobs) fn check_debounce_order(&self, coverage: &mut EventCounts) -> Verdict {
        let is_unfinished = |job: &Job| job.state() <= JobState::Active;
        let is_ordered =
            |job: &&Job| job.row.debounced && job.policy != Policy::KeyStrictFifo && is_unfinished(job);
        for job in self.after.jobs.values().filter(is_ordered) {
            let others = || self.after.debounced_beside(job);
            let earlier = others().find(|other| other.order() < job.order() && is_unfinished(other));
            demand!(
                job.lease().is_none() || earlier.is_none(),
                "{earlier:?} can run after the newer {job:?}"
            );
            demand!(!job.row.behind || earlier.is_some(), "a debounced job waits for nothing: {job:?}");
            *coverage.entry("debounces behind another").or_default() += u64::from(job.row.behind);
            if self.before.jobs.get(&job.order()).is_some_and(|old| !is_unfinished(old)) {
                let newer = others().find(|other| {
                    other.order() > job.order()
                        && other.state() != JobState::Cancelled
                        && self.before.jobs.get(&other.order()) == Some(other)
                });
                demand!(newer.is_none(), "{job:?} was queued again despite the newer {newer:?}");
            }
        }
        Ok(())
    }

    /// Returns whether a debounced job may have given way to a newer one.
    pub(in crate::jobs) fn has_newer_debounce(&self, job: &Job) -> bool {
        let mut others = self.before.debounced_beside(job).chain(self.after.debounced_beside(job));
        job.row.debounced
            && job.policy != Policy::KeyStrictFifo
            && (others.any(|other| other.order() > job.order())
                || self.causes.debounces_of(&job.queue, job.row.key.as_deref()).next().is_some())
    }
}
