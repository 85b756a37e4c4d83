//! Lists the jobs of one queue, one batch or all, newest first.

use millpond_api::{duration, time};
use serde_json::{Value, json};
use uuid::Uuid;

use super::PAGE_SIZE;
use crate::error::{Error, Result};
use crate::format::now;
use crate::job::{abandoned, describe_list};
use crate::resource::job_filter;
use crate::visit::Visit;
use crate::zone::Zone;

/// An empty `queue` selects all.
pub(super) async fn load(visit: &Visit, queue: &str, batch: Option<Uuid>) -> Result<Value> {
    let given = |name| Some(visit.query.get(name).trim()).filter(|value| !value.is_empty());
    let is_finished = matches!(given("state"), Some("completed" | "failed" | "cancelled"));
    let (order, after, before) = if is_finished {
        ("last_finished", "finished_after", "finished_before")
    } else {
        ("newest", "created_after", "created_before")
    };
    // A shared link names the zone in which its times were entered.
    let zone =
        given("from").or(given("to")).and(given("zone")).map_or(visit.viewer.zone.clone(), Zone::named);
    let local_time = |name| {
        let invalid =
            |text| Error::invalid(format!("{name} is {text:?}, expected a time such as 2026-10-07T12:30"));
        given(name).map(|text| zone.parse(text).ok_or_else(|| invalid(text))).transpose()
    };
    let last = given("last")
        .map(|text| duration::parse(text).map_err(|fault| fault.at("last", text)))
        .transpose()?;
    let recently = last.map(|last| (now() - i64::try_from(last.as_millis()).unwrap_or(i64::MAX)).max(0));
    let (from, until) = (local_time("from")?.max(recently), local_time("to")?);
    let mut data = json!({ "is_finished": is_finished, "filter_zone": zone });
    if until.is_some() && until < from {
        data["error"] = json!(Error::invalid("Until is before the start of the selected period."));
        return Ok(data);
    }
    // The actions on all matching jobs take this too, so they select what the list shows.
    data["matching"] = json!({
        "queue": (!queue.is_empty()).then_some(queue),
        "batch_id": batch,
        "group_id": Some(visit.query.get("group")).filter(|group| !group.is_empty()),
        "singleton_key": given("key").map(|_| visit.query.get("key")),
        "text": given("search"),
        after: from.map(time::render),
        before: until.map(time::render),
    });
    // An owner before 0.6.0 would refuse these even as nulls.
    if let Some(task) = given("task") {
        data["matching"]["task"] = task.into();
    }
    if given("hide_children").is_some() {
        data["matching"]["exclude_children"] = true.into();
    }
    let mut body = data["matching"].clone();
    let (states, waiting_for) = given("state").map(job_filter).unwrap_or_default();
    body["states"] = states;
    body["waiting_for"] = waiting_for;
    body["order"] = order.into();
    body["include_counts"] = batch.is_none().into();
    body["page_size"] = PAGE_SIZE.into();
    body["page_token"] = given("page_token").into();
    match visit.api.find_jobs(body).await {
        // A mistyped filter is shown in its form, where it can be corrected.
        Err(error)
            if matches!(
                &*error.code,
                "credential_scope" | "queue_not_found" | "unsuited_resource" | "invalid_field"
            ) =>
        {
            data["error"] = json!(error);
            return Ok(data);
        }
        found => data["found"] = describe_list(found?)?,
    }
    if given("state") == Some("active") {
        data["abandoned"] = json!(abandoned(&visit.api, queue).await?);
    }
    Ok(data)
}
