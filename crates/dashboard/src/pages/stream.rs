//! A job's events: its place in line for the page, and its stream for the page's script.
//!
//! Invariant: a chunk reaches the script as JSON text, because a browser would round its numbers.

use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

use crate::error::Result;
use crate::json::items;
use crate::resource::id;
use crate::visit::Visit;

/// Short, because a tab that has been hidden holds one of the browser's six connections until its poll ends.
const POLL_WAIT: &str = "3s";

/// Returns the job's entry in a response of `jobs:follow`, or null if it has no news.
async fn follow(visit: &Visit, job: Value, wait: &str) -> Result<Value> {
    let mut news = visit.api.payloads("jobs:follow", Some(json!({ "jobs": [job], "wait": wait }))).await?;
    Ok(news.pointer_mut("/jobs/0").map(Value::take).unwrap_or_default())
}

/// Returns the `position` event of a ready job, or null if it has started meanwhile.
pub(super) async fn position(visit: &Visit, queue: &str, job: &str) -> Result<Value> {
    let news = follow(visit, json!({ "queue": queue, "id": job }), "0s").await?;
    Ok(items(&news["events"]).iter().find(|event| event["type"] == "position").cloned().unwrap_or_default())
}

/// Serves one long poll for the events that follow the query's `after`.
pub(super) async fn poll(visit: &Visit, queue: &str, job: &str) -> Result<Response> {
    let mut followed = json!({ "queue": queue, "id": id("job", job)? });
    let after = visit.query.get("after");
    if !after.is_empty() {
        followed["after"] = after.into();
    }
    let news = follow(visit, followed, POLL_WAIT).await?;
    Ok(([(CONTENT_TYPE, "application/json")], news.to_string()).into_response())
}
