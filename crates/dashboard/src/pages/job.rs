//! One job, with its timeline, progress, logs and place in its flow.

use std::collections::{BTreeMap, BTreeSet};

use millpond_api::response::{Job, JobReferences, JobStep, Json, RelatedJob};
use millpond_api::words::{JobState, StepState};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use uuid::Uuid;

use super::flow::Flow;
use super::stream;
use crate::actions::is_editable;
use crate::error::{Result, optional, visible};
use crate::job::{abandoned, describe, describe_member, status_of};
use crate::json::for_template;
use crate::payload::{Payload, Shown};
use crate::resource::id;
use crate::timeline;
use crate::visit::Visit;

/// The most parents, and the most children, that the page lists.
const RELATIVES_MAX: usize = 20;
/// The most failed steps for which the page offers a retry.
const FAILED_STEPS_MAX: usize = 10;
/// The largest flow whose graph is on the page of each of its jobs.
const DRAWN_MAX: usize = 12;

/// Loads a job's page. A removed job still has one, which shows what its `why` knows.
pub(super) async fn load(visit: &Visit, queue: &str, job: &str) -> Result<Value> {
    let path = format!("jobQueues/{queue}/jobs/{}", id("job", job)?);
    let item = optional(visit.api.get_as::<Job>(&path).await)?;
    let mut data = json!({ "id": job, "why": visit.api.get(&format!("{path}:why")).await? });
    let Some(item) = item else { return Ok(data) };
    data["item"] = describe(&item)?;
    data["id"] = json!(item.id);
    data["survivor"] = json!(survivor(&item));
    data["payload"] = json!(Payload::of_json(item.data.text()).show());
    data["is_editable"] = is_editable(&item).into();
    data["failed_caller"] = failed_caller(visit, &item).await?;
    let traceparent = item.trace_context.as_ref().and_then(|context| context.get("traceparent"));
    data["trace_id"] = traceparent.and_then(|header| header.split('-').nth(1)).into();
    let source_output = item.source.as_ref().and_then(|source| source.output.as_ref());
    data["output"] = json!(item.output.as_ref().map(|output| show_output(output, &item)));
    data["source_output"] = json!(source_output.map(|output| show_output(output, &item)));
    let steps = match timeline::read_steps(&visit.api, &path).await {
        // The page must still open, since it offers the retry that discards them.
        Err(error) if error.code == "storage_corrupt" => {
            data["has_damaged_steps"] = true.into();
            Vec::new()
        }
        steps => steps?,
    };
    data["has_steps"] = (!steps.is_empty()).into();
    data["failed_steps"] = json!(failed_steps(&steps));
    data["refused_signals"] = json!(refused_signals(&steps));
    data["timeline"] = timeline::draw(&visit.api, &item, &steps, visit.query.get("steps") == "all").await;
    if status_of(&item) == "ready" {
        // In a rolling deploy, the owner can be a server without streams. The rest of the page must still open.
        data["position"] = stream::position(visit, queue, &item.id.to_string()).await.unwrap_or_default();
    }
    if item.worker.is_some() {
        data["abandoned"] = json!(abandoned(&visit.api, queue).await?);
    }
    if let Some(batch) = item.batch_id.filter(|_| visit.has_queue_patterns()) {
        data["is_batch_hidden"] =
            visible(visit.api.get(&format!("jobBatches/{batch}")).await)?.is_none().into();
    }
    let flow = match item.flow_id {
        Some(flow) => visible(Flow::load(visit, &flow.to_string()).await)?,
        None => None,
    };
    if let Some(flow) = &flow {
        data["causes"] = flow.causes(flow.position(&item.queue, item.id)).into();
    }
    match flow {
        Some(flow) if flow.jobs.len() <= DRAWN_MAX => data["flow"] = flow.draw().await?,
        _ => {
            for relation in ["parents", "children"] {
                data[relation] = relatives(visit, &format!("{path}/{relation}"), flow.as_ref()).await?;
            }
        }
    }
    Ok(data)
}

/// Returns the top of the chain of failed jobs that have called a job, with their number. Its retry reaches all of them.
async fn failed_caller(visit: &Visit, job: &Job) -> Result<Value> {
    let mut top = Value::Null;
    let mut next = job.caller.clone();
    // The bound ends a cycle of reused IDs.
    for count in 1..=job.caller.as_ref().map_or(0, |caller| caller.depth) {
        let Some(caller) = next else { break };
        let path = format!("jobQueues/{}/jobs/{}", caller.queue, caller.id);
        let found = visible(visit.api.get_as::<Job>(&path).await)?;
        let Some(failed) = found.filter(|job| job.state == JobState::Failed && job.redriven_as.is_none())
        else {
            break;
        };
        top = json!({ "queue": failed.queue, "id": failed.id, "count": count });
        next = failed.caller;
    }
    Ok(top)
}

/// Returns the distinct names of the last steps that have failed or timed out, and are not about to run again.
fn failed_steps(steps: &[JobStep]) -> Vec<&str> {
    let has_failed = |step: &&JobStep| {
        matches!(step.state, StepState::Failed | StepState::TimedOut) && step.superseded != Some(true)
    };
    let mut seen = BTreeSet::new();
    let names = steps.iter().rev().filter(has_failed).map(|step| step.name.as_str());
    names.filter(|name| seen.insert(*name)).take(FAILED_STEPS_MAX).collect()
}

fn refused_signals(steps: &[JobStep]) -> BTreeSet<&str> {
    steps.iter().filter(|step| step.refused == Some(true)).map(|step| step.name.as_str()).collect()
}

/// Returns the job of the same queue that does the work of one that was superseded, debounced or deduplicated.
fn survivor(job: &Job) -> Option<Uuid> {
    let output = job.output.as_ref().filter(|_| job.state == JobState::Cancelled)?;
    let output: Value = serde_json::from_str(output.text()).ok()?;
    let existing = output["existing_id"].as_str()?.parse().ok()?;
    match output["reason"].as_str()? {
        "debounced" | "superseded" => Some(existing),
        // Every job of a refused flow names the conflict, even if it was another's.
        "duplicate_key" | "policy" | "throttled" if job.flow_id.is_none() => Some(existing),
        _ => None,
    }
}

fn show_output(output: &Json, job: &Job) -> Shown {
    let shortened = without_stack(output.text(), job);
    Payload::of_json(shortened.as_deref().unwrap_or(output.text())).show()
}

/// Returns an error without its stack, if one of the job's attempts already shows that.
fn without_stack(output: &str, job: &Job) -> Option<String> {
    let fields = |json| serde_json::from_str::<BTreeMap<String, &RawValue>>(json).ok();
    let outer = fields(output)?;
    let stack = outer.get("stack").copied().or_else(|| {
        ["error", "value"].into_iter().find_map(|name| fields(outer.get(name)?.get())?.remove("stack"))
    })?;
    let decoded: String = serde_json::from_str(stack.get()).ok()?;
    let first_line = decoded.lines().next()?;
    let is_shown = job
        .attempts
        .iter()
        .flatten()
        .any(|attempt| attempt.error.as_deref().unwrap_or_default().contains(first_line));
    is_shown.then(|| output.replace(stack.get(), "\"(see the timeline)\""))
}

async fn relatives(visit: &Visit, path: &str, flow: Option<&Flow>) -> Result<Value> {
    let listed = visible(visit.api.get_as::<JobReferences>(path).await)?;
    let all = listed.map(|listed| listed.jobs).unwrap_or_default();
    // Only the flow has the fields from which a job's status is derived.
    let with_status =
        |job: &RelatedJob| match flow.and_then(|flow| flow.jobs.get(flow.position(&job.queue, job.id)?)) {
            Some(member) => Ok(describe_member(member)),
            None => for_template(job),
        };
    let jobs = all.iter().take(RELATIVES_MAX).map(with_status).collect::<Result<Vec<_>>>()?;
    Ok(json!({ "jobs": jobs, "total": all.len() }))
}
