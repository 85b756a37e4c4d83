//! Chooses between the message API and the job API, for the commands that work on both kinds of queue.
//!
//! A command sends its message request first and turns to the job API only when that is refused, so a key needs
//! no scope for finding out the kind. A job-only flag or a job's UUID selects the job API at once.

use millpond_client::jobs::JobQueue;
use millpond_client::{Client, Error};

use super::Common;
use super::reader::Reader;
use crate::exit::{Failure, Outcome};

/// Returns the job queue that `reader` names, for the wording of text. A failed lookup counts as a plain queue,
/// because the command's own request reports the error.
pub(super) async fn job_queue(client: &Client, reader: &Reader) -> Option<JobQueue> {
    let Reader::Queue(queue) = reader else { return None };
    client.jobs().get_queue(queue).await.ok()
}

/// Like [`job_queue`], but sends no request when the output is JSON, which is the same for both kinds.
pub(super) async fn for_text(client: &Client, reader: &Reader, common: &Common) -> Option<JobQueue> {
    if common.format.json { None } else { job_queue(client, reader).await }
}

/// Treats an error response to a job queue lookup as "no job queue": the name may be that of a plain queue, or
/// the server may predate jobs.
pub(super) fn unless_refused<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Refused(problem)) if !problem.retryable => Ok(None),
        other => other.map(Some),
    }
}

/// Runs `on_plain`, and `on_jobs` if the server refuses that because `queue` is a job queue. With `holds_jobs`,
/// it runs only `on_jobs`.
pub(super) async fn either(
    queue: &str,
    holds_jobs: bool,
    on_plain: impl AsyncFnOnce() -> Outcome,
    on_jobs: impl AsyncFnOnce() -> Outcome,
) -> Outcome {
    if !holds_jobs {
        match on_plain().await {
            Err(failure) if failure.is_wrong_kind(queue) => {}
            outcome => return outcome,
        }
    }
    on_jobs().await
}

/// Names the job-only `flag` if a job command failed because `queue` is a plain queue.
pub(super) fn naming(flag: &str, queue: &str, outcome: Outcome) -> Outcome {
    outcome.map_err(|failure| match failure.is_wrong_kind(queue) {
        true => Failure::usage(format!("cannot use {flag}"), format!("{queue} is a plain queue"))
            .advise("omit it, or use a job queue; `millpond queue list` shows each queue's kind"),
        false => failure,
    })
}

/// Returns the error for a flag that applies only to plain queues.
pub(super) fn plain_only(flag: &str, queue: &str) -> Failure {
    Failure::usage(format!("cannot use {flag}"), format!("{queue} is a job queue"))
}

/// Refuses `other`, a flag that the job API does not have, beside the job-only `flag`.
pub(super) fn refuse_beside(flag: &str, other: Option<&str>) -> Outcome<()> {
    let Some(other) = other else { return Ok(()) };
    let why = format!("{flag} selects the job API, which has no {other}");
    Err(Failure::usage(format!("cannot use {other} with {flag}"), why).advise("omit one of them"))
}
