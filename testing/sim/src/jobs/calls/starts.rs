//! Checks the children that a request of a call starts. Each is created once, and a reopened call creates one again only
//! if it is gone.

use std::ops::Range;

use millpond_rules::id::Sequence;
use millpond_rules::job::{ChildRow, ChildState, NewCall, NewJob, Policy};
use millpond_rules::{Command, JobCommand};

use super::Commit;
use super::endings::{Ending, Fate};
use super::model::Child;
use crate::auditor::{Breach, Verdict, demand};
use crate::driver::Driver;
use crate::jobs::stored::{Job, Stored};

/// A request that has opened a call or started some of its positions.
pub(super) struct Upload<'a> {
    commit: &'a Commit<'a>,
    endings: &'a [Ending<'a>],
    pub(super) request: &'a NewCall,
    pub(super) parent: &'a Job,
    pub(super) call: Sequence,
    pub(super) positions: Range<usize>,
}

impl<'a> Upload<'a> {
    /// Returns the upload of a commit, and checks that the request has created or retried no other job.
    pub(super) fn in_commit(
        commit: &'a Commit<'a>,
        endings: &'a [Ending<'a>],
    ) -> Result<Option<Self>, Breach> {
        let Some(Command::Job(JobCommand::Call(queue, request))) = commit.request else { return Ok(None) };
        let upload = Self::find(commit, endings, queue, request);
        let mut started = Vec::new();
        if let Some(upload) = &upload {
            let lease = commit.before.find(queue, request.id).and_then(Job::lease);
            demand!(
                lease.is_some_and(|lease| lease.generation == request.generation),
                "{request:?} is stale"
            );
            started.extend(upload.outcomes().filter(|outcome| !outcome.existing).map(|outcome| outcome.id));
        }
        for job in commit.after.originals().filter(|job| job.is_unfinished()) {
            let was_unfinished = commit.before.jobs.get(&job.order()).is_some_and(Job::is_unfinished);
            demand!(
                was_unfinished || started.contains(&job.row.id),
                "a call has queued an extra job: {job:?}"
            );
        }
        Ok(upload)
    }

    fn find(
        commit: &'a Commit<'a>,
        endings: &'a [Ending<'a>],
        queue: &str,
        request: &'a NewCall,
    ) -> Option<Self> {
        let parent = commit.after.find(queue, request.id)?;
        let step_in =
            |stored: &Stored| stored.calls_of(parent).find(|(step, _)| step.row.name == request.name);
        let (step, call) = step_in(commit.after)?;
        let continued = step_in(commit.before).filter(|(old, _)| {
            !old.row.superseded || step.row.superseded && step.row.started_at == old.row.started_at
        });
        let positions = continued.as_ref().map_or(0, |(_, old)| old.started as usize)..call.started as usize;
        let has_effect = continued.is_none() || !positions.is_empty();
        has_effect.then_some(Self { commit, endings, request, parent, call: call.id, positions })
    }

    fn outcomes(&self) -> impl Iterator<Item = &'a ChildRow> {
        self.commit.after.outcomes(self.call).into_iter().take(self.positions.end).skip(self.positions.start)
    }

    fn sent_at(&self, index: usize) -> &(Box<str>, NewJob) {
        &self.request.jobs[index - self.request.offset as usize]
    }

    fn is_child_at(&self, job: &Job, index: usize) -> bool {
        job.row
            .caller
            .as_ref()
            .is_some_and(|caller| (caller.call, caller.index as usize) == (self.call, index))
    }

    /// Adds the new children to a call's, and replaces those that it starts again.
    pub(super) fn start(&self, children: &mut Vec<Child>, driver: &mut Driver) -> Verdict {
        let earlier = self.commit.before.outcomes(self.call);
        for (index, outcome) in self.positions.clone().zip(self.outcomes()) {
            let Some(old) = children.get_mut(index) else {
                children.push(self.child(index, outcome, None, driver)?);
                continue;
            };
            // Its end can have reached the call after this request.
            let stayed_pending = earlier[index].state == ChildState::Pending
                && (old.has(outcome) || old.may_lag(outcome) && earlier[index] == outcome);
            if stayed_pending || matches!(old.end, None | Some((ChildState::Completed, _))) {
                driver.note("kept outcomes");
            } else {
                *old = self.child(index, outcome, Some(old), driver)?;
            }
        }
        Ok(())
    }

    /// Checks the job that the server has chosen for a position.
    fn child(
        &self,
        index: usize,
        outcome: &ChildRow,
        old: Option<&Child>,
        driver: &mut Driver,
    ) -> Result<Child, Breach> {
        let Commit { before, after, .. } = self.commit;
        let name = (outcome.queue.clone(), outcome.id);
        let job =
            self.commit.find(&name).ok_or_else(|| Breach(format!("a call awaits no job: {outcome:?}")))?;
        if outcome.existing {
            demand!(job.can_conflict(), "a call awaits a job that has no key: {job:?}");
            let new = &self.sent_at(index).1;
            let has_key = new.id.is_some() || new.key.is_some() || new.dedup_key.is_some();
            let has_same_input = Some(job.data()) == new.data.as_deref().map(str::as_bytes);
            demand!(has_key || has_same_input, "a call awaits {job:?} in the place of {new:?}");
            driver.note("existing children");
        } else if before.jobs.contains_key(&job.order()) {
            demand!(old.is_some() && self.is_child_at(job, index), "a call has taken over {job:?}");
            driver.note(if job.row.sent_as.is_some() { "awaited heirs" } else { "retried children" });
        } else {
            self.check_created(index, job)?;
            if job.row.waits_for_key {
                driver.note("children that wait for the empty key");
            }
            old.map_or(Ok(()), |old| self.check_gone(index, old))?;
            driver.note(if old.is_some() { "children sent again" } else { "children" });
        }
        let mut child =
            Child { job: name, created_as: (!outcome.existing).then(|| job.first_name()), end: None };
        if outcome.state != ChildState::Pending {
            let end = (outcome.state, outcome.output.clone());
            let is_reported = |ending: &Ending<'_>| {
                ending.job.name() == child.job && ending.fate == Fate::Ended(end.clone())
            };
            let is_stored =
                [before, after].iter().any(|stored| stored.end_of(&child.job).as_ref() == Some(&end));
            let may_stand = outcome.existing || outcome.state == ChildState::Completed;
            demand!(
                is_stored && may_stand || self.endings.iter().any(is_reported),
                "{outcome:?} is not that of {job:?}"
            );
            child.end = Some(end);
        } else if !after.jobs.get(&job.order()).is_some_and(Job::is_unfinished) {
            let has_ended = child.follow(self.endings, driver);
            demand!(has_ended || child.job != job.name(), "a call waits for a finished job: {job:?}");
        }
        Ok(child)
    }

    fn check_created(&self, index: usize, job: &Job) -> Verdict {
        let (queue, new) = self.sent_at(index);
        let parent = &self.parent.row;
        let is_linked = job.row.caller.as_ref().is_some_and(|caller| {
            (caller.id, &caller.name, caller.depth)
                == (parent.id, &self.request.name, self.parent.depth() + 1)
        });
        let is_as_sent = Some(job.data()) == new.data.as_deref().map(str::as_bytes)
            && job.row.group.as_ref() == new.group.as_ref().or(parent.group.as_ref());
        demand!(
            is_linked && *job.queue == **queue && (is_as_sent || job.row.debounced),
            "{job:?} is not the child {new:?} of {parent:?}"
        );
        Ok(())
    }

    fn check_gone(&self, index: usize, old: &Child) -> Verdict {
        let survivor = self.commit.before.originals().find(|job| {
            Some(job.first_name()) == old.created_as
                && self.is_child_at(job, index)
                && job.row.redriven_as().is_none()
                && job.delivery.expires_at > self.commit.after.now()
        });
        demand!(survivor.is_none(), "a child is created again beside {survivor:?}");
        Ok(())
    }

    /// Checks that no child that it has queued or found needs the key of a job that waits for it.
    pub(super) fn check_keys(&self, ancestors: &[&Job]) -> Verdict {
        let earlier = self.commit.before.outcomes(self.call);
        let started = self
            .outcomes()
            .filter(|outcome| outcome.state == ChildState::Pending && !earlier.contains(outcome));
        for child in started.filter_map(|outcome| self.commit.after.find(&outcome.queue, outcome.id)) {
            let holder = ancestors.iter().filter(|job| job.queue == child.queue).find(|job| {
                let takes_turns = job.policy == Policy::KeyStrictFifo
                    || job.policy == Policy::Singleton && job.row.key.is_some()
                    || job.row.debounced && child.row.behind
                    || child.row.waits_for_key;
                job.row.id == child.row.id || takes_turns && job.row.key == child.row.key
            });
            demand!(holder.is_none(), "a deadlock: {holder:?} waits for {child:?}");
        }
        Ok(())
    }
}
