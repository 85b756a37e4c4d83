//! The few ways in which the stored outcome of a step can change, and what must follow from them.

use std::collections::BTreeSet;

use millpond_rules::job::{JobId, StepKind, StepState, StepView};

use super::RETRY_LIMIT;
use crate::auditor::{Verdict, demand};
use crate::driver::Driver;
use crate::jobs::stored::Job;

/// The jobs and numbers of the steps that a worker has asked to cancel.
pub(super) type Cancels = BTreeSet<(JobId, u32)>;

/// Returns whether `new` can be the sleep or wait `old` of a job, reopened. One commit can also contain its cancellation.
pub(super) fn can_reopen_as(old: &StepView, new: &StepView, job: JobId, cancels: &Cancels) -> bool {
    let (was, is) = (&old.row, &new.row);
    let was_open =
        matches!(was.kind, StepKind::Sleep | StepKind::Wait) && !was.superseded && was.order <= Some(0);
    (was.state == StepState::Cancelled || was_open && cancels.contains(&(job, old.number)))
        && (was.kind, &was.name, was.occurrence, was.started_at, was.deadline)
            == (is.kind, &is.name, is.occurrence, is.started_at, is.deadline)
}

fn is_unreceived_timeout(step: &StepView) -> bool {
    step.row.state == StepState::TimedOut && step.row.order == Some(0)
}

/// Returns whether a step can have become `new`, given whether a run of its job has ended since.
pub(super) fn can_become(old: &StepView, new: &StepView, run_ended: bool) -> bool {
    let (was, is) = (&old.row, &new.row);
    let (was_pending, was_received) = (was.state == StepState::Pending, was.order > Some(0));
    let has_outcome = (was.state, was.ended_at, &old.result) == (is.state, is.ended_at, &new.result);
    let may_lapse = run_ended && !was.is_final && was.kind != StepKind::Sleep || is_unreceived_timeout(new);
    let stands = has_outcome && (was.superseded == is.superseded || is.superseded && may_lapse);
    let is_allowed = match was.kind {
        StepKind::Signal => true,
        StepKind::Run if !was.is_failure() => old == new,
        StepKind::Run if is.tries > was.tries => was.superseded || was_pending,
        _ if was_pending => was.deadline == is.deadline,
        StepKind::Sleep | StepKind::Wait if !was_received => stands || is.state == StepState::Cancelled,
        _ => {
            stands
                && (was.order, &was.short_replay, &old.long_replay)
                    == (is.order, &is.short_replay, &new.long_replay)
        }
    };
    is_allowed && (was.kind, &was.name, was.occurrence) == (is.kind, &is.name, is.occurrence)
}

/// Checks that a job has all its retries left when a step that failed an attempt has succeeded.
pub(super) fn check_renewal(
    was: &Job,
    job: &Job,
    old: &[StepView],
    new: &[StepView],
    driver: &mut Driver,
) -> Verdict {
    for (old, new) in old.iter().zip(new).filter(|(old, new)| old.row.tries < new.row.tries) {
        driver.note("later tries");
        if old.row.failed_attempt && !new.row.is_failure() {
            driver.note("renewed retries");
            let used = was.delivery.delivery_count.saturating_sub(1);
            demand!(
                job.row.settings.retry_limit >= used + RETRY_LIMIT,
                "{new:?} has not renewed the retries of {job:?}"
            );
        }
    }
    Ok(())
}

/// Checks the steps of a failed job that runs again.
pub(super) fn check_timeouts_repeat(old: &[StepView], new: &[StepView], driver: &mut Driver) -> Verdict {
    for (_, new) in old.iter().zip(new).filter(|(old, _)| is_unreceived_timeout(old) && !old.row.superseded) {
        driver.note("repeated timeouts");
        demand!(new.row.superseded, "a job will fail again on {new:?}");
    }
    Ok(())
}
