//! Checks the stored journals, and what one commit does to them.

use std::sync::Arc;

use millpond_rules::id::Sequence;
use millpond_rules::job::{JobValue, Journal, StepKind, StepState, StepView};

use super::{NAMES, QUEUE};
use crate::auditor::{Verdict, demand};
use crate::driver::Driver;
use crate::jobs::stored::{Job, Stored};

/// Returns a job's journal and the kind of its entries. No worker fetches the dead letters, so they have only a copy.
fn journal(job: &Job) -> (Journal, &'static str) {
    let (journal, kind) =
        job.row.source.as_ref().map_or((&job.row.journal, "journal"), |own| (&own.journal, "source_journal"));
    (journal.as_deref().cloned().unwrap_or_default(), kind)
}

pub(super) fn resets(job: &Job) -> u32 {
    journal(job).0.resets
}

pub(super) fn steps(stored: &Stored, job: &Job) -> Vec<StepView> {
    let prefix = format!("{:08x}/{}/{:012x}", job.delivery.queue.0, journal(job).1, job.order().0);
    let entry = |part: &str, number: u32| stored.entries.get(&*format!("{prefix}/{part}/{number:012x}"));
    let step = |number| {
        let JobValue::Step(row) = entry("step", number)? else { return None };
        let result = if let Some(JobValue::Text(text)) = entry("result", number) {
            Some(Arc::clone(text))
        } else {
            None
        };
        Some(StepView { number, row: Arc::clone(row), result })
    };
    (0..).map_while(step).collect()
}

/// Counts the signals and waits that hold some data.
pub(super) fn copies(steps: &[StepView], data: Option<&str>) -> usize {
    steps.iter().filter(|step| step.result.as_deref() == data).count()
}

/// Returns a step as it is once it has failed its job, which only a wait can.
pub(super) fn superseded(step: &StepView) -> StepView {
    let mut step = step.clone();
    Arc::make_mut(&mut step.row).superseded = step.row.kind == StepKind::Wait;
    step
}

fn is_pending(step: &StepView, kind: StepKind) -> bool {
    step.row.kind == kind && step.row.state == StepState::Pending
}

pub(super) fn check(before: &Stored, after: &Stored, driver: &mut Driver) -> Verdict {
    let mut entries = 0;
    for job in after.jobs.values() {
        let new = steps(after, job);
        entries += new.len() + new.iter().filter(|step| step.result.is_some()).count();
        check_journal(job, &new)?;
        if job.row.suspension(&job.delivery).is_some() {
            driver.note("suspensions");
        }
        let Some(was) = before.jobs.get(&job.order()) else { continue };
        let old = steps(before, was);
        if resets(was) == resets(job) {
            check_change(was, job, &old, &new)?;
        } else if was.lease().is_none() {
            driver.note("discards");
            demand!(new.iter().all(|step| is_pending(step, StepKind::Signal)), "a discard has left {new:?}");
            check_kept(old.iter().filter(|step| is_pending(step, StepKind::Signal)), &new)?;
        }
        let heir = job.row.redriven_as().filter(|_| was.row.redriven_as().is_none());
        if let Some(heir) = heir.and_then(|heir| after.find(QUEUE, heir.id)) {
            driver.note("redrives");
            check_kept(old.iter(), &steps(after, heir))?;
        }
    }
    let stored = after.entries.keys().filter(|key| key.contains("journal/")).count();
    demand!(stored == entries, "{stored} entries of journals are stored, but jobs own {entries}");
    check_indexes(after, driver)
}

/// Checks that every entry of an index names a step of a stored job.
fn check_indexes(stored: &Stored, driver: &mut Driver) -> Verdict {
    for (key, value) in stored.entries.iter().filter(|(key, _)| key.contains("/step_index/")) {
        let is_owner = |job: &Job| {
            let indexed = u64::from(journal(job).0.indexed);
            matches!(value, JobValue::Count(position) if *position <= indexed)
        };
        let order = key.split('/').nth(2).and_then(|order| u64::from_str_radix(order, 16).ok());
        let job = order.and_then(|order| stored.jobs.get(&Sequence(order)));
        demand!(job.is_some_and(is_owner), "{key:?} is {value:?}, which is no step of {job:?}");
        driver.note("indexed steps");
    }
    Ok(())
}

/// Checks that a commit has copied or extended at most one journal.
pub(super) fn check_one_grew(before: &Stored, after: &Stored) -> Verdict {
    let length = |job: &Job| journal(job).0.length;
    let has_grown = |job: &&Job| length(job) > before.jobs.get(&job.order()).map_or(0, length);
    let grown: Vec<_> = after.jobs.values().filter(has_grown).collect();
    demand!(grown.len() <= 1, "one commit exceeds its memory with the steps of {grown:?}");
    Ok(())
}

fn check_journal(job: &Job, steps: &[StepView]) -> Verdict {
    let (Journal { length, bytes, .. }, _) = journal(job);
    let size: u64 = steps.iter().map(|step| step.row.size_bytes()).sum();
    demand!((length as usize, bytes) == (steps.len(), size), "{job:?} miscounts {steps:?}");
    for name in NAMES {
        let has = |kind| steps.iter().any(|step| is_pending(step, kind) && *step.row.name == *name);
        demand!(!(has(StepKind::Signal) && has(StepKind::Wait)), "a wait has missed its signal: {steps:?}");
    }
    if let Some(awaited) = job.row.suspension(&job.delivery) {
        // A step can be seen to pass its deadline just before its job becomes ready.
        let is_open = steps.iter().map(|step| &step.row).any(|row| {
            (row.kind, &row.name, row.deadline) == (awaited.kind, &awaited.name, awaited.deadline)
                && (row.ended_at.is_none() || row.ended_at == row.deadline)
        });
        demand!(is_open, "a job stays suspended although {awaited:?} has ended: {steps:?}");
    }
    Ok(())
}

fn check_change(was: &Job, job: &Job, old: &[StepView], new: &[StepView]) -> Verdict {
    let generation = |job: &Job| job.lease().map(|lease| lease.generation);
    let attempt_ended = generation(was).is_some() && generation(was) != generation(job);
    for step in old {
        let now = new.get(step.number as usize);
        let is_same = now == Some(step)
            || attempt_ended && now == Some(&superseded(step))
            || step.row.state == StepState::Pending
                && now.is_some_and(|now| now.row.deadline == step.row.deadline);
        demand!(is_same, "a stored step has changed from {step:?} to {now:?}");
    }
    for step in new.iter().skip(old.len()).filter(|step| step.row.kind != StepKind::Signal) {
        let is_of_lease = was.lease().is_some_and(|lease| {
            let prefix = format!("[{},", lease.generation.0);
            step.row.kind != StepKind::Run
                || step.result.as_ref().is_some_and(|text| text.starts_with(&prefix))
        });
        demand!(is_of_lease, "a stale worker has stored {step:?} for {was:?}");
    }
    check_kept(old.iter(), new)
}

/// Checks that no result, and no signal's data, is gone.
fn check_kept<'a>(mut old: impl Iterator<Item = &'a StepView>, new: &[StepView]) -> Verdict {
    let lost = old.find(|step| step.result.is_some() && copies(new, step.result.as_deref()) == 0);
    demand!(lost.is_none(), "{lost:?} is lost from {new:?}");
    Ok(())
}
