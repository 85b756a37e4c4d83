//! Declines waits while connections are scarce. Each wait holds one, so callers must poll rather than lock out workers.

use axum::http::HeaderValue;
use axum::http::header::CONNECTION;
use axum::response::Response;

use crate::http::connections::is_used_beyond;
use crate::request::Observer;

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
    pub(crate) fn decide(observer: &Observer, awaited: Option<Awaited>) -> Self {
        match awaited {
            Some(awaited) if is_used_beyond(observer, awaited.percent_max()) => Self::Declined,
            _ => Self::Allowed,
        }
    }

    /// Frees the connection of a declined wait, which the client would otherwise keep for its next one.
    pub(crate) fn finish(self, mut response: Response) -> Response {
        if self == Self::Declined {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}
