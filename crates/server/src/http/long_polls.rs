//! Declines waits while connections are scarce. Each wait holds one, so callers must poll rather than lock out workers.

use axum::http::header::CONNECTION;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::Response;

use crate::http::connections::percent_used;
use crate::request::Observer;

/// In a request, the highest percentage of a limit on connections that is in use on a server that has forwarded it.
const USED: HeaderName = HeaderName::from_static("millpond-connections-used");
/// Marks a response for the servers that forward it, since `Connection` ends at the first.
const DECLINED: HeaderName = HeaderName::from_static("millpond-wait-declined");

/// What a request would wait for.
#[derive(Clone, Copy)]
pub(crate) enum Awaited {
    /// A job's result or its stream.
    News,
    Step,
}

impl Awaited {
    /// Returns the use of a limit on connections beyond which a wait is declined.
    fn percent_max(self) -> usize {
        match self {
            Self::News => 75,
            // The worker that waits needs more connections for the same jobs.
            Self::Step => 25,
        }
    }
}

/// Whether a request may wait.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LongPoll {
    Allowed,
    Declined,
}

impl LongPoll {
    pub(crate) fn decide(observer: &Observer, headers: &HeaderMap, awaited: Option<Awaited>) -> Self {
        match awaited {
            Some(awaited) if percent_used_on_path(observer, headers) > awaited.percent_max() => {
                Self::Declined
            }
            _ => Self::Allowed,
        }
    }

    pub(crate) fn finish(self, mut response: Response) -> Response {
        if self == Self::Declined {
            response.headers_mut().insert(DECLINED, HeaderValue::from_static("true"));
            close_if_declined(response.headers_mut());
        }
        response
    }
}

/// Frees the connection of a declined wait, which the client would otherwise keep for its next one.
pub(crate) fn close_if_declined(response: &mut HeaderMap) {
    if response.contains_key(DECLINED) {
        response.insert(CONNECTION, HeaderValue::from_static("close"));
    }
}

/// Returns the header with which to forward a request, because its wait holds a connection here too.
pub(crate) fn usage_mark(observer: &Observer, request: &HeaderMap) -> (HeaderName, HeaderValue) {
    (USED, HeaderValue::from(percent_used_on_path(observer, request)))
}

fn percent_used_on_path(observer: &Observer, request: &HeaderMap) -> usize {
    let earlier = request.get(USED).and_then(|percent| percent.to_str().ok()?.parse().ok());
    percent_used(observer).max(earlier.unwrap_or(0))
}
