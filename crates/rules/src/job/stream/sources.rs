//! Decides which chunks stand. A source is discarded when the code that emitted it is about to run again.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Appender, ChunkOrigin, ChunkSource, Stream, StreamItem};
use crate::apply::RuleResult;
use crate::job::journal::STEP_BYTES;
use crate::job::transaction::{Job, Transaction};
use crate::job::{StepKind, StepRow, StepView};
use crate::planted;

impl ChunkOrigin {
    pub(super) fn step_name(&self) -> Option<&str> {
        if let Self::Step { name, .. } = self { Some(name) } else { None }
    }
}

impl Job {
    /// Returns about how much [`Transaction::begin_run`] reads.
    pub(in crate::job) fn bytes_to_begin_run(&self) -> u64 {
        let steps = u64::from(self.row.step_count()) * STEP_BYTES;
        self.row.stream.as_ref().map_or(0, |stream| stream.source_bytes + stream.page_bytes() + steps)
    }
}

/// Omits the waits that a later row repeats.
pub(super) fn superseded_orders(steps: &[StepView]) -> Vec<u32> {
    let is_repeated = |old: &StepView| {
        let mut later = steps.iter().filter(|step| step.number > old.number).map(|step| &step.row);
        later.any(|row| {
            (row.kind, row.occurrence, &row.name) == (old.row.kind, old.row.occurrence, &old.row.name)
        })
    };
    let superseded = steps.iter().filter(|step| step.row.superseded && step.row.order > Some(0));
    superseded.filter(|step| !is_repeated(step)).filter_map(|step| step.row.order).collect()
}

impl Stream {
    /// Only the latest failures count, because an earlier one can be on a path that the handler has left.
    fn note_superseded(&mut self, orders: Vec<u32>) {
        let new = orders.iter().copied().filter(|order| !self.superseded_orders.contains(order)).min();
        let unfinished = self.retried_order.filter(|order| orders.contains(order));
        self.retried_order = new.or(unfinished);
        self.superseded_orders = orders;
    }
}

impl Appender {
    /// Returns whether an earlier run's chunks stand for this code outside steps. A worker emits after any superseded
    /// outcome, since it cannot tell which are the latest.
    pub(super) fn has_kept(&self, origin: &ChunkOrigin) -> bool {
        let latest = || self.sources.iter().rfind(|source| source.origin == *origin);
        matches!(origin, ChunkOrigin::After(_)) && latest().is_some_and(|source| source.run < self.stream.run)
    }

    /// Returns the number of an origin's source in this run, which it adds if necessary.
    pub(super) fn source_of(&mut self, origin: &ChunkOrigin) -> u32 {
        let run = self.stream.run;
        if let Some(known) = self.sources.iter().rfind(|source| source.run == run && source.origin == *origin)
        {
            return known.number;
        }
        if let ChunkOrigin::Step { name, occurrence, tries } = origin {
            self.discard_tries((name, *occurrence), *tries);
        }
        self.stream.last_source += 1;
        let number = self.stream.last_source;
        Arc::make_mut(&mut self.sources).push(ChunkSource { number, run, origin: origin.clone() });
        self.has_changed_sources = true;
        number
    }

    pub(super) fn discard_try(&mut self, failed: &ChunkOrigin) {
        self.discard(|origin| origin == failed);
    }

    fn discard_tries(&mut self, step: (&str, u32), before: u32) {
        self.discard(|origin| match origin {
            ChunkOrigin::After(_) | ChunkOrigin::Overflow(_) => false,
            ChunkOrigin::Step { name, occurrence, tries } => {
                (&**name, *occurrence) == step && *tries < before && !planted!(EarlierTryKept)
            }
        });
    }

    fn discard(&mut self, is_outdated: impl Fn(&ChunkOrigin) -> bool) {
        let outdated = self.sources.iter().filter(|source| is_outdated(&source.origin));
        let sources: Vec<_> = outdated.map(|source| source.number).collect();
        if !sources.is_empty() {
            Arc::make_mut(&mut self.sources).retain(|source| !is_outdated(&source.origin));
            self.has_changed_sources = true;
            self.push(StreamItem::Discard { run: self.stream.run, sources });
        }
    }
}

impl Transaction<'_> {
    /// Discards the chunks that a job which has just been leased will emit again. Returns the job as it is saved.
    pub(in crate::job) fn begin_run(&mut self, job: Job) -> RuleResult<Job> {
        let job = self.withdraw_progress(job)?;
        if job.row.stream.is_none() {
            return Ok(job);
        }
        let steps = self.steps_of(&job);
        let mut appender = self.open_stream(&job)?;
        let steps = steps?;
        let rows = steps.iter().map(|step| &step.row);
        let replayed = rows.filter(|row| !row.superseded && !planted!(ReplayedChunksDiscarded));
        let last_order = replayed.clone().filter_map(|row| row.order).max().unwrap_or(0);
        let runs = replayed.filter(|row| row.kind == StepKind::Run);
        let stored_tries: BTreeMap<_, _> =
            runs.map(|row| ((&*row.name, row.occurrence), row.tries.max(1))).collect();
        appender.stream.begin_run();
        let is_full = appender.stream.is_full;
        appender.stream.note_superseded(superseded_orders(&steps));
        let first_outdated = appender.stream.retried_order.map_or(last_order, |order| order.min(last_order));
        appender.discard(|origin| match origin {
            _ if planted!(DiscardMissed) => false,
            ChunkOrigin::After(order) => *order >= first_outdated,
            ChunkOrigin::Overflow(order) => *order >= last_order && !is_full,
            ChunkOrigin::Step { name, occurrence, tries } => {
                stored_tries.get(&(&**name, *occurrence)) != Some(tries)
            }
        });
        let mut next = job.clone();
        self.write_stream(&mut next, appender)?;
        self.replace(&job, &next).map(|()| next)
    }

    /// Discards the chunks that followed these outcomes outside steps, which the next run would keep if it replays a later one.
    /// The caller saves the job.
    pub(in crate::job) fn discard_chunks_after(&mut self, job: &mut Job, orders: &[u32]) -> RuleResult<()> {
        if job.row.stream.is_none() {
            return Ok(());
        }
        let mut appender = self.open_stream(job)?;
        appender.discard(|origin| matches!(origin, ChunkOrigin::After(order) if orders.contains(order)));
        self.write_stream(job, appender)
    }

    /// Discards the chunks of a step's earlier tries, in case its latest has emitted none. The caller saves the job.
    pub(in crate::job) fn discard_earlier_tries(&mut self, job: &mut Job, step: &StepRow) -> RuleResult<()> {
        if job.row.stream.is_none() {
            return Ok(());
        }
        let mut appender = self.open_stream(job)?;
        appender.discard_tries((&step.name, step.occurrence), step.tries);
        self.write_stream(job, appender)
    }
}
