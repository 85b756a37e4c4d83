//! Queues, job queues, topics and groups: their validated paths, and one summary for all four.
//!
//! Invariant: a name from a URL or a form enters an API path only through [`id`] or [`Resource`], so it cannot add
//! a segment, a verb or a query.

use std::collections::BTreeMap;

use millpond_api::response::JobQueue;
use millpond_api::words::{JobState, StepKind};
use serde::Serialize;
use serde_json::{Value, json};

use crate::api::Api;
use crate::error::{Error, Result};
use crate::json::count;

/// Checks one segment of a path. The API applies the stricter rule of each kind of ID.
pub(crate) fn id<'a>(field: &str, value: &'a str) -> Result<&'a str> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"_.~-".contains(&byte);
    if value.bytes().all(is_legal) && !matches!(value, "" | "." | "..") {
        return Ok(value);
    }
    Err(Error::invalid(format!("{field} is {value:?}, expected an ID of letters, digits, _, ., ~ and -")))
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Resource<'a> {
    /// A plain queue or a job queue.
    Queue(&'a str),
    Topic(&'a str),
    /// The topic and the group.
    Group(&'a str, &'a str),
}

impl<'a> Resource<'a> {
    /// Splits the segments of a path into the resource at its start and the rest.
    pub(crate) fn split<'s>(segments: &'s [&'a str]) -> Result<(Self, &'s [&'a str])> {
        match segments {
            ["queues", queue, rest @ ..] => Ok((Self::Queue(id("queue", queue)?), rest)),
            ["topics", topic, "groups", group, rest @ ..] => {
                Ok((Self::Group(id("topic", topic)?, id("group", group)?), rest))
            }
            ["topics", topic, rest @ ..] => Ok((Self::Topic(id("topic", topic)?), rest)),
            _ => Err(Error::not_found(format!("there is nothing at {:?}", segments.join("/")))),
        }
    }

    pub(crate) fn parse(path: &'a str) -> Result<Self> {
        match Self::split(&path.split('/').collect::<Vec<_>>())? {
            (resource, []) => Ok(resource),
            _ => Err(Error::invalid(format!("resource is {path:?}, expected a queue, topic or group"))),
        }
    }

    /// Returns the kind. A job queue is a `queue` here, because its path is the same.
    pub(crate) fn kind(self) -> &'static str {
        match self {
            Self::Queue(_) => "queue",
            Self::Topic(_) => "topic",
            Self::Group(..) => "group",
        }
    }

    /// Returns the path below the environment, which is also that of its page.
    pub(crate) fn path(self) -> String {
        match self {
            Self::Queue(queue) => format!("queues/{queue}"),
            Self::Topic(topic) => format!("topics/{topic}"),
            Self::Group(topic, group) => format!("topics/{topic}/groups/{group}"),
        }
    }

    /// Returns the API path of a message's payload. A group shares its topic's.
    pub(crate) fn data_path(self, message: &str) -> String {
        let holder = if let Self::Group(topic, _) = self { Self::Topic(topic) } else { self };
        format!("{}/messages/{message}/data", holder.path())
    }

    pub(crate) async fn summary(self, api: &Api) -> Result<Summary> {
        let resource = api.get(&self.path()).await?;
        let jobs = self.job_queue(api, &resource["spec"]).await?;
        let (topic, id) = match self {
            Self::Queue(id) | Self::Topic(id) => (None, id),
            Self::Group(topic, group) => (Some(topic), group),
        };
        Ok(Summary {
            kind: if jobs.is_some() { "job_queue" } else { self.kind() },
            id: id.to_owned(),
            topic: topic.map(str::to_owned),
            path: self.path(),
            counts: counts(&resource["status"], jobs.as_ref()),
            resource,
            jobs,
        })
    }

    async fn job_queue(self, api: &Api, spec: &Value) -> Result<Option<JobQueue>> {
        // A job queue has no `max_deliveries`. Querying the job API for every queue would add a failed
        // request to the server's error metrics on each refresh.
        let (Self::Queue(queue), Value::Null) = (self, &spec["max_deliveries"]) else { return Ok(None) };
        match api.get_as::<JobQueue>(&format!("jobQueues/{queue}")).await {
            Err(error) if error.code == "unsuited_resource" => Ok(None),
            other => other.map(Some),
        }
    }
}

/// A resource as the API returns it, with the fields that pages need of every kind.
#[derive(Serialize)]
pub(crate) struct Summary {
    #[serde(flatten)]
    pub(crate) resource: Value,
    /// `job_queue`, or else the [kind](Resource::kind) of the resource.
    pub(crate) kind: &'static str,
    pub(crate) id: String,
    /// The topic of a group.
    topic: Option<String>,
    pub(crate) path: String,
    /// The number of messages or jobs in each state that the kind has.
    pub(crate) counts: BTreeMap<&'static str, u64>,
    pub(crate) jobs: Option<JobQueue>,
}

impl Summary {
    /// Returns the count of a state, or 0 if the kind does not have it.
    pub(crate) fn count(&self, state: &str) -> u64 {
        self.counts.get(state).copied().unwrap_or_default()
    }
}

/// Returns the counts by state. A job queue's own replace those of the same name in the plain `status`.
fn counts(status: &Value, jobs: Option<&JobQueue>) -> BTreeMap<&'static str, u64> {
    let of = |field: &str| count(&status[field]);
    let (ready, delayed, leased) = (of("ready_count"), of("delayed_count"), of("leased_count"));
    let (dead, completed) = (of("dead_letter_count"), of("finished_count"));
    // A redriven job stays failed, but needs no attention.
    let redriven = jobs.and_then(|jobs| jobs.status.redriven_count).unwrap_or_default();
    let mut counts = BTreeMap::from([
        ("ready", ready),
        ("delayed", delayed),
        ("leased", leased),
        ("dead", dead),
        ("completed", completed),
        ("queued", ready + delayed),
        ("total", ready + delayed + leased + dead + completed),
        ("unresolved", dead.saturating_sub(redriven)),
    ]);
    if let Some(JobQueue { status, .. }) = jobs {
        let waiting = status.waiting_count.unwrap_or_default();
        counts.extend([
            ("queued", status.queued_count),
            ("ready", status.ready_count),
            ("waiting", waiting),
            ("deferred", status.deferred_count.saturating_sub(waiting)),
            ("not_ready", status.deferred_count),
            ("blocked", status.blocked_count),
            ("active", status.active_count),
            ("completed", status.completed_count),
            ("cancelled", status.cancelled_count),
            ("failed", status.failed_count),
            ("total", status.total_count),
        ]);
    }
    counts
}

/// Returns the API's job states for one that the dashboard lists.
pub(crate) fn job_states(state: &str) -> Value {
    match state {
        "queued" => json!([JobState::Created, JobState::Retry]),
        "pending" => json!([JobState::Created, JobState::Retry, JobState::Active]),
        _ => json!([state]),
    }
}

/// Returns the `states` and `waiting_for` of a search for one state. The API's deferred jobs include the waiting ones.
pub(crate) fn job_filter(state: &str) -> (Value, Value) {
    match state {
        "waiting" => (job_states("deferred"), json!([StepKind::Wait, StepKind::Call])),
        "deferred" => (job_states(state), json!(["none", StepKind::Sleep, StepKind::Run])),
        _ => (job_states(state), Value::Null),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_change_the_api_path() {
        for path in ["queues/mail~done", "topics/Orders_1", "topics/orders/groups/billing"] {
            assert_eq!(Resource::parse(path).expect("it is valid").path(), path);
        }
        for name in ["", ".", "..", "a:purge", "a?force=true", "a%2Fb", "a#", "a/messages/b", "a b"] {
            assert!(Resource::parse(&format!("queues/{name}")).is_err(), "{name}");
            assert!(Resource::parse(&format!("topics/t/groups/{name}")).is_err(), "{name}");
        }
        assert!(Resource::parse("/v1/keys").is_err());
    }
}
