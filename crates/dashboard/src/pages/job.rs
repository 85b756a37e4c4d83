//! One job, with its attempts, progress, logs and place in its flow.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::flow::Flow;
use crate::actions::EDITED_BYTES_MAX;
use crate::error::{Result, optional};
use crate::job::{abandoned, describe};
use crate::json::{items, text};
use crate::payload::Payload;
use crate::resource::id;
use crate::visit::Visit;

/// The most parents, and the most children, that the page lists.
const RELATIVES_MAX: usize = 20;
/// The largest flow whose graph is on the page of each of its jobs.
const DRAWN_MAX: usize = 12;

/// Loads a job's page. A removed job still has one, which shows what its `why` knows.
pub(super) async fn load(visit: &Visit, queue: &str, job: &str) -> Result<Value> {
    let path = format!("jobQueues/{queue}/jobs/{}", id("job", job)?);
    let item = optional(visit.api.payloads(&path, None).await)?;
    let mut data = json!({ "id": job, "why": visit.api.get(&format!("{path}:why")).await? });
    let Some(mut item) = item else { return Ok(data) };
    describe(&mut item);
    data["id"] = item["id"].clone();
    data["payload"] = json!(Payload::of_json(&item["data"]).map(|payload| payload.show()));
    data["is_editable"] = (text(&item["data"]).len() <= EDITED_BYTES_MAX).into();
    data["trace_id"] = text(&item["trace_context"]["traceparent"]).split('-').nth(1).into();
    for (name, output) in [("output", &item["output"]), ("source_output", &item["source"]["output"])] {
        let shown = match without_stack(text(output), &item) {
            Some(rest) => Some(Payload::new(rest.into(), "application/json")),
            None => Payload::of_json(output),
        };
        data[name] = json!(shown.map(|payload| payload.show()));
    }
    if item["worker"].is_string() {
        data["abandoned"] = abandoned(&visit.api, queue).await?;
    }
    let flow = match item["flow_id"].as_str() {
        Some(flow) => optional(Flow::load(visit, flow).await)?,
        None => None,
    };
    if let Some(flow) = &flow {
        data["causes"] = flow.causes(flow.position(&item)).into();
    }
    match flow {
        Some(flow) if flow.jobs.len() <= DRAWN_MAX => data["flow"] = flow.draw().await?,
        _ => {
            for relation in ["parents", "children"] {
                data[relation] = relatives(visit, &format!("{path}/{relation}"), flow.as_ref()).await?;
            }
        }
    }
    data["item"] = item;
    Ok(data)
}

/// Returns an error without its stack, if one of the job's attempts already shows that.
fn without_stack(output: &str, job: &Value) -> Option<String> {
    let fields = |json| serde_json::from_str::<BTreeMap<String, &RawValue>>(json).ok();
    let outer = fields(output)?;
    let stack = outer.get("stack").copied().or_else(|| {
        ["error", "value"].into_iter().find_map(|name| fields(outer.get(name)?.get())?.remove("stack"))
    })?;
    let decoded: String = serde_json::from_str(stack.get()).ok()?;
    let first_line = decoded.lines().next()?;
    let is_shown = items(&job["attempts"]).iter().any(|attempt| text(&attempt["error"]).contains(first_line));
    is_shown.then(|| output.replace(stack.get(), "\"(see the timeline)\""))
}

async fn relatives(visit: &Visit, path: &str, flow: Option<&Flow>) -> Result<Value> {
    let listed = optional(visit.api.get(path).await)?.unwrap_or_default();
    let with_status = |job| flow.and_then(|flow| flow.jobs.get(flow.position(job)?)).unwrap_or(job);
    let jobs: Vec<_> = items(&listed["jobs"]).iter().take(RELATIVES_MAX).map(with_status).collect();
    Ok(json!({ "jobs": jobs, "total": items(&listed["jobs"]).len() }))
}
