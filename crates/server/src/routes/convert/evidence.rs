//! Renders attempts, and a queue's health: its `why` with notes on what was lost or has failed, and its row in the
//! overview.

use millpond_api::response::{self, Why};
use millpond_rules::evidence::{Attempt, Health, LastFailure, Loss, LossKind, Overview};
use serde_json::json;

use super::object::Object;
use super::value::{at, text, time, variant};
use super::why::{failed_count, job_why, limits, waits_for, why_of};
use crate::routes::hiding::quote;

pub(crate) fn attempt(attempt: &Attempt) -> response::Attempt {
    response::Attempt {
        number: attempt.number,
        queue: attempt.queue.to_string(),
        outcome: variant(attempt.outcome),
        start_time: time(attempt.started_at),
        end_time: time(attempt.ended_at),
        error: text(attempt.error.as_deref()),
        worker: text(attempt.worker.as_deref()),
        step: text(attempt.step.as_deref()),
    }
}

pub(super) fn why(health: &Health) -> Why {
    health.jobs.as_ref().map_or_else(|| why_of(&health.view), job_why)
}

/// Returns the name of a kind of loss, and what happened to a message as the end of a sentence.
pub(super) fn describe_loss(kind: &LossKind, is_plural: bool) -> (&'static str, String) {
    let was = if is_plural { "were" } else { "was" };
    match kind {
        LossKind::Dropped => ("dropped", format!("ran out of attempts and {was} dropped")),
        LossKind::Moved(queue) => ("moved", format!("ran out of attempts and {was} moved to queue {queue}")),
        LossKind::Purged => ("purged", format!("{was} purged")),
        _ => ("expired", "expired unfinished".to_owned()),
    }
}

fn loss_note(loss: &Loss, noun: &str) -> String {
    let (_, fate) = describe_loss(&loss.kind, loss.count > 1);
    let when = if loss.first_at.as_millis() / 1_000 == loss.last_at.as_millis() / 1_000 {
        format!("at {}", at(loss.last_at))
    } else {
        format!("between {} and {}", at(loss.first_at), at(loss.last_at))
    };
    format!("{} {noun}{} {fate} {when}.", loss.count, if loss.count > 1 { "s" } else { "" })
}

fn failure_note(failure: &LastFailure) -> String {
    let subject = match failure.in_a_row {
        0 => "An earlier attempt failed".to_owned(),
        1 => "The last attempt failed".to_owned(),
        count => format!("The last {count} attempts failed, most recently"),
    };
    let error = failure.error.as_ref().map_or_else(|| ".".to_owned(), |error| format!(": {}", quote(error)));
    format!("{subject} at {}{error}", at(failure.at))
}

fn unacked_note((count, report): &(usize, Box<str>)) -> String {
    let leased = if *count == 1 { "1 message is".to_owned() } else { format!("{count} messages are") };
    format!("{leased} still leased after a push, because a 2xx response is not an ack ({}).", quote(report))
}

/// Returns sentences about a queue's evidence. Only the last can end with a user's text.
fn notes(health: &Health) -> Vec<String> {
    let noun = if health.jobs.is_some() { "job" } else { "message" };
    let counts = &health.view.counters;
    let role = (health.receives_dead_letters && counts.ready + counts.delayed > 0)
        .then(|| format!("It is a dead-letter queue, so its {noun}s may have failed elsewhere."));
    let jobs = health.jobs.as_ref();
    let stuck = jobs.and_then(|jobs| jobs.stuck.as_ref());
    let stuck = stuck.map(|(job, parent)| format!("Job {job} {}.", waits_for(parent)));
    let copies =
        jobs.filter(|jobs| failed_count(jobs) > 0).and_then(|jobs| jobs.row.settings.dead_letter.as_ref());
    let copies = copies.map(|queue| {
        format!("Failed jobs are also copied to queue {queue}; either can be retried, but not both.")
    });
    let losses = health.losses.iter().rev().map(|loss| loss_note(loss, noun));
    role.into_iter()
        .chain(stuck)
        .chain(copies)
        .chain(losses)
        .chain(health.unacked.iter().map(unacked_note))
        .chain(health.last_failure.iter().map(failure_note))
        .chain(limits::notes(health))
        .collect()
}

/// Renders the response of `:why`. `known` replaces the queue's own reason, and `notes` precede its own notes.
pub(crate) fn explanation(health: &Health, known: Option<Why>, mut notes: Vec<String>) -> String {
    let why = known.unwrap_or_else(|| why(health));
    notes.extend(self::notes(health));
    let sentence =
        if notes.is_empty() { why.detail.clone() } else { format!("{}. {}", why.detail, notes.join(" ")) };
    let loss = |loss: &Loss| {
        let queue = if let LossKind::Moved(queue) = &loss.kind { Some(&**queue) } else { None };
        let object =
            Object::default().put("kind", describe_loss(&loss.kind, false).0).put("count", loss.count);
        object
            .put("first_time", at(loss.first_at))
            .put("last_time", at(loss.last_at))
            .some("queue", queue)
            .end()
    };
    let failure = health.last_failure.as_ref().map(|last| {
        let object = Object::default().put("time", at(last.at)).put("message_id", last.message.to_string());
        object.some("error", last.error.as_deref()).put("in_a_row", last.in_a_row).end()
    });
    Object::default()
        .put("sentence", sentence)
        .put("why", json!(why))
        .put("notes", notes)
        .list("losses", health.losses.iter().rev().map(loss))
        .some_raw("last_failure", failure.as_deref())
        .end()
}

fn counts(object: Object, [ready, delayed, leased, dead]: [u64; 4]) -> Object {
    let waiting = object.put("ready_count", ready).put("delayed_count", delayed);
    waiting.put("leased_count", leased).put("dead_letter_count", dead)
}

fn overview_item(health: &Health) -> String {
    let (name, own) = (&*health.view.queue.name, &health.view.counters);
    let group = name.strip_prefix("topics/").and_then(|rest| rest.split_once("/groups/"));
    let (kind, id, path) = match group {
        Some((_, id)) => ("group", id, name.to_owned()),
        None => (if health.jobs.is_some() { "job_queue" } else { "queue" }, name, format!("queues/{name}")),
    };
    let per_minute = |count: u64| count as f64 * 60.0 / health.rates.period.as_secs_f64();
    let object = Object::default().put("kind", kind).put("id", id).put("path", path);
    counts(
        object.some("topic", group.map(|(topic, _)| topic)),
        [own.ready, own.delayed, own.leased, own.dead],
    )
    .some("waiting_count", health.jobs.as_ref().map(|jobs| jobs.counts.waiting).filter(|count| *count > 0))
    .put("paused", health.view.queue.paused_at.is_some())
    .put("attention", json!(health.attention))
    .put("urgent", &health.urgent)
    .some("blocking_job_id", health.blocking_job.map(|id| id.to_string()))
    .put("completed_per_minute", per_minute(health.rates.completed))
    .put("failed_per_minute", per_minute(health.rates.failed))
    .put("failed_attempts_per_minute", per_minute(health.rates.failed_attempts))
    .some("ready_oldest_seconds", health.ready_oldest.map(|age| age.as_secs_f64()))
    .put("why", json!(why(health)))
    .put("notes", notes(health))
    .put("trend", [&health.trend[..], &[own.ready + own.delayed]].concat())
    .end()
}

pub(crate) fn overview(overview: &Overview) -> String {
    let minutes = overview.throughput.iter().map(|(start, sum)| {
        let object = Object::default().put("time", at(*start)).put("created_count", sum.created);
        object.put("completed_count", sum.completed).put("failed_count", sum.failed).end()
    });
    let sums = overview.totals;
    let totals = Object::default()
        .put("queue_count", sums.queues)
        .put("attention_count", sums.attention)
        .put("urgent_count", sums.urgent)
        .some("waiting_count", Some(sums.waiting).filter(|count| *count > 0));
    Object::default()
        .list("items", overview.items.iter().map(overview_item))
        .list("throughput", minutes)
        .put("matched_count", overview.matched)
        .put("examined_count", overview.examined)
        .put("complete", overview.complete)
        .raw("totals", &counts(totals, [sums.ready, sums.delayed, sums.leased, sums.dead]).end())
        .end()
}
