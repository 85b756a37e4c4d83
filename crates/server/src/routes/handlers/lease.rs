//! `:lease`, with optional long polling or acks.
//!
//! A disconnect drops this future and the engine's. A draining server returns an empty list. In both cases
//! any leases already granted are revoked (`delivery`).
//!
//! The contents of all granted messages are read before the response is trimmed to 8 MiB, so 100 messages of
//! 256 KiB briefly take 25 MiB.

use std::pin::pin;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use bytes::Bytes;
use millpond_api::event::batch;
use millpond_api::lease::{LeaseRequest, add_stale};
use millpond_api::limits::{CALL_BYTES_MAX, LEASE_RESPONSE_BYTES_MAX};
use millpond_api::name::Kind;
use millpond_api::settle::LeaseId;
use millpond_rules::command::{Idempotency, WaiterId};
use millpond_rules::queue::{CreateQueue, Grant, Lease, RepeatLease, Require, Settle, SettleAction};
use millpond_rules::requests;
use millpond_rules::topic::Reading;
use millpond_runtime::{Answer, Receipt};

use super::JSON;
use crate::app::App;
use crate::error::ApiError;
use crate::http::delivery::{Deliveries, ReceiptBody};
use crate::http::extract::{self, Environment, Query, ResourcePath};
use crate::http::idempotency::{mark, retry_key};
use crate::request::Phases;
use crate::routes::convert::message::render_grants;
use crate::routes::convert::queue;
use crate::routes::convert::settle::{settlements, stale_of};
use crate::routes::submit::create_command;

/// How often a long poll with a key checks whether an earlier try, which a proxy can keep open, has received messages.
const REPEAT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn lease(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let body = extract::json_body(&app.bodies, &parts.headers, body, CALL_BYTES_MAX).await?;
    let request = LeaseRequest::parse(path.kind, &body)?;
    let (queue, reading, create_if_missing) = match request.group {
        None => (path.queue()?, Reading::default(), Vec::new()),
        Some(group) => {
            let name = path.part(Kind::Group, &group.group)?;
            let partition = group.partition.map(Into::into);
            let reading =
                Reading { partition, in_flight_max: group.max_in_flight, look: false, ..Reading::default() };
            (name.clone(), reading, vec![create_command(name, queue::start_to_core(group.start))])
        }
    };
    let lease = Lease {
        queue,
        max_messages: request.max_messages,
        min_messages: request.min_messages,
        visibility_timeout: request.visibility_timeout,
        wait: request.wait,
        max_wait: request.max_wait,
        // The engine assigns the ID.
        waiter: WaiterId(0),
        reading,
    };
    let as_batch = wants_batch(&parts.headers);
    let has_acks = request.acks.is_some();
    if has_acks && as_batch {
        let detail = "acks cannot be reported in a CloudEvents batch; accept application/json";
        return Err(ApiError::field("accept", batch::MEDIA_TYPE, detail));
    }
    if let Some(acks) = request.acks.filter(|acks| !acks.is_empty()) {
        return Box::pin(ack_and_lease(app, path, parts, acks, lease)).await;
    }
    Phases::may_wait(request.wait);
    let submitted = async {
        match retry_key(parts, &body) {
            Some(key) => Box::pin(lease_once(app, &path.environment, &create_if_missing, lease, key)).await,
            None => app.submit_creating(&path.environment, &create_if_missing, requests::lease(lease)).await,
        }
    };
    let answer = if request.wait.is_zero() {
        Some(submitted.await?)
    } else {
        let mut shutdown = app.shutdown.clone();
        tokio::select! {
            biased;
            answer = submitted => Some(answer?),
            () = shutdown.draining() => None,
        }
    };
    let repeated = answer.as_ref().is_some_and(|answer| answer.repeated);
    let (mut text, receipt) = render(path, answer, as_batch)?;
    if has_acks {
        add_stale(&mut text, &[]);
    }
    Ok(mark(respond(text, receipt, as_batch, parts.extensions.get()), repeated))
}

/// Returns the leases of an earlier request with this key, or else leases messages and records them under it.
async fn lease_once(
    app: &App,
    environment: &Environment,
    create_if_missing: &[CreateQueue],
    lease: Lease,
    key: Idempotency,
) -> Result<Answer<Vec<Grant>>, ApiError> {
    let mut repeat = RepeatLease { idempotency: key, queue: lease.queue.clone(), granted: Vec::new() };
    if let Some(earlier) = repeated(app, environment, repeat.clone()).await? {
        return Ok(earlier);
    }
    let mut leased = pin!(app.submit_creating(environment, create_if_missing, requests::lease(lease)));
    let mut answer = loop {
        if let Ok(answer) = tokio::time::timeout(REPEAT_CHECK_INTERVAL, &mut leased).await {
            break answer?;
        }
        if let Some(earlier) = repeated(app, environment, repeat.clone()).await? {
            return Ok(earlier);
        }
    };
    answer.keep_bytes(LEASE_RESPONSE_BYTES_MAX);
    repeat.granted = answer.outcome.iter().map(Grant::lease).collect();
    // If a concurrent duplicate was first, dropping this answer revokes its leases.
    Ok(repeated(app, environment, repeat).await?.unwrap_or(answer))
}

async fn repeated(
    app: &App,
    environment: &Environment,
    repeat: RepeatLease,
) -> Result<Option<Answer<Vec<Grant>>>, ApiError> {
    Ok(Some(app.submit(environment, requests::repeat_lease(repeat)).await?).filter(|answer| answer.repeated))
}

/// An error would say that nothing was stored, so a lease that fails after the acks returns no messages instead.
async fn ack_and_lease(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    acks: Vec<LeaseId>,
    lease: Lease,
) -> Result<Response, ApiError> {
    let settlements = settlements(&lease.queue, &acks, SettleAction::Ack, None);
    let (environment, queue, lease) = (&path.environment, lease.queue.clone(), requests::lease(lease));
    let (stale, leased) = if settlements.is_empty() {
        // No ID names a message, but a missing queue is still an error.
        (acks, app.submit_both(environment, requests::get_queue(queue), lease).await?.1)
    } else {
        let settle = requests::settle(Settle { settlements, sends: Vec::new(), require: Require::Fresh });
        let ((stale, _), leased) = app.submit_both(environment, settle, lease).await?;
        (stale_of(acks, &stale), leased)
    };
    let (mut text, receipt) = render(path, leased, false)?;
    add_stale(&mut text, &stale);
    Ok(respond(text, receipt, false, parts.extensions.get()))
}

fn render(
    path: &ResourcePath<'_>,
    answer: Option<Answer<Vec<Grant>>>,
    as_batch: bool,
) -> Result<(String, Option<Receipt>), ApiError> {
    let Some(mut answer) = answer else { return Ok((render_grants(path, &[], &[], as_batch)?, None)) };
    answer.keep_bytes(LEASE_RESPONSE_BYTES_MAX);
    Ok((render_grants(path, &answer.outcome, &answer.contents, as_batch)?, answer.receipt))
}

fn respond(
    text: String,
    receipt: Option<Receipt>,
    as_batch: bool,
    deliveries: Option<&Deliveries>,
) -> Response {
    let bytes = Bytes::from(text);
    let body = match receipt {
        Some(receipt) => Body::new(ReceiptBody::new(bytes, receipt, deliveries.cloned())),
        None => Body::from(bytes),
    };
    let mut response = Response::new(body);
    let media_type = if as_batch { batch::MEDIA_TYPE } else { JSON };
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

/// Returns whether `Accept` explicitly lists the CloudEvents batch format. The default is the native format.
fn wants_batch(headers: &HeaderMap) -> bool {
    let values = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let mut ranges = values.flat_map(|value| value.split(','));
    ranges.any(|range| {
        let mut parts = range.split(';').map(str::trim);
        let named = parts.next().is_some_and(|name| name.eq_ignore_ascii_case(batch::MEDIA_TYPE));
        let refused = |weight: &str| weight.parse::<f32>().is_ok_and(|weight| weight <= 0.0);
        named && !parts.any(|parameter| parameter.strip_prefix("q=").is_some_and(refused))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_batch_format_must_be_listed_explicitly_in_accept() {
        let wants = |accept: &'static str| {
            wants_batch(&HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(accept))]))
        };
        assert!(wants("application/cloudevents-batch+json"));
        assert!(wants("text/html, Application/CloudEvents-Batch+JSON ;q=0.5"));
        assert!(!wants("application/cloudevents-batch+json;q=0"));
        assert!(!wants("*/*") && !wants("application/json") && !wants(""));
        assert!(!wants_batch(&HeaderMap::new()));
    }
}
