//! Finds how jobs ended in a commit, without reading any call.
//!
//! A job can end and be queued again in one commit, so the evidence is its `on_complete` copy, or else that it is gone.

use millpond_rules::id::Sequence;
use millpond_rules::job::{ChildState, FailureReason, JobAction, JobId, JobState, Selection};
use millpond_rules::{Command, JobCommand};

use super::{Commit, ENDS, Name};
use crate::auditor::{Breach, demand};
use crate::jobs::stored::{Job, Stored};

/// A job's final state and its output.
pub(super) type End = (ChildState, Option<Box<str>>);

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Fate {
    Ended(End),
    /// A redrive has moved it while it was queued.
    Moved(Name),
    /// Another job with its key does its work.
    Superseded(Name),
}

#[derive(Debug)]
pub(super) struct Ending<'a> {
    pub(super) job: &'a Job,
    pub(super) fate: Fate,
    order: Sequence,
}

impl Ending<'_> {
    pub(super) fn is(&self, state: ChildState) -> bool {
        matches!(self.fate, Fate::Ended((ended_as, _)) if ended_as == state)
    }
}

fn child_state(state: JobState) -> ChildState {
    match state {
        JobState::Cancelled => ChildState::Cancelled,
        JobState::Completed => ChildState::Completed,
        JobState::Failed => ChildState::Failed,
        _ => ChildState::Pending,
    }
}

impl Stored {
    pub(super) fn end_of(&self, (queue, id): &Name) -> Option<End> {
        self.find(queue, *id).map(|job| (child_state(job.state()), self.text_of(job, "output")))
    }
}

impl Commit<'_> {
    /// Returns whether the client has asked for an action on a job.
    pub(super) fn requests(&self, action: JobAction, job: &Job) -> bool {
        let (queue, is_asked) = match self.request {
            Some(Command::DeleteQueue(delete)) => (&delete.name, action == JobAction::Delete),
            Some(Command::Job(JobCommand::Purge(queue, find))) => {
                (queue, action == JobAction::Delete && find.selection == Selection::Ids(vec![job.row.id]))
            }
            Some(Command::Job(JobCommand::Settle(queue, settle))) => {
                (queue, settle.action == action && settle.jobs[0].id == job.row.id)
            }
            _ => return false,
        };
        is_asked && **queue == *job.queue
    }
}

/// Returns the endings of a commit in their order.
pub(super) fn find<'a>(commit: &Commit<'a>) -> Result<Vec<Ending<'a>>, Breach> {
    let copies = commit.created().filter(|copy| *copy.queue == *ENDS);
    let mut endings: Vec<_> = copies.filter_map(|copy| reported_by(commit, copy)).collect();
    for job in commit.before.originals().filter(|job| job.is_unfinished()) {
        let has_finished = endings.iter().any(|ending| ending.job.order() == job.order());
        if !has_finished && !commit.after.jobs.contains_key(&job.order()) {
            endings.push(disappearance(commit, job)?);
        }
    }
    endings.sort_by_key(|ending| ending.order);
    Ok(endings)
}

fn reported_by<'a>(commit: &Commit<'a>, copy: &Job) -> Option<Ending<'a>> {
    let source = copy.row.source.as_ref()?;
    let output = commit.after.text_of(copy, "source");
    let fate = match output.as_deref().and_then(superseding_id) {
        Some(id) => Fate::Superseded((source.queue.clone(), id)),
        None => Fate::Ended((child_state(source.state?), output)),
    };
    // A new child can take the ID of a cancelled one in the commit that cancels it.
    let named = [commit.after, commit.before].map(|stored| stored.find(&source.queue, source.id));
    let job = named.into_iter().flatten().find(|job| job.order() < copy.order())?;
    Some(Ending { job, fate, order: copy.order() })
}

fn superseding_id(output: &str) -> Option<JobId> {
    let id = output.split_once(r#""existing_id":""#)?.1.split('"').next()?;
    u128::from_str_radix(&id.replace('-', ""), 16).ok().map(JobId)
}

fn disappearance<'a>(commit: &Commit<'a>, job: &'a Job) -> Result<Ending<'a>, Breach> {
    if let Some(Command::Job(JobCommand::Redrive(queue, redrive))) = commit.request
        && (queue.clone(), redrive.ids[0]) == job.name()
        && let Some(heir) = commit.created().find(|heir| heir.row.source.is_none())
    {
        return Ok(Ending { job, fate: Fate::Moved(heir.name()), order: heir.order() });
    }
    // Either is right for a job that is deleted as it expires.
    let is_reported_expired = commit.created().filter_map(|copy| copy.row.source.as_ref()).any(|source| {
        (source.queue.clone(), source.id) == job.name() && source.reason == Some(FailureReason::Expired)
    });
    let state = if commit.requests(JobAction::Delete, job) && !is_reported_expired {
        ChildState::Deleted
    } else {
        demand!(job.row.keep_until <= commit.after.now(), "a job is lost: {job:?}");
        let awaited = job.row.suspension(&job.delivery);
        let is_waiting = awaited.is_some_and(|call| call.deadline.is_none_or(|at| at > commit.after.now()));
        demand!(!is_waiting, "a job has expired while it waited: {job:?}");
        ChildState::Expired
    };
    Ok(Ending { job, fate: Fate::Ended((state, None)), order: Sequence::LAST })
}
