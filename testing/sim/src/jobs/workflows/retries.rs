//! Checks which failed steps run again, and what a step's tries do to its job's attempts and its queue's limit.

use millpond_rules::job::{StepKind, StepRow, StepState};

use super::{Change, QUEUE, RETRY_LIMIT};
use crate::auditor::{Verdict, demand};
use crate::driver::Driver;

pub(super) fn check(change: &Change<'_>, driver: &mut Driver) -> Verdict {
    let job = change.job;
    if change.has_progress() && job.lease().is_some() {
        let retries_used = job.delivery.delivery_count - 1;
        demand!(
            job.row.settings.retry_limit >= retries_used + RETRY_LIMIT,
            "a new step has not renewed the attempts of {job:?}"
        );
    }
    if change.is_discard() {
        return Ok(());
    }
    check_final_failures(change, driver)?;
    check_optional_steps(change, driver)?;
    check_limit(change, driver)
}

/// Returns whether the commit has applied a retry that names a step.
fn is_named(change: &Change<'_>, step: &StepRow) -> bool {
    change.is_revival() && change.target().is_some_and(|target| target.steps.contains(&step.name))
}

fn check_final_failures(change: &Change<'_>, driver: &mut Driver) -> Verdict {
    for (old, new) in change.kept_steps().filter(|(old, _)| old.row.is_final) {
        let is_received = old.row.order > Some(0);
        let row = &new.row;
        demand!(row.tries == old.row.tries, "{old:?} has run again as {new:?}");
        demand!(!is_received || row.order == old.row.order, "the receipt of {old:?} has changed in {new:?}");
        if is_named(change, &old.row) || change.is_revival() && !is_received {
            let is_renewed = row.superseded && !row.is_final && row.tries_refunded == row.tries;
            demand!(is_renewed, "{old:?} should have all its retries again, but is {new:?}");
            driver.note(if is_received { "named failures" } else { "renewed failures" });
        } else {
            demand!(row.is_final && !row.superseded, "{old:?} should stand, but is {new:?}");
            if change.is_revival() {
                driver.note("failures that outlast a retry");
            }
        }
    }
    Ok(())
}

fn check_optional_steps(change: &Change<'_>, driver: &mut Driver) -> Verdict {
    let received = |row: &StepRow| row.order.filter(|order| *order > 0 && !row.superseded);
    let named = change.old_steps.iter().filter(|step| is_named(change, &step.row));
    let first = named.filter_map(|step| received(&step.row)).min();
    for (old, new) in change.kept_steps() {
        let may_follow = old.row.kind != StepKind::Signal
            && first.is_some_and(|first| received(&old.row).is_none_or(|order| order > first));
        let is_on_new_path = old.row.tries != new.row.tries || old.row.order != new.row.order;
        let expected = may_follow || old.row.is_optional && !is_on_new_path;
        demand!(
            new.row.is_optional == expected,
            "optional should be {expected} in {new:?}, which was {old:?}"
        );
        if may_follow {
            driver.note("optional steps");
        }
    }
    Ok(())
}

/// Checks that no step is retried under a rate limit without a start.
fn check_limit(change: &Change<'_>, driver: &mut Driver) -> Verdict {
    let Change { was, job, .. } = change;
    if change.after.queues[QUEUE].rate_limit.is_none() || job.lease().is_none() {
        return Ok(());
    }
    let is_retried = |row: &StepRow| row.is_failure() && !row.is_final && !row.is_optional;
    if job.lease() != was.lease() {
        if change.old_steps.iter().any(|step| is_retried(&step.row)) {
            demand!(job.row.counted.is_some(), "{job:?} retries a step without a start");
            driver.note("counted retries");
        }
        return Ok(());
    }
    for step in change.steps.iter().filter(|step| is_retried(&step.row)) {
        let old = change.old_steps.get(step.number as usize);
        let is_new = old.is_none_or(|old| old.row.tries != step.row.tries);
        let is_of_lease = is_new || step.row.held_for == Some(job.delivery.lease_generation);
        demand!(
            !is_of_lease || step.row.state == StepState::Pending,
            "{step:?} can be retried under its lease"
        );
    }
    Ok(())
}
