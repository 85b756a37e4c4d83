//! Checks that an overview names a failed job where one blocks a flow, and only there, and that a job
//! which is stuck behind any parent is urgent.

use std::time::Duration;

use millpond_rules::Command;
use millpond_rules::evidence::{Attention, EvidenceCommand, Overview, OverviewQuery};
use millpond_rules::job::{JobState, OnParentFailure};
use millpond_rules::time::Timestamp;

use super::batches::is_failing;
use super::requests::Call;
use super::stored::{Job, Stored};
use crate::auditor::{Verdict, demand};
use crate::driver::EventCounts;

/// How long an open batch can have no pending member before it is urgent.
const BATCH_IDLE_MAX: Duration = Duration::from_secs(5 * 60);

pub(super) fn overview() -> Command {
    let mut query = OverviewQuery::default();
    query.limit = 100;
    Command::Evidence(EvidenceCommand::Overview(query))
}

/// Iterates over the children that wait for a failed job.
pub(super) fn waiting_children<'a>(stored: &'a Stored, parent: &'a Job) -> impl Iterator<Item = &'a Job> {
    stored.related(parent, "child").filter(|child| {
        let runs_anyway = child.on_parent_failure() == OnParentFailure::Run && parent.row.ended_before;
        let is_blocked = child.state().is_queued() && child.row.pending_parents > 0;
        parent.state() == JobState::Failed && is_blocked && !runs_anyway
    })
}

/// `stored` and `now` are those of the response. A job that changed during the call may or may not be named.
pub(super) fn check(
    call: &Call,
    overview: &Overview,
    stored: &Stored,
    now: Timestamp,
    coverage: &mut EventCounts,
) -> Verdict {
    let is_exact = call.since == stored.dump.commit;
    let may_be_filling = |id| {
        let batch = &stored.batches[&id];
        !is_exact || !is_failing(batch) && stored.now().since(batch.changed_at) < BATCH_IDLE_MAX
    };
    for item in &overview.items {
        let stuck = call.unchanged.iter().find(|job| {
            job.delivery.queue == item.view.queue.number
                && job.state().is_queued()
                && job.row.pending_parents > 0
                && job.row.failed_parents > 0
                && !job.final_of().is_some_and(may_be_filling)
        });
        demand!(stuck.is_none() || item.urgent.contains(&Attention::Stalled), "{stuck:?} is not urgent");
        let mut unchanged = call.unchanged.iter().filter(|job| job.delivery.queue == item.view.queue.number);
        let Some(id) = item.blocking_job else {
            let blocks = |job: &&Job| waiting_children(stored, job).any(|own| call.unchanged.contains(own));
            let missed = unchanged.filter(|job| job.delivery.expires_at > now).find(blocks);
            demand!(missed.is_none(), "an overview missed the flow that is blocked by {missed:?}");
            continue;
        };
        *coverage.entry("blocked flows reported").or_default() += 1;
        demand!(item.urgent.contains(&Attention::Stalled), "a blocked flow is not urgent: {item:?}");
        let job = unchanged.find(|job| job.row.id == id);
        let is_right = if is_exact {
            job.is_some_and(|job| waiting_children(stored, job).next().is_some())
        } else {
            job.is_none_or(|job| job.state() == JobState::Failed)
        };
        demand!(is_right, "an overview says that job {id} blocks a flow: {job:?}");
    }
    Ok(())
}
