//! Renders jobs, job queues, schedules and samples.

use std::borrow::Cow;

use base64::Engine as _;
use millpond_api::vercel::TRACE_HEADERS;
use millpond_api::{duration, time};
use millpond_rules::job::statistics::Sample;
use millpond_rules::job::{
    JobOptions, JobQueueView, JobSettings, JobState, JobView, LogLine, NewJob, Occurrence, OccurrenceOutcome,
    OnParentFailure, RateLimit, Refusal, ScheduleKind, ScheduleRow, SentJob, SkipReason, Span, StartTime,
};
use millpond_rules::queue::{Data, DataKind};
use millpond_rules::time::Timestamp;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::why::job_why;
use crate::http::extract::Environment;

/// The room for the small fields of an [`Object`].
const FIELDS_BYTES: usize = 1_024;

/// A JSON object under construction. Payloads are copied into it byte for byte.
pub(crate) struct Object(Vec<u8>);

impl Default for Object {
    fn default() -> Self {
        let mut bytes = Vec::with_capacity(FIELDS_BYTES);
        bytes.push(b'{');
        Self(bytes)
    }
}

impl Object {
    /// Makes room for a large value and the fields after it, which would otherwise double the buffer.
    fn reserve(&mut self, bytes: usize) {
        if bytes >= FIELDS_BYTES {
            self.0.reserve(bytes + bytes / 64 + FIELDS_BYTES);
        }
    }

    pub(crate) fn raw(mut self, name: &str, json: &str) -> Self {
        self.reserve(json.len());
        for part in [if self.0.len() == 1 { "\"" } else { ",\"" }, name, "\":", json] {
            self.0.extend_from_slice(part.as_bytes());
        }
        self
    }

    pub(crate) fn put(self, name: &str, value: impl Serialize) -> Self {
        let mut object = self.raw(name, "");
        serde_json::to_writer(&mut object.0, &value).expect("a JSON value can be written");
        object
    }

    pub(crate) fn some(self, name: &str, value: Option<impl Serialize>) -> Self {
        if let Some(value) = value { self.put(name, value) } else { self }
    }

    pub(crate) fn some_raw(self, name: &str, json: Option<&str>) -> Self {
        if let Some(json) = json { self.raw(name, json) } else { self }
    }

    pub(crate) fn list(self, name: &str, items: impl IntoIterator<Item = String>) -> Self {
        let items: Vec<String> = items.into_iter().collect();
        let mut object = self.raw(name, "[");
        object.reserve(items.iter().map(|item| item.len() + 1).sum());
        for (index, item) in items.into_iter().enumerate() {
            object.0.extend((index > 0).then_some(b','));
            object.0.extend_from_slice(item.as_bytes());
        }
        object.0.push(b']');
        object
    }

    /// Adds why a job was not created, if it was not.
    pub(crate) fn refusal(self, refusal: Option<Refusal>) -> Self {
        self.some("reason", refusal.map(|refusal| refusal.reason.word()))
            .some("existing_id", refusal.map(|refusal| refusal.existing.to_string()))
    }

    pub(crate) fn end(mut self) -> String {
        self.0.push(b'}');
        String::from_utf8(self.0).expect("every part is UTF-8")
    }
}

pub(crate) fn at(time: Timestamp) -> String {
    time::render(time.as_millis())
}

pub(super) fn span(span: Span) -> String {
    duration::render(span.duration())
}

/// Returns a job's payload as JSON. A plain message's text becomes a string and its bytes base64; a payload that is
/// stored in several chunks has to be downloaded by its message ID.
pub(crate) fn data_of(job: &JobView) -> Cow<'_, str> {
    let Some((kind, Data::Whole(bytes))) =
        job.content.as_deref().map(|content| (content.data_kind, &content.data))
    else {
        return "null".into();
    };
    match kind {
        DataKind::Binary => json!(base64::engine::general_purpose::STANDARD.encode(bytes)).to_string().into(),
        DataKind::Json => str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::from),
        DataKind::None => "null".into(),
        DataKind::Text => json!(String::from_utf8_lossy(bytes)).to_string().into(),
    }
}

/// Returns a job's trace context as JSON. A plain message that became a job has it in its CloudEvents extensions.
fn trace_context_of(job: &JobView) -> Option<Cow<'_, str>> {
    if let Some(own) = &job.row.trace_context {
        return Some(Cow::from(&**own));
    }
    let attributes = &job.content.as_deref()?.attributes;
    let mut context: Map<String, Value> =
        serde_json::from_str(attributes.contains("\"traceparent\"").then_some(attributes)?).ok()?;
    context.retain(|name, value| TRACE_HEADERS.contains(&&**name) && value.is_string());
    (!context.is_empty()).then(|| Value::from(context).to_string().into())
}

fn lease_settings(object: Object, settings: &JobSettings) -> Object {
    object.put("expire_in", span(settings.expire_in)).some("heartbeat", settings.heartbeat.map(span))
}

fn other_settings(object: Object, settings: &JobSettings) -> Object {
    object
        .put("retry_limit", settings.retry_limit)
        .put("retry_delay", span(settings.retry_delay))
        .put("retry_backoff", settings.retry_backoff)
        .some("retry_delay_max", settings.retry_delay_max.map(span))
        .put("retention", span(settings.retention))
        .put("delete_after", span(settings.delete_after))
        .some("dead_letter", settings.dead_letter.as_deref())
        .some("retry_factor_permille", settings.retry_factor_permille)
        .some("on_complete", settings.on_complete.as_deref())
        .some("rerun_lost", settings.rerun_lost.then_some(true))
}

pub(crate) fn job(queue: &str, job: &JobView, metadata: bool) -> String {
    job_object(queue, job, metadata).end()
}

pub(crate) fn job_object(queue: &str, job: &JobView, metadata: bool) -> Object {
    let (row, delivery, state) = (&job.row, &job.delivery, job.state());
    let object = Object::default()
        .put("id", row.id.to_string())
        .put("queue", queue)
        .put("state", state.word())
        .raw("data", &data_of(job))
        .put("priority", delivery.priority)
        .put("retry_count", job.retry_count())
        .some("group", row.group.as_ref().map(|group| json!(group)))
        .some_raw("trace_context", trace_context_of(job).as_deref())
        .some("lease_generation", (state == JobState::Active).then(|| delivery.lease_generation.to_string()));
    let object = lease_settings(object, &row.settings);
    if !metadata {
        return object;
    }
    let source = row.source.as_ref().map(|source| {
        let object = Object::default().put("queue", &*source.queue).put("id", source.id.to_string());
        let object = object.put("create_time", at(source.created_at)).put("retry_count", source.retry_count);
        object
            .some("state", source.state.map(JobState::word))
            .some_raw("output", job.source_output.as_deref())
            .some("output_error", source.output_error.as_deref())
            .end()
    });
    let flow = row.flow.as_deref();
    let beat = job
        .started_at()
        .filter(|_| !state.is_queued())
        .map(|start| row.heartbeat_at.unwrap_or(start).max(start));
    other_settings(object, &row.settings)
        .put("message_id", delivery.message_id().to_string())
        .put("policy", job.policy.word())
        .some("singleton_key", row.key.as_deref())
        .some("throttle_time", row.throttled_at.map(at))
        .some("dedup_key", row.dedup.as_ref().map(|dedup| &dedup.key))
        .some("dedup_until", row.dedup.as_ref().and_then(|dedup| dedup.until).map(at))
        .some_raw("progress", job.report.as_ref().and_then(|report| report.progress.as_deref()))
        .put("create_time", at(delivery.sent_at))
        .put("start_at", at(row.start_at))
        .put("keep_until", at(row.keep_until))
        .some("start_time", job.started_at().map(at))
        .some("worker", job.worker.as_deref())
        .some("heartbeat_time", beat.map(at))
        .some("finish_time", (state > JobState::Active).then(|| at(delivery.due_at)))
        .put("blocked", row.pending_parents > 0)
        .put("blocking", row.blocking)
        .put("pending_dependencies", row.pending_parents)
        .some("flow_id", flow.map(|flow| flow.id))
        .some("ref", flow.and_then(|flow| flow.name.as_deref()))
        .some(
            "on_parent_failure",
            flow.map(|flow| flow.on_parent_failure).filter(|own| *own != OnParentFailure::Block),
        )
        .some_raw("output", job.output.as_deref())
        .some("output_error", row.output_error.as_deref())
        .some_raw("source", source.as_deref())
        .some("root_id", row.root.map(|id| id.to_string()))
        .some("redriven_as", row.redriven_as().map(|own| json!({ "queue": own.queue, "id": own.id })))
}

pub(crate) fn with_logs(object: Object, job: &JobView) -> Object {
    let Some(report) = &job.report else { return object };
    let line = |own: &LogLine| json!({ "time": at(own.at), "attempt": own.attempt, "text": own.text });
    object
        .put("logs", report.lines.iter().map(line).collect::<Value>())
        .put("logs_dropped_count", report.dropped)
}

pub(crate) fn sent(job: &SentJob) -> String {
    Object::default()
        .put("queue", &*job.queue)
        .put("id", job.id.to_string())
        .put("created", job.refusal.is_none())
        .refusal(job.refusal)
        .end()
}

pub(crate) fn queue(view: &JobQueueView, environment: &Environment) -> String {
    let (queue, counters, row) = (&view.queue.queue, &view.queue.counters, &view.row);
    let spec = lease_settings(Object::default().put("policy", row.policy.word()), &row.settings);
    let rate = |limit: RateLimit| json!({ "max": limit.max, "per": span(limit.per) });
    let spec = other_settings(spec, &row.settings)
        .some("concurrency_max", queue.spec.concurrency_max)
        .some("rate_limit", row.rate_limit.map(rate))
        .some("group_rate_limit", row.group_rate_limit.map(rate))
        .put("warning_size", row.warning_size)
        .put("annotations", json!(row.annotations));
    let subscription = |event: &str| {
        let times = row.event_times.get(event).map(|times| [times.created_at, times.updated_at]);
        let [created, updated] = times.unwrap_or([queue.created_at; 2]).map(at);
        json!({ "event": event, "create_time": created, "update_time": updated })
    };
    let status = Object::default()
        .put("queued_count", view.counts.queued())
        .put("deferred_count", view.counts.deferred)
        .put("blocked_count", view.counts.blocked)
        .put("ready_count", view.counts.ready)
        .put("active_count", counters.leased)
        .put("completed_count", counters.completed)
        .put("cancelled_count", counters.cancelled)
        .put("failed_count", counters.dead)
        .some("redriven_count", Some(view.counts.redriven).filter(|count| *count > 0))
        .put("total_count", counters.messages())
        .put("ready_oldest_seconds", view.ready_oldest.as_secs_f64())
        .put("paused", queue.paused_at.is_some())
        .some("pause_time", queue.paused_at.map(at))
        .some("held_until", view.held_until.map(at))
        .put("backlog_warning", view.backlog_warning)
        .put("active_keys", json!(view.active_keys))
        .put("why", json!(job_why(view)))
        .some_raw("last_sample", view.last_sample.as_ref().map(|last| sample(last, true, &[])).as_deref());
    Object::default()
        .put("name", format!("{}/jobQueues/{}", environment.text, queue.name))
        .put("id", &*queue.name)
        .put("uid", queue.uid.to_string())
        .put("create_time", at(queue.created_at))
        .put("update_time", at(queue.updated_at))
        .raw("spec", &spec.end())
        .put("events", json!(row.events))
        .put("subscriptions", row.events.iter().map(|event| subscription(event)).collect::<Vec<_>>())
        .raw("status", &status.end())
        .end()
}

/// Renders a sample. Groups do not track the age of their oldest message, so `has_age` is `false` for them.
pub(crate) fn sample(sample: &Sample, has_age: bool, percents: &[f64]) -> String {
    let percentile = |p: &f64| json!({ "p": p, "wait_seconds": sample.wait.percentile(*p), "run_seconds": sample.run.percentile(*p) });
    let seconds = |span: Span| span.duration().as_secs_f64();
    Object::default()
        .put("time", at(sample.at))
        .put("queued_count", sample.gauges.queued)
        .put("deferred_count", sample.gauges.deferred)
        .put("ready_count", sample.gauges.ready)
        .put("active_count", sample.gauges.active)
        .put("failed_count", sample.gauges.failed)
        .put("total_count", sample.gauges.total)
        .some("ready_oldest_seconds", has_age.then(|| seconds(sample.ready_oldest)))
        .put("backlog_warning", sample.backlog_warning)
        .put("created_delta", sample.deltas.created)
        .put("completed_delta", sample.deltas.completed)
        .put("failed_delta", sample.deltas.failed)
        .some("delta_seconds", sample.interval.map(seconds))
        .put("wait_bins", sample.wait.counts())
        .put("run_bins", sample.run.counts())
        .some(
            "percentiles",
            (!percents.is_empty()).then(|| percents.iter().map(percentile).collect::<Vec<_>>()),
        )
        .end()
}

pub(crate) fn schedule(row: &ScheduleRow) -> Object {
    let spec = &row.spec;
    Object::default()
        .put("queue", &*row.queue)
        .put("key", &*spec.key)
        .put("kind", if ScheduleKind::of(&spec.expression) == ScheduleKind::Cron { "cron" } else { "rrule" })
        .put("expression", &*spec.expression)
        .put("time_zone", &*spec.time_zone)
        .put("missed", if spec.catch_up { "once" } else { "skip" })
        .put("every_occurrence", spec.every_occurrence)
        .put("min_interval", span(spec.min_interval))
        .raw("job", &template(&spec.job))
        .put("annotations", json!(spec.annotations))
        .put("create_time", at(row.created_at))
        .put("update_time", at(row.updated_at))
        .some("next_time", row.next_at.map(at))
        .some("last_time", row.last_at.map(at))
        .some("last_job_id", row.last_job.map(|id| id.to_string()))
        .put("skipped_count", row.skipped.map_or(0, |skipped| skipped.count))
        .some("last_skip_time", row.skipped.map(|skipped| at(skipped.last_at)))
        .some("last_skip_reason", row.skipped.and_then(|skipped| skipped.reason).map(SkipReason::word))
        .put("paused", row.paused_at.is_some())
        .some("pause_time", row.paused_at.map(at))
        .put("recent", row.recent.iter().map(occurrence).collect::<Value>())
}

fn occurrence(own: &Occurrence) -> Value {
    match own.outcome {
        OccurrenceOutcome::Sent(id, state) => {
            json!({ "time": at(own.at), "outcome": state.map_or("sent", JobState::word), "job_id": id })
        }
        OccurrenceOutcome::Skipped(reason) => {
            json!({ "time": at(own.at), "outcome": "skipped", "skip_reason": reason.word() })
        }
    }
}

/// Renders a schedule's job in the form in which it was sent.
fn template(job: &NewJob) -> String {
    let JobOptions {
        retry_limit,
        retry_delay,
        retry_backoff,
        retry_delay_max,
        expire_in,
        retention,
        delete_after,
        heartbeat,
        ..
    } = job.options;
    let object = match job.start {
        Some(StartTime::After(delay)) => Object::default().put("delay", span(delay)),
        Some(StartTime::At(time)) => Object::default().put("start_at", at(time)),
        _ => Object::default(),
    };
    object
        .some_raw("data", job.data.as_deref())
        .some("priority", (job.priority != 0).then_some(job.priority))
        .some("singleton_key", job.key.as_deref())
        .some("throttle", job.throttle.map(span))
        .some("debounce", job.debounce.then_some(true))
        .some("dedup_key", job.dedup_key.as_deref())
        .some("dedup_window", job.dedup_window.map(span))
        .some("group", job.group.as_ref().map(|group| json!(group)))
        .some("retry_limit", retry_limit)
        .some("retry_delay", retry_delay.map(span))
        .some("retry_backoff", retry_backoff)
        .some("retry_delay_max", retry_delay_max.map(|most| most.map(span)))
        .some("expire_in", expire_in.map(span))
        .some("retention", retention.map(span))
        .some("delete_after", delete_after.map(span))
        .some("heartbeat", heartbeat.map(|interval| interval.map(span)))
        .some("dead_letter", job.options.dead_letter.as_ref().map(Option::as_deref))
        .some("retry_factor_permille", job.options.retry_factor_permille)
        .some("on_complete", job.options.on_complete.as_ref())
        .some("rerun_lost", job.options.rerun_lost)
        .end()
}
