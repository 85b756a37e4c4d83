//! Checks that a child for which a send was refused is not cancelled with its caller, and that no other is spared that way.

use std::collections::BTreeSet;

use millpond_rules::id::Sequence;
use millpond_rules::job::{ChildState, JobAction, NewJob};
use millpond_rules::{Command, JobCommand, JobOutcome, Outcome};

use super::endings::{Ending, Fate};
use super::{Commit, World};
use crate::auditor::{Verdict, demand};
use crate::driver::Driver;
use crate::jobs::stored::Job;

impl Job {
    pub(super) fn is_shared(&self) -> bool {
        self.row.called_by().is_some_and(|caller| caller.is_shared)
    }
}

impl Commit<'_> {
    /// Returns whether a job that was cancelled in this commit was so without a request that names it.
    pub(super) fn cancels_with_call(&self, job: &Job) -> bool {
        let was_stopping = self.before.jobs.get(&job.order()).is_some_and(|job| job.row.stopping);
        !(was_stopping || self.requests(JobAction::Cancel, job) || self.requests(JobAction::Stop, job))
    }
}

/// The unfinished jobs that responses have named in the place of a sender's own, by order. The successor of such a job, or
/// of a debounced one, counts too.
#[derive(Default)]
pub(super) struct Senders(BTreeSet<Sequence>);

impl Senders {
    pub(super) fn check_commit(
        &mut self,
        commit: &Commit<'_>,
        endings: &[Ending<'_>],
        driver: &mut Driver,
    ) -> Verdict {
        for ending in endings {
            let is_needed = self.0.remove(&ending.job.order());
            let is_taken =
                is_needed && ending.is(ChildState::Cancelled) && commit.cancels_with_call(ending.job);
            demand!(!is_taken, "a call has cancelled the job that a sender got: {:?}", ending.job);
            if let Fate::Moved((queue, id)) | Fate::Superseded((queue, id)) = &ending.fate
                && (is_needed || ending.job.row.debounced)
            {
                let successor = commit.after.find(queue, *id).filter(|job| job.is_unfinished());
                self.0.extend(successor.map(Job::order));
            }
        }
        for job in commit.after.originals().filter(|job| job.is_shared()) {
            if commit.before.jobs.get(&job.order()).is_some_and(|was| !was.is_shared()) {
                let has_cause = matches!(commit.request, Some(Command::Job(JobCommand::Send(..))))
                    || endings.iter().any(|ending| ending.fate == Fate::Superseded(job.name()));
                demand!(has_cause, "no sender needs {job:?}");
                driver.note("shared children");
            }
        }
        Ok(())
    }
}

impl World {
    pub(super) fn send_job(&mut self, queue: Box<str>, job: NewJob) -> Verdict {
        let unfinished: Vec<_> =
            self.stored.originals().filter(|job| job.is_unfinished()).map(Job::order).collect();
        let outcome = self.send(Command::Job(JobCommand::Send(queue.clone(), vec![job])))?;
        let Outcome::Job(JobOutcome::Sent(sent)) = outcome else { return Ok(()) };
        let existing = sent[0].refusal.and_then(|refusal| self.stored.find(&queue, refusal.existing));
        let existing = existing.filter(|job| job.is_unfinished() && unfinished.contains(&job.order()));
        self.senders.0.extend(existing.map(Job::order));
        Ok(())
    }

    /// Sends a job with the ID or the keys of a child, and then often operates on its parent.
    pub(super) fn send_duplicate(&mut self, child: &Job) -> Verdict {
        let mut job = NewJob::default();
        job.data = Some(String::from_utf8_lossy(child.data()).into());
        job.key.clone_from(&child.row.key);
        job.dedup_key = child.row.dedup.as_ref().map(|dedup| dedup.key.clone());
        job.id = (job.dedup_key.is_none() && self.random.chance(700)).then_some(child.row.id);
        self.send_job(child.name().0, job)?;
        let parent =
            child.row.called_by().and_then(|caller| self.stored.find(&caller.queue, caller.id)).cloned();
        parent.filter(|_| self.random.chance(700)).map_or(Ok(()), |parent| self.operate_on(&parent))
    }
}
