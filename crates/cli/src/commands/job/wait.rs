//! `millpond job send --wait`. Without `--json`, stdout gets only the output of a completed job.

use std::collections::HashSet;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use millpond_client::Error;
use millpond_client::jobs::{Job, JobState, Jobs, RefusalReason, SentJob};
use serde::Serialize;
use serde_json::value::RawValue;

use super::failure::failed;
use super::survivor;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Format, notice, print_json};

const EXPLAIN_EVERY: Duration = Duration::from_secs(2);

#[derive(Serialize)]
struct Awaited<'a> {
    #[serde(flatten)]
    sent: &'a SentJob,
    job: &'a Job,
}

/// Returns the job whose result a send stands for: the one with its payload, or the one that holds its deduplication key.
pub(super) fn awaited_id(sent: &SentJob) -> Option<&str> {
    match &sent.refusal {
        Some(refusal) if refusal.reason == RefusalReason::DuplicateKey => Some(&refusal.existing_id),
        _ => sent.stored_id(),
    }
}

/// Says why a job is not running, whenever that has a new reason. A worker holds back one whose input it refuses.
pub(super) async fn explain(jobs: &Jobs, queue: &str, sent: &SentJob) -> Infallible {
    let id = awaited_id(sent).unwrap_or(&sent.id);
    let mut explained = None;
    loop {
        tokio::time::sleep(EXPLAIN_EVERY).await;
        // The wait itself reports an outage.
        if let Ok(why) = jobs.diagnose(queue, id).await
            && explained.as_ref() != Some(&why.reason)
            && jobs
                .get(queue, id)
                .await
                .is_ok_and(|job| matches!(job.state, JobState::Created | JobState::Retry))
        {
            notice(&format!("job {id}: {}", why.sentence));
            explained = Some(why.reason);
        }
    }
}

/// Waits for a job, and then for any that replaces it. Returns the last.
async fn follow(jobs: &Jobs, queue: &str, id: &str, timeout: Option<Duration>) -> Outcome<Job> {
    let started_at = Instant::now();
    let mut id = id.to_owned();
    // Senders can reuse an ID, so replacements can form a cycle.
    let mut followed = HashSet::new();
    loop {
        let left = timeout.map(|timeout| timeout.saturating_sub(started_at.elapsed()));
        let job = match jobs.wait(queue, &id, left).await {
            // `--json` prints the job however it ended.
            Err(Error::OutputUnavailable { .. }) => jobs.get(queue, &id).await,
            result => result,
        };
        let job = job.map_err(|error| failed(&format!("wait for job {id}, which was sent"), &error))?;
        followed.insert(id);
        match survivor::id(&job) {
            Some(next) if !followed.contains(&next) => id = next,
            _ => return Ok(job),
        }
    }
}

/// Waits for a job that has been sent, prints its result, and fails unless it completed and its output was stored.
pub(super) async fn result(
    jobs: &Jobs,
    queue: &str,
    sent: &SentJob,
    timeout: Option<Duration>,
    format: Format,
) -> Outcome {
    let job = follow(jobs, queue, awaited_id(sent).unwrap_or(&sent.id), timeout).await?;
    let printed = match &job.output {
        _ if format.json => print_json(&Awaited { sent, job: &job }),
        Some(output) if job.state == JobState::Completed && job.output_error.is_none() => print_json(output),
        _ => Ok(()),
    };
    check(queue, &job.id, Some(&job.state), job.output, job.output_error)?;
    printed.map(|()| Exit::Done)
}

/// Fails unless a job completed and its output was stored. Without a final `state`, the wait has timed out.
pub(super) fn check(
    queue: &str,
    id: &str,
    state: Option<&JobState>,
    output: Option<Box<RawValue>>,
    output_error: Option<String>,
) -> Outcome<()> {
    let failure = |exit, why| Failure::new(exit, format!("job {id} has not completed"), why);
    let failure = match state {
        Some(JobState::Completed) => match output_error {
            None => return Ok(()),
            // A key with `no_payloads` gets a placeholder.
            Some(why) if output.is_some() => {
                let what = format!("job {id} completed, but its output is hidden");
                return Err(Failure::new(Exit::Refused, what, why).advise("use a key without --no-payloads"));
            }
            Some(why) => {
                Failure::new(Exit::Refused, format!("job {id} completed, but its output was not stored"), why)
            }
        },
        Some(JobState::Failed) => {
            failure(Exit::CommandFailed, "it failed").detail(output.map(|error| error.to_string()))
        }
        Some(JobState::Cancelled) => {
            failure(Exit::CommandFailed, "it was cancelled").detail(output.map(|cause| cause.to_string()))
        }
        _ => failure(Exit::Refused, "the wait timed out, and the job may still run"),
    };
    Err(failure.advise(format!("inspect it with `millpond job show {queue} {id}`")))
}
