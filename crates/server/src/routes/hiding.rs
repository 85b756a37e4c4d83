//! Hides applications' data from a key with `no_payloads`.
//!
//! Invariant: a response is rebuilt from its schema, and keeps only what is known to be safe. A new text or JSON field is
//! hidden until [`shown`] lists it, and an operation whose response has no schema is refused.
//!
//! The filter cannot see inside a listed text. A sentence that repeats an error or a log line must use [`quote`].

mod filter;
mod shown;

use axum::body::{Body, to_bytes};
use axum::http::header::CONTENT_LENGTH;
use axum::response::Response;
use millpond_api::{ErrorCode, response};

use crate::access::CALLER;
use crate::error::ApiError;
use crate::operation::Entry;

const HIDDEN_TEXT: &str = "[hidden]";

/// Each call of a combined request has been filtered, metrics have only names and numbers, and the OpenAPI
/// document is constant.
const UNFILTERED_OPERATIONS: [&str; 3] = ["jobs.combine", "metrics", "openapi"];

/// Returns whether the running handler's caller must not see applications' data.
pub(crate) fn applies() -> bool {
    CALLER.try_with(|caller| caller.hides_payloads()).unwrap_or(false)
}

/// Returns an application's text as the caller may see it.
pub(crate) fn quote(text: &str) -> &str {
    if applies() { HIDDEN_TEXT } else { text }
}

/// Refuses a search in applications' data, since its matches would reveal that data.
pub(crate) fn check_search(field: &str) -> Result<(), ApiError> {
    if applies() { Err(refusal(&format!("the filter {field} searches in payloads"))) } else { Ok(()) }
}

fn refusal(why: &str) -> ApiError {
    ApiError::new(ErrorCode::CredentialScope, format!("{why}, and this key has no_payloads"))
}

/// Runs a handler and filters its response. The handler does not run if the response could not be filtered.
pub(super) async fn filtered(
    entry: &Entry,
    handler: impl Future<Output = Result<Response, ApiError>>,
) -> Result<Response, ApiError> {
    if UNFILTERED_OPERATIONS.contains(&entry.id) {
        return handler.await;
    }
    let schema = entry.response_component().ok_or_else(|| refusal("this operation can return a payload"))?;
    let (mut head, body) = handler.await?.into_parts();
    let body = to_bytes(body, usize::MAX).await.map_err(|error| ApiError::internal(error.to_string()))?;
    let kept = filter::apply(schema, &body).map_err(|error| ApiError::internal(error.to_string()))?;
    head.headers.remove(CONTENT_LENGTH);
    Ok(Response::from_parts(head, Body::from(response::render(&kept))))
}
