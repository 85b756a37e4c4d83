//! The index of a long journal, with which a new step or signal reads only the steps that concern it.
//!
//! It covers the first [`Journal::indexed`] steps, and a search reads the rest. A short journal thus has no index, and one
//! that was copied, or stored by version 0.4, gets it with its next step.

use std::ops::Bound::Included;

use super::{Journal, StepKind, StepRow, StepView};
use crate::apply::RuleResult;
use crate::job::limits::NAME_BYTES_MAX;
use crate::job::request::check::check_text;
use crate::job::transaction::charge::ENTRY_BYTES;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobKey, JobValue};

/// The number of steps that enter the index together.
const UNINDEXED_MAX: usize = 16;

/// A search among the steps with one name.
#[derive(Clone, Copy)]
pub(super) enum Wanted<'a> {
    /// The pending step with the lowest occurrence, except refused signals.
    FirstPending(StepKind),
    /// The signal with this idempotency key.
    Keyed(&'a str),
    LastSignal,
    /// The latest step with this occurrence.
    Occurrence(StepKind, u32),
}

impl Wanted<'_> {
    /// Returns the key of its entry, or the prefix of the pending steps.
    fn key(self, job: &Job, name: &str) -> JobKey {
        let word = |kind| match kind {
            StepKind::Call => "call",
            StepKind::Run => "run",
            StepKind::Signal => "signal",
            StepKind::Sleep => "sleep",
            StepKind::Wait => "wait",
        };
        let search = match self {
            Self::FirstPending(kind) => format!("pending/{}/", word(kind)),
            Self::Keyed(key) => format!("key/{key}"),
            Self::LastSignal => "last".to_owned(),
            Self::Occurrence(kind, occurrence) => format!("{}/{occurrence:08x}", word(kind)),
        };
        job.step_index().with(&format!("{name}{}{search}", JobKey::SEPARATOR))
    }
}

impl Job {
    fn step_index(&self) -> JobKey {
        self.entry("step_index").with("/")
    }

    fn indexed_steps(&self) -> u32 {
        self.row.journal.as_ref().map_or(0, |journal| journal.indexed)
    }

    fn index_keys(&self, step: &StepRow) -> Vec<JobKey> {
        let key = |wanted: Wanted<'_>| wanted.key(self, &step.name);
        let mut keys = match step.kind {
            StepKind::Signal => vec![key(Wanted::LastSignal)],
            kind => vec![key(Wanted::Occurrence(kind, step.occurrence))],
        };
        keys.extend(step.idempotency_key.as_deref().map(Wanted::Keyed).map(key));
        if step.is_in_line() && matches!(step.kind, StepKind::Signal | StepKind::Wait) {
            keys.push(self.pending_key(step));
        }
        keys
    }

    fn pending_key(&self, step: &StepRow) -> JobKey {
        Wanted::FirstPending(step.kind).key(self, &step.name).with(&format!("{:08x}", step.occurrence))
    }
}

impl Transaction<'_> {
    /// Returns a few of a job's steps in order, which include the wanted ones if they exist.
    pub(super) fn candidate_steps(
        &mut self,
        job: &Job,
        name: &str,
        wanted: &[Option<Wanted<'_>>],
    ) -> RuleResult<Vec<StepView>> {
        let unindexed = self.steps_from(job, job.indexed_steps());
        // No step has an invalid name, and a store may not accept one in a key.
        if job.indexed_steps() == 0 || check_text("name", Some(name), NAME_BYTES_MAX).is_err() {
            return unindexed;
        }
        let found = self.each(wanted.iter().flatten(), |transaction, wanted| {
            let key = wanted.key(job, name);
            match wanted {
                Wanted::FirstPending(_) => transaction.first_pending(job, &key),
                _ => transaction.get(&key)?.map_or(Ok(None), |entry| transaction.indexed_step(job, &entry)),
            }
        })?;
        let mut steps: Vec<_> = found.into_iter().flatten().chain(unindexed?).collect();
        steps.sort_by_key(|step| step.number);
        Ok(steps)
    }

    fn indexed_step(&mut self, job: &Job, entry: &JobValue) -> RuleResult<Option<StepView>> {
        self.step_of(job, entry.count().saturating_sub(1) as u32)
    }

    /// Also deletes the entries of the steps that it finds to have ended, so that each is passed over once.
    fn first_pending(&mut self, job: &Job, prefix: &JobKey) -> RuleResult<Option<StepView>> {
        let mut page_size = 2;
        loop {
            let page = self.scan(Included(prefix), &prefix.end(), page_size)?;
            if page.is_empty() {
                return Ok(None);
            }
            for (key, step) in self
                .each(page, |transaction, (key, entry)| Ok((key, transaction.indexed_step(job, &entry)?)))?
            {
                if step.as_ref().is_some_and(|step| step.row.is_in_line()) {
                    return Ok(step);
                }
                self.put(key, None);
            }
            page_size *= 2;
        }
    }

    /// Restores the entry of a signal or a wait that is pending again.
    pub(super) fn index_as_pending(&mut self, job: &Job, step: &StepView) {
        if step.number < job.indexed_steps() {
            self.put(job.pending_key(&step.row), Some(JobValue::Count(u64::from(step.number) + 1)));
        }
    }

    /// Adds a job's latest steps to its index, if there are enough of them. The caller saves the job.
    pub(super) fn extend_index(&mut self, job: &mut Job) -> RuleResult<()> {
        let Journal { length, indexed, .. } = *job.journal_mut();
        if ((length - indexed) as usize) < UNINDEXED_MAX.min(self.core.step_jobs()) {
            return Ok(());
        }
        if indexed == 0 {
            // Once the cache knows that the range was empty, the search for a new step needs no read.
            self.first_ref(&job.step_index())?;
        }
        for step in self.steps_from(job, indexed)? {
            for key in job.index_keys(&step.row) {
                self.charge.written += ENTRY_BYTES;
                self.put(key, Some(JobValue::Count(u64::from(step.number) + 1)));
            }
        }
        job.journal_mut().indexed = length;
        Ok(())
    }

    pub(in crate::job) fn erase_step_index(&mut self, job: &Job) -> RuleResult<()> {
        if job.indexed_steps() > 0 {
            let prefix = job.step_index();
            for (key, _) in self.scan(Included(&prefix), &prefix.end(), usize::MAX)? {
                self.put(key, None);
            }
        }
        Ok(())
    }
}
