//! Writes an error as a problem document, with the headers that belong to it.

use axum::body::Body;
use axum::http::header::{ALLOW, CONTENT_RANGE, CONTENT_TYPE, RETRY_AFTER};
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use millpond_api::problem;

use crate::error::ApiError;
use crate::operation::Protocol;

pub(crate) fn write_error(response: &mut Response, protocol: Protocol, error: ApiError, id: &str) {
    if let Some(allow) = error.allow() {
        response.headers_mut().insert(ALLOW, HeaderValue::from_static(allow));
    }
    if let Some(total) = error.total()
        && let Ok(range) = HeaderValue::try_from(format!("bytes */{total}"))
    {
        response.headers_mut().insert(CONTENT_RANGE, range);
    }
    let current_etag = error.current_etag().map(str::to_owned);
    let problem = error.problem(id);
    if let Some(milliseconds) = problem.retry_after_ms {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(milliseconds.div_ceil(1_000)));
    }
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(problem::MEDIA_TYPE));
    *response.body_mut() = Body::from(if protocol == Protocol::Sylphx {
        let status = StatusCode::from_u16(millpond_api::sylphx::status(problem.code));
        *response.status_mut() = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        millpond_api::sylphx::render_problem(&problem, current_etag.as_deref())
    } else {
        problem.render()
    });
}
