//! Converts job queues, and samples of statistics.

use millpond_api::response;
use millpond_rules::job::statistics::Sample;
use millpond_rules::job::{JobQueueView, RateLimit, Span};

use super::job_declaration::declaration;
use super::job_settings::settings;
use super::limit::{breakers, circuit_breaker, held_groups};
use super::value::{span, text, time, variant};
use super::why::job_why;
use crate::access::caller;
use crate::http::extract::Environment;

pub(crate) fn queue(
    view: &JobQueueView,
    environment: &Environment,
    database_id: Option<String>,
) -> response::JobQueue {
    let (queue, row) = (&view.queue.queue, &view.row);
    let subscription = |event: &str| {
        let times = row.event_times.get(event).map(|times| [times.created_at, times.updated_at]);
        let [create_time, update_time] = times.unwrap_or([queue.created_at; 2]).map(time);
        response::JobSubscription { event: event.to_owned(), create_time, update_time }
    };
    response::JobQueue {
        name: format!("{}/jobQueues/{}", environment.text, queue.name),
        id: queue.name.to_string(),
        uid: queue.uid.to_string(),
        database_id,
        create_time: time(queue.created_at),
        update_time: time(queue.updated_at),
        spec: spec(view),
        declaration: declaration(view),
        events: row.events.iter().map(ToString::to_string).collect(),
        subscriptions: row.events.iter().map(|event| subscription(event)).collect(),
        status: status(view),
    }
}

pub(super) fn rate(limit: RateLimit, skips_resumes: bool) -> response::JobRateLimit {
    response::JobRateLimit {
        max: limit.max,
        per: span(limit.per),
        count_resumes: skips_resumes.then_some(false),
    }
}

fn spec(view: &JobQueueView) -> response::JobQueueSpec {
    let row = &view.row;
    response::JobQueueSpec {
        policy: variant(row.policy),
        fair: row.fair.then_some(true),
        tier_weights: (!row.tier_weights.is_empty())
            .then(|| row.tier_weights.iter().map(|(tier, weight)| (tier.to_string(), *weight)).collect()),
        settings: settings(&row.settings),
        concurrency_max: view.queue.queue.spec.concurrency_max,
        rate_limit: row.rate_limit.map(|limit| rate(limit, row.rate_skips_resumes)),
        group_rate_limit: row.group_rate_limit.map(|limit| rate(limit, row.group_rate_skips_resumes)),
        limit: text(row.limit.as_deref()),
        circuit_breaker: row.circuit_breaker.map(circuit_breaker),
        warning_size: row.warning_size,
        annotations: row.annotations.clone(),
    }
}

fn status(view: &JobQueueView) -> response::JobQueueStatus {
    let (counters, paused_at) = (&view.queue.counters, view.queue.queue.paused_at);
    let active_keys = if caller().lists_jobs() { &view.active_keys[..] } else { &[] };
    response::JobQueueStatus {
        queued_count: view.counts.queued(),
        deferred_count: view.counts.deferred,
        blocked_count: view.counts.blocked,
        ready_count: view.counts.ready,
        active_count: counters.leased,
        completed_count: counters.completed,
        cancelled_count: counters.cancelled,
        failed_count: counters.dead,
        redriven_count: Some(view.counts.redriven).filter(|count| *count > 0),
        waiting_count: Some(view.counts.waiting).filter(|count| *count > 0),
        total_count: counters.messages(),
        ready_oldest_seconds: view.ready_oldest.as_secs_f64(),
        paused: paused_at.is_some(),
        pause_time: paused_at.map(time),
        held_until: view.held_until.map(time),
        limit_held_until: view.limit_held_until.map(time),
        held_groups: held_groups(&view.held_groups),
        breakers: breakers(&view.breakers),
        backlog_warning: view.backlog_warning,
        active_keys: active_keys.iter().map(ToString::to_string).collect(),
        why: job_why(view),
        last_sample: view.last_sample.as_ref().map(|last| sample(last, true, &[])),
    }
}

/// Converts a sample. Groups do not track the age of their oldest message, so `has_age` is `false` for them.
pub(crate) fn sample(sample: &Sample, has_age: bool, percents: &[f64]) -> response::Sample {
    let percentile = |&p: &f64| response::Percentile {
        p,
        wait_seconds: sample.wait.percentile(p),
        run_seconds: sample.run.percentile(p),
    };
    let seconds = |span: Span| span.duration().as_secs_f64();
    response::Sample {
        time: time(sample.at),
        queued_count: sample.gauges.queued,
        deferred_count: sample.gauges.deferred,
        ready_count: sample.gauges.ready,
        active_count: sample.gauges.active,
        failed_count: sample.gauges.failed,
        total_count: sample.gauges.total,
        ready_oldest_seconds: has_age.then(|| seconds(sample.ready_oldest)),
        backlog_warning: sample.backlog_warning,
        created_delta: sample.deltas.created,
        completed_delta: sample.deltas.completed,
        failed_delta: sample.deltas.failed,
        delta_seconds: sample.interval.map(seconds),
        wait_bins: sample.wait.counts(),
        run_bins: sample.run.counts(),
        percentiles: (!percents.is_empty()).then(|| percents.iter().map(percentile).collect()),
    }
}
