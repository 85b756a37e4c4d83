//! `millpond why`: explains why a queue or group is not delivering, suggests a fix and reports dead letters.

use clap::Args;
use millpond_client::{Client, Queue, Why as Reason};
use serde::Serialize;

use super::reader::{GroupArguments, Reader};
use super::{Common, subscription};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{count_of, safe};

#[derive(Debug, Args)]
pub(crate) struct Why {
    /// ID or full name of the queue
    #[arg(required_unless_present = "topic", conflicts_with = "topic")]
    queue: Option<String>,

    #[command(flatten)]
    group: GroupArguments,

    #[command(flatten)]
    common: Common,
}

#[derive(Serialize)]
struct Answer<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    queue: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<&'a str>,
    #[serde(flatten)]
    why: &'a Reason,
    advice: String,
}

impl Why {
    pub(crate) async fn run(&self) -> Outcome {
        let reader = self.group.reader(self.queue.as_deref(), None);
        let client = self.common.client()?;
        let why = match &reader {
            Reader::Group { topic, group, .. } => client.why_group(topic, group).await,
            Reader::Queue(queue) => client.why(queue).await,
        };
        let why = why.map_err(|error| Failure::call(&format!("diagnose {}", asked(&reader)), &error))?;
        let (queue, topic, group) = match &reader {
            Reader::Group { topic, group, .. } => (None, Some(topic.as_str()), Some(group.as_str())),
            Reader::Queue(queue) => (Some(queue.as_str()), None, None),
        };
        let answer = Answer { queue, topic, group, why: &why, advice: advice(&reader, &why.reason) };
        let mut lines = vec![sentence(&reader, &why)];
        if let (false, Reader::Queue(queue)) = (self.common.format.json, &reader) {
            let found = client.get_queue(queue).await;
            let found = found.map_err(|error| Failure::call(&format!("read queue {queue}"), &error))?;
            let notes = notes(&client, queue, &found, &why).await;
            lines.extend(notes.iter().map(|note| format!("{}: {note}", reader.called())));
        }
        self.common.format.show(&answer, || lines.join("\n"))?;
        Ok(Exit::Done)
    }
}

/// Returns where missing messages may be. The server's reason omits this because none of it blocks delivery.
async fn notes(client: &Client, id: &str, queue: &Queue, why: &Reason) -> Vec<String> {
    let mut notes = Vec::new();
    if queue.status.dead_letter_count > 0 && why.reason != "all_dead" {
        notes.push(format!(
            "{}: `millpond dead list {id}`",
            count_of(queue.status.dead_letter_count, "dead letter")
        ));
    }
    if let (Some(name), "empty") = (&queue.spec.dead_letter_queue, why.reason.as_str()) {
        let other = name.rsplit('/').next().unwrap_or_default();
        notes.push(format!("failed messages move to the queue {other}: `millpond peek {other}`"));
    }
    // An older server has no subscriptions, and the diagnosis stands without them.
    for own in subscription::all(client).await.unwrap_or_default() {
        if own.spec.paused == Some(true) && own.spec.queue.as_ref() == Some(&queue.name) {
            let id = own.id();
            notes.push(format!("subscription {id} is paused and skips events: `millpond subscription update {id} --paused false`"));
        }
    }
    notes
}

fn asked(reader: &Reader) -> String {
    match reader {
        Reader::Group { .. } => reader.called(),
        Reader::Queue(queue) => format!("queue {queue}"),
    }
}

/// What is the matter and what to do, in one sentence.
pub(super) fn sentence(reader: &Reader, why: &Reason) -> String {
    let called = reader.called();
    match advice(reader, &why.reason) {
        advice if advice.is_empty() => format!("{called}: {}", safe(&why.detail)),
        advice => format!("{called}: {}: {advice}", safe(&why.detail)),
    }
}

/// What to do; empty for a reason that is newer than this program.
fn advice(reader: &Reader, reason: &str) -> String {
    match reader {
        Reader::Group { topic, .. } => advice_on_group(reader, topic, reason),
        Reader::Queue(queue) => advice_on_queue(queue, reason),
    }
}

fn advice_on_group(reader: &Reader, topic: &str, reason: &str) -> String {
    match reason {
        "all_delayed" => "wait: failed messages are retried automatically".to_owned(),
        "all_leased" => "wait for the workers".to_owned(),
        "concurrency_full" => "wait for the workers, or raise the group's concurrency_max".to_owned(),
        "delivering" => "no action needed while a worker is running".to_owned(),
        "held_by_transactions" => "commit or roll back the transactions that hold the leases".to_owned(),
        "empty" => format!("send a message with `millpond send --topic {topic} DATA`"),
        "leased_limit" => {
            "ack finished messages, shorten the leases, or raise the group's leased_max".to_owned()
        }
        "no_consumer" => format!("start a worker, such as `millpond work {} --exec CMD`", reader.words()),
        "no_deployment" => format!(
            "redeploy, lease the messages with `millpond lease {} --partition ID`, or let them expire",
            reader.words()
        ),
        "paused" => format!("resume delivery with `{}`", reader.resume()),
        "target_down" => "start the target; pushes resume automatically".to_owned(),
        "trigger_starts" => "wait for the initial delay to pass".to_owned(),
        _ => String::new(),
    }
}

fn advice_on_queue(queue: &str, reason: &str) -> String {
    match reason {
        "all_dead" => format!(
            "inspect them with `millpond dead list {queue}`, fix the cause, then run `millpond queue replay {queue}`"
        ),
        "all_delayed" => format!("wait, or inspect them with `millpond peek {queue} --state delayed`"),
        "all_leased" => {
            format!(
                "wait for the workers, or list their messages with `millpond peek {queue} --state leased`"
            )
        }
        "concurrency_full" => format!(
            "wait for the workers, or raise the limit with `millpond queue update {queue} --set concurrency_max=N`"
        ),
        "delivering" => "no action needed while a worker is running".to_owned(),
        "held_by_transactions" => "commit or roll back the transactions that hold the leases".to_owned(),
        "empty" => format!("send a message with `millpond send {queue} DATA`"),
        "leased_limit" => format!(
            "ack finished messages, shorten the leases, or raise the limit with `millpond queue update {queue} --set leased_max=N`"
        ),
        "no_consumer" => format!("start a worker, such as `millpond work {queue} --exec CMD`"),
        "paused" => format!("resume delivery with `millpond queue resume {queue}`"),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The reasons in the table of a page.
    fn reasons(page: &str) -> Vec<&str> {
        let table = page.split("| reason |").nth(1).expect("the table of reasons");
        let rows = table.lines().skip(2).take_while(|line| line.starts_with('|'));
        rows.filter_map(|line| line.split('`').nth(1)).collect()
    }

    #[test]
    fn every_reason_that_is_documented_has_advice() {
        let group = Reader::Group { topic: "t".to_owned(), group: "g".to_owned(), partition: None };
        let of_queues = reasons(include_str!("../../../../docs/reference/queues.md"));
        assert!(of_queues.len() >= 9, "{of_queues:?}");
        for reason in of_queues {
            assert!(!advice_on_queue("q", reason).is_empty(), "{reason}");
            // A group has no dead letters.
            assert_eq!(advice(&group, reason).is_empty(), reason == "all_dead", "{reason}");
        }
        let of_groups = reasons(include_str!("../../../../docs/reference/topics.md"));
        assert_eq!(of_groups, ["target_down", "trigger_starts", "no_deployment"]);
        assert!(of_groups.iter().all(|reason| !advice(&group, reason).is_empty()));
    }

    #[test]
    fn a_reason_that_is_not_known_is_told_in_the_servers_words() {
        let why = Reason { reason: "new".to_owned(), detail: "told so".to_owned(), since: None, until: None };
        assert_eq!(sentence(&Reader::Queue("q".to_owned()), &why), "q: told so");
    }
}
