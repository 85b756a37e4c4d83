//! Creates jobs: in one queue, or in every subscribed queue.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{AfterUnknown, Jobs, NewJob};
use crate::call::Call;
use crate::error::{Effect, Error};
use crate::words::words;

words! {
    /// The kind of conflict that prevented a job from being created.
    RefusalReason {
        /// The queue has a job with the same ID.
        DuplicateId "duplicate_id",
        /// The queue's policy allows no further job with the same key.
        Policy "policy",
        /// Another job has taken the throttle window.
        Throttled "throttled",
        /// Another job holds the deduplication key.
        DuplicateKey "duplicate_key",
        /// The send succeeded by replacing the existing job, as [`NewJob::debounce_delay`] asks.
        Debounced "debounced",
    }
}

/// The conflict that prevented a job from being created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Refusal {
    /// The kind of conflict.
    pub reason: RefusalReason,
    /// The ID of the job that it conflicts with.
    pub existing_id: String,
}

impl fmt::Display for Refusal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { reason, existing_id } = self;
        let conflict = match reason {
            RefusalReason::DuplicateId => "already has this ID",
            RefusalReason::Policy => "already holds this key under the queue's policy",
            RefusalReason::Throttled => "has taken the throttle window",
            RefusalReason::DuplicateKey => "already holds this deduplication key",
            RefusalReason::Debounced => "was updated instead",
            RefusalReason::Other(_) => "conflicts with it",
        };
        write!(formatter, "job {existing_id} {conflict} ({reason})")
    }
}

impl std::error::Error for Refusal {}

/// The result of sending one job to one queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SentJob {
    /// The ID of the queue.
    pub queue: String,
    /// The ID with which the job was sent.
    pub id: String,
    /// Whether the job was stored.
    pub created: bool,
    /// Why it was not.
    #[serde(flatten)]
    pub refusal: Option<Refusal>,
    /// Whether the batch to which it was offered counts it as skipped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skipped: bool,
}

impl SentJob {
    /// Returns the ID of the job that has this send's payload: the new job, or the one that a debounce replaced.
    /// Returns `None` if the send was refused.
    pub fn stored_id(&self) -> Option<&str> {
        match &self.refusal {
            None => Some(&self.id),
            Some(refusal) => (refusal.reason == RefusalReason::Debounced).then_some(&refusal.existing_id),
        }
    }
}

#[derive(Serialize)]
pub(super) struct Batch<'a, T> {
    pub(super) jobs: &'a [T],
}

#[derive(Serialize)]
struct Publication<'a> {
    event: &'a str,
    job: NewJob,
}

#[derive(Deserialize)]
struct Results {
    results: Vec<SentJob>,
}

impl Jobs {
    /// Sends up to 1,000 jobs of 16 MiB in total, and returns their results in order.
    ///
    /// A conflict is not an error: that job's result has a [`Refusal`], and the others are stored. If a retry
    /// after a lost response finds a job's ID taken, the job counts as created. To repeat a send that returned
    /// an error, set each [`NewJob::id`] beforehand.
    ///
    /// If a proxy rejects the request as too large, the jobs are sent in smaller requests, in order. When one of
    /// those fails after another has succeeded, [`Error::may_have_happened`] returns `true`.
    ///
    /// # Errors
    /// `invalid_field`, `message_limit`, `byte_limit`; none of the request's jobs is stored.
    pub async fn send(&self, queue: &str, jobs: &[NewJob]) -> Result<Vec<SentJob>, Error> {
        let mut results = Vec::new();
        match self.send_into(queue, jobs, &mut results).await {
            Ok(()) => Ok(results),
            Err(error) if results.is_empty() => Err(error),
            Err(error) => {
                let count = results.len();
                let note =
                    format!("the send was split for a proxy, and the jobs before index {count} were sent");
                Err(self.partly_sent(error, &note))
            }
        }
    }

    /// Like [`Jobs::send`], but appends to `results` after each request, so that the caller has those of the
    /// first jobs even if a later request fails. An error concerns only the jobs without a result.
    pub async fn send_into(
        &self,
        queue: &str,
        jobs: &[NewJob],
        results: &mut Vec<SentJob>,
    ) -> Result<(), Error> {
        let jobs: Vec<NewJob> = jobs.iter().map(NewJob::identified).collect();
        let requests = async {
            let mut parts = vec![jobs.as_slice()];
            while let Some(part) = parts.pop() {
                match self.create(self.verb(queue, "send", &Batch { jobs: part })).await {
                    Err(error) if error.is_too_large_for_proxy() && part.len() > 1 => {
                        let (first, second) = part.split_at(part.len() / 2);
                        parts.extend([second, first]);
                    }
                    sent => results.extend(sent?),
                }
            }
            Ok(())
        };
        self.client.bounded(requests).await
    }

    /// Returns the error of a send whose first jobs were sent, which must not claim to have had no effect.
    pub(super) fn partly_sent(&self, error: Error, note: &str) -> Error {
        let may_have_happened = error.may_have_happened();
        match error {
            Error::Refused(mut problem) => {
                problem.effect = Effect::Unknown;
                problem.detail = format!("{note}; in the next request, {}", problem.detail);
                Error::Refused(problem)
            }
            Error::Unexpected { url, status, reason, retry_after } if may_have_happened => {
                Error::Unexpected { url, status, reason: format!("{note}; then {reason}"), retry_after }
            }
            other => Error::Unanswered {
                url: self.client.url().to_owned(),
                reason: format!("{note}; then {other}"),
            },
        }
    }

    /// Sends a job to every queue that is subscribed to `event`, in one commit. The copies share one ID.
    /// Results and errors are those of [`Jobs::send`].
    pub async fn publish(&self, event: &str, job: &NewJob) -> Result<Vec<SentJob>, Error> {
        self.create(self.environment_verb("publish", &Publication { event, job: job.identified() })).await
    }

    async fn create(&self, call: Call) -> Result<Vec<SentJob>, Error> {
        let attempted = self.attempt::<Results>(call, AfterUnknown::Retry).await;
        let is_repeated = attempted.unknown.is_some();
        let mut results = attempted.finish()?.results;
        for sent in &mut results {
            if is_repeated && sent.refusal.as_ref().is_some_and(|refusal| refusal.existing_id == sent.id) {
                (sent.created, sent.refusal) = (true, None);
            }
        }
        Ok(results)
    }
}
