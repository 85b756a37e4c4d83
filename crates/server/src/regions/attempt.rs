//! Classifies and combines the results of the attempts at a Vercel send that can be deferred.

use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::StatusCode;
use axum::http::header::CONTENT_LENGTH;
use axum::http::response::Parts;
use axum::response::Response;
use millpond_api::ErrorCode;
use millpond_api::limits::VERCEL_BATCH_BYTES_MAX;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::deferred::OUTAGES;
use super::routing::has_code;
use crate::error::ApiError;
use crate::routes::envelope::ERROR_CODE;

/// How long the rest of a response may take once it has begun.
const READ_MAX: Duration = Duration::from_secs(5);

pub(super) type Attempt = Result<Response, ApiError>;

/// Waits for the whole of a successful response. One that the caller could not read has an unknown outcome.
pub(super) async fn read_whole(result: Attempt) -> Attempt {
    if !is_success(&result) {
        return result;
    }
    let is_partial = !is_complete(&result);
    let (head, body) = result?.into_parts();
    match read(body).await.filter(|text| !is_partial || results_in(text).is_some()) {
        Some(text) => Ok(Response::from_parts(head, Body::from(text))),
        None => Err(unknown("another region's response is unreadable")),
    }
}

/// Combines two failures. Prefers the results of a partly stored batch, then why the send was not deferred, then the
/// earlier one.
pub(super) async fn combine(earlier: Attempt, later: Attempt) -> Attempt {
    match (is_success(&earlier), is_success(&later)) {
        (true, true) => merge_batches(earlier?, later?).await,
        (false, true) => later,
        (false, false) if is_refusal(&later) => later,
        _ => earlier,
    }
}

/// Reports a part as failed only if neither attempt is known to have stored it. The caller will send it again.
async fn merge_batches(earlier: Response, later: Response) -> Attempt {
    let ((head, earlier), (_, later)) = (split_batch(earlier).await?, split_batch(later).await?);
    let has_failed = |result: &Value| result["status"] == "failed";
    let better = |(earlier, later)| if has_failed(&earlier) && !has_failed(&later) { later } else { earlier };
    let results: Vec<_> = earlier.into_iter().zip(later).map(better).collect();
    Ok(join_batch(head, &results))
}

/// Restates the failure of a send, or of its parts, that one of its attempts may have stored.
pub(super) async fn as_uncertain(result: Attempt) -> Attempt {
    if is_complete(&result) || is_malformed(&result) || !is_success(&result) && is_uncertain(&result) {
        return result;
    }
    let response = result.map_err(|error| unknown(&error.problem("").detail))?;
    let status = response.status();
    if !status.is_success() {
        let refusal = read(response.into_body()).await.and_then(|text| json_in(&text)).unwrap_or_default();
        return Err(unknown(refusal["error"].as_str().unwrap_or(status.as_str())));
    }
    let (head, mut results) = split_batch(response).await?;
    let may_be_stored = |result: &&mut Value| {
        result["status"] == "failed" && result["statusCode"] != StatusCode::BAD_REQUEST.as_u16()
    };
    for failed in results.iter_mut().filter(may_be_stored) {
        failed["retryable"] = true.into();
        failed["statusCode"] = StatusCode::INTERNAL_SERVER_ERROR.as_u16().into();
        failed["error"] = unknown(failed["error"].as_str().unwrap_or_default()).problem("").detail.into();
    }
    Ok(join_batch(head, &results))
}

/// Returns whether no region would store the send. Other refusals can come from a proxy, or from one region's limits.
fn is_malformed(result: &Attempt) -> bool {
    result.as_ref().is_ok_and(|response| {
        response.status() == StatusCode::BAD_REQUEST && response.headers().contains_key(ERROR_CODE)
    })
}

fn unknown(cause: &str) -> ApiError {
    ApiError::retryable(ErrorCode::OutcomeUnknown, format!("the send may have been stored: {cause}"))
}

async fn split_batch(response: Response) -> Result<(Parts, Vec<Value>), ApiError> {
    let (head, body) = response.into_parts();
    let results = read(body).await.and_then(|text| results_in(&text));
    Ok((head, results.ok_or_else(|| ApiError::internal("the results of a batch were not read whole"))?))
}

fn join_batch(mut head: Parts, results: &[Value]) -> Response {
    head.headers.remove(CONTENT_LENGTH);
    Response::from_parts(head, Body::from(json!({ "results": results }).to_string()))
}

/// Returns nothing if the body is cut off or stalls.
async fn read(body: Body) -> Option<Bytes> {
    timeout(READ_MAX, to_bytes(body, VERCEL_BATCH_BYTES_MAX)).await.ok()?.ok()
}

fn json_in(text: &[u8]) -> Option<Value> {
    serde_json::from_slice(text).ok()
}

fn results_in(text: &[u8]) -> Option<Vec<Value>> {
    json_in(text)?["results"].as_array().cloned()
}

/// Returns whether a neighbour has said why it cannot hold the send.
fn is_refusal(result: &Attempt) -> bool {
    let codes = [ErrorCode::DeferredLimit, ErrorCode::RegionUnavailable];
    codes.into_iter().any(|code| failed_with(result, code))
}

pub(super) fn is_success(result: &Attempt) -> bool {
    result.as_ref().is_ok_and(|response| response.status().is_success())
}

/// A batch that succeeded only in part has an error code.
pub(super) fn is_complete(result: &Attempt) -> bool {
    is_success(result) && result.as_ref().is_ok_and(|response| !response.headers().contains_key(ERROR_CODE))
}

/// Returns whether the request itself was refused, whatever the state of its region.
pub(super) fn is_invalid(result: &Attempt) -> bool {
    let Ok(response) = result else { return false };
    // Vercel's API also has 429 for a server that is full, busy or stopping.
    response.status().is_client_error() && response.status() != StatusCode::TOO_MANY_REQUESTS
}

pub(super) fn failed_with(result: &Attempt, code: ErrorCode) -> bool {
    result.as_ref().is_ok_and(|response| has_code(response, code))
}

pub(super) fn is_outage(result: &Attempt) -> bool {
    let Ok(response) = result else { return true };
    OUTAGES.into_iter().any(|code| has_code(response, code)) || is_proxy_error(response)
}

/// Returns whether an attempt may have stored more than it reports.
pub(super) fn is_uncertain(result: &Attempt) -> bool {
    match result {
        Ok(response) => has_code(response, ErrorCode::OutcomeUnknown) || is_proxy_error(response),
        Err(error) => error.code() == ErrorCode::OutcomeUnknown,
    }
}

fn is_proxy_error(response: &Response) -> bool {
    response.status().is_server_error() && !response.headers().contains_key(ERROR_CODE)
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn results_that_are_cut_off_or_stall_have_an_unknown_outcome() {
        let stalled = Body::from_stream(stream::pending::<std::io::Result<Vec<u8>>>());
        for body in [Body::from(r#"{"results":["#), stalled] {
            let partial = Response::builder().header(ERROR_CODE, "storage_unavailable").body(body);
            assert!(is_uncertain(&read_whole(Ok(partial.expect("valid"))).await));
        }
    }

    #[tokio::test]
    async fn only_a_malformed_send_is_known_not_to_be_stored() {
        let cases = [
            (400, Some("invalid_field"), false),
            (400, None, true),
            (404, None, true),
            (413, Some("too_large"), true),
        ];
        for (status, code, expected) in cases {
            let mut refusal = Response::builder().status(status).body(Body::empty()).expect("valid");
            refusal.headers_mut().extend(code.map(|code| (ERROR_CODE, code.parse().expect("valid"))));
            assert_eq!(is_uncertain(&as_uncertain(Ok(refusal)).await), expected, "{status}");
        }
    }
}
