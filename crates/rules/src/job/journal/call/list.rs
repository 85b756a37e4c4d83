//! Reads the outcomes of a call, and finds the descendant for which a job waits.

use std::sync::Arc;

use super::{CallRow, ChildRow, ChildState};
use crate::apply::RuleResult;
use crate::id::{MessageId, QueueNumber};
use crate::job::limits::{CALL_DEPTH_MAX, JOBS_MAX, OUTCOMES_EXAMINED_MAX, OUTPUT_BYTES_MAX};
use crate::job::request::check::check_count;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobId, JobKey, JobOutcome, StepKind};

/// Outcomes with their positions, in order.
type Outcomes = Vec<(u32, Arc<ChildRow>)>;

/// The result of a search among a call's outcomes.
pub(super) struct Found {
    pub(super) outcomes: Outcomes,
    /// The position at which the search continues.
    pub(super) next: Option<u32>,
    /// Whether it has passed over a damaged outcome.
    pub(super) has_damage: bool,
}

/// Arguments of [`crate::JobCommand::Children`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ChildQuery {
    /// The parent.
    pub id: JobId,
    /// The number of the call's step.
    pub number: u32,
    /// The first position.
    pub from: u32,
    /// The most outcomes to return. Range: 1 to 1,000.
    pub limit: usize,
    /// Only outcomes in these states. Default: any.
    pub states: Vec<ChildState>,
}

/// Some of a call's outcomes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ChildPage {
    /// The outcomes with their positions, in order.
    pub children: Outcomes,
    /// The position at which the next page starts.
    pub next: Option<u32>,
}

/// A pending child on the path from a waiting job to the descendant that holds it up.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct CallLink {
    /// The name of the call that awaits it.
    pub name: Box<str>,
    /// Its queue.
    pub queue: Box<str>,
    /// Its ID.
    pub id: JobId,
    /// Its message.
    pub message: MessageId,
}

impl Transaction<'_> {
    pub(in crate::job) fn list_children(&mut self, name: &str, query: &ChildQuery) -> RuleResult<JobOutcome> {
        check_count("page_size", query.limit)?;
        let Some(job) = self.load_id(self.core.job_queue(name)?, query.id)? else {
            return Ok(JobOutcome::Children(None));
        };
        self.inspect(&job, |transaction| transaction.child_page(&job, query)).map(JobOutcome::Children)
    }

    fn child_page(&mut self, job: &Job, query: &ChildQuery) -> RuleResult<Option<ChildPage>> {
        let step = self.step_of(job, query.number)?;
        self.check_no_damage(job)?;
        let id = step.and_then(|step| Some(step.row.call.as_ref()?.id));
        let Some(call) = id.map_or(Ok(None), |id| self.stored_call(id))? else { return Ok(None) };
        let examined = if query.states.is_empty() { query.limit } else { OUTCOMES_EXAMINED_MAX };
        let Found { outcomes: children, next, has_damage } =
            self.find_outcomes(&call, query.from, &query.states, query.limit, examined)?;
        if has_damage {
            return Err(self.reject_damaged(job));
        }
        self.charge.returned += children.iter().map(|(_, child)| child.output_bytes()).sum::<u64>();
        Ok(Some(ChildPage { children, next }))
    }

    /// Returns a page of the outcomes in some states, or in any.
    pub(super) fn find_outcomes(
        &mut self,
        call: &CallRow,
        from: u32,
        states: &[ChildState],
        limit: usize,
        examined_max: usize,
    ) -> RuleResult<Found> {
        let candidate = |from: u32| match states {
            [] => (from < call.progress.stored).then_some(from),
            _ => states.iter().filter_map(|state| call.next_candidate(from, *state)).min(),
        };
        let mut found = Vec::new();
        let mut bytes = 0;
        let mut next = candidate(from);
        let mut has_damage = false;
        for left in (1..=examined_max).rev() {
            let Some(index) = next else { break };
            let outcome = self.outcome(call.progress.id, index, left.min(JOBS_MAX))?;
            has_damage |= outcome.is_none();
            if let Some(outcome) =
                outcome.filter(|outcome| states.is_empty() || states.contains(&outcome.state))
            {
                bytes += outcome.output_bytes();
                found.push((index, outcome));
            }
            next = candidate(index + 1);
            if found.len() == limit || bytes >= OUTPUT_BYTES_MAX as u64 || self.is_full() {
                break;
            }
        }
        Ok(Found { outcomes: found, next, has_damage })
    }

    /// Follows the first pending child of each call for which a job and its descendants are suspended.
    pub(crate) fn path_to_holder(&mut self, mut job: Job) -> RuleResult<Vec<CallLink>> {
        let mut path: Vec<CallLink> = Vec::new();
        while path.len() < CALL_DEPTH_MAX as usize
            && (path.is_empty() || !self.is_full())
            && let Some((name, call)) = self.awaited_call(&job)?
            && let Some(child) = self.first_pending_child(&call)?
            && path.iter().all(|link| link.message != child.delivery.message_id())
        {
            path.push(CallLink {
                name,
                queue: self.core.name_of(child.queue.queue),
                id: child.row.id,
                message: child.delivery.message_id(),
            });
            job = child;
        }
        Ok(path)
    }

    /// Returns a pending call of a suspended job. A suspension names only the step with the first deadline.
    fn awaited_call(&mut self, job: &Job) -> RuleResult<Option<(Box<str>, Arc<CallRow>)>> {
        let Some(suspension) = job.row.suspension(&job.delivery) else { return Ok(None) };
        for step in self.call_steps(job)?.iter().filter(|step| step.row.is_pending()) {
            let Some(call) = &step.row.call else { continue };
            let is_awaited = if suspension.kind == StepKind::Call {
                step.row.name == suspension.name
            } else {
                !call.detached
            };
            if is_awaited {
                return Ok(self.stored_call(call.id)?.map(|call| (step.row.name.clone(), call)));
            }
        }
        Ok(None)
    }

    fn first_pending_child(&mut self, call: &CallRow) -> RuleResult<Option<Job>> {
        let mut from = 0;
        loop {
            let Found { outcomes: mut found, next, .. } =
                self.find_outcomes(call, from, &[ChildState::Pending], 1, OUTCOMES_EXAMINED_MAX)?;
            match (found.pop(), next) {
                (Some((_, outcome)), _) => return self.awaited_job(&outcome),
                (None, Some(next)) => from = next,
                (None, None) => return Ok(None),
            }
        }
    }

    /// Returns the job of a pending outcome. An existing one may have been replaced since the outcome named it.
    pub(super) fn awaited_job(&mut self, outcome: &ChildRow) -> RuleResult<Option<Job>> {
        let Some(list) = outcome.wait_list else { return self.load_named(&outcome.queue, outcome.id) };
        let Some(awaited) = self.first_ref(&JobKey::numbered(QueueNumber::NONE, "awaited", list))? else {
            return Ok(None);
        };
        Ok(self.delivery(awaited.delivery)?.and_then(|row| self.job_of(row)))
    }
}
