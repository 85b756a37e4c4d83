//! Evidence of why work is not getting done: failed attempts, lost messages and the fate of one message.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::call::{Call, encode};
use crate::client::Client;
use crate::error::Error;
use crate::jobs::{CallLink, JobReference};
use crate::queue::Why;
use crate::source::Source;
use crate::wire;
use crate::words::words;

words! {
    /// How an unsuccessful attempt ended.
    AttemptOutcome {
        /// The worker reported a failure.
        Failed "failed",
        /// The lease expired without an ack or a nack.
        LeaseExpired "lease_expired",
        /// The stored message failed its checksum.
        Damaged "damaged",
    }
}

/// An unsuccessful attempt at a message or job. The server keeps the last 10.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Attempt {
    /// The attempt's number.
    pub number: u64,
    /// Where the attempt was made: a queue's ID, or `topics/{topic}/groups/{group}`.
    pub queue: String,
    /// How it ended.
    pub outcome: AttemptOutcome,
    /// When the message was leased.
    #[serde(with = "wire::time")]
    pub start_time: SystemTime,
    /// When the attempt ended.
    #[serde(with = "wire::time")]
    pub end_time: SystemTime,
    /// The name of the worker that held the job, as `host:pid`, if it identified itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
    /// The name of the step that failed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    /// The worker's error: a summary on the first line, then any detail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

words! {
    /// How messages left a queue or group without being processed.
    LossKind {
        /// Their retention or time to live ended.
        Expired "expired",
        /// They ran out of attempts, and `at_limit` is `drop`.
        Dropped "dropped",
        /// They ran out of attempts and moved to a dead-letter queue.
        Moved "moved",
        /// A purge deleted them.
        Purged "purged",
    }
}

/// The messages that a queue or group lost in one way during the last 7 days.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Loss {
    /// What happened to them.
    pub kind: LossKind,
    /// The number of messages.
    pub count: u64,
    /// When the first was lost.
    #[serde(with = "wire::time")]
    pub first_time: SystemTime,
    /// When the last was lost.
    #[serde(with = "wire::time")]
    pub last_time: SystemTime,
    /// The ID of the queue that they moved to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
}

/// The latest failed attempt of a queue or group, if it is less than 24 hours old.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LastFailure {
    /// When the attempt failed.
    #[serde(with = "wire::time")]
    pub time: SystemTime,
    /// The ID of its message.
    pub message_id: String,
    /// The first line of its error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The number of failed attempts since the last success; 0 if one has succeeded since.
    pub in_a_row: u64,
}

/// The delivery status of a queue or group, with its recent losses and failures.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Diagnosis {
    /// Why the next message is or is not being delivered.
    pub why: Why,
    /// Complete sentences about the losses and the last failure.
    #[serde(default)]
    pub notes: Vec<String>,
    /// The messages that left without being processed.
    #[serde(default)]
    pub losses: Vec<Loss>,
    /// The latest failed attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<LastFailure>,
}

words! {
    /// The state or outcome of one message or job.
    MessageReason {
        /// It is available for delivery.
        Ready "ready",
        /// It waits for its first delivery time.
        Delayed "delayed",
        /// It failed and waits for another attempt.
        Retrying "retrying",
        /// The job is suspended in a sleep.
        Sleeping "sleeping",
        /// The job is suspended until a signal comes or its wait times out.
        WaitingForSignal "waiting_for_signal",
        /// It is a job that waits for the children of a call.
        WaitingForCall "waiting_for_call",
        /// A worker holds it.
        Leased "leased",
        /// It was processed and is still retained.
        Completed "completed",
        /// It was cancelled.
        Cancelled "cancelled",
        /// It is a dead letter or a failed job.
        Dead "dead",
        /// Its stored payload failed its checksum.
        Damaged "damaged",
        /// It is a job that waits for other jobs.
        Blocked "blocked",
        /// It is in another queue now.
        Moved "moved",
        /// It ran out of attempts and was dropped.
        Dropped "dropped",
        /// Its retention or time to live ended.
        Expired "expired",
        /// The group has finished with it.
        Settled "settled",
        /// The server has no record of it.
        Gone "gone",
        /// It is a job whose run did not repeat its stored steps, and that waits for a release which does.
        Departed "departed",
    }
}

/// The explanation of one message's or job's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MessageDiagnosis {
    /// The message's ID, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message_id: Option<String>,
    /// The job's UUID, if it is a job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job_id: Option<String>,
    /// A machine-readable reason.
    pub reason: MessageReason,
    /// A human-readable explanation.
    pub sentence: String,
    /// Where the message is now, if it is stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// The job that replaced this failed one when its dead letter was redriven.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redriven_as: Option<JobReference>,
    /// The path to the descendant that holds up a job which waits for a call.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held_by: Vec<CallLink>,
    /// The reason of that descendant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_reason: Option<MessageReason>,
    /// Its unsuccessful attempts, oldest first.
    #[serde(default)]
    pub attempts: Vec<Attempt>,
}

/// Diagnosis of a queue, a job queue or a whole consumer group.
impl Client {
    /// Explains why messages are or are not being delivered, and what was recently lost or failed.
    ///
    /// # Errors
    /// `queue_not_found`, `group_not_found`.
    pub async fn diagnose(&self, of: impl Into<Source>) -> Result<Diagnosis, Error> {
        self.fetch(Call::get(&format!("{}:why", self.source_path(&of.into())?))).await
    }

    /// Explains what became of one message. It succeeds even if the message is gone.
    ///
    /// # Errors
    /// `queue_not_found`, `group_not_found`.
    pub async fn diagnose_message(
        &self,
        of: impl Into<Source>,
        message_id: &str,
    ) -> Result<MessageDiagnosis, Error> {
        self.fetch(Call::get(&format!("{}:why", self.source_message_path(&of.into(), message_id)?))).await
    }

    /// Returns where a message is stored, as `queues/ID` or `topics/ID`.
    ///
    /// # Errors
    /// `message_not_found`.
    pub async fn locate_message(&self, message_id: &str) -> Result<String, Error> {
        #[derive(Deserialize)]
        struct Located {
            path: String,
        }
        let path = format!("{}/{}:locate", self.collection_path("messages"), encode(message_id));
        Ok(self.fetch::<Located>(Call::get(&path)).await?.path)
    }
}
