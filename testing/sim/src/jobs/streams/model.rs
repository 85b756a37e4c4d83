//! The text that each job should show, computed from the workers' reports and the journal, and not from its stream.

use std::collections::{BTreeMap, BTreeSet};

use millpond_rules::id::Sequence;
use millpond_rules::job::{ChunkOrigin, JobState, JobValue, NewChunk, NewReport, StepView, StreamItem};

use super::{DEAD, World};
use crate::auditor::{Breach, Verdict, demand};
use crate::jobs::steps::journals;
use crate::jobs::stored::{Job, Stored};

#[derive(Clone, Default)]
pub(super) struct Model {
    /// The numbers of the reports whose chunks are stored.
    pub(super) applied: BTreeSet<Option<u64>>,
    /// The chunks and gaps that each job has not discarded.
    texts: BTreeMap<Sequence, Vec<NewChunk>>,
}

impl Model {
    pub(super) fn text(&self, job: &Job) -> Vec<Option<&str>> {
        self.texts.get(&job.order()).into_iter().flatten().map(|chunk| chunk.data.as_deref()).collect()
    }

    fn append(&mut self, job: &Job, chunk: &NewChunk) {
        if let ChunkOrigin::Step { occurrence, tries, .. } = &chunk.origin {
            self.retain(job, |origin| !is_earlier_try(origin, *occurrence, *tries));
        }
        self.texts.entry(job.order()).or_default().push(chunk.clone());
    }

    fn retain(&mut self, job: &Job, is_kept: impl Fn(&ChunkOrigin) -> bool) {
        self.texts.entry(job.order()).or_default().retain(|chunk| is_kept(&chunk.origin));
    }
}

fn is_earlier_try(origin: &ChunkOrigin, step: u32, latest: u32) -> bool {
    matches!(origin, ChunkOrigin::Step { occurrence, tries, .. } if *occurrence == step && *tries < latest)
}

/// Returns whether a new run skips the code that emitted a chunk.
fn is_replayed(origin: &ChunkOrigin, steps: &[StepView]) -> bool {
    let retried = steps.iter().find(|step| step.row.superseded).and_then(|step| step.row.order);
    steps.iter().map(|step| &step.row).filter(|row| !row.superseded).any(|row| match origin {
        ChunkOrigin::After(order) => {
            row.order > Some(*order) && retried.is_none_or(|failure| *order < failure)
        }
        ChunkOrigin::Overflow(order) => row.order > Some(*order),
        ChunkOrigin::Step { occurrence, tries, .. } => {
            (row.occurrence, row.tries.max(1)) == (*occurrence, *tries)
        }
    })
}

pub(super) fn chunk_count(job: &Job) -> usize {
    job.row.stream.as_ref().map_or(0, |stream| stream.chunks as usize)
}

impl World {
    pub(super) fn update_model(&mut self, before: &Stored, after: &Stored) -> Verdict {
        for job in after.jobs.values() {
            let Some(was) = before.jobs.get(&job.order()) else {
                self.inherit_text(before, after, job);
                continue;
            };
            if chunk_count(job) != chunk_count(was) {
                self.apply_report(was, job)?;
            }
            let steps = journals::steps(after, job);
            if job.delivery.lease_generation != was.delivery.lease_generation && job.lease().is_some() {
                let shows_progress = job.row.progress_digest > Some(0);
                demand!(!(steps.is_empty() && shows_progress), "{job:?} starts over with its old progress");
                self.model.retain(job, |origin| is_replayed(origin, &steps));
                if self.model.text(job).iter().any(Option::is_some) {
                    self.driver.note("kept chunks");
                }
            }
            for StepView { row, .. } in &steps {
                self.model.retain(job, |origin| !is_earlier_try(origin, row.occurrence, row.tries));
            }
        }
        Ok(())
    }

    /// Passes the text of a job with steps to its dead letter, and from there to its heir.
    fn inherit_text(&mut self, before: &Stored, after: &Stored, job: &Job) {
        let predecessor = before.jobs.values().rfind(|old| {
            old.data() == job.data() && old.queue != job.queue && after.jobs.get(&old.order()) != Some(old)
        });
        let Some(old) = predecessor.filter(|old| *old.queue == *DEAD || old.row.journal.is_some()) else {
            return;
        };
        let text = self.model.texts.get(&old.order()).cloned().unwrap_or_default();
        if *old.queue == *DEAD && !text.is_empty() {
            self.driver.note("redriven streams");
        }
        self.model.texts.insert(job.order(), text);
    }

    fn apply_report(&mut self, was: &Job, job: &Job) -> Verdict {
        let NewReport { id, generation, number, chunks, .. } = &self.report;
        demand!(
            (*id, *generation) == (was.row.id, was.delivery.lease_generation),
            "{was:?} took a stale report"
        );
        demand!(was.state() <= JobState::Active, "chunks follow the result of {was:?}");
        demand!(self.model.applied.insert(*number), "report {number:?} was appended twice");
        chunks.iter().for_each(|chunk| self.model.append(job, chunk));
        Ok(())
    }
}

/// Checks that each entry of a stream belongs to a job, and that the job counts its chunks.
pub(super) fn check_entries(stored: &Stored) -> Verdict {
    let mut counts = BTreeMap::<_, usize>::new();
    for queue in stored.queues.values() {
        let prefix = format!("{:08x}/", queue.queue.0);
        let entries =
            stored.entries.iter().filter(|(key, _)| key.starts_with(&prefix) && key.contains("stream/"));
        for (key, value) in entries {
            let order = key.split('/').nth(2).and_then(|order| u64::from_str_radix(order, 16).ok());
            let job = order.and_then(|order| stored.jobs.get(&Sequence(order)));
            let job = job
                .filter(|job| job.row.stream_bytes() > 0)
                .ok_or_else(|| Breach(format!("{key} has no job")))?;
            if let JobValue::Page(page) = value
                && *job.queue != *DEAD
            {
                *counts.entry(job.order()).or_default() +=
                    page.items.iter().filter(|item| matches!(item, StreamItem::Chunk { .. })).count();
            }
        }
    }
    let wrong =
        stored.jobs.values().find(|job| chunk_count(job) != counts.get(&job.order()).copied().unwrap_or(0));
    demand!(wrong.is_none(), "{wrong:?} miscounts its chunks");
    Ok(())
}
