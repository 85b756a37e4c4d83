//! `millpond dead retry` and `delete` with `--message`. A message or job that is not a failure is never changed.

use millpond_client::jobs::{JobRedrive, JobState};
use millpond_client::{Client, Error, MessageState, Selection};

use super::failures::Action;
use crate::commands::job::id::unless_gone;
use crate::commands::queue::jobs::{is_dead_letter, retry_around_conflicts};
use crate::commands::reader::Reader;

/// Retries or deletes a failed job, or its copy in a dead-letter queue. Returns whether it did.
pub(super) async fn change_job(
    client: &Client,
    queue: &str,
    id: &str,
    action: Action,
) -> Result<bool, Error> {
    let jobs = client.jobs();
    let Some(job) = unless_gone(jobs.get(queue, id).await)? else { return Ok(false) };
    let is_copy = is_dead_letter(&job);
    match action {
        _ if job.state != JobState::Failed && !is_copy => Ok(false),
        Action::Delete => Ok(!jobs.delete(queue, &[job.target()]).await?.is_empty()),
        Action::Retry if is_copy => {
            let mut request = JobRedrive::default();
            request.ids = Some(vec![job.id]);
            Ok(jobs.redrive(queue, &request).await?.redriven_count > 0)
        }
        Action::Retry => Ok(retry_around_conflicts(&jobs, queue, &[job.target()]).await? > 0),
    }
}

/// Retries or deletes a dead letter, or a message that waits in a dead-letter queue. Returns whether it did.
pub(super) async fn change_message(
    client: &Client,
    reader: &Reader,
    id: &str,
    action: Action,
) -> Result<bool, Error> {
    let Some(detail) = unless_gone(client.inspect_message(reader.source(), id).await)? else {
        return Ok(false);
    };
    let message = detail.message;
    let is_moved = message.dead_letter_queue.is_some()
        && matches!(message.state, MessageState::Ready | MessageState::Delayed);
    let which = Selection { message_ids: Some(vec![id.to_owned()]), ..Selection::default() };
    match (action, reader) {
        _ if message.state != MessageState::Dead && !is_moved => Ok(false),
        (Action::Delete, _) => client.delete_message_of(reader.source(), id).await.map(|()| true),
        (Action::Retry, Reader::Queue(queue)) if is_moved => {
            Ok(client.redrive(queue, None, &which).await?.redriven_count > 0)
        }
        (Action::Retry, _) => Ok(client.replay_dead_letters(reader.source(), &which).await? > 0),
    }
}
