//! The error of a page or an action, which is usually the API's own problem document.

use std::fmt::Display;

use axum::http::StatusCode;
use millpond_api::InputError;
use millpond_api::words::RefusalReason;
use serde::{Deserialize, Serialize};

pub(crate) type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Error {
    status: u16,
    title: String,
    detail: String,
    /// The API's error code. Empty for the dashboard's own errors.
    pub(crate) code: String,
    /// The ID of the job that is in the way of an action.
    other_job: Option<String>,
}

impl Error {
    pub(crate) fn new(status: StatusCode, detail: impl Display) -> Self {
        let title = status.canonical_reason().unwrap_or("error").to_owned();
        Self {
            status: status.as_u16(),
            title,
            detail: detail.to_string(),
            code: String::new(),
            other_job: None,
        }
    }

    pub(crate) fn invalid(detail: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, detail)
    }

    pub(crate) fn not_found(detail: impl Display) -> Self {
        Self::new(StatusCode::NOT_FOUND, detail)
    }

    pub(crate) fn internal(detail: impl Display) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, detail)
    }

    /// Describes the refusal of a job because of the job `other`.
    pub(crate) fn conflict(reason: RefusalReason, other: &str) -> Self {
        let detail = match reason {
            RefusalReason::DuplicateId => format!("job {other} already exists"),
            RefusalReason::DuplicateKey => format!("job {other} holds the same deduplication key"),
            RefusalReason::Debounced | RefusalReason::Throttled => {
                format!("job {other} was already sent in this throttle window")
            }
            RefusalReason::Policy => {
                format!("the queue's policy does not allow this job alongside job {other}")
            }
        };
        Self { other_job: Some(other.to_owned()), ..Self::new(StatusCode::CONFLICT, detail) }
    }

    /// Rewords a `job_conflict`, whose detail is the only field that has the other job and the reason.
    pub(crate) fn explained(self) -> Self {
        let rest = self.detail.split_once(" conflicts with job ").filter(|_| self.code == "job_conflict");
        match rest.and_then(|(_, rest)| rest.strip_suffix(')')?.split_once(" (")) {
            Some((other, word)) => {
                let reason = serde_json::from_value(word.into()).unwrap_or(RefusalReason::Policy);
                Self { code: self.code.clone(), ..Self::conflict(reason, other) }
            }
            None => self,
        }
    }

    /// Adds what had been done before the error.
    pub(crate) fn after(self, done: &str) -> Self {
        Self { detail: format!("{done}, and then stopped: {}", self.detail), ..self }
    }

    pub(crate) fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }
}

impl From<InputError> for Error {
    fn from(error: InputError) -> Self {
        Self::invalid(error)
    }
}

/// Returns `None` instead of a 404, for things that can disappear between two requests.
pub(crate) fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.status() == StatusCode::NOT_FOUND => Ok(None),
        other => other.map(Some),
    }
}

/// As [`optional`], for a part of a page that may also lie outside the key's queues.
pub(crate) fn visible<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.status() == StatusCode::FORBIDDEN => Ok(None),
        other => optional(other),
    }
}
