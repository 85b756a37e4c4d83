//! The two forms of a job's ID: its UUID, and the `msg_…` ID under which the message API shows it.

use millpond_client::jobs::{JobQuery, Jobs};
use millpond_client::{Error, ErrorCode};

use super::failure::failed;
use crate::exit::{Exit, Failure, Outcome};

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

/// Returns whether a text is a whole UUID, with or without hyphens.
pub(crate) fn is_whole_uuid(text: &str) -> bool {
    is_bare_uuid(&text.replace('-', ""))
}

/// Returns a bare UUID in the form that responses have.
fn hyphenated(id: &str) -> String {
    [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]].join("-")
}

/// Returns the queue and the ID of a job that is given as `QUEUE JOB`, or only by its UUID.
pub(super) async fn locate<'a>(
    jobs: &Jobs,
    first: &'a str,
    second: Option<&'a str>,
    command: &str,
) -> Outcome<(String, &'a str)> {
    match second {
        Some(id) => Ok((first.to_owned(), id)),
        None => Ok((queue_of(jobs, first, command).await?, first)),
    }
}

/// Returns the one queue of the environment that has a job with this UUID. The advice names `command`.
pub(crate) async fn queue_of(jobs: &Jobs, id: &str, command: &str) -> Outcome<String> {
    let what = format!("find job {id}");
    let failure = |exit, why: &str| Failure::new(exit, format!("cannot {what}"), why);
    let advice = format!("name the queue too, as in `millpond {command} QUEUE JOB`");
    let bare = id.replace('-', "");
    if !is_bare_uuid(&bare) {
        return Err(failure(Exit::WrongUsage, "it is not a UUID").advise(advice));
    }
    let mut query = JobQuery::default();
    query.ids = Some(vec![hyphenated(&bare)]);
    let mut queues = Vec::new();
    loop {
        let page = jobs.find_all(&query).await.map_err(|error| failed(&what, &error))?;
        queues.extend(page.jobs.into_iter().map(|job| job.queue));
        if page.next_page_token.is_empty() {
            break;
        }
        query.page_token = page.next_page_token;
    }
    queues.sort_unstable();
    match &queues[..] {
        [queue] => Ok(queue.clone()),
        [] => Err(failure(Exit::Refused, "no job queue has it")
            .advise("check the ID and --environment; the job may have been deleted or have expired")),
        _ => {
            Err(failure(Exit::Refused, &format!("several queues have it: {}", queues.join(", ")))
                .advise(advice))
        }
    }
}

/// Returns the UUID for either form, because request bodies take only UUIDs. A UUID needs no request.
pub(crate) async fn uuid(jobs: &Jobs, queue: &str, id: &str) -> Result<String, Error> {
    if is_bare_uuid(id) {
        return Ok(hyphenated(id));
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
