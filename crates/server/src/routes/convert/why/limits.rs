//! Explains the named limits, holds and circuit breakers that keep a queue's jobs, or one job, from starting.

use millpond_api::duration::render as show;
use millpond_api::response::Why;
use millpond_rules::evidence::Health;
use millpond_rules::job::{BreakerState, BreakerView, JobQueueView, JobWhy, LimitSettings};

use super::{JOBS, Times, because};
use crate::access::caller;
use crate::routes::convert::value::at;
use crate::routes::hiding::quote;

const SUGGESTION: &str =
    "A circuit breaker would wait for this error to end, without using the jobs' retries.";

pub(super) fn of_queue(view: &JobQueueView) -> Option<Why> {
    let mut why = cause(view.why.as_ref()?)?;
    if view.counts.ready > 0 {
        why.detail = format!("{} ready, but {}", JOBS.count(view.counts.ready), why.detail);
    }
    Some(why)
}

/// Returns a reason whose detail can follow "but", or `None` for a cause of another kind.
pub(crate) fn cause(why: &JobWhy) -> Option<Why> {
    Some(match why {
        JobWhy::Breaker(view) => breaker(view),
        JobWhy::CostTooHigh { job, cost, limit, max } => because(
            "cost_too_high",
            format!("job {job} costs {cost}, which is above the max of {max} of the limit {limit}"),
        ),
        JobWhy::GroupHeld(group, until) => because("group_held", format!("group {group} is held"))
            .until(Some(*until), "its jobs start again"),
        JobWhy::LimitFull { limit, group, active, concurrency } => {
            let name = format!("the limit {limit} of {concurrency} at a time{}", for_group(group.as_deref()));
            let rest = if active < concurrency { ", and keeps the rest for a job that is ahead" } else { "" };
            because("limit_full", format!("{name} has {active} active{rest}"))
        }
        JobWhy::LimitHeld(limit, until) => because("limit_held", format!("the limit {limit} is held"))
            .until(Some(*until), "jobs start again"),
        JobWhy::LimitReached { limit, settings: LimitSettings { max, per, .. }, group, used, cost } => {
            let rate = format!("{max} per {}{}", show(per.duration()), for_group(group.as_deref()));
            let rest = if used + cost > *max {
                format!("has no room for the next job, which costs {cost}")
            } else {
                "keeps the rest for a job that is ahead".to_owned()
            };
            because("limit_reached", format!("the limit {limit} of {rate} has used {used}, and {rest}"))
        }
        _ => return None,
    })
}

pub(crate) fn breaker(view: &BreakerView) -> Why {
    let subject = breaker_name(view);
    let mut why = if view.state == BreakerState::Recovering {
        because("breaker_recovering", format!("{subject} is recovering, so jobs start gradually"))
    } else {
        because("breaker_open", format!("{subject} has been open since {}", at(view.opened_at)))
            .until(view.next_probe_at, "the next probe can start")
    };
    // The error can be that of any job in the queue.
    if !view.error.is_empty() && caller().lists_jobs() {
        why.detail = format!("{}; its latest error: {}", why.detail, quote(&view.error));
    }
    // A probe need not end the outage.
    why.until = None;
    why.since(Some(view.opened_at))
}

fn breaker_name(view: &BreakerView) -> String {
    format!("the circuit breaker{}", for_group(view.group.as_deref()))
}

fn for_group(group: Option<&str>) -> String {
    group.map(|group| format!(" for group {group}")).unwrap_or_default()
}

/// Returns sentences about the holds and breakers that a queue's reason does not name.
pub(crate) fn notes(health: &Health) -> Vec<String> {
    let Some(view) = &health.jobs else { return Vec::new() };
    let others = |count| if count > 1 { " The queue's status lists others." } else { "" };
    let mut notes = Vec::new();
    if let Some((group, until)) = view.held_groups.first()
        && !matches!(view.why, Some(JobWhy::GroupHeld(..)))
    {
        notes.push(format!("Group {group} is held until {}.{}", at(*until), others(view.held_groups.len())));
    }
    if let Some(first) = view.breakers.first()
        && !matches!(view.why, Some(JobWhy::Breaker(_)))
    {
        let state = match first.state {
            BreakerState::Open => "is still open",
            BreakerState::Recovering => "is recovering",
            BreakerState::Expired => "has reached max_open, so failures use retries again",
        };
        let opening = format!("At {} {} opened", at(first.opened_at), breaker_name(first));
        notes.push(format!("{opening}, and it {state}.{}", others(view.breakers.len())));
    }
    notes.extend(health.suggests_breaker.then(|| SUGGESTION.to_owned()));
    notes
}
