//! Schedules, which send a job at each occurrence of a cron expression or recurrence rule.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Jobs, NewJob};
use crate::call::Call;
use crate::error::Error;
use crate::wire;
use crate::words::words;

words! {
    /// What happens to occurrences that the server missed by more than 60 s.
    Missed {
        /// They send no job.
        Skip "skip",
        /// Together they send one job.
        Once "once",
    }
}

words! {
    /// The reason an occurrence sent no job.
    SkipReason {
        /// No server handled it in time.
        Missed "missed",
        /// The queue's policy refused its job.
        Policy "policy",
        /// The throttle window of its job was taken.
        Throttled "throttled",
        /// Another job holds the deduplication key.
        DuplicateKey "duplicate_key",
    }
}

words! {
    /// What became of an occurrence.
    OccurrenceOutcome {
        /// Its job was sent and is not known to have finished.
        Sent "sent",
        /// Its job completed.
        Completed "completed",
        /// Its job ran out of retries.
        Failed "failed",
        /// Its job was cancelled.
        Cancelled "cancelled",
        /// It sent no job.
        Skipped "skipped",
    }
}

/// A past occurrence of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Occurrence {
    /// When it was due.
    #[serde(with = "wire::time")]
    pub time: SystemTime,
    /// What became of it.
    pub outcome: OccurrenceOutcome,
    /// The ID of the job that it sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job_id: Option<String>,
    /// Why it sent no job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skip_reason: Option<SkipReason>,
}

/// A schedule to create or replace.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct NewSchedule {
    /// Distinguishes the schedules of one queue. Default: empty.
    pub key: String,
    /// A cron expression of five or six fields, or an RFC 5545 recurrence rule.
    pub expression: String,
    /// An IANA time zone. Default: UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// What happens to missed occurrences. Default: [`Missed::Skip`].
    pub missed: Missed,
    /// Sends a job for each occurrence that is up to 60 s late, instead of only for the latest. Default: `false`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub every_occurrence: bool,
    /// Allows one job in each window of this length. Default: 0, meaning no limit.
    #[serde(with = "wire::some_duration")]
    pub min_interval: Duration,
    /// Makes a new schedule also send an occurrence that is at most this old. Up to 60 s. Default: 0.
    #[serde(with = "wire::some_duration")]
    pub look_back: Duration,
    /// The job to send, without an ID and with at most 256 KiB of data.
    pub job: NewJob,
    /// Key-value pairs for tools to store their own data.
    pub annotations: BTreeMap<String, String>,
}

impl NewSchedule {
    /// Creates a schedule in UTC with an empty key.
    pub fn new(expression: impl Into<String>, job: NewJob) -> Self {
        Self {
            key: String::new(),
            expression: expression.into(),
            time_zone: None,
            missed: Missed::Skip,
            every_occurrence: false,
            min_interval: Duration::ZERO,
            look_back: Duration::ZERO,
            job,
            annotations: BTreeMap::new(),
        }
    }
}

/// A schedule as returned by the server.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Schedule {
    /// The ID of its queue.
    pub queue: String,
    /// Distinguishes the schedules of one queue.
    pub key: String,
    /// `cron` or `rrule`.
    pub kind: String,
    /// The cron expression or recurrence rule.
    pub expression: String,
    /// The IANA time zone.
    pub time_zone: String,
    /// What happens to missed occurrences.
    pub missed: Missed,
    /// Whether each occurrence that is up to 60 s late sends a job.
    #[serde(default)]
    pub every_occurrence: bool,
    /// The length of the windows that each allow one job; 0 means no limit.
    #[serde(with = "wire::some_duration")]
    pub min_interval: Duration,
    /// The job that it sends.
    pub job: NewJob,
    /// Key-value pairs for tools to store their own data.
    pub annotations: BTreeMap<String, String>,
    /// When the schedule was created.
    #[serde(with = "wire::time")]
    pub create_time: SystemTime,
    /// When the schedule was last replaced.
    #[serde(with = "wire::time")]
    pub update_time: SystemTime,
    /// The next occurrence, unless the schedule is paused or its rule has ended.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub next_time: Option<SystemTime>,
    /// The latest occurrence that sent a job.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub last_time: Option<SystemTime>,
    /// The ID of the latest job that it sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_job_id: Option<String>,
    /// The number of occurrences that sent no job.
    #[serde(default)]
    pub skipped_count: u64,
    /// The latest of those occurrences.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub last_skip_time: Option<SystemTime>,
    /// Why that occurrence was skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_skip_reason: Option<SkipReason>,
    /// Whether the schedule is paused.
    #[serde(default)]
    pub paused: bool,
    /// When it was paused.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub pause_time: Option<SystemTime>,
    /// Its last 10 occurrences, newest first.
    #[serde(default)]
    pub recent: Vec<Occurrence>,
}

#[derive(Deserialize)]
struct Page {
    schedules: Vec<Schedule>,
    next_page_token: String,
}

impl Jobs {
    /// Creates a schedule, or replaces the one with the same queue and key.
    pub async fn schedule(&self, queue: &str, schedule: &NewSchedule) -> Result<Schedule, Error> {
        self.idempotent(self.verb(queue, "schedule", schedule)).await
    }

    /// Deletes a schedule. Succeeds if it does not exist.
    pub async fn unschedule(&self, queue: &str, key: &str) -> Result<(), Error> {
        self.idempotent::<IgnoredAny>(self.verb(queue, "unschedule", &json!({ "key": key }))).await.map(drop)
    }

    /// Stops a schedule from sending jobs until it is resumed, even if it is replaced meanwhile.
    ///
    /// # Errors
    /// `invalid_field` if the queue has no schedule with this key.
    pub async fn pause_schedule(&self, queue: &str, key: &str) -> Result<Schedule, Error> {
        self.idempotent(self.verb(queue, "pauseSchedule", &json!({ "key": key }))).await
    }

    /// Resumes a schedule. Succeeds if it is not paused.
    ///
    /// # Errors
    /// `invalid_field` if the queue has no schedule with this key.
    pub async fn resume_schedule(&self, queue: &str, key: &str) -> Result<Schedule, Error> {
        self.idempotent(self.verb(queue, "resumeSchedule", &json!({ "key": key }))).await
    }

    /// Returns the schedules of one queue or of all queues, sorted by queue and key.
    pub async fn list_schedules(&self, queue: Option<&str>) -> Result<Vec<Schedule>, Error> {
        // A full name selects the environment as well as the queue.
        let call = match queue
            .map(|queue| self.path(queue))
            .as_deref()
            .and_then(|path| path.rsplit_once("/jobQueues/"))
        {
            Some((environment, id)) => Call::get(&format!("{environment}/jobSchedules"))
                .query("queue", &percent_encoding::percent_decode_str(id).decode_utf8_lossy()),
            None => Call::get(&self.client.collection_path("jobSchedules")),
        };
        // `fetch_all` parses pages as `Value`, which would round the numbers in payloads.
        let (mut schedules, mut token) = (Vec::new(), None);
        let pages = async {
            loop {
                let page: Page =
                    self.client.fetch(call.clone().query_option("page_token", token.as_deref())).await?;
                schedules.extend(page.schedules);
                if page.next_page_token.is_empty() {
                    return Ok(schedules);
                }
                token = Some(page.next_page_token);
            }
        };
        self.client.bounded(pages).await
    }
}
