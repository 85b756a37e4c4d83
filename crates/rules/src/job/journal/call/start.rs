//! Opens a call and sends its children. A position is sent once for each time that the call is opened.

use std::borrow::Cow;
use std::sync::Arc;

use super::{CallPhase, CallProgress, CallRow, Caller, ChildRow, ChildState};
use crate::apply::{RuleResult, Stop};
use crate::id::{LeaseGeneration, Sequence};
use crate::job::journal::index::Wanted;
use crate::job::journal::store::refusal;
use crate::job::journal::{Place, SentAs, StepKind, StepRow, StepStored, StepView, Workflow};
use crate::job::limits::{CALL_CHILDREN_MAX, CALL_DEPTH_MAX, JOBS_MAX, SPAN_MAX};
use crate::job::request::check::check_span;
use crate::job::settle::end::End;
use crate::job::transaction::{Job, Transaction};
use crate::job::{
    JobAction, JobId, JobOutcome, JobQueueRow, JobState, JobTarget, NewJob, Refusal, RefusalReason, Span,
};
use crate::outcome::Rejection;
use crate::planted;
use crate::queue::create::check_range;

/// Arguments of [`crate::JobCommand::Call`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NewCall {
    /// The parent.
    pub id: JobId,
    /// Its lease.
    pub generation: LeaseGeneration,
    /// The call's name.
    pub name: Box<str>,
    /// Which use of that name it is, from 1.
    pub occurrence: u32,
    /// The number of its children.
    pub total: u32,
    /// The position of the first of `jobs`.
    pub offset: u32,
    /// Up to 1,000 children, each with its queue.
    pub jobs: Vec<(Box<str>, NewJob)>,
    /// How long the call waits. Default: no limit.
    pub timeout: Option<Span>,
    /// Whether its children are never cancelled.
    pub detached: bool,
    /// JSON that only workers interpret. It is stored when the call is opened.
    pub replay: Option<Arc<str>>,
    /// See [`crate::job::NewStep::workflow`].
    pub workflow: Option<Workflow>,
    /// See [`StepRow::started_after`].
    pub started_after: Option<u32>,
}

/// A value, or the reason why the call can never be made.
type OrRefusal<T> = Result<T, String>;

/// The outcome with which a position starts, and its job if that could close a cycle of waiting jobs.
struct Start {
    outcome: ChildRow,
    suspect: Option<Job>,
}

impl From<ChildRow> for Start {
    fn from(outcome: ChildRow) -> Self {
        Self { outcome, suspect: None }
    }
}

impl Job {
    fn depth(&self) -> u32 {
        self.row.called_by().map_or(0, |caller| caller.depth)
    }
}

impl NewCall {
    fn check(&self) -> Result<(), Rejection> {
        self.workflow.iter().try_for_each(Workflow::check)?;
        check_range("offset", self.offset, 0, self.total)?;
        check_range("jobs", self.jobs.len(), 0, JOBS_MAX.min((self.total - self.offset) as usize))?;
        check_span("timeout", self.timeout, Span::ZERO, SPAN_MAX)
    }

    /// Returns whether several of its children in a queue may lack a key. Those of its other requests are unknown.
    fn may_repeat_empty_key(&self, queue: &str) -> bool {
        let keyless = self.jobs.iter().filter(|(name, job)| **name == *queue && job.key.is_none());
        self.jobs.len() < self.total as usize || keyless.count() > 1
    }

    fn limit_passed(&self, parent: &Job, stored: Option<&CallProgress>) -> Option<String> {
        let total = self.total;
        let depth = parent.depth() + 1;
        if total > CALL_CHILDREN_MAX {
            Some(format!("it has {total} children, limit {CALL_CHILDREN_MAX}"))
        } else if depth > CALL_DEPTH_MAX {
            Some(format!("its depth would be {depth}, limit {CALL_DEPTH_MAX}"))
        } else {
            let other = stored.filter(|stored| stored.total != total)?;
            Some(format!("it has {total} children, but had {} in an earlier run", other.total))
        }
    }
}

impl Transaction<'_> {
    pub(in crate::job) fn call(&mut self, name: &str, new: &NewCall) -> RuleResult<JobOutcome> {
        let queue = self.core.job_queue(name)?;
        new.check()?;
        let target = JobTarget { id: new.id, generation: Some(new.generation), ..JobTarget::default() };
        let Some(parent) = self.target(queue, &target)? else {
            return Ok(JobOutcome::Called(StepStored::Stale));
        };
        Ok(JobOutcome::Called(self.store_call(&parent, new)?.unwrap_or_else(|reason| {
            self.discard_writes();
            StepStored::Refused(format!("call {:?} cannot be made: {reason}", new.name))
        })))
    }

    fn store_call(&mut self, parent: &Job, new: &NewCall) -> RuleResult<OrRefusal<StepStored>> {
        let wanted = [Some(Wanted::Occurrence(StepKind::Call, new.occurrence))];
        let mut steps = self.candidate_steps(parent, &new.name, &wanted)?.into_iter();
        self.check_no_damage(parent)?;
        let stored = steps
            .find(|step| step.row.is(StepKind::Call, &new.name) && step.row.occurrence == new.occurrence);
        let progress = stored.as_ref().and_then(|step| step.row.call.as_deref());
        let refusal = parent.workflow_refusal(new.workflow.as_ref());
        if let Some(reason) = refusal.or_else(|| new.limit_passed(parent, progress)) {
            return Ok(Err(reason));
        }
        let has_more = progress.is_some_and(|call| call.started < new.offset + new.jobs.len() as u32)
            || planted!(ChildCreatedTwice);
        let step = match stored {
            Some(step) if step.row.is_pending() && has_more => step,
            Some(step) if !step.row.superseded || new.offset > 0 => return self.found(parent, step).map(Ok),
            old => match self.open_call(parent, new, old.as_ref())? {
                Ok(step) => step,
                Err(reason) => return Ok(Err(reason)),
            },
        };
        if self.core.space_exhausted {
            return Err(Rejection::StorageFull.into());
        }
        let progress = step.row.call.as_deref().expect("a call's step has its progress");
        if let Err(reason) = self.start_children(parent, new, progress)? {
            return Ok(Err(reason));
        }
        if !self.writes.messages.is_empty() {
            self.check_quotas()?;
        }
        self.write_calls()?;
        let step = self.steps_at(&Place::own(parent), step.number..step.number + 1)?.pop().unwrap_or(step);
        let saved = self.load(&parent.queue, parent.reference())?;
        let retry_limit = saved.and_then(|parent| parent.limit_renewed_by(&step.row));
        Ok(Ok(StepStored::Stored(self.with_result(parent, step)?, retry_limit)))
    }

    /// Stores the step of a new call, or makes a superseded one pending again.
    fn open_call(
        &mut self,
        parent: &Job,
        new: &NewCall,
        old: Option<&StepView>,
    ) -> RuleResult<OrRefusal<StepView>> {
        let earlier = old.and_then(|step| step.row.call.as_ref());
        let mut call = match earlier.map_or(Ok(None), |call| self.stored_call(call.id))? {
            Some(call) => Arc::unwrap_or_clone(call),
            None => CallRow {
                progress: CallProgress {
                    id: self.allocate_sequence(),
                    total: new.total,
                    ..CallProgress::default()
                },
                holders: 1,
                ..CallRow::default()
            },
        };
        call.parent = (parent.queue.queue, parent.row.id);
        call.phase = CallPhase::Open;
        call.deadline = new.timeout.map(|span| self.core.jump.end(self.now, span.duration()));
        call.progress.started = 0;
        call.progress.detached = new.detached;
        let mut row = StepRow {
            kind: StepKind::Call,
            name: new.name.clone(),
            occurrence: new.occurrence,
            order: Some(0),
            started_after: new.started_after,
            started_at: self.now,
            deadline: call.deadline,
            call: Some(Box::new(call.progress.clone())),
            ..StepRow::default()
        };
        let long_replay = row.set_replay(new.replay.as_ref());
        if let Some(reason) = refusal(parent, &row, old.map(|step| &*step.row)) {
            return Ok(Err(reason));
        }
        let mut next = parent.clone();
        let step = if let Some(old) = old.filter(|step| !step.row.is_discarded) {
            let step = StepView { row: row.into(), long_replay, ..old.clone() };
            self.rewrite(&mut next, &old.row, &step);
            next.end_departure();
            step
        } else {
            self.extend_index(&mut next)?;
            next.join_workflow(new.workflow.as_ref());
            next.note_new_step();
            self.add_step(&mut next, old, row, None, long_replay)
        };
        call.number = step.number;
        self.writes.calls.insert(call.progress.id, Arc::new(call));
        self.replace(parent, &next).map(|()| Ok(step))
    }

    fn start_children(
        &mut self,
        parent: &Job,
        new: &NewCall,
        call: &CallProgress,
    ) -> RuleResult<OrRefusal<()>> {
        check_range("offset", new.offset, 0, call.started)?;
        let first = if planted!(ChildCreatedTwice) { new.offset } else { call.started };
        let children = (new.offset..).zip(&new.jobs).filter(|(index, _)| *index >= first);
        for (_, (queue, job)) in children.clone().filter(|(index, _)| *index >= call.stored) {
            let queue = self.core.job_queue(queue)?;
            self.core.check_new_job(queue, job)?;
            self.core.check_job_cost(queue, job)?;
        }
        let start = |transaction: &mut Self, (index, (queue, job)): (u32, &(Box<str>, NewJob))| {
            let caller = Caller {
                call: call.id,
                index,
                queue: transaction.core.name_of(parent.queue.queue),
                id: parent.row.id,
                name: new.name.clone(),
                depth: parent.depth() + 1,
                settled: false,
                is_shared: false,
                is_withdrawn: false,
            };
            let is_stored = index < call.stored && !planted!(ChildCreatedTwice);
            let old = if is_stored { transaction.outcome(call.id, index, new.jobs.len())? } else { None };
            if is_stored && old.is_none() {
                return Err(transaction.reject_damaged(parent));
            }
            let kept = old.as_ref().map_or(Ok(None), |old| transaction.restart_child(&caller, old))?;
            let Start { outcome, suspect } = match kept {
                Some(kept) => kept,
                None => match transaction.send_child(parent, new, &caller, queue, job)? {
                    Ok(sent) => sent,
                    Err(reason) => return Ok(Err(reason)),
                },
            };
            if old.as_deref() != Some(&outcome) {
                transaction.put_outcome(call.id, index, old.as_deref(), outcome)?;
            }
            Ok(Ok(suspect))
        };
        // The request does not bound the journals of retried children, or the outputs of existing jobs.
        let started = self.each_that_fits(children, start)?;
        if let Some(row) = self.edit_call(call.id)? {
            row.progress.started = first + started.len() as u32;
        }
        match started.into_iter().filter_map(Result::transpose).collect::<OrRefusal<Vec<Job>>>() {
            Ok(suspects) => Ok(self.deadlock(parent, &suspects)?.map_or(Ok(()), Err)),
            Err(reason) => Ok(Err(reason)),
        }
    }

    fn send_child(
        &mut self,
        parent: &Job,
        call: &NewCall,
        caller: &Caller,
        queue: &str,
        new: &NewJob,
    ) -> RuleResult<OrRefusal<Start>> {
        let queue = self.core.job_queue(queue)?;
        self.core.check_new_job(queue, new)?;
        let mut new = Cow::Borrowed(new);
        if new.group.is_none() && parent.row.group.is_some() {
            new.to_mut().group.clone_from(&parent.row.group);
        }
        let (mut child, payload) = self.draft(queue, &new);
        child.edit().caller = Some(Box::new(caller.clone()));
        let mut refusal = self.admit_or_debounce(&child, &payload, &new)?;
        if refusal.is_some_and(|refusal| refusal.reason == RefusalReason::DuplicateId)
            && self.free_id_of(&child)?
        {
            refusal = self.admit_or_debounce(&child, &payload, &new)?;
        }
        if let Some(refusal) = refusal
            && self.shares_empty_key(&child, call, caller, refusal)?
        {
            let name = self.core.name_of(queue.queue);
            return Ok(Err(format!(
                "its children in queue {name} would count as one job; give each a singleton key"
            )));
        }
        if let Some(conflict) = refusal
            && self.needs_own_run(&child, conflict)?
        {
            child.edit().waits_for_key = true;
            refusal = self.admit_or_debounce(&child, &payload, &new)?;
        }
        if let Some(refusal) = refusal {
            return self.await_instead(caller, queue, refusal.existing).map(Ok);
        }
        self.start_own(caller, child).map(Ok)
    }

    fn start_own(&mut self, caller: &Caller, child: Job) -> RuleResult<Start> {
        if child.row.waits_for_key {
            self.make_way_for_waiters(&child.queue)?;
        }
        let outcome = self.await_own(caller.call, &child)?;
        let may_wait = child.may_wait_for_key() || child.row.has_calls();
        Ok(Start { outcome, suspect: may_wait.then_some(child) })
    }

    /// Deletes the job with a new child's ID if an earlier call has left it cancelled or failed, so that a tree can start over.
    fn free_id_of(&mut self, child: &Job) -> RuleResult<bool> {
        let other = self.load_stored(&child.queue, child.row.id)?;
        let Some(other) = other.filter(|other| {
            matches!(other.state(), JobState::Cancelled | JobState::Failed)
                && other.row.redriven_as().is_none()
        }) else {
            return Ok(false);
        };
        let Some(caller) = other.row.called_by() else { return Ok(false) };
        let is_abandoned = self.stored_call(caller.call)?.is_none_or(|call| {
            call.holders == 0 || call.phase != CallPhase::Open && other.state() == JobState::Cancelled
        });
        Ok(is_abandoned && self.end(&other, End::Deleted)?)
    }

    /// Returns whether one job's result would pass for that of several children, only because they have no keys.
    fn shares_empty_key(
        &mut self,
        child: &Job,
        call: &NewCall,
        caller: &Caller,
        refusal: Refusal,
    ) -> RuleResult<bool> {
        if child.row.key.is_some()
            || !matches!(refusal.reason, RefusalReason::Policy | RefusalReason::Throttled)
        {
            return Ok(false);
        }
        if call.may_repeat_empty_key(&self.core.name_of(child.queue.queue)) {
            return Ok(true);
        }
        let other = self.load_stored(&child.queue, refusal.existing)?;
        Ok(other.is_some_and(|other| {
            other.row.called_by().is_some_and(|parent| parent.id == caller.id && parent.queue == caller.queue)
        }))
    }

    /// Awaits the job that has taken a child's place.
    fn await_instead(&mut self, caller: &Caller, queue: &Arc<JobQueueRow>, id: JobId) -> RuleResult<Start> {
        let Some(job) = self.load_stored(queue, id)? else {
            let queue = self.core.name_of(queue.queue);
            let gone = ChildRow { queue, id, existing: true, started_at: self.now, ..ChildRow::default() };
            return Ok(self.deleted_outcome(&gone).into());
        };
        let job = self.last_heir(job)?;
        self.core.check_reach([job.queue.queue])?;
        let outcome = self.await_existing(caller.call, caller.index, &job)?;
        Ok(Start { outcome, suspect: (job.state() <= JobState::Active).then_some(job) })
    }

    /// Returns the next outcome at a position of a reopened call, or `None` if the child has to be sent again.
    fn restart_child(&mut self, caller: &Caller, old: &ChildRow) -> RuleResult<Option<Start>> {
        let has_completed = old.state == ChildState::Completed;
        if old.state == ChildState::Pending {
            // While the call was not open, the child may have begun to wait for its parent.
            let job = self.awaited_job(old)?;
            return Ok(Some(Start { outcome: old.clone(), suspect: job.filter(|job| job.row.has_calls()) }));
        }
        // The errors of other children may have taken the room for its result.
        if has_completed && old.output_error.is_none() {
            return Ok(Some(old.clone().into()));
        }
        let Some(job) = self.latest_child(caller.call, caller.index, old)? else {
            return Ok(has_completed.then(|| old.clone().into()));
        };
        let action = match job.state() {
            JobState::Cancelled | JobState::Failed if old.existing => return Ok(None),
            _ if old.existing => return self.await_instead(caller, &job.queue, job.row.id).map(Some),
            JobState::Completed => return Ok(Some(self.stored_outcome(&job)?.into())),
            JobState::Cancelled => Some(JobAction::Resume),
            JobState::Failed => Some(JobAction::Retry),
            _ => None,
        };
        let mut awaited = job.clone();
        let is_shared = job.row.called_by().is_some_and(|parent| parent.is_shared);
        awaited.edit().caller = Some(Box::new(Caller { is_shared, ..caller.clone() }));
        let save = |transaction: &mut Self, awaited: &Job| match action {
            Some(action) => transaction.transition(awaited, action, None).map(drop),
            None => transaction.replace(&job, awaited),
        };
        let mut saved = save(self, &awaited);
        if let Err(Stop::Rejected(Rejection::JobConflict(_, refusal))) = saved
            && self.needs_own_run(&awaited, refusal)?
        {
            awaited.edit().waits_for_key = true;
            saved = save(self, &awaited);
        }
        if let Err(Stop::Rejected(Rejection::JobConflict(_, refusal))) = saved {
            return self.await_instead(caller, &job.queue, refusal.existing).map(Some);
        }
        saved?;
        let awaited = self.load(&job.queue, job.reference())?.unwrap_or(awaited);
        self.start_own(caller, awaited).map(Some)
    }

    /// Returns the job of an outcome, or the one that continues it after redrives.
    fn latest_child(&mut self, id: Sequence, index: u32, outcome: &ChildRow) -> RuleResult<Option<Job>> {
        let is_same = |job: &Job| outcome.existing || job.row.is_child_at(id, index);
        let named = SentAs { queue: outcome.queue.clone(), id: outcome.id };
        let first = outcome.sent_as.as_deref().unwrap_or(&named);
        let newest = match self.load_named(&outcome.queue, outcome.id)?.filter(is_same) {
            Some(job) => Some(self.last_heir(job)?),
            None => self.heir_of(first)?,
        };
        let is_latest = |job: &Job| job.row.redriven_as().is_none() && is_same(job);
        let job = match newest.filter(is_latest) {
            // The newest heir may continue a later job with the same ID.
            None if !outcome.existing => self.find_heir(first, id, is_latest)?,
            job => job,
        };
        self.core.check_reach(job.iter().map(|job| job.queue.queue))?;
        Ok(job)
    }
}
