//! Converts alerts and their settings.

use millpond_api::shape::Parsed;
use millpond_rules::alert::{AlertChange, AlertDelivery, AlertRow, AlertRule, AlertSettings};

use super::job_input;
use super::object::Object;
use super::value::{at, span};

pub(crate) fn change(body: &Parsed<'_>) -> AlertChange {
    let list =
        |name| Some(body.get(name)).filter(|list| **list != Parsed::Absent).map(|list| list.items().iter());
    let mut change = AlertChange::default();
    change.emails = list("emails").map(|emails| emails.filter_map(Parsed::boxed).collect());
    change.webhook_url = body.get("webhook_url").change(Parsed::boxed);
    change.rules = list("rules").map(|rules| rules.map(read_rule).collect());
    change
}

fn read_rule(body: &Parsed<'_>) -> AlertRule {
    let mut rule = AlertRule::default();
    rule.queue = body.get("queue").boxed();
    rule.trigger = body.get("trigger").boxed();
    rule.backlog = body.get("backlog").number();
    rule.retry_depth = body.get("retry_depth").number();
    rule.breaker = body.get("breaker").flag();
    rule.failed_jobs = body.get("failed_jobs").number();
    rule.no_worker = job_input::span(body.get("no_worker"));
    rule
}

pub(crate) fn settings(own: &AlertSettings) -> String {
    let rule = |rule: &AlertRule| {
        Object::default()
            .some("queue", rule.queue.as_deref())
            .some("trigger", rule.trigger.as_deref())
            .some("backlog", rule.backlog)
            .some("retry_depth", rule.retry_depth)
            .some("breaker", rule.breaker.then_some(true))
            .some("failed_jobs", rule.failed_jobs)
            .some("no_worker", rule.no_worker.map(span))
            .end()
    };
    Object::default()
        .put("emails", own.emails.iter().map(|email| &**email).collect::<Vec<_>>())
        .some("webhook_url", own.webhook_url.as_deref())
        .list("rules", own.rules.iter().map(rule))
        .end()
}

pub(crate) fn alert(row: &AlertRow) -> String {
    Object::default()
        .put("id", &*row.id)
        .put("kind", row.kind.word())
        .put("subject", &*row.subject)
        .put("message", &*row.message)
        .put("create_time", at(row.created_at))
        .list("deliveries", row.deliveries.iter().map(delivery))
        .end()
}

fn delivery(own: &AlertDelivery) -> String {
    let state = match (own.next_at, own.sent) {
        (Some(_), _) => "pending",
        (None, true) => "sent",
        (None, false) => "abandoned",
    };
    Object::default()
        .put("channel", if own.email.is_some() { "email" } else { "webhook" })
        .put("recipient", own.email.as_deref().unwrap_or_default())
        .put("state", state)
        .put("attempts", own.attempts)
        .some("error", own.error.as_deref())
        .some("next_time", own.next_at.map(at))
        .end()
}
