//! Lists the jobs of one queue or all, newest first.

use millpond_api::{duration, time};
use serde_json::{Value, json};

use super::PAGE_SIZE;
use crate::error::{Error, Result};
use crate::format::now;
use crate::job::described;
use crate::resource::job_states;
use crate::visit::Visit;

/// An empty `queue` selects all.
pub(super) async fn load(visit: &Visit, queue: &str) -> Result<Value> {
    let given = |name| Some(visit.query.get(name).trim()).filter(|value| !value.is_empty());
    let is_finished = matches!(given("state"), Some("completed" | "failed" | "cancelled"));
    let (order, after, before) = if is_finished {
        ("last_finished", "finished_after", "finished_before")
    } else {
        ("newest", "created_after", "created_before")
    };
    let local_time = |name| {
        let invalid =
            |text| Error::invalid(format!("{name} is {text:?}, expected a time such as 2026-10-07T12:30"));
        given(name).map(|text| visit.viewer.zone.parse(text).ok_or_else(|| invalid(text))).transpose()
    };
    let last = given("last")
        .map(|text| duration::parse(text).map_err(|fault| fault.at("last", text)))
        .transpose()?;
    let recently = last.map(|last| (now() - i64::try_from(last.as_millis()).unwrap_or(i64::MAX)).max(0));
    let body = json!({
        "queue": (!queue.is_empty()).then_some(queue),
        "states": given("state").map(job_states),
        "singleton_key": given("key").map(|_| visit.query.get("key")),
        "text": given("search"),
        after: local_time("from")?.max(recently).map(time::render),
        before: local_time("to")?.map(time::render),
        "order": order,
        "include_counts": true,
        "page_size": PAGE_SIZE,
        "page_token": given("page_token"),
    });
    match visit.api.payloads("jobs:find", Some(body)).await {
        // A mistyped filter is shown in its form, where it can be corrected.
        Err(error) if matches!(&*error.code, "queue_not_found" | "unsuited_resource" | "invalid_field") => {
            Ok(json!({ "error": error, "is_finished": is_finished }))
        }
        found => Ok(json!({ "found": described(found?), "is_finished": is_finished })),
    }
}
