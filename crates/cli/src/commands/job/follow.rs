//! `millpond job follow`. Each poll resumes after the last event, so an outage neither loses nor repeats a chunk.

mod text;

use std::time::{Duration, Instant};

use clap::Args;
use millpond_client::jobs::{FollowError, FollowedJob, JobEvent, JobEventType, JobState, Jobs};

use self::text::Transcript;
use super::failure::{MISSING_JOB_ADVICE, failed};
use super::{id, wait};
use crate::commands::Common;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::print_json;
use crate::value;

/// The longest that the server holds one request.
const POLL_MAX: Duration = Duration::from_secs(20);
/// The minimum interval between polls without news. A server that is shutting down responds at once.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub(crate) struct Follow {
    /// ID or full name of the job queue, or only a job's UUID, to search every queue
    #[arg(value_name = "QUEUE")]
    queue_or_id: String,

    /// ID of the job: its UUID or msg_…
    #[arg(value_name = "JOB")]
    id: Option<String>,

    /// Resume after the event with this ID, which --json prints [default: the start]
    #[arg(long, value_name = "EVENT")]
    after: Option<String>,

    /// Stop following after this long, without cancelling the job [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = value::duration)]
    wait_timeout: Option<Duration>,

    #[command(flatten)]
    common: Common,
}

impl Follow {
    pub(super) async fn run(&self) -> Outcome {
        let jobs = self.common.client_for(&self.queue_or_id)?.jobs();
        let (queue, id) = match &self.id {
            Some(id) => (self.queue_or_id.clone(), id),
            None => (id::queue_of(&jobs, &self.queue_or_id, "job follow").await?, &self.queue_or_id),
        };
        let uuid =
            id::uuid(&jobs, &queue, id).await.map_err(|error| failed(&format!("follow job {id}"), &error))?;
        let mut job = FollowedJob::new(&queue, uuid);
        job.after.clone_from(&self.after);
        let mut transcript = Transcript::default();
        let result = self.until_result(&jobs, job, &mut transcript).await;
        let printed = transcript.end_line();
        match result? {
            // The job completed, and the transcript has the placeholder of an output that the key hides.
            Some(event) if event.state == Some(JobState::Completed) && event.output.is_some() => {}
            Some(event) => wait::check(&queue, id, event.state.as_ref(), event.output, event.output_error)?,
            None => wait::check(&queue, id, None, None, None)?,
        }
        printed.map(|()| Exit::Done)
    }

    /// Prints a job's events and returns its result, or `None` after `--wait-timeout`.
    async fn until_result(
        &self,
        jobs: &Jobs,
        mut job: FollowedJob,
        transcript: &mut Transcript,
    ) -> Outcome<Option<JobEvent>> {
        let started_at = Instant::now();
        let left = || self.wait_timeout.unwrap_or(Duration::MAX).saturating_sub(started_at.elapsed());
        let mut link = Link::Untried;
        let mut is_rereading = false;
        loop {
            let sent_at = Instant::now();
            let wait = if link == Link::Up { left().min(POLL_MAX) } else { Duration::ZERO };
            let news = match jobs.follow(std::slice::from_ref(&job), wait).await {
                Ok(mut news) => news.pop(),
                Err(error) if error.is_retryable() && link != Link::Untried && !left().is_zero() => {
                    if link == Link::Up {
                        transcript.note(&format!("reconnecting: {error}"));
                    }
                    link = Link::Down;
                    let pause = error.retry_after().unwrap_or_default().clamp(POLL_INTERVAL, POLL_MAX);
                    tokio::time::sleep(pause.min(left())).await;
                    continue;
                }
                Err(error) => return Err(failed(&format!("follow job {}", job.id), &error)),
            };
            link = Link::Up;
            let Some(news) = news else {
                if left().is_zero() {
                    return Ok(None);
                }
                tokio::time::sleep(POLL_INTERVAL.min(wait).saturating_sub(sent_at.elapsed())).await;
                continue;
            };
            if let Some(error) = news.error {
                return Err(refused(&job.id, error));
            }
            for event in news.events {
                match (is_rereading, self.common.format.json) {
                    (true, _) => {}
                    (false, true) => print_json(&event)?,
                    (false, false) => transcript.show(&event)?,
                }
                if event.kind == JobEventType::Result {
                    return Ok(Some(event));
                }
                job.after = Some(event.id);
            }
            if news.done {
                // `--after` named the result, which the exit code needs. It may be a successor's, so getting the job would not do.
                is_rereading = true;
                job.after = None;
            } else if left().is_zero() && !is_rereading {
                return Ok(None);
            }
        }
    }
}

/// The state of the connection to the server.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Link {
    /// No poll has succeeded, so an error may mean a wrong address and ends the command.
    Untried,
    Up,
    Down,
}

fn refused(id: &str, error: FollowError) -> Failure {
    let failure = Failure::new(Exit::Refused, format!("cannot follow job {id}"), error.detail);
    match error.code.as_str() {
        "invalid_field" => failure.advise("give --after the `id` of an event that --json printed"),
        "job_not_found" => failure.advise(MISSING_JOB_ADVICE),
        _ => failure,
    }
}
