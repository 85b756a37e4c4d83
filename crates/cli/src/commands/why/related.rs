//! Advice on a job that another one has replaced or holds up. A diagnosis does not name that other job.

use millpond_client::diagnosis::{MessageDiagnosis, MessageReason};
use millpond_client::jobs::{JobQuery, JobState, Jobs};

use crate::commands::job::survivor;

/// Returns advice that leads to the other job, if there is one and it can be read.
pub(super) async fn advice(jobs: &Jobs, queue: &str, found: &MessageDiagnosis) -> Option<String> {
    let id = found.job_id.as_ref()?;
    match found.reason {
        MessageReason::Cancelled => {
            let other = survivor::id(&jobs.get(queue, id).await.ok()?)?;
            Some(format!("another job has replaced it: follow that with `millpond why {queue} {other}`"))
        }
        MessageReason::Ready => {
            let other = started_with_same_key(jobs, queue, id).await?;
            Some(format!(
                "if it is debounced, or the queue's policy runs one job per key, it waits for an earlier job with its key: follow that with `millpond why {queue} {other}`"
            ))
        }
        _ => None,
    }
}

/// Returns the oldest unfinished job of this one's key, if that is another and has started.
async fn started_with_same_key(jobs: &Jobs, queue: &str, id: &str) -> Option<String> {
    let mut query = JobQuery::default();
    query.singleton_key = Some(jobs.get(queue, id).await.ok()?.singleton_key?);
    query.states = vec![JobState::Created, JobState::Retry, JobState::Active];
    query.page_size = Some(1);
    let oldest = jobs.find(queue, &query).await.ok()?.jobs.pop()?;
    let has_started = oldest.start_time.is_some() || oldest.step_count.is_some();
    (has_started && oldest.id != id).then_some(oldest.id)
}
