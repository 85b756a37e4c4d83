//! `millpond why`: explains why a queue or group is not delivering, suggests a fix and reports dead letters.

mod app;

use clap::Args;
use millpond_client::app::AppQueue;
use millpond_client::jobs::JobQueue;
use millpond_client::{Client, Error, Queue, Why as Reason};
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
    #[serde(skip_serializing_if = "Option::is_none")]
    app: Option<&'a AppQueue>,
}

impl Why {
    pub(crate) async fn run(&self) -> Outcome {
        let reader = self.group.reader(self.queue.as_deref(), None);
        let client = self.common.client()?;
        let failed = |error| Failure::call(&format!("diagnose {}", asked(&reader)), &error);
        if let Reader::Queue(queue) = &reader
            && let Some(found) = unless_refused(client.jobs().get_queue(queue).await).map_err(failed)?
        {
            return self.explain_job_queue(queue, &found);
        }
        let why = match &reader {
            Reader::Group { topic, group, .. } => client.why_group(topic, group).await,
            Reader::Queue(queue) => client.why(queue).await,
        };
        let why = why.map_err(failed)?;
        let (queue, topic, group) = match &reader {
            Reader::Group { topic, group, .. } => (None, Some(topic.as_str()), Some(group.as_str())),
            Reader::Queue(queue) => (Some(queue.as_str()), None, None),
        };
        let declared = match queue {
            // The diagnosis stands without the app, which an older server or a restricted key cannot read.
            Some(queue) => client.app().queue(queue).await.unwrap_or_default(),
            None => None,
        };
        let app = declared.as_ref();
        let answer = Answer { queue, topic, group, why: &why, advice: advice(&reader, &why.reason), app };
        let mut lines = vec![match app.and_then(app::reason) {
            Some(reason) => format!("{}: {reason}", reader.called()),
            None => sentence(&reader, &why),
        }];
        if let (false, Reader::Queue(queue)) = (self.common.format.json, &reader) {
            let found = client.get_queue(queue).await;
            let found = found.map_err(|error| Failure::call(&format!("read queue {queue}"), &error))?;
            let mut all = app.map(|declared| app::notes(queue, declared)).unwrap_or_default();
            all.extend(notes(&client, queue, &found, &why).await);
            lines.extend(all.iter().map(|note| format!("{}: {}", reader.called(), safe(note))));
        }
        self.common.format.show(&answer, || lines.join("\n"))?;
        Ok(Exit::Done)
    }

    fn explain_job_queue(&self, queue: &str, found: &JobQueue) -> Outcome {
        let (why, failed) = (&found.status.why, found.status.failed_count);
        let advice = advice_on_job_queue(queue, &why.reason);
        let mut lines = vec![job_sentence(queue, why)];
        if failed > 0 && why.reason != "all_dead" {
            let count = count_of(failed, "failed job");
            lines.push(format!("{queue}: {count}: `millpond job list {queue} --state failed`"));
        }
        let answer = Answer { queue: Some(queue), topic: None, group: None, why, advice, app: None };
        self.common.format.show(&answer, || lines.join("\n"))?;
        Ok(Exit::Done)
    }
}

/// Treats an error response to a job queue lookup as "no job queue": the name may be that of a plain queue, or
/// the server may predate jobs.
pub(super) fn unless_refused<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Refused(problem)) if !problem.retryable => Ok(None),
        other => other.map(Some),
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
    compose(&reader.called(), why, &advice(reader, &why.reason))
}

/// Like [`sentence`], for a job queue.
pub(super) fn job_sentence(queue: &str, why: &Reason) -> String {
    compose(queue, why, &advice_on_job_queue(queue, &why.reason))
}

fn compose(called: &str, why: &Reason, advice: &str) -> String {
    match advice {
        "" => format!("{called}: {}", safe(&why.detail)),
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

fn advice_on_job_queue(queue: &str, reason: &str) -> String {
    let list = |states: &str| format!("`millpond job list {queue} --state {states}`");
    match reason {
        "all_dead" => format!(
            "inspect them with {}, fix the cause, then run `millpond job retry {queue} JOB`",
            list("failed")
        ),
        "all_delayed" => format!("wait, or inspect them with {}", list("created,retry")),
        "all_leased" | "keys_busy" => {
            format!("wait for the workers, or list their jobs with {}", list("active"))
        }
        "cancelling" => "wait: newer jobs run when it is done".to_owned(),
        "empty" => format!("send a job with `millpond job send {queue} DATA`"),
        "filtered_out" => {
            "start a worker without --min-priority, --max-priority or --ignore-group".to_owned()
        }
        "group_saturated" => {
            "wait for the group's active jobs, or raise the workers' group limit (--group-limit)".to_owned()
        }
        "key_blocked" => format!(
            "run `millpond job retry {queue} JOB` or `millpond job delete {queue} JOB`; `millpond job-queue blocked-keys {queue}` lists all such keys"
        ),
        "leased_limit" => format!(
            "wait for the workers, or raise the limit with `millpond queue update {queue} --set leased_max=N`"
        ),
        "no_consumer" => format!("start a worker, such as `millpond job work {queue} -- COMMAND`"),
        "waiting_for_parents" => format!(
            "find the parents with `millpond job show {queue} JOB`, then start their workers, or retry or resume them"
        ),
        other => advice_on_queue(queue, other),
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
    fn advice_on_a_job_queue_names_no_command_that_refuses_it() {
        let of_jobs = ["filtered_out", "group_saturated", "key_blocked", "keys_busy", "waiting_for_parents"];
        for reason in reasons(include_str!("../../../../docs/reference/queues.md")).into_iter().chain(of_jobs)
        {
            let advice = advice_on_job_queue("q", reason);
            let refused = ["millpond work", "millpond dead", "queue replay"];
            assert!(
                !advice.is_empty() && !refused.iter().any(|command| advice.contains(command)),
                "{reason}"
            );
        }
    }

    #[test]
    fn a_reason_that_is_not_known_is_told_in_the_servers_words() {
        let why = Reason { reason: "new".to_owned(), detail: "told so".to_owned(), since: None, until: None };
        assert_eq!(sentence(&Reader::Queue("q".to_owned()), &why), "q: told so");
    }
}
