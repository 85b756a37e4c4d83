//! One message, and the downloads of payloads.

use axum::body::Body;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE, RANGE};
use axum::http::{HeaderValue, Method};
use axum::response::{IntoResponse, Response};
use millpond_api::response::Job;
use serde_json::{Value, json};

use crate::api::read;
use crate::error::{Error, Result, optional};
use crate::json::text;
use crate::payload::{Payload, SHOWN_BYTES_MAX};
use crate::resource::{Resource, id};
use crate::visit::Visit;

/// Loads a message's page. A removed message still has one, which shows what its `why` knows.
pub(super) async fn load(visit: &Visit, resource: Resource<'_>, message: &str) -> Result<Value> {
    let path = format!("{}/messages/{}", resource.path(), id("message", message)?);
    let (item, why) = if let Resource::Topic(_) = resource {
        (visit.api.payloads(&path, None).await?, Value::Null)
    } else {
        let item = optional(visit.api.payloads(&path, None).await)?.unwrap_or_default();
        (item, visit.api.get(&format!("{path}:why")).await?)
    };
    // Only the worker that holds the lease may download a queue's leased message.
    let is_locked = matches!(resource, Resource::Queue(_)) && item["state"] == "leased";
    let payload = if item["event"]["data_url"].is_string() && !is_locked {
        let mut api = visit.api.clone();
        // Request one byte more than is shown, to detect truncation.
        let range = HeaderValue::try_from(format!("bytes=0-{SHOWN_BYTES_MAX}")).map_err(Error::internal)?;
        api.headers.insert(RANGE, range);
        let head = read(api.open(Method::GET, &resource.data_path(message), String::new()).await?).await?;
        Some(Payload::new(head.into(), text(&item["event"]["data_content_type"])))
    } else {
        Payload::of_event(&item["event"])
    };
    let payload = payload.map(|payload| payload.show());
    Ok(json!({ "id": message, "item": item, "why": why, "payload": payload, "is_locked": is_locked }))
}

pub(super) async fn download(visit: &Visit, resource: Resource<'_>, message: &str) -> Result<Response> {
    let path = resource.data_path(id("message", message)?);
    Ok(attachment(message, visit.api.open(Method::GET, &path, String::new()).await?.into_body()))
}

/// `part` is `data` or `output`.
pub(super) async fn download_job(visit: &Visit, queue: &str, job: &str, part: &str) -> Result<Response> {
    visit.require_payloads()?;
    let item: Job = visit.api.get_as(&format!("jobQueues/{queue}/jobs/{}", id("job", job)?)).await?;
    let content = if part == "data" { Some(item.data) } else { item.output };
    let content = content.ok_or_else(|| Error::not_found(format!("job {job} has no {part}")))?;
    Ok(attachment(&format!("{job}-{part}.json"), content.text().to_owned().into()))
}

/// Ignores the sender's content type, so that a browser never renders a payload as a page of this origin.
fn attachment(name: &str, body: Body) -> Response {
    let disposition = format!("attachment; filename=\"{name}\"");
    ([(CONTENT_TYPE, "application/octet-stream"), (CONTENT_DISPOSITION, &disposition)], body).into_response()
}
