//! The outcome that each position of a call must have: the first end of its job, or of the job that took its place.

use std::collections::{BTreeMap, BTreeSet};

use millpond_rules::id::Sequence;
use millpond_rules::job::{ChildRow, ChildState, StepState};

use super::endings::{End, Ending, Fate};
use super::starts::Upload;
use super::{Commit, Name};
use crate::auditor::{Verdict, demand};
use crate::driver::Driver;
use crate::jobs::stored::{Job, Stored};

#[derive(Debug)]
pub(super) struct Child {
    pub(super) job: Name,
    /// The name with which the call created it, or `None` for an existing job.
    pub(super) created_as: Option<Name>,
    pub(super) end: Option<End>,
}

impl Child {
    /// Applies the endings of a commit, and returns whether it has ended now.
    pub(super) fn follow(&mut self, endings: &[Ending<'_>], driver: &mut Driver) -> bool {
        let was_pending = self.end.is_none();
        for ending in endings {
            match &ending.fate {
                _ if self.end.is_some() || ending.job.name() != self.job => {}
                Fate::Ended(end) => {
                    self.end = Some(end.clone());
                    driver.note(match end.0 {
                        ChildState::Deleted => "deleted children",
                        ChildState::Expired => "expired children",
                        _ => "finished children",
                    });
                }
                Fate::Moved(heir) => {
                    self.job = heir.clone();
                    driver.note("moved children");
                }
                Fate::Superseded(other) => {
                    self.job = other.clone();
                    self.created_as = None;
                    driver.note("superseded children");
                }
            }
        }
        was_pending && self.end.is_some()
    }

    pub(super) fn is_own(&self) -> bool {
        self.created_as.is_some()
    }

    pub(super) fn has(&self, outcome: &ChildRow) -> bool {
        let end = self.end.clone().unwrap_or_default();
        // Any number of calls can await an existing job, so they learn of its successor only with its output.
        let may_name_predecessor =
            !self.is_own() && matches!(end.0, ChildState::Pending | ChildState::Deleted);
        (outcome.state, outcome.output.clone()) == end
            && outcome.existing != self.is_own()
            && (may_name_predecessor || (outcome.queue.clone(), outcome.id) == self.job)
    }

    /// Returns whether background work may still owe its outcome, as after the deletion of a queue.
    pub(super) fn may_lag(&self, outcome: &ChildRow) -> bool {
        outcome.state == ChildState::Pending
            && (!self.is_own() || matches!(self.end, Some((ChildState::Deleted, _))))
    }
}

#[derive(PartialEq, Debug)]
enum Interest {
    AwaitedBy(Name),
    /// Its unfinished children are to be cancelled.
    Abandoned,
    /// They run on.
    Released,
}

#[derive(Debug)]
struct Call {
    interest: Interest,
    is_detached: bool,
    children: Vec<Child>,
}

impl Call {
    /// Applies what has become of its parent and its step.
    fn update_interest(&mut self, id: Sequence, stored: &Stored, endings: &[Ending<'_>]) {
        let Interest::AwaitedBy(parent) = &self.interest else { return };
        let mut parent = parent.clone();
        let mut has_completed = false;
        for ending in endings {
            match &ending.fate {
                _ if ending.job.name() != parent => {}
                Fate::Moved(heir) => parent = heir.clone(),
                _ => has_completed = ending.is(ChildState::Completed),
            }
        }
        let job = stored.find(&parent.0, parent.1);
        let call = job.and_then(|job| stored.calls_of(job).find(|(_, call)| call.id == id));
        self.interest = match call.map(|(step, _)| step.row.state) {
            Some(StepState::Pending) | None if has_completed => Interest::Released,
            Some(StepState::Pending) if job.is_some_and(Job::is_unfinished) => Interest::AwaitedBy(parent),
            _ if self.is_detached => Interest::Released,
            _ => Interest::Abandoned,
        };
    }
}

#[derive(Default)]
pub(super) struct Model {
    calls: BTreeMap<Sequence, Call>,
    /// The first names of the jobs on which other senders have depended, and that may so outlive their call.
    shared: BTreeSet<Name>,
    /// The first names of debounced jobs, which can have another sender's payload even after a redrive.
    debounced: BTreeSet<Name>,
}

impl Model {
    pub(super) fn check_commit(
        &mut self,
        commit: &Commit<'_>,
        endings: &[Ending<'_>],
        driver: &mut Driver,
    ) -> Verdict {
        let upload = Upload::in_commit(commit, endings)?;
        if let Some(upload) = &upload {
            let new = Call {
                interest: Interest::Released,
                is_detached: upload.request.detached,
                children: Vec::new(),
            };
            self.calls.entry(upload.call).or_insert(new);
        }

        let mut orphans = BTreeSet::new();
        let mut needed = BTreeSet::new();
        for (id, call) in &mut self.calls {
            let was_abandoned = call.interest == Interest::Abandoned;
            let (mut ended, mut borrowed) = (Vec::new(), Vec::new());
            for child in &mut call.children {
                if child.follow(endings, driver) {
                    let names = if child.is_own() { &mut ended } else { &mut borrowed };
                    names.push(child.job.clone());
                }
            }
            if let Some(upload) = upload.as_ref().filter(|upload| upload.call == *id) {
                call.interest = Interest::AwaitedBy(upload.parent.name());
                upload.start(&mut call.children, driver)?;
                let started = call.children[upload.positions.clone()].iter();
                ended.extend(started.filter(|child| child.is_own()).map(|child| child.job.clone()));
            }
            call.update_interest(*id, commit.after, endings);
            if was_abandoned || call.interest == Interest::Abandoned {
                orphans.extend(ended);
            } else {
                needed.extend(borrowed);
            }
        }
        for Ending { job, .. } in endings.iter().filter(|ending| ending.is(ChildState::Cancelled)) {
            if commit.cancels_with_call(job) {
                demand!(orphans.contains(&job.name()), "a job is cancelled without a cause: {job:?}");
                demand!(
                    !job.row.debounced && !needed.contains(&job.name()),
                    "a call has cancelled the work of others: {job:?}"
                );
                driver.note(if job.row.has_calls() { "cancelled subtrees" } else { "cancelled leaves" });
            }
        }
        self.note_shared(commit.after);
        upload.map_or(Ok(()), |upload| upload.check_keys(&self.ancestors(upload.parent, commit.after)))?;
        self.check_outcomes(commit.after, |child, outcome| child.has(outcome) || child.may_lag(outcome))
    }

    fn note_shared(&mut self, stored: &Stored) {
        self.debounced.extend(stored.originals().filter(|job| job.row.debounced).map(Job::first_name));
        for (id, call) in &self.calls {
            let pending = call.children.iter().filter(|child| child.end.is_none());
            let jobs = pending.filter_map(|child| stored.find(&child.job.0, child.job.1));
            let of_others =
                jobs.filter(|job| job.row.caller.as_ref().is_some_and(|caller| caller.call != *id));
            self.shared.extend(of_others.map(Job::first_name));
        }
    }

    fn interests_in(&self, job: Name) -> impl Iterator<Item = &Interest> {
        let awaits =
            move |call: &&Call| call.children.iter().any(|child| child.end.is_none() && child.job == job);
        self.calls.values().filter(awaits).map(|call| &call.interest)
    }

    /// Returns a job and all that wait for it, directly or through others.
    pub(super) fn ancestors<'a>(&self, job: &'a Job, stored: &'a Stored) -> Vec<&'a Job> {
        let mut found: Vec<&Job> = Vec::new();
        let mut unvisited = vec![job];
        while let Some(job) = unvisited.pop() {
            if found.iter().all(|other| other.name() != job.name()) {
                found.push(job);
                unvisited.extend(self.interests_in(job.name()).filter_map(|interest| match interest {
                    Interest::AwaitedBy((queue, id)) => stored.find(queue, *id),
                    _ => None,
                }));
            }
        }
        found
    }

    pub(super) fn check_idle(&self, stored: &Stored) -> Verdict {
        for call in self.calls.values().filter(|call| call.interest == Interest::Abandoned) {
            for child in call.children.iter().filter(|child| child.end.is_none()) {
                let Some(name) = &child.created_as else { continue };
                let is_wanted =
                    self.interests_in(child.job.clone()).any(|interest| *interest != Interest::Abandoned);
                demand!(
                    self.debounced.contains(name)
                        || stored.find(&child.job.0, child.job.1).is_some_and(Job::is_shared)
                        || self.shared.contains(name) && is_wanted,
                    "a child has outlived its call: {child:?}"
                );
            }
        }
        self.check_outcomes(stored, Child::has)
    }

    /// Checks the calls that are in the steps of a job or a dead letter.
    fn check_outcomes(&self, stored: &Stored, is_right: impl Fn(&Child, &ChildRow) -> bool) -> Verdict {
        for id in stored.calls_in_use() {
            let children = self.calls.get(&id).map_or(&[][..], |call| &call.children);
            let outcomes = stored.outcomes(id);
            demand!(children.len() == outcomes.len(), "call {id} has {outcomes:?} for {children:?}");
            for (child, outcome) in children.iter().zip(outcomes) {
                demand!(is_right(child, outcome), "call {id} has the outcome {outcome:?} for {child:?}");
            }
        }
        Ok(())
    }
}
