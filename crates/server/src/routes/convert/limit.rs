//! Converts named limits, holds and circuit breakers.

use millpond_api::input_error::InputError;
use millpond_api::response;
use millpond_api::shape::Parsed;
use millpond_rules::job::{BreakerView, CircuitBreaker, LimitChange, LimitSettings, LimitView};
use millpond_rules::time::Timestamp;

use super::job_input;
use super::value::{span, text, time, variant};
use crate::access::{caller, reach};

/// Reads a limit whose fields have this prefix in the request.
pub(crate) fn read_change(body: &Parsed<'_>, prefix: &str) -> Result<LimitChange, InputError> {
    let is_given = |field: &&str| *body.get(field) != Parsed::Absent;
    let mut settings = LimitSettings {
        concurrency: body.get("concurrency").number(),
        group_concurrency: body.get("group_concurrency").number(),
        ..LimitSettings::UNLIMITED
    };
    if !settings.has_concurrency() || ["max", "per", "per_group", "count_resumes"].iter().any(is_given) {
        let missing = |field| InputError::missing(format!("{prefix}{field}"));
        settings.max = body.get("max").number().ok_or_else(|| missing("max"))?;
        settings.per = job_input::span(body.get("per")).ok_or_else(|| missing("per"))?;
        settings.per_group = body.get("per_group").flag();
        settings.count_resumes = body.get("count_resumes").boolean().unwrap_or(true);
    }
    Ok(LimitChange {
        settings,
        keeps_concurrency: !is_given(&"concurrency"),
        keeps_group_concurrency: !is_given(&"group_concurrency"),
    })
}

pub(super) fn read_circuit_breaker(value: &Parsed<'_>) -> Option<CircuitBreaker> {
    let default = CircuitBreaker::default();
    (*value != Parsed::Null).then(|| CircuitBreaker {
        failures: value.get("failures").number().unwrap_or(default.failures),
        max_open: job_input::span(value.get("max_open")).unwrap_or(default.max_open),
    })
}

pub(crate) fn limit(view: &LimitView) -> response::Limit {
    let settings = view.row.settings;
    let reach = reach();
    response::Limit {
        name: view.row.name.to_string(),
        max: settings.max,
        per: span(settings.per),
        per_group: settings.per_group,
        count_resumes: settings.count_resumes,
        concurrency: settings.concurrency,
        group_concurrency: settings.group_concurrency,
        active: settings.has_concurrency().then_some(view.active),
        queues: view.queues.iter().filter(|queue| reach.contains(queue)).map(ToString::to_string).collect(),
        used: view.used,
        groups: listed(&view.groups, |(id, used)| response::LimitGroup { id: id.to_string(), used: *used }),
        held_until: view.held_until.map(time),
        held_groups: held_groups(&view.held_groups),
    }
}

pub(super) fn held_groups(groups: &[(Box<str>, Timestamp)]) -> Option<Vec<response::HeldGroup>> {
    listed(groups, |(id, until)| response::HeldGroup { id: id.to_string(), until: time(*until) })
}

pub(super) fn circuit_breaker(settings: CircuitBreaker) -> response::CircuitBreaker {
    response::CircuitBreaker { failures: settings.failures, max_open: span(settings.max_open) }
}

pub(super) fn breakers(views: &[BreakerView]) -> Option<Vec<response::Breaker>> {
    listed(views, |view| response::Breaker {
        group_id: text(view.group.as_deref()),
        state: variant(view.state.word()),
        error: view.error.to_string(),
        open_time: time(view.opened_at),
        next_probe_time: view.next_probe_at.map(time),
    })
}

/// Converts a list that reveals the groups or errors of jobs, unless it is empty or the caller may not list jobs.
fn listed<T, U>(items: &[T], convert: impl Fn(&T) -> U) -> Option<Vec<U>> {
    (!items.is_empty() && caller().lists_jobs()).then(|| items.iter().map(convert).collect())
}
