//! Checks that the commit in which a job fails, is cancelled or expires sends one job to its `on_failure` queue, and that
//! nothing else sends one.

use millpond_rules::job::{ChildState, FailureReason};

use super::Commit;
use super::endings::{Ending, Fate};
use crate::auditor::{Breach, Verdict, demand};
use crate::driver::Driver;
use crate::jobs::stored::Job;

pub(super) fn check(commit: &Commit<'_>, endings: &[Ending<'_>], driver: &mut Driver) -> Verdict {
    let is_for_failure = |copy: &&Job| copy.row.source.as_ref().is_some_and(|source| source.reason.is_some());
    let mut copies: Vec<_> = commit.created().filter(is_for_failure).collect();
    for Ending { job, fate, .. } in endings {
        let (reason, error, event) = match fate {
            Fate::Ended((ChildState::Cancelled, error)) => {
                (FailureReason::Cancelled, error, "cancellations sent")
            }
            Fate::Ended((ChildState::Expired, error)) => (FailureReason::Expired, error, "expiries sent"),
            Fate::Ended((ChildState::Failed, error)) => (FailureReason::Failed, error, "failures sent"),
            _ => continue,
        };
        let queue = job.row.settings.on_failure.as_deref();
        let Some(queue) = queue.filter(|queue| commit.after.queues.contains_key(*queue)) else { continue };
        let position = copies.iter().position(|copy| {
            let source = copy.row.source.as_ref().filter(|source| source.reason == Some(reason));
            *copy.queue == *queue
                && source.is_some_and(|source| (source.queue.clone(), source.id) == job.name())
        });
        let position =
            position.ok_or_else(|| Breach(format!("on_failure has missed {fate:?} of {job:?}")))?;
        let copy = copies.remove(position);
        demand!(commit.after.text_of(copy, "source") == *error, "the error {error:?} is not in {copy:?}");
        check_copy(commit, job, copy)?;
        driver.note(event);
    }
    demand!(copies.is_empty(), "no failure accounts for {copies:?}");
    Ok(())
}

fn check_copy(commit: &Commit<'_>, job: &Job, copy: &Job) -> Verdict {
    demand!(copy.is_unfinished(), "a job for on_failure was refused: {copy:?}");
    let task = job.row.settings.on_failure_task.as_ref().or(job.row.task.as_ref());
    demand!((copy.data(), copy.row.task.as_ref()) == (job.data(), task), "{copy:?} is no copy of {job:?}");
    let mut settings = commit.after.queues[&copy.queue].settings.clone();
    settings.dead_letter = None;
    settings.on_complete = None;
    settings.on_failure = None;
    demand!(copy.row.settings == settings, "a job for on_failure has the wrong settings: {copy:?}");
    Ok(())
}
