//! Downloads a message's payload or a byte range of it. Large payloads are streamed.

use std::ops::Range;

use axum::body::Body;
use axum::http::header::{
    ACCEPT_RANGES, CONTENT_RANGE, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_RANGE, RANGE,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use millpond_api::access::Scope;
use millpond_api::name::Kind;
use millpond_api::{ErrorCode, Fault};
use millpond_rules::id::{LeaseGeneration, MessageId};
use millpond_rules::queue::{Data, DataView, MessageRef, OpenData};
use millpond_rules::{Rejection, requests};
use millpond_runtime::Answer;

use super::messages::named;
use crate::access::caller;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, ResourcePath};
use crate::http::responses::SelfReserved;
use crate::http::stream::DataStream;
use crate::routes::convert::message::content_type_of;

/// The header that identifies the reader's lease.
const LEASE_GENERATION: &str = "millpond-lease-generation";
/// The equivalent query parameter, used in the `data_url` of a batch's message.
const IN_QUERY: &str = "lease_generation";

pub(crate) async fn get(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, if path.kind == Kind::Queue { &[IN_QUERY] } else { &[] })?;
    let generation = lease_generation(&parts.headers)?.or(generation_in(&query)?);
    // Every group can read a topic's message, even while another group has it leased.
    let generation = generation.filter(|_| path.kind == Kind::Queue);
    if generation.is_none() && path.kind == Kind::Queue {
        caller().require(Scope::Read, "a download without a lease")?;
    }
    let MessageRef { queue, message } = named(app, path).await?;
    let open = requests::open_data(OpenData { queue, message, generation });
    let answer = app.submit(&path.environment, open).await;
    let Answer { outcome: view, contents, pin, .. } = answer.map_err(|error| explain(error, message))?;

    let Some(content) = contents.first() else {
        return Err(Rejection::MessageNotFound { message: view.message }.into());
    };
    let total = content.data.size_bytes();
    let tag = format!("\"{}\"", view.message);
    let part = wanted_range(&parts.headers, &tag, total)?;
    let Range { start, end } = part.clone().unwrap_or(0..total);
    let body = match (&content.data, pin) {
        (Data::Whole(data), _) => {
            let bounds = |at: u64| usize::try_from(at).unwrap_or(usize::MAX);
            Body::from(Bytes::copy_from_slice(&data[bounds(start)..bounds(end)]))
        }
        (Data::Chunked { .. }, Some(pin)) => {
            let DataView { chunk_bytes, .. } = view;
            Body::new(DataStream::new(pin, chunk_bytes, start, end))
        }
        (Data::Chunked { .. }, None) => return Err(ApiError::internal("data in chunks without a pin")),
    };
    let mut response = Response::new(body);
    if matches!(content.data, Data::Chunked { .. }) {
        response.extensions_mut().insert(SelfReserved);
    }
    let headers = response.headers_mut();
    headers.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    let content_type = HeaderValue::from_bytes(content_type_of(content)?.as_bytes());
    let unknown = HeaderValue::from_static("application/octet-stream");
    headers.insert(CONTENT_TYPE, content_type.unwrap_or(unknown));
    if let Ok(tag) = HeaderValue::try_from(tag) {
        headers.insert(ETAG, tag);
    }
    // A browser must not render an untrusted payload as a page of this origin.
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("default-src 'none'; sandbox"));
    if part.is_some() {
        let last = end.saturating_sub(1);
        if let Ok(range) = HeaderValue::try_from(format!("bytes {start}-{last}/{total}")) {
            headers.insert(CONTENT_RANGE, range);
        }
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    Ok(response)
}

/// Restates the core's refusals in terms of a download.
fn explain(error: ApiError, message: MessageId) -> ApiError {
    let detail = match error.code() {
        ErrorCode::InvalidState => {
            format!("message {message} is leased; the lease holder must send {LEASE_GENERATION}")
        }
        ErrorCode::UnsuitedResource => format!("the stored payload of message {message} is damaged"),
        _ => return error,
    };
    ApiError::new(error.code(), detail)
}

fn generation_in(query: &Query<'_>) -> Result<Option<LeaseGeneration>, ApiError> {
    let Some(text) = query.text(IN_QUERY) else { return Ok(None) };
    let invalid = |_| ApiError::field(IN_QUERY, text, format!("{IN_QUERY} is {text}, expected an integer"));
    text.parse().map(|number| Some(LeaseGeneration(number))).map_err(invalid)
}

fn lease_generation(headers: &HeaderMap) -> Result<Option<LeaseGeneration>, ApiError> {
    let Some(value) = headers.get(LEASE_GENERATION) else { return Ok(None) };
    let text = String::from_utf8_lossy(value.as_bytes());
    match text.parse() {
        Ok(generation) => Ok(Some(LeaseGeneration(generation))),
        Err(_) => Err(Fault::new("a lease generation, digits only").at(LEASE_GENERATION, &text).into()),
    }
}

/// Returns the requested byte range, if any. Anything but a single byte range is ignored, as RFC 9110 allows.
fn wanted_range(headers: &HeaderMap, tag: &str, total: u64) -> Result<Option<Range<u64>>, ApiError> {
    let Some(text) = headers.get(RANGE).and_then(|value| value.to_str().ok()) else { return Ok(None) };
    if headers.get(IF_RANGE).is_some_and(|value| value.as_bytes() != tag.as_bytes()) {
        return Ok(None);
    }
    let Some(range) = parse_range(text, total) else { return Ok(None) };
    if range.start >= total || range.is_empty() {
        return Err(ApiError::range_not_satisfiable(text, total));
    }
    Ok(Some(range))
}

/// Parses `bytes=A-B`, `bytes=A-` or `bytes=-N`.
fn parse_range(text: &str, total: u64) -> Option<Range<u64>> {
    let (unit, range) = text.split_once('=')?;
    if !unit.trim().eq_ignore_ascii_case("bytes") {
        return None;
    }
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?;
    let (first, last) = range.trim().split_once('-')?;
    match (first.trim(), last.trim()) {
        ("", "") => None,
        ("", last) => Some(total.saturating_sub(digits(last)?)..total),
        (first, "") => Some(digits(first)?..total),
        (first, last) => {
            let (first, last): (u64, u64) = (digits(first)?, digits(last)?);
            (first <= last).then(|| first..last.saturating_add(1).min(total))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_read_as_rfc_9110_says() {
        for (text, expected) in [
            ("bytes=0-0", Some((0, 1))),
            ("bytes=2-5", Some((2, 6))),
            ("Bytes = 2 - 5", Some((2, 6))),
            ("bytes=2-", Some((2, 10))),
            ("bytes=2-99", Some((2, 10))),
            ("bytes=-3", Some((7, 10))),
            ("bytes=-99", Some((0, 10))),
            ("bytes=-0", Some((10, 10))),
            ("bytes=10-", Some((10, 10))),
            ("bytes=11-12", Some((11, 10))),
            ("bytes=5-2", None),
            ("bytes=0-1,3-4", None),
            ("bytes=-", None),
            ("bytes=a-", None),
            ("bytes=+1-2", None),
            ("bytes=1-99999999999999999999", None),
            ("items=0-1", None),
            ("0-1", None),
        ] {
            let found = parse_range(text, 10).map(|range| (range.start, range.end));
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn a_range_beyond_the_end_is_refused() {
        for (text, total, refused) in
            [("bytes=10-", 10, true), ("bytes=9-", 10, false), ("bytes=-0", 10, true), ("bytes=0-", 0, true)]
        {
            let headers = HeaderMap::from_iter([(RANGE, HeaderValue::from_static(text))]);
            let range = wanted_range(&headers, "\"tag\"", total);
            match range {
                Err(error) => assert!(refused && error.code() == ErrorCode::RangeNotSatisfiable, "{text}"),
                Ok(_) => assert!(!refused, "{text}"),
            }
        }
    }
}
