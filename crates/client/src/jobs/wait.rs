//! Waits for a job's result, with as many long polls as that takes.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Job, Jobs};
use crate::call::Call;
use crate::client::Client;
use crate::error::Error;
use crate::wire;

/// The longest that the server holds one request.
const POLL_MAX: Duration = Duration::from_secs(20);
/// The minimum interval between requests. A server that is shutting down responds at once.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Jobs {
    /// Waits until a job [is finished](super::JobState::is_finished), and returns it with its output. After
    /// `timeout`, it returns the job in whichever state it is. The wait continues through outages.
    ///
    /// # Errors
    /// `job_not_found`, also if the job is deleted meanwhile; the last error of an outage that outlasts `timeout`;
    /// [`Error::OutputUnavailable`] if the job completed with an [`output_error`](Job::output_error).
    pub async fn wait(&self, queue: &str, id: &str, timeout: Option<Duration>) -> Result<Job, Error> {
        let started_at = Instant::now();
        let left = || timeout.unwrap_or(Duration::MAX).saturating_sub(started_at.elapsed());
        let polls = async {
            loop {
                let (wait, sent_at) = (left().min(POLL_MAX), Instant::now());
                // Even a `wait` of 0 makes the server keep the job for this caller, whatever its `delete_after`.
                let call = Call::get(&self.job_path(queue, id)).query("wait", &wire::render_duration(wait));
                let pause =
                    match self.client.fetch_once::<Job>(call.within(Client::long_poll_timeout(wait))).await {
                        result if left().is_zero() => return result,
                        Ok(job) if !job.state.is_finished() => {
                            POLL_INTERVAL.saturating_sub(sent_at.elapsed())
                        }
                        Err(error) if error.is_retryable() => {
                            error.retry_after().unwrap_or_default().clamp(POLL_INTERVAL, POLL_MAX)
                        }
                        result => return result,
                    };
                sleep(pause.min(left())).await;
            }
        };
        let job = self.client.bounded(polls).await?;
        if let Some(why) = &job.output_error {
            return Err(Error::output_not_stored(&job.id, why));
        }
        Ok(job)
    }
}
