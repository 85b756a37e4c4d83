//! The search box. An ID leads straight to its page. Other text is looked for in names, keys and payloads.

use axum::response::{IntoResponse, Redirect, Response};
use millpond_api::response::{JobBatch, JobFlowStatus, JobList, TaskList};
use millpond_api::shape::parse_uuid;
use serde_json::{Value, json};

use super::messages::Scan;
use crate::api::with_query;
use crate::error::{Result, optional, visible};
use crate::job::describe_list;
use crate::json::{count, items, text};
use crate::render::page;
use crate::resource::id;
use crate::visit::Visit;

/// The most results of each kind.
const SHOWN: usize = 10;
/// The most pages of plain messages that are read. Each is the start of one state in one queue.
const MESSAGE_PAGES_MAX: usize = 10;

pub(super) async fn serve(visit: &Visit) -> Result<Response> {
    let wanted = visit.query.get("q").trim();
    // An ID that is copied from JSON often comes with its quotes.
    let bare = wanted.trim_matches(['"', '\'', ',']);
    let wanted = if bare.starts_with("msg_") || parse_uuid(bare).is_ok() { bare } else { wanted };
    let open = |page: &str| Ok(Redirect::to(&visit.url(page)).into_response());
    let mut data = json!({ "wanted": wanted });
    if wanted.is_empty() {
        return page(visit, "search", data);
    }
    if wanted.starts_with("msg_") && id("q", wanted).is_ok() {
        if let Some(holder) = visible(visit.api.get(&format!("messages/{wanted}:locate")).await)? {
            return open(&format!("{}/messages/{wanted}", text(&holder["path"])));
        }
        data["is_id"] = true.into();
    } else if parse_uuid(wanted).is_ok() && id("q", wanted).is_ok() {
        let found = jobs(visit, json!({ "ids": [wanted] })).await?;
        match found.jobs.as_slice() {
            [job] => return open(&format!("queues/{}/jobs/{}", job.queue, job.id)),
            [] if is_flow(visit, wanted).await? => return open(&format!("flows/{wanted}")),
            [] if is_batch(visit, wanted).await? => return open(&format!("batches/{wanted}")),
            _ => data["is_id"] = true.into(),
        }
        data["by_id"] = describe_list(found)?;
    }
    data["by_key"] = describe_list(jobs(visit, json!({ "singleton_key": wanted })).await?)?;
    if visit.uses("tasks") {
        let path = with_query(&format!("tasks?page_size={SHOWN}"), &[("search", wanted)]);
        data["tasks"] = json!(visit.api.get_as::<TaskList>(&path).await?.tasks);
    }
    data["queues"] =
        visit.api.get(&with_query(&format!("overview?page_size={SHOWN}"), &[("search", wanted)])).await?;
    if !visit.hides_payloads() {
        data["by_text"] =
            describe_list(jobs(visit, json!({ "text": wanted, "include_counts": true })).await?)?;
        data["messages"] = messages(visit, &wanted.to_lowercase()).await?;
    }
    page(visit, "search", data)
}

async fn jobs(visit: &Visit, mut filter: Value) -> Result<JobList> {
    filter["order"] = "newest".into();
    filter["page_size"] = SHOWN.into();
    visit.api.find_jobs(filter).await
}

async fn is_flow(visit: &Visit, id: &str) -> Result<bool> {
    let flow = visit.api.get_as::<JobFlowStatus>(&format!("jobFlows/{id}")).await;
    Ok(visible(flow)?.is_some())
}

async fn is_batch(visit: &Visit, id: &str) -> Result<bool> {
    let batch = visit.api.get_as::<JobBatch>(&format!("jobBatches/{id}")).await;
    Ok(visible(batch)?.is_some())
}

async fn messages(visit: &Visit, search: &str) -> Result<Value> {
    const STATES: [(&str, &str); 4] = [
        ("dead", "dead_letter_count"),
        ("leased", "leased_count"),
        ("ready", "ready_count"),
        ("delayed", "delayed_count"),
    ];
    let overview = visit.api.get("overview?kind=queue").await?;
    let mut parts = Vec::new();
    for queue in items(&overview["items"]) {
        let filled = STATES.iter().filter(|(_, field)| count(&queue[field]) > 0);
        parts.extend(filled.map(|(state, _)| (text(&queue["path"]), *state)));
    }
    let mut scan = Scan::new(search);
    for (path, state) in parts.into_iter().take(MESSAGE_PAGES_MAX) {
        optional(scan.read(visit, path, state, "").await)?;
        if scan.is_full() {
            break;
        }
    }
    let total: u64 = STATES.iter().map(|(_, field)| count(&overview["totals"][field])).sum();
    Ok(json!({ "rows": scan.rows, "scanned": scan.scanned, "total": total }))
}
