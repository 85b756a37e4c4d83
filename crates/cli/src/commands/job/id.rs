//! The two forms of a job's ID: its UUID, and the `msg_…` ID under which the message API shows it.

use millpond_client::jobs::Jobs;
use millpond_client::{Error, ErrorCode};

pub(crate) fn is_message_id(id: &str) -> bool {
    id.starts_with("msg_")
}

/// Returns whether an ID is meant as a UUID, which has hyphens or is 32 hexadecimal digits.
pub(crate) fn is_uuid(id: &str) -> bool {
    id.contains('-') || is_bare_uuid(id)
}

fn is_bare_uuid(id: &str) -> bool {
    id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the UUID for either form, because request bodies take only UUIDs. A UUID needs no request.
pub(crate) async fn uuid(jobs: &Jobs, queue: &str, id: &str) -> Result<String, Error> {
    if is_bare_uuid(id) {
        // Responses have the hyphenated form.
        return Ok([&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]].join("-"));
    }
    if is_message_id(id) { Ok(jobs.get(queue, id).await?.id) } else { Ok(id.to_owned()) }
}

/// Like [`uuid`], but returns `None` for the message ID of a job that is not stored.
pub(crate) async fn stored_uuid(jobs: &Jobs, queue: &str, id: &str) -> Result<Option<String>, Error> {
    unless_gone(uuid(jobs, queue, id).await)
}

/// Returns the UUIDs of `ids`, without the message IDs of jobs that are not stored.
pub(crate) async fn stored_uuids(jobs: &Jobs, queue: &str, ids: &[String]) -> Result<Vec<String>, Error> {
    let mut uuids = Vec::new();
    for id in ids {
        uuids.extend(stored_uuid(jobs, queue, id).await?);
    }
    Ok(uuids)
}

/// Turns the error for a missing job or message into `None`.
pub(crate) fn unless_gone<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if matches!(error.code(), Some(ErrorCode::JobNotFound | ErrorCode::MessageNotFound)) => {
            Ok(None)
        }
        other => other.map(Some),
    }
}
