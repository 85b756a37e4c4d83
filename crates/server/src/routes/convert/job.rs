//! Converts jobs, and the results of their sends.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine as _;
use millpond_api::response::{self, Fetched, Generation, Json};
use millpond_api::vercel::TRACE_HEADERS;
use millpond_rules::job::{
    JobState, JobView, LogLine, OnParentFailure, RunningStep, SentJob, Source, Successor,
};
use millpond_rules::queue::{Data, DataKind};
use millpond_rules::time::Timestamp;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use super::job_batch::counts;
use super::job_call::caller;
use super::job_settings::{group, settings};
use super::job_step::workflow;
use super::value::{span, text, time, uuid, variant};

/// Returns a job's payload as JSON. A plain message's text becomes a string and its bytes base64; a payload that is
/// stored in several chunks has to be downloaded by its message ID.
pub(crate) fn data_of(job: &JobView) -> Cow<'_, str> {
    let stored = stored_data(job);
    let task = job.row.task.as_deref().filter(|_| job.row.renamed);
    task.and_then(|task| with_task(&stored, task)).map_or(stored, Cow::from)
}

/// Replaces the `task` of a JSON object, and keeps the rest of its text.
fn with_task(data: &str, task: &str) -> Option<String> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(data).ok()?;
    let old = members.get("task")?.get();
    let start = old.as_ptr().addr() - data.as_ptr().addr();
    Some(format!("{}{}{}", data.get(..start)?, json!(task), data.get(start + old.len()..)?))
}

fn stored_data(job: &JobView) -> Cow<'_, str> {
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

/// Returns a job's trace context. A plain message that became a job has it in its CloudEvents extensions.
fn trace_context_of(job: &JobView) -> Option<BTreeMap<String, String>> {
    if let Some(own) = &job.row.trace_context {
        return serde_json::from_str(own).ok();
    }
    let attributes = &job.content.as_deref()?.attributes;
    let attributes: Map<String, Value> =
        serde_json::from_str(attributes.contains("\"traceparent\"").then_some(attributes)?).ok()?;
    let entry = |name: &&str| Some(((*name).to_owned(), attributes.get(*name)?.as_str()?.to_owned()));
    let context: BTreeMap<_, _> = TRACE_HEADERS.iter().filter_map(entry).collect();
    (!context.is_empty()).then_some(context)
}

fn generation_of(job: &JobView) -> Option<Generation> {
    (job.state() == JobState::Active).then_some(Generation(job.delivery.lease_generation.0))
}

fn departure_of(job: &JobView) -> Option<Timestamp> {
    job.row.departed_at().filter(|_| !matches!(job.state(), JobState::Cancelled | JobState::Completed))
}

fn warnings_of(job: &JobView) -> Option<Vec<String>> {
    let warnings = &job.report.as_ref()?.warnings;
    (!warnings.is_empty()).then(|| warnings.iter().map(ToString::to_string).collect())
}

fn running_steps(job: &JobView) -> Option<Vec<response::RunningStep>> {
    let convert = |step: &RunningStep| response::RunningStep {
        name: step.name.to_string(),
        occurrence: step.occurrence,
        start_time: time(step.started_at.max(job.delivery.leased_at)),
    };
    Some(job.running_steps())
        .filter(|steps| !steps.is_empty())
        .map(|steps| steps.iter().map(convert).collect())
}

pub(crate) fn fetched(queue: &str, view: &JobView, metadata: bool) -> Fetched {
    if metadata {
        return Fetched::Full(Box::new(job(queue, view)));
    }
    let row = &view.row;
    let failure = row.source.as_ref().filter(|source| source.reason.is_some());
    Fetched::Brief(response::FetchedJob {
        id: uuid(row.id),
        queue: queue.to_owned(),
        state: variant(view.state()),
        data: Json::new(&data_of(view)),
        priority: view.delivery.priority,
        retry_count: view.retry_count(),
        group: row.group.as_ref().map(group),
        trace_context: trace_context_of(view),
        step_count: Some(row.listed_step_count()).filter(|count| *count > 0),
        repaired: row.is_repaired().then_some(true),
        has_input: row.has_input().then_some(true),
        step_scope: view.step_scope(queue),
        lease_generation: generation_of(view),
        resumed: view.is_resumed.then_some(true),
        batch_id: row.batch_place().map(|place| uuid(place.batch())),
        batch_counts: view.batch_counts.as_deref().copied().map(counts),
        caller: row.called_by().map(caller),
        workflow: row.workflow().map(workflow),
        expire_in: span(row.settings.expire_in),
        heartbeat: row.settings.heartbeat.map(span),
        source: failure.map(|own| Box::new(source(own, view.source_output.as_deref()))),
    })
}

/// Converts a job, without the fields that only some routes return: its logs, its attempts and `error`.
pub(crate) fn job(queue: &str, view: &JobView) -> response::Job {
    let (row, delivery, state) = (&view.row, &view.delivery, view.state());
    let flow = row.flow.as_deref();
    let on_parent_failure = flow.map(|flow| flow.on_parent_failure);
    let started_at = view.started_at().filter(|_| !state.is_queued());
    let heartbeat_at = started_at.map(|start| row.heartbeat_at.unwrap_or(start).max(start));
    response::Job {
        id: uuid(row.id),
        queue: queue.to_owned(),
        state: variant(state),
        status: Some(variant(view.status())),
        task: Some(view.task(queue).to_owned()),
        running_steps: running_steps(view),
        first_start_time: view.first_started_at().map(time),
        data: Json::new(&data_of(view)),
        priority: delivery.priority,
        retry_count: view.retry_count(),
        group: row.group.as_ref().map(group),
        trace_context: trace_context_of(view),
        step_count: Some(row.listed_step_count()).filter(|count| *count > 0),
        repaired: row.is_repaired().then_some(true),
        has_input: row.has_input().then_some(true),
        step_scope: view.step_scope(queue),
        lease_generation: generation_of(view),
        resumed: view.is_resumed.then_some(true),
        batch_id: row.batch_place().map(|place| uuid(place.batch())),
        batch_counts: view.batch_counts.as_deref().copied().map(counts),
        caller: row.called_by().map(caller),
        chunk_count: row.stream.as_ref().map(|stream| stream.chunks),
        workflow: row.workflow().map(workflow),
        departure_time: departure_of(view).map(time),
        repairs: row.repairs.as_ref().map(|repairs| repairs.iter().map(super::job_repair::record).collect()),
        warnings: warnings_of(view),
        settings: settings(&row.settings),
        original_retry_limit: Some(row.original_retry_limit())
            .filter(|limit| *limit != row.settings.retry_limit),
        message_id: delivery.message_id().to_string(),
        policy: variant(view.policy),
        singleton_key: text(row.key.as_deref()),
        throttle_time: row.throttled_at.map(time),
        dedup_key: row.dedup.as_ref().map(|dedup| dedup.key.to_string()),
        waiting_for: row.suspension(&view.delivery).map(super::job_step::wait),
        dedup_until: row.dedup.as_ref().and_then(|dedup| dedup.until).map(time),
        progress: view.report.as_ref().and_then(|report| report.progress.as_deref()).map(Json::new),
        create_time: time(delivery.sent_at),
        start_at: time(row.start_at),
        keep_until: time(row.keep_until),
        start_time: view.started_at().map(time),
        worker: text(view.worker.as_deref()),
        heartbeat_time: heartbeat_at.map(time),
        finish_time: (state > JobState::Active).then(|| time(delivery.due_at)),
        blocked: row.pending_parents > 0,
        blocking: row.blocking,
        pending_dependencies: row.pending_parents,
        flow_id: flow.map(|flow| uuid(flow.id)),
        name: text(flow.and_then(|flow| flow.name.as_deref())),
        on_parent_failure: on_parent_failure.filter(|own| *own != OnParentFailure::Block).map(variant),
        output: view.output.as_deref().map(Json::new),
        output_error: text(row.output_error.as_deref()),
        null_output: row.null_output.then_some(true),
        source: row.source.as_ref().map(|own| source(own, view.source_output.as_deref())),
        root_id: row.root.map(uuid),
        redriven_as: row.redriven_as().map(successor),
        logs: None,
        logs_dropped_count: None,
        attempts: None,
        error: None,
    }
}

fn source(source: &Source, output: Option<&str>) -> response::JobSource {
    response::JobSource {
        queue: source.queue.to_string(),
        id: uuid(source.id),
        create_time: time(source.created_at),
        retry_count: source.retry_count,
        state: source.state.map(variant),
        reason: source.reason.map(variant),
        output: output.map(Json::new),
        output_error: text(source.output_error.as_deref()),
        null_output: source.null_output.then_some(true),
        has_input: (source.input_bytes() > 0).then_some(true),
    }
}

pub(super) fn successor(job: &Successor) -> response::JobName {
    response::JobName { queue: job.queue.to_string(), id: uuid(job.id) }
}

pub(crate) fn log_line(line: &LogLine) -> response::LogLine {
    response::LogLine { time: time(line.at), attempt: line.attempt, text: line.text.to_string() }
}

pub(crate) fn sent(job: &SentJob) -> response::SentJob {
    response::SentJob {
        queue: job.queue.to_string(),
        id: uuid(job.id),
        created: job.refusal.is_none(),
        reason: job.refusal.map(|refusal| variant(refusal.reason.word())),
        existing_id: job.refusal.map(|refusal| uuid(refusal.existing)),
        skipped: job.skipped.then_some(true),
    }
}
