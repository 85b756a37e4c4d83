//! Retries a failed or cancelled job from one of its steps, or with a new payload.
//!
//! Invariant: a repair discards that step, whatever started after its outcome was received, and the sleeps and waits that were
//! open then. It discards no further step that has had an effect unless the request lists it, because that could repeat a charge
//! or forget a refund.
//!
//! A discarded step leaves a placeholder, since other entries refer to steps by number. The next step with its kind, name and
//! occurrence takes its place, and inherits the generation of its idempotency key.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::renewal::is_repeated;
use super::{StepKind, StepRow, StepState, StepView};
use crate::apply::RuleResult;
use crate::job::limits::{DATA_BYTES_MAX, JOURNAL_STEPS_MAX, REPAIRS_KEPT};
use crate::job::model::row::is_default;
use crate::job::request::check::check_bytes;
use crate::job::transaction::{Job, Tally, Transaction};
use crate::job::{JobAction, JobId, JobOutcome, JobRow, JobState};
use crate::outcome::Rejection;
use crate::planted;
use crate::queue::create::check_range;
use crate::time::Timestamp;

/// The step from which a job is retried.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FromStep {
    /// The only step, sleep, wait or call with this name.
    Name(Box<str>),
    /// The one with this number.
    Number(u32),
}

/// Arguments of [`crate::JobCommand::Repair`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NewRepair {
    /// The job.
    pub id: JobId,
    /// The first step to run again. Default: only those that any retry repeats.
    pub from: Option<FromStep>,
    /// The new payload, as JSON; at most 4 MiB. `Some(None)` removes it. Default: it stays.
    pub data: Option<Option<Box<str>>>,
    /// The names of the further steps that may be discarded although they have had an effect. With `data`, a name that
    /// would not be discarded otherwise is one that the new payload does not need, and is discarded too.
    pub discard: Vec<Box<str>>,
    /// Whether to only report what would be discarded.
    pub validate_only: bool,
}

/// A step that a repair discards.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiscardedStep {
    /// The step as it was, without its texts.
    pub step: StepView,
    /// Whether [`NewRepair::discard`] must have its name.
    pub must_be_listed: bool,
}

/// The outcome of a repair. Only the first variant changes anything.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Repaired {
    /// The job is queued without these steps, or with `validate_only` would be.
    Done(Vec<DiscardedStep>),
    /// There is no such job.
    Missing,
    /// The job has not failed and is not cancelled.
    NotEnded(JobState),
    /// The request does not list the steps with these names.
    NotListed(Vec<Box<str>>),
    /// The job with this ID continues it.
    Redriven(JobId),
}

/// A repair in a job's history. Its JSON is part of the storage format.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Repair {
    /// Its time.
    pub at: Timestamp,
    /// The name of the step from which the job was retried.
    #[serde(skip_serializing_if = "is_default")]
    pub from_step: Option<Box<str>>,
    /// The number of steps that it discarded.
    pub discarded: u32,
    /// Whether it replaced the payload.
    pub has_new_input: bool,
}

impl NewRepair {
    fn check(&self) -> Result<(), Rejection> {
        if self.from.is_none() && self.data.is_none() {
            return Err(Rejection::out_of_range("from_step", "missing", "a step, unless data is set"));
        }
        check_bytes("data", self.data.as_ref().and_then(Option::as_deref), DATA_BYTES_MAX)?;
        check_range("discard", self.discard.len(), 0, JOURNAL_STEPS_MAX as usize)
    }

    /// Returns the distinct names that it must list but does not. It rejects a name that would not be discarded.
    fn unlisted(&self, discarded: &[DiscardedStep]) -> Result<Vec<Box<str>>, Rejection> {
        let names: BTreeSet<_> = discarded.iter().map(|each| &each.step.row.name).collect();
        if let Some(name) = self.discard.iter().find(|name| !names.contains(name)) {
            return Err(Rejection::out_of_range(
                "discard",
                name,
                "the name of a step that this retry discards",
            ));
        }
        let mut seen: BTreeSet<_> = self.discard.iter().collect();
        let required = discarded.iter().filter(|each| each.must_be_listed).map(|each| &each.step.row.name);
        Ok(required.filter(|name| seen.insert(name)).cloned().collect())
    }
}

impl JobRow {
    /// Returns whether a repair has changed its journal in a way that a worker before 0.6 would misread.
    #[must_use]
    pub fn is_repaired(&self) -> bool {
        self.journal.as_ref().is_some_and(|journal| journal.is_repaired)
    }

    /// Returns the number of its steps, without signals and those that a repair has discarded.
    #[must_use]
    pub fn listed_step_count(&self) -> u32 {
        self.step_count() - self.journal.as_ref().map_or(0, |journal| journal.discarded)
    }
}

impl StepRow {
    /// Returns whether a handler has called it, and no repair has discarded it.
    pub(super) fn is_of_handler(&self) -> bool {
        self.kind != StepKind::Signal && !self.is_discarded
    }

    /// Returns whether repeating it would repeat an effect, or wait for a signal that has been sent once.
    fn has_had_effect(&self) -> bool {
        match self.kind {
            // Even a child that has failed may have completed steps of its own.
            StepKind::Call => self.call.as_ref().is_some_and(|call| call.stored > 0),
            StepKind::Run => self.state == StepState::Completed,
            StepKind::Signal | StepKind::Sleep => false,
            StepKind::Wait => self.holds_signal() && self.order != Some(0),
        }
    }

    /// Returns whether it is a sleep or wait that was still open when the handler received the outcome of `other`. If the two
    /// race again, it would win at once with its old deadline.
    fn was_open_beside(&self, other: &Self) -> bool {
        let was_open = match self.order {
            _ if self.state == StepState::Cancelled => {
                other.ended_at.is_some() && self.ended_at >= other.ended_at
            }
            Some(0) => true,
            order => other.order > Some(0) && order > other.order && !self.holds_signal(),
        };
        was_open && matches!(self.kind, StepKind::Sleep | StepKind::Wait)
    }

    fn holds_signal(&self) -> bool {
        self.kind == StepKind::Wait && self.state == StepState::Completed && !self.superseded
    }

    fn placeholder(&self) -> Self {
        let has_completed = self.kind == StepKind::Run && self.state == StepState::Completed;
        Self {
            kind: self.kind,
            name: self.name.clone(),
            occurrence: self.occurrence,
            state: StepState::Cancelled,
            started_at: self.started_at,
            superseded: true,
            is_discarded: true,
            key_generation: self.key_generation + u32::from(has_completed && !planted!(RepairedStepKeepsKey)),
            ..Self::default()
        }
    }
}

impl StepView {
    /// Returns whether the handler called it after it had received the outcome of `earlier`. If the worker has not said when,
    /// that was just before its own outcome.
    fn started_after(&self, earlier: &Self) -> bool {
        let is_later = self.number > earlier.number;
        match (earlier.row.order, self.row.started_after) {
            // Version 0.4 stored no order.
            (None, _) => is_later && matches!(earlier.row.state, StepState::Completed | StepState::TimedOut),
            (Some(0), _) => false,
            (Some(order), Some(received)) if !planted!(RepairDiscardsSibling) => received >= order,
            (Some(order), _) => is_later && self.row.order.is_none_or(|own| own == 0 || own > order),
        }
    }
}

/// What a repair does to the steps of a finished job.
struct Plan<'a> {
    steps: &'a [StepView],
    from: Option<&'a StepView>,
    listed: &'a [Box<str>],
    has_new_input: bool,
    is_workflow: bool,
    has_failed: bool,
}

impl<'a> Plan<'a> {
    fn new(job: &Job, steps: &'a [StepView], repair: &'a NewRepair) -> Result<Self, Rejection> {
        Ok(Self {
            steps,
            from: repair.from.as_ref().map(|from| find_step(job, steps, from)).transpose()?,
            listed: &repair.discard,
            has_new_input: repair.data.is_some(),
            is_workflow: job.row.workflow().is_some(),
            has_failed: job.state() == JobState::Failed,
        })
    }

    /// Returns whether a step is a failure that runs again, because it was not received, or only discarded steps followed it.
    fn renews(&self, row: &StepRow) -> bool {
        let from_order = self.from.and_then(|from| from.row.order).filter(|order| *order > 0);
        let is_unreceived = row.order == Some(0) || from_order.is_some() && row.order > from_order;
        is_unreceived && row.is_renewable(self.is_workflow, self.has_failed)
    }

    /// Returns whether a step would run again in any case, with the key or the children of the old input.
    fn is_outdated(&self, row: &StepRow) -> bool {
        let runs_again = match row.kind {
            StepKind::Call => row.superseded && row.call.as_ref().is_some_and(|call| !call.detached),
            StepKind::Run => row.superseded || row.is_pending(),
            StepKind::Signal | StepKind::Sleep => false,
            StepKind::Wait => row.superseded && row.state != StepState::Cancelled,
        };
        self.has_new_input && (runs_again || self.renews(row))
    }

    fn is_first(&self, step: &StepView) -> bool {
        self.from.is_some_and(|from| from.number == step.number)
    }

    fn must_discard(&self, step: &StepView) -> bool {
        let follows = |from: &StepView| step.started_after(from) || step.row.was_open_beside(&from.row);
        self.is_first(step) || self.from.is_some_and(follows) || self.is_outdated(&step.row)
    }

    fn discarded(&self) -> Vec<DiscardedStep> {
        let steps = self.steps.iter().filter(|step| step.row.is_of_handler());
        // A name that the request has to list must not take the earlier steps of that name with it.
        let mut unneeded: BTreeSet<_> = self.listed.iter().filter(|_| self.has_new_input).collect();
        for step in steps.clone().filter(|step| self.must_discard(step)) {
            unneeded.remove(&step.row.name);
        }
        steps
            .filter(|step| self.must_discard(step) || unneeded.contains(&step.row.name))
            .map(|step| DiscardedStep {
                step: step.clone(),
                must_be_listed: !self.is_first(step) && step.row.has_had_effect(),
            })
            .collect()
    }

    /// Refuses to run a task's failed step again if its repeat may have completed with the same idempotency key. Only the worker
    /// knows whether it did, and a new key could repeat an effect while the old one could return the old result.
    fn check_keys(&self, discarded: &[DiscardedStep]) -> Result<(), Rejection> {
        let Some(from) = self.from.filter(|_| !self.is_workflow && !self.has_new_input) else {
            return Ok(());
        };
        let runs = discarded.iter().map(|each| &each.step).filter(|step| step.row.kind == StepKind::Run);
        let failures: BTreeSet<_> = runs
            .clone()
            .filter(|step| step.row.state == StepState::Failed && !step.row.is_final)
            .map(|step| (&step.row.name, step.row.occurrence + 1))
            .collect();
        let mut completed = runs.filter(|step| step.row.state == StepState::Completed);
        let Some(repeat) = completed.find(|step| failures.contains(&(&step.row.name, step.row.occurrence)))
        else {
            return Ok(());
        };
        let limit = format!(
            "step number {} or a later one, because {:?} may have completed there with the idempotency key of its \
             earlier failure; or give the input again, which renews the keys of all discarded steps",
            repeat.number, repeat.row.name
        );
        Err(Rejection::out_of_range("from_step", &from.row.name, limit))
    }
}

fn find_step<'a>(job: &Job, steps: &'a [StepView], from: &FromStep) -> Result<&'a StepView, Rejection> {
    let id = job.row.id;
    let mut candidates = steps.iter().filter(|step| step.row.is_of_handler());
    let name = match from {
        FromStep::Name(name) => name,
        FromStep::Number(number) => {
            let limit = || format!("the number of a step of job {id} that has not been repeated");
            let found = candidates.find(|step| step.number == *number && !is_repeated(step, steps));
            return found.ok_or_else(|| Rejection::out_of_range("from_step_number", number, limit()));
        }
    };
    let named: Vec<_> =
        candidates.filter(|step| step.row.name == *name && !is_repeated(step, steps)).collect();
    let limit = match named[..] {
        [only] => return Ok(only),
        [] => format!("the name of a step of job {id}"),
        [first, .., last] => format!(
            "a name that job {id} uses once; give the number of one of its {} uses instead, from {} to {}",
            named.len(),
            first.number,
            last.number
        ),
    };
    Err(Rejection::out_of_range("from_step", name, limit))
}

impl Transaction<'_> {
    pub(in crate::job) fn repair(&mut self, queue: &str, repair: &NewRepair) -> RuleResult<JobOutcome> {
        let queue = self.core.job_queue(queue)?;
        repair.check()?;
        let job = self.load_id(queue, repair.id)?;
        let repaired = job.map_or(Ok(Repaired::Missing), |job| self.repair_job(&job, repair))?;
        if repair.validate_only {
            self.discard_writes();
        }
        Ok(JobOutcome::Repaired(repaired))
    }

    fn repair_job(&mut self, job: &Job, repair: &NewRepair) -> RuleResult<Repaired> {
        let action = match (job.state(), job.row.redriven_as()) {
            (_, Some(heir)) => return Ok(Repaired::Redriven(heir.id)),
            (JobState::Cancelled, None) => JobAction::Resume,
            (JobState::Failed, None) => JobAction::Retry,
            (state, None) => return Ok(Repaired::NotEnded(state)),
        };
        let steps = self.steps_of(job)?;
        if steps.len() < job.journal_length() as usize {
            return Err(self.reject_damaged(job));
        }
        let plan = Plan::new(job, &steps, repair)?;
        let discarded = plan.discarded();
        plan.check_keys(&discarded)?;
        let unlisted = repair.unlisted(&discarded)?;
        if !unlisted.is_empty() && !repair.validate_only && !planted!(RepairDiscardsUnlisted) {
            return Ok(Repaired::NotListed(unlisted));
        }
        self.transition(job, action, None)?;
        let Some(queued) = self.load(&job.queue, job.reference())?.filter(|job| job.state().is_queued())
        else {
            return Ok(Repaired::NotEnded(job.state()));
        };
        let mut next = queued.clone();
        self.rewind(&mut next, &plan, &discarded)?;
        // A cancelled job keeps its start time, but what it was waiting for may be gone.
        if plan.from.is_some() || next.row.suspension(&next.delivery).is_some() {
            self.start(&mut next, self.now);
            self.end_snooze(&mut next);
        }
        next.record(Repair {
            at: self.now,
            from_step: plan.from.map(|from| from.row.name.clone()),
            discarded: discarded.len() as u32,
            has_new_input: plan.has_new_input,
        });
        if let Some(data) = &repair.data {
            next.keep_task(data.as_deref())?;
            // The queue's last error would otherwise outlive the job, whose message gets another ID.
            self.tally(job.queue.queue, Tally::Deleted(job.delivery.message_id()));
            self.replace_payload(&queued, &mut next, data.as_deref())?;
        }
        self.replace(&queued, &next)?;
        if plan.has_new_input {
            self.check_quotas()?;
        }
        Ok(Repaired::Done(discarded))
    }

    /// Applies a plan to a job that has just been queued. The caller saves the job.
    fn rewind(&mut self, job: &mut Job, plan: &Plan<'_>, discarded: &[DiscardedStep]) -> RuleResult<()> {
        let numbers: BTreeSet<_> = discarded.iter().map(|each| each.step.number).collect();
        let steps = self.steps_of(job)?;
        let (mut gone, kept): (Vec<_>, Vec<_>) =
            steps.iter().cloned().partition(|step| numbers.contains(&step.number));
        for old in kept {
            let mut step = old.clone();
            if plan.renews(&old.row) {
                step.edit().renew();
                step.edit().order = Some(0);
            }
            step.edit().has_old_input |= plan.has_new_input && old.row.call.is_some();
            if step != old {
                self.rewrite(job, &old.row, &step);
                job.journal_mut().is_repaired = true;
            }
        }
        self.release_calls_of(&gone)?;
        let orders: Vec<_> =
            gone.iter().filter_map(|step| step.row.order.filter(|order| *order > 0)).collect();
        self.discard_chunks_after(job, &orders)?;
        // A signal that goes back in line must not reach a wait that is about to be discarded.
        gone.sort_by_key(|step| step.row.holds_signal());
        for mut old in gone {
            // The job can have failed on the first step's signal without storing its receipt.
            if old.row.holds_signal() && old.row.order == Some(0) && !plan.is_first(&old) {
                self.return_signal(job, &mut old)?;
            }
            let is_replaced = is_repeated(&old, &steps);
            self.discard_step(job, &old, is_replaced);
        }
        if plan.has_new_input {
            job.renew_scope();
        }
        Ok(())
    }

    fn discard_step(&mut self, job: &mut Job, old: &StepView, is_replaced: bool) {
        let mut row = old.row.placeholder();
        if is_replaced {
            // Only the wait that has taken its place may match the next one.
            row.occurrence = 0;
        }
        let step = StepView { number: old.number, row: Arc::new(row), result: None, long_replay: None };
        self.rewrite(job, &old.row, &step);
        job.journal_mut().is_repaired = true;
    }
}

impl Job {
    fn record(&mut self, repair: Repair) {
        let repairs = self.edit().repairs.get_or_insert_default();
        let forgotten = (repairs.len() + 1).saturating_sub(REPAIRS_KEPT);
        *repairs = repairs.iter().skip(forgotten).cloned().chain([repair]).collect();
    }
}
