//! Classifies and combines the results of the attempts at a Vercel send that can be deferred.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::StatusCode;
use axum::http::header::CONTENT_LENGTH;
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
    let (mut head, body) = earlier.into_parts();
    let has_failed = |result: &Value| result["status"] == "failed";
    let better = |(earlier, later)| if has_failed(&earlier) && !has_failed(&later) { later } else { earlier };
    let results = match (results_of(body).await, results_of(later.into_body()).await) {
        (Some(earlier), Some(later)) => earlier.into_iter().zip(later).map(better).collect(),
        (Some(only), None) | (None, Some(only)) => only,
        (None, None) => {
            let detail = "the batch was stored in part, and the other regions' responses are unreadable";
            return Err(ApiError::retryable(ErrorCode::OutcomeUnknown, detail.to_owned()));
        }
    };
    head.headers.remove(CONTENT_LENGTH);
    Ok(Response::from_parts(head, Body::from(json!({ "results": results }).to_string())))
}

/// Returns nothing if the body is cut off or stalls.
async fn results_of(body: Body) -> Option<Vec<Value>> {
    let text = timeout(READ_MAX, to_bytes(body, VERCEL_BATCH_BYTES_MAX)).await.ok()?.ok()?;
    let response: Value = serde_json::from_slice(&text).ok()?;
    response["results"].as_array().cloned()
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

/// An error without a code comes from a proxy.
pub(super) fn is_outage(result: &Attempt) -> bool {
    let Ok(response) = result else { return true };
    OUTAGES.into_iter().any(|code| has_code(response, code))
        || response.status().is_server_error() && !response.headers().contains_key(ERROR_CODE)
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_response_that_is_cut_off_or_stalls_hides_no_stored_part() {
        let results = json!([{ "status": "sent" }, { "status": "failed" }]);
        let whole = || Body::from(json!({ "results": results }).to_string());
        let cut_off = || Body::from(r#"{"results":["#);
        let stalled = || Body::from_stream(stream::pending::<std::io::Result<Vec<u8>>>());
        for (earlier, later) in [(whole(), cut_off()), (whole(), stalled()), (stalled(), whole())] {
            let combined = combine(Ok(Response::new(earlier)), Ok(Response::new(later))).await;
            let body = combined.expect("one response is readable").into_body();
            assert_eq!(json!(results_of(body).await), results);
        }
    }
}
