//! Checks that a job which departs keeps its attempts and its key for ten minutes, and then fails.

use std::time::Duration;

use millpond_rules::job::{JobState, JobValue};

use super::Change;
use crate::auditor::{Breach, Verdict, demand};
use crate::driver::Driver;
use crate::jobs::stored::Stored;

const GRACE: Duration = Duration::from_secs(600);

/// Returns whether the commit has applied a departure. Each has its own error, which an expired lease does not store.
fn is_departure(change: &Change<'_>) -> bool {
    let job = change.job;
    let key = format!("{:08x}/output/{:012x}", job.delivery.queue.0, job.order().0);
    let Some(JobValue::Text(output)) = change.after.entries.get(&*key) else { return false };
    change.was.lease().is_some()
        && change.target().is_some_and(|target| target.departed && target.output.as_deref() == Some(output))
}

pub(super) fn check(change: &Change<'_>, driver: &mut Driver) -> Verdict {
    let Change { was, job, .. } = change;
    if is_departure(change) {
        return check_departure(change, driver);
    }
    // A lease that never reached its worker was no run.
    let undone = |stored: &Stored| stored.counters(job.delivery.queue).total_undone;
    if undone(change.after) > undone(change.before) && job.row.departed_at() == was.row.departed_at() {
        return Ok(());
    }
    let has_run_ended = was.lease().is_some() && was.lease() != job.lease();
    let has_period_ended =
        has_run_ended || change.has_progress() || change.is_revival() || job.state() == JobState::Cancelled;
    let expected = was.row.departed_at().filter(|_| !has_period_ended);
    demand!(job.row.departed_at() == expected, "the first departure of {job:?} should be {expected:?}");
    if was.row.departed_at().is_some() && change.has_progress() {
        driver.note("recovered departures");
    }
    Ok(())
}

/// The departure was applied at some time between the two commits.
fn check_departure(change: &Change<'_>, driver: &mut Driver) -> Verdict {
    let Change { before, after, was, job, .. } = change;
    let first =
        job.row.departed_at().ok_or_else(|| Breach(format!("{job:?} has no time of its departure")))?;
    let is_right_start = was.row.departed_at().map_or(first >= before.now(), |earlier| earlier == first);
    demand!(is_right_start, "the grace period of {was:?} has moved in {job:?}");
    if job.state() == JobState::Failed {
        demand!(after.now().since(first) >= GRACE, "{job:?} has failed within its grace period");
        driver.note("failed departures");
        return Ok(());
    }
    demand!(before.now().since(first) < GRACE, "{job:?} has outlasted its grace period");
    demand!(job.delivery.delivery_count + 1 == was.delivery.delivery_count, "{job:?} has used an attempt");
    demand!(job.holds_key() == was.holds_key(), "{job:?} has given up its key");
    driver.note(if job.holds_key() { "kept keys" } else { "released departures" });
    Ok(())
}
