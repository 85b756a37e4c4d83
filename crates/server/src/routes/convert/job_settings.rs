//! Converts the options of a job: those in effect, and those that a schedule sends.

use millpond_api::response::{self, Json};
use millpond_rules::job::{JobGroup, JobSettings, NewJob, StartTime};

use super::value::{span, text, time};

pub(super) fn settings(settings: &JobSettings) -> response::JobSettings {
    response::JobSettings {
        retry_limit: settings.retry_limit,
        retry_delay: span(settings.retry_delay),
        retry_backoff: settings.retry_backoff,
        retry_delay_max: settings.retry_delay_max.map(span),
        expire_in: span(settings.expire_in),
        retention: span(settings.retention),
        delete_after: span(settings.delete_after),
        delete_failed_after: settings.delete_failed_after.map(span),
        heartbeat: settings.heartbeat.map(span),
        dead_letter: text(settings.dead_letter.as_deref()),
        retry_factor_permille: settings.retry_factor_permille,
        on_complete: text(settings.on_complete.as_deref()),
        on_failure: text(settings.on_failure.as_deref()),
        on_failure_task: text(settings.on_failure_task.as_deref()),
        rerun_lost: settings.rerun_lost.then_some(true),
        cost: settings.cost,
    }
}

pub(super) fn group(group: &JobGroup) -> response::JobGroup {
    response::JobGroup { id: group.id.to_string(), tier: text(group.tier.as_deref()) }
}

pub(super) fn template(job: &NewJob) -> response::JobTemplate {
    let options = &job.options;
    let (delay, start_at) = match job.start {
        Some(StartTime::After(delay)) => (Some(span(delay)), None),
        Some(StartTime::At(start)) => (None, Some(time(start))),
        _ => (None, None),
    };
    response::JobTemplate {
        delay,
        start_at,
        data: job.data.as_deref().map(Json::new),
        priority: (job.priority != 0).then_some(job.priority),
        singleton_key: text(job.key.as_deref()),
        throttle: job.throttle.map(span),
        debounce: job.debounce.then_some(true),
        dedup_key: text(job.dedup_key.as_deref()),
        dedup_window: job.dedup_window.map(span),
        group: job.group.as_ref().map(group),
        retry_limit: options.retry_limit,
        retry_delay: options.retry_delay.map(span),
        retry_backoff: options.retry_backoff,
        retry_delay_max: options.retry_delay_max.map(|most| most.map(span)),
        expire_in: options.expire_in.map(span),
        retention: options.retention.map(span),
        delete_after: options.delete_after.map(span),
        delete_failed_after: options.delete_failed_after.map(|keep| keep.map(span)),
        heartbeat: options.heartbeat.map(|interval| interval.map(span)),
        dead_letter: options.dead_letter.as_ref().map(|queue| text(queue.as_deref())),
        retry_factor_permille: options.retry_factor_permille,
        on_complete: options.on_complete.as_ref().map(|queue| text(queue.as_deref())),
        on_failure: options.on_failure.as_ref().map(|name| text(name.as_deref())),
        on_failure_task: options.on_failure_task.as_ref().map(|name| text(name.as_deref())),
        rerun_lost: options.rerun_lost,
        cost: options.cost,
    }
}
