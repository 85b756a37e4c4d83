//! Queues, job queues, topics and groups: their validated paths, and one summary for all four.
//!
//! Invariant: a name from a URL or a form enters an API path only through [`id`] or [`Resource`], so it cannot add
//! a segment, a verb or a query.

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

    /// Returns the API's resource with `kind`, `id`, `path`, `topic`, `counts` by state, and `jobs`, the job queue.
    pub(crate) async fn summary(self, api: &Api) -> Result<Value> {
        let mut summary = api.get(&self.path()).await?;
        let of = |field: &str| count(&summary["status"][field]);
        let (ready, delayed, leased) = (of("ready_count"), of("delayed_count"), of("leased_count"));
        let (dead, completed) = (of("dead_letter_count"), of("finished_count"));
        let mut counts = json!({
            "ready": ready, "delayed": delayed, "leased": leased, "dead": dead, "completed": completed,
            "waiting": ready + delayed, "total": ready + delayed + leased + dead + completed,
        });
        let jobs = self.job_queue(api, &summary["spec"]).await?;
        if let Some(jobs) = &jobs {
            for state in [
                "queued",
                "ready",
                "deferred",
                "blocked",
                "active",
                "completed",
                "cancelled",
                "failed",
                "total",
            ] {
                counts[state] = jobs["status"][format!("{state}_count")].clone();
            }
        }
        // A redriven job stays failed, but needs no attention.
        let redriven = jobs.as_ref().map_or(0, |jobs| count(&jobs["status"]["redriven_count"]));
        counts["unresolved"] = dead.saturating_sub(redriven).into();
        let (topic, id) = match self {
            Self::Queue(id) | Self::Topic(id) => (None, id),
            Self::Group(topic, group) => (Some(topic), group),
        };
        summary["kind"] = if jobs.is_some() { "job_queue" } else { self.kind() }.into();
        summary["id"] = id.into();
        summary["topic"] = topic.into();
        summary["path"] = self.path().into();
        summary["counts"] = counts;
        summary["jobs"] = jobs.into();
        Ok(summary)
    }

    async fn job_queue(self, api: &Api, spec: &Value) -> Result<Option<Value>> {
        // A job queue has no `max_deliveries`. Querying the job API for every queue would add a failed
        // request to the server's error metrics on each refresh.
        let (Self::Queue(queue), Value::Null) = (self, &spec["max_deliveries"]) else { return Ok(None) };
        match api.get(&format!("jobQueues/{queue}")).await {
            Err(error) if error.code == "unsuited_resource" => Ok(None),
            other => other.map(Some),
        }
    }
}

/// Returns the API's job states for one that the dashboard lists.
pub(crate) fn job_states(state: &str) -> Value {
    if state == "queued" { json!(["created", "retry"]) } else { json!([state]) }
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
