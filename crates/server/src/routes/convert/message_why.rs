//! Explains what has become of one message or job.

use millpond_api::response::Why;
use millpond_rules::evidence::{Attempt, Blocker, Health, LossKind, Trail, Whereabouts};
use millpond_rules::id::MessageId;
use millpond_rules::job::limits::DEPARTURE_GRACE;
use millpond_rules::job::{CallLink, JobId, StepKind, Suspension};
use millpond_rules::queue::{DeadReason, DeliveryRow, DeliveryState};
use millpond_rules::time::Timestamp;
use serde_json::json;

use super::evidence::{attempt, describe_loss, why};
use super::job::successor;
use super::message::reason_of;
use super::object::Object;
use super::value::at;
use super::why::{at_least, limits, reached, waits_for};
use crate::name::called;
use crate::routes::hiding::quote;

/// The most pending signals, or caught steps, that a sentence names.
const NAMES_SHOWN: usize = 5;

/// A located message.
pub(crate) struct Located {
    /// The name of the queue or group in which it was looked for.
    pub(crate) asked: Box<str>,
    pub(crate) message: MessageId,
    pub(crate) whereabouts: Whereabouts,
    /// The health of the queue that holds it, or else of the one that was asked.
    pub(crate) health: Health,
}

impl Located {
    /// Returns the path to the descendant that holds up a job which waits for a call.
    pub(crate) fn path(&self) -> &[CallLink] {
        let Whereabouts::Stored(_, trail) = &self.whereabouts else { return &[] };
        if let Some(Blocker::Call(path)) = trail.blocker.as_deref() { path } else { &[] }
    }

    /// `holder` is the job at the end of [`Self::path`].
    pub(crate) fn render(&self, holder: Option<&Self>) -> String {
        let object = Object::default().put("message_id", self.message.to_string());
        let (mut object, (reason, mut sentence), attempts) = match &self.whereabouts {
            Whereabouts::Stored(row, trail) => {
                let object = object.some("job_id", trail.job.map(|id| id.to_string()));
                let object = object.some("redriven_as", trail.redriven_as.as_deref().map(successor));
                (
                    object.put("queue", &*self.health.view.queue.name),
                    self.stored(row, trail),
                    &trail.attempts[..],
                )
            }
            _ => (object, self.absent(), &[][..]),
        };
        if let Some(holder) = holder
            && let Whereabouts::Stored(row, trail) = &holder.whereabouts
        {
            let (held_reason, about_holder) = holder.stored(row, trail);
            let link = |link: &CallLink| json!({ "queue": link.queue, "id": link.id, "name": link.name });
            object = object
                .put("held_by", self.path().iter().map(link).collect::<Vec<_>>())
                .put("held_reason", held_reason);
            sentence = format!("{sentence}{}: {about_holder}", held_up(self.path()));
        }
        object
            .put("reason", reason)
            .put("sentence", sentence)
            .put("attempts", attempts.iter().map(attempt).collect::<Vec<_>>())
            .end()
    }

    fn stored(&self, row: &DeliveryRow, trail: &Trail) -> (&'static str, String) {
        let (holder, due) = (&self.health.view.queue.name, at(row.due_at));
        let (reason, state) = match row.state {
            _ if *holder != self.asked => {
                let how = row
                    .dead_letter
                    .as_ref()
                    .map(|dead| format!("ran out of attempts at {} and ", at(dead.at)));
                ("moved", format!("{}was moved to {}", how.unwrap_or_default(), called(holder).1))
            }
            DeliveryState::Cancelled => {
                let cause = row.dead_letter.as_ref().filter(|dead| dead.reason != DeadReason::Cancelled);
                let cause = cause.map(|dead| format!(" ({})", reason_of(dead.reason))).unwrap_or_default();
                ("cancelled", format!("was cancelled at {due}{cause}"))
            }
            DeliveryState::Completed => ("completed", format!("completed at {due}")),
            DeliveryState::Dead => dead(row, trail),
            DeliveryState::Delayed | DeliveryState::Ready => self.waiting(row, trail),
            DeliveryState::Leased => {
                let (attempt, since) = (row.delivery_count, at(row.leased_at));
                (
                    "leased",
                    format!(
                        "has been in attempt {attempt} since {since}, under a lease that expires at {due}"
                    ),
                )
            }
        };
        let noun = if trail.job.is_some() { "job" } else { "message" };
        let failure = match trail.blocker.as_deref() {
            _ if reason == "damaged" => String::new(),
            Some(Blocker::Departure(error) | Blocker::StepRetry(error)) => last_error(Some(error)),
            _ => trail.attempts.last().map(about_attempt).unwrap_or_default(),
        };
        let worker = match trail.blocker.as_deref() {
            Some(Blocker::Snoozed(line)) => format!("; last log line: {}", quote(line)),
            Some(Blocker::Unacked(report)) => format!("; its push has ended: {}", quote(report)),
            Some(Blocker::WorkerMissing(name, seen_at)) => {
                format!("; its worker {name} has not been seen since {}", at(*seen_at))
            }
            _ => String::new(),
        };
        let of_queue = why(&self.health);
        let has_deadline = matches!(row.state, DeliveryState::Delayed | DeliveryState::Leased);
        let is_held = has_deadline && of_queue.reason == "server_paused";
        let pause = if is_held { format!(" ({})", of_queue.detail) } else { String::new() };
        (reason, format!("the {noun} {state}{pause}{}{failure}{worker}", about_steps(row, trail)))
    }

    fn waiting(&self, row: &DeliveryRow, trail: &Trail) -> (&'static str, String) {
        if let Some(suspension) = row.job.as_ref().and_then(|job| job.suspension(row)) {
            return suspended(suspension, row.due_at);
        }
        if let Some(since) = row.job.as_ref().and_then(|job| job.departed_at()) {
            return departed(row, since);
        }
        let due = at(row.due_at);
        if let Some(blocker) = trail.blocker.as_deref().filter(|own| !matches!(own, Blocker::Snoozed(_))) {
            return match blocker {
                Blocker::Batch(_) | Blocker::Parent(..) => ("blocked", waits_for(blocker)),
                Blocker::Breaker(view) if row.state == DeliveryState::Delayed => {
                    ("retrying", format!("is due for a retry at {due}, but {}", limits::breaker(view).detail))
                }
                Blocker::Breaker(view) => held_back(row, &limits::breaker(view)),
                Blocker::Limited(cause) => {
                    held_back(row, &limits::cause(cause).unwrap_or_else(|| why(&self.health)))
                }
                Blocker::Debounced(id) => (
                    "ready",
                    format!("has been ready since {due}, but waits for the earlier job {id} of its key"),
                ),
                Blocker::GroupRate(group, limit) => {
                    ("ready", format!("has been ready since {due}, but its group {group} {}", reached(limit)))
                }
                _ => ("blocked", format!("{}; its retention ends at {due}", waits_for(blocker))),
            };
        }
        match (row.state, row.delivery_count) {
            (DeliveryState::Delayed, 0) => (
                "delayed",
                format!("is {} until {due}", if trail.job.is_some() { "deferred" } else { "delayed" }),
            ),
            (DeliveryState::Delayed, count) => {
                ("retrying", format!("is retried at {due}, as attempt {}", count + 1))
            }
            _ => ("ready", format!("has been ready since {due} ({})", why(&self.health).detail)),
        }
    }

    fn absent(&self) -> (&'static str, String) {
        match &self.whereabouts {
            Whereabouts::Lost(lost) => {
                let (reason, fate) = describe_loss(&lost.kind, false);
                (
                    reason,
                    format!("the message {fate} at {}{}", at(lost.at), last_error(lost.error.as_deref())),
                )
            }
            Whereabouts::Settled => {
                ("settled", format!("the group has passed the message: {}", self.possible_fates()))
            }
            _ => (
                "gone",
                format!(
                    "the message is not stored: {}, or the ID is not of this queue",
                    self.possible_fates()
                ),
            ),
        }
    }

    /// Lists what can have happened to a message that left no trace. Only the last losses are remembered by ID.
    fn possible_fates(&self) -> String {
        let losses = self.health.losses.iter().filter(|loss| loss.last_at >= self.message.sent_at);
        let kinds: Vec<&LossKind> = losses.map(|loss| &loss.kind).collect();
        let fates = kinds.iter().map(|kind| format!(", or it {}", describe_loss(kind, false).1));
        format!("it was acknowledged or deleted{}", fates.collect::<String>())
    }
}

fn held_back(row: &DeliveryRow, cause: &Why) -> (&'static str, String) {
    ("ready", format!("has been ready since {}, but {}", at(row.due_at), cause.detail))
}

fn suspended(suspension: &Suspension, due_at: Timestamp) -> (&'static str, String) {
    let Suspension { kind, name, deadline, sleep, .. } = suspension;
    let mut until =
        deadline.map_or("with no timeout".to_owned(), |deadline| format!("until {}", at(deadline)));
    if let Some(sleep) = sleep {
        until = format!("{until}, beside the sleep {sleep:?}, and runs again by {}", at(due_at));
    }
    match kind {
        StepKind::Call => ("waiting_for_call", format!("waits for the call {name:?} {until}")),
        StepKind::Run => ("retrying", format!("waits {until} to try step {name:?} again")),
        StepKind::Sleep => ("sleeping", format!("sleeps in step {name:?} {until}")),
        _ => ("waiting_for_signal", format!("waits for the signal {name:?} {until}")),
    }
}

fn departed(row: &DeliveryRow, since: Timestamp) -> (&'static str, String) {
    let next = if row.state == DeliveryState::Ready {
        "is ready to run again".to_owned()
    } else {
        format!("runs again at {}", at(row.due_at))
    };
    let until = at(since.plus(DEPARTURE_GRACE));
    let since = at(since);
    (
        "departed",
        format!(
            "has departed from its stored steps since {since}, and waits for a release that matches them: it {next}, \
             and fails if it departs after {until}"
        ),
    )
}

fn held_up(path: &[CallLink]) -> String {
    let Some(CallLink { queue, id, name, .. }) = path.last() else { return String::new() };
    let place =
        if path.len() == 1 { String::new() } else { format!(" (call {name:?}, {} levels down)", path.len()) };
    format!("; it is held up by job {id} in queue {queue}{place}")
}

/// Returns the clauses about a job's steps and signals.
fn about_steps(row: &DeliveryRow, trail: &Trail) -> String {
    let mut clauses = Vec::new();
    let has_failure = row.job.as_ref().is_some_and(|job| job.has_binding_failure());
    let has_departed = row.job.as_ref().is_some_and(|job| job.departed_at().is_some());
    match (row.state, row.job.as_ref().and_then(|job| job.workflow())) {
        (DeliveryState::Ready, Some(workflow)) => {
            clauses.push(format!("; it goes only to workers that run {}", at_least(workflow)));
        }
        (DeliveryState::Ready, None) if row.job.as_ref().is_some_and(|job| job.is_repaired()) => {
            clauses.push(
                "; a repair has changed its steps, so it goes only to SDKs of 0.6.0 or later".to_owned(),
            );
        }
        (DeliveryState::Ready, None) if has_failure => {
            clauses.push("; it has a failed step, so it goes only to SDKs newer than 0.4".to_owned());
        }
        (DeliveryState::Dead, _) if has_departed => {
            clauses.push(
                "; it has departed from its stored steps, so retry it once a release matches them".to_owned(),
            );
        }
        (DeliveryState::Dead, Some(_)) if has_failure => {
            clauses.push("; a retry runs a failed step again only if nothing started after it, or if the retry names it".to_owned());
        }
        (DeliveryState::Dead, None) if has_failure => {
            let replay = "a retry gets the same error from any caught or final step";
            let remedy = "unless it discards the steps, which repeats all of them, or names that step";
            clauses.push(format!("; {replay}, {remedy}"));
        }
        _ => {}
    }
    if let Some(Blocker::CaughtFailures(names)) = trail.blocker.as_deref() {
        let steps = named("step", names);
        let remedy = "to run one again, the handler must throw its error, in a group or as a cause";
        clauses.push(format!("; the handler has caught the failure of {steps}: {remedy}"));
    }
    if !trail.pending_signals.is_empty() {
        clauses.push(format!("; no wait has taken {}", named("signal", &trail.pending_signals)));
    }
    if !trail.refused_signals.is_empty() {
        clauses
            .push(format!("; the workflow's schema has refused {}", named("signal", &trail.refused_signals)));
    }
    clauses.concat()
}

/// Returns a phrase such as `the steps "a", "b"`.
fn named(noun: &str, names: &[Box<str>]) -> String {
    let shown: Vec<_> = names.iter().take(NAMES_SHOWN).map(|name| format!("{name:?}")).collect();
    let plural = if names.len() == 1 { "" } else { "s" };
    let more = if names.len() > shown.len() { " and others" } else { "" };
    format!("the {noun}{plural} {}{more}", shown.join(", "))
}

/// Returns the clauses about a failed attempt.
fn about_attempt(attempt: &Attempt) -> String {
    let step =
        attempt.step.as_ref().map(|step| format!("; attempt {} failed in step {step:?}", attempt.number));
    step.unwrap_or_default() + &last_error(attempt.summary())
}

fn dead(row: &DeliveryRow, trail: &Trail) -> (&'static str, String) {
    let (since, count) = (at(row.due_at), row.delivery_count);
    let attempts = if count == 1 { "1 attempt".to_owned() } else { format!("{count} attempts") };
    match row.dead_letter.as_ref().map(|dead| dead.reason) {
        Some(DeadReason::Damaged) => (
            "damaged",
            "has a damaged stored payload, so a replay cannot help; delete it and send it again".to_owned(),
        ),
        Some(DeadReason::LeasesLost) => {
            ("dead", format!("was dead-lettered at {since} because its lease expired too often in a row"))
        }
        _ if trail.job.is_some() => {
            let redriven = trail.redriven_as.as_ref();
            let redriven =
                redriven.map(|own| format!(" and was redriven as job {} in queue {}", own.id, own.queue));
            ("dead", format!("failed at {since} after {attempts}{}", redriven.unwrap_or_default()))
        }
        _ => ("dead", format!("was dead-lettered at {since} after {attempts}")),
    }
}

fn last_error(error: Option<&str>) -> String {
    error.map(|error| format!("; last error: {}", quote(error))).unwrap_or_default()
}

/// Explains a job that does not exist.
pub(crate) fn job_gone(id: JobId) -> String {
    let sentence =
        "the job is not stored: its retention ended, it was deleted or redriven, or it was never created";
    let object = Object::default().put("job_id", id.to_string()).put("reason", "gone");
    object.put("sentence", sentence).list("attempts", []).end()
}
