//! Refuses conditional headers that an operation would not evaluate. Ignoring one would turn a conditional
//! write into an unconditional one.

use axum::http::header::{IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, Method};

use crate::error::ApiError;
use crate::operation::{Mount, Operation};

pub(crate) fn check<H>(operation: &Operation<H>, headers: &HeaderMap) -> Result<(), ApiError> {
    // A read changes nothing, and Vercel's protocol ignores headers that it does not define.
    if operation.method.is_safe() || operation.mount == Mount::Vercel {
        return Ok(());
    }
    for name in [IF_MATCH, IF_NONE_MATCH] {
        let Some(value) = headers.get(&name) else { continue };
        // A POST fails anyway if it creates what exists, or acts on what does not.
        let is_implied = value == "*" && operation.method == Method::POST;
        if !is_implied && (name == IF_NONE_MATCH || !operation.entry.has_parameter("etag")) {
            let detail = format!("{name} is not supported by this operation");
            return Err(ApiError::field(name.as_str(), String::from_utf8_lossy(value.as_bytes()), detail));
        }
    }
    Ok(())
}
