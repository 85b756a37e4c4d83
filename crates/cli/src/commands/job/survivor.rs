//! Finds the job that does the work of one that was superseded, debounced or deduplicated. Both are in the same queue.

use millpond_client::jobs::{Job, JobState};
use serde::Deserialize;

#[derive(Deserialize)]
struct Cancellation {
    reason: String,
    existing_id: String,
}

/// Returns the ID of the job that has replaced this one.
pub(crate) fn id(job: &Job) -> Option<String> {
    let output = job.output.as_ref().filter(|_| job.state == JobState::Cancelled)?;
    let Cancellation { reason, existing_id } = serde_json::from_str(output.get()).ok()?;
    match reason.as_str() {
        "debounced" | "superseded" => Some(existing_id),
        // Every job of a refused flow names the conflict, even if it was another's.
        "duplicate_key" | "policy" | "throttled" if job.flow_id.is_none() => Some(existing_id),
        _ => None,
    }
}
