//! Schedules and their occurrences.

use std::collections::BTreeMap;

use schemars::transform::{RecursiveTransform, Transform as _};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::settings::JobTemplate;
use super::value::{Span, Time};
use crate::job::JOB;
use crate::words::{Missed, OccurrenceOutcome, ScheduleKind, SkipReason};

/// A schedule.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobSchedule {
    /// The queue that receives its jobs.
    pub queue: String,
    /// Its name among the schedules of the queue.
    pub key: String,
    /// The syntax of `expression`.
    pub kind: ScheduleKind,
    /// A cron expression or a recurrence rule.
    pub expression: String,
    /// An IANA time zone.
    pub time_zone: String,
    /// Whether occurrences missed by over 60 s send a job.
    pub missed: Missed,
    /// Whether each occurrence that is up to 60 s late sends a job, instead of only the latest.
    pub every_occurrence: bool,
    /// The length of the windows in which it sends at most one job.
    pub min_interval: Span,
    /// The job that it sends.
    #[schemars(schema_with = "job_input")]
    pub job: JobTemplate,
    /// Data for clients.
    pub annotations: BTreeMap<String, String>,
    /// When it was created.
    pub create_time: Time,
    /// When it was last changed.
    pub update_time: Time,
    /// Its next occurrence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_time: Option<Time>,
    /// The last occurrence that sent a job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_time: Option<Time>,
    /// The job of that occurrence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_job_id: Option<Uuid>,
    /// The occurrences that sent no job.
    pub skipped_count: u64,
    /// The last of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_skip_time: Option<Time>,
    /// Why it sent no job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_skip_reason: Option<SkipReason>,
    /// Whether it is paused.
    pub paused: bool,
    /// When it was paused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause_time: Option<Time>,
    /// The last 10 occurrences, newest first.
    pub recent: Vec<Occurrence>,
    /// Its next occurrences, if a list asks for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upcoming: Option<Vec<Time>>,
}

/// Describes a job as it is sent, without the fields that a schedule refuses. Like every response, it may gain fields.
fn job_input(_: &mut SchemaGenerator) -> Schema {
    let mut job: Schema = JOB.schema().try_into().expect("it is an object");
    if let Some(fields) = job.get_mut("properties").and_then(Value::as_object_mut) {
        fields.retain(|name, _| name != "id" && name != "trace_context");
    }
    RecursiveTransform(|object: &mut Schema| drop(object.remove("additionalProperties"))).transform(&mut job);
    job
}

/// An occurrence of a schedule.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Occurrence {
    /// When it was due.
    pub time: Time,
    /// Its result.
    pub outcome: OccurrenceOutcome,
    /// The job that it sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job_id: Option<Uuid>,
    /// Why it sent none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skip_reason: Option<SkipReason>,
}

/// A page of schedules.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "JobScheduleList")]
pub struct JobScheduleList<S = JobSchedule> {
    /// The schedules, sorted by queue and key.
    pub schedules: Vec<S>,
    /// The token for the next page. Empty on the last page.
    pub next_page_token: String,
}
