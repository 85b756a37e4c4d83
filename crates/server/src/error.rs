//! The error type of the HTTP API.
//!
//! The client gets the code, a detail and the request id. The internal [`ApiError::cause`] goes only to the
//! log. `envelope` writes the body, because it knows the request id.

mod rejection;

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use millpond_api::access::Role;
use millpond_api::{ErrorCode, InputError, Problem, Reason};
use millpond_rules::time::Timestamp;
use millpond_runtime::{CLOCKS_DISAGREE, EngineError};

/// The retry delay suggested to clients when the server is overloaded.
const RETRY_OVERLOADED_MS: u64 = 250;
/// The retry delay when the store is unavailable or full, or the server is being replaced.
const RETRY_UNAVAILABLE_MS: u64 = 1_000;

/// The maximum number of stale leases listed in an error.
const STALE_NAMED_MAX: usize = 10;

/// A refused or failed request.
#[derive(Clone, Debug)]
pub struct ApiError {
    problem: Box<Problem>,
    cause: Option<String>,
    allow: Option<&'static str>,
    /// The payload size, for an unsatisfiable range.
    total: Option<u64>,
    /// The resource's etag, after a mismatch.
    current_etag: Option<Box<str>>,
}

impl ApiError {
    /// Creates an error that concerns no particular field.
    pub fn new(code: ErrorCode, detail: impl Into<String>) -> Self {
        Problem::new(code, detail, "").into()
    }

    /// Reports an invalid field value.
    pub(crate) fn field(
        field: impl Into<String>,
        value: impl Into<String>,
        detail: impl Into<String>,
    ) -> Self {
        let mut error = Self::new(ErrorCode::InvalidField, detail);
        error.problem.field = Some(field.into());
        error.problem.value = Some(value.into());
        error
    }

    /// Reports that a key's role never permits a request.
    pub(crate) fn role_refused(role: Role, request: &str) -> Self {
        let detail = format!("the role {} does not permit {request}", role.name());
        let mut error = Self::new(ErrorCode::CredentialScope, detail).with_reason(Reason::RoleRefused);
        error.problem.value = Some(role.name().to_owned());
        error
    }

    pub(crate) fn with_reason(mut self, reason: Reason) -> Self {
        self.problem.reason = Some(reason);
        self
    }

    /// Reports that the path exists, but not for this method.
    pub(crate) fn method_not_allowed(allow: &'static str) -> Self {
        let mut error = Self::new(ErrorCode::MethodNotAllowed, format!("allowed methods: {allow}"));
        error.allow = Some(allow);
        error
    }

    /// Reports a range that lies beyond the end of the payload.
    pub(crate) fn range_not_satisfiable(range: &str, total: u64) -> Self {
        let detail = format!("range is {range}, the data has {total} bytes");
        let mut error = Self::new(ErrorCode::RangeNotSatisfiable, detail).about("range");
        error.problem.value = Some(range.to_owned());
        error.problem.limit = Some(total.to_string());
        error.total = Some(total);
        error
    }

    /// Reports a bug or corrupt data. The client gets no details.
    pub(crate) fn internal(cause: impl Into<String>) -> Self {
        Self::new(ErrorCode::Internal, "internal error; see the server log").with_cause(cause.into())
    }

    /// Adds a cause, which goes only to the log.
    pub(crate) fn with_cause(mut self, cause: String) -> Self {
        self.cause = Some(cause);
        self
    }

    /// Reports the stale leases of an all-or-nothing request, listing the first few message IDs.
    pub(crate) fn lease_stale<S: AsRef<str>>(message_ids: &[S]) -> Self {
        let named: Vec<_> = message_ids.iter().take(STALE_NAMED_MAX).map(AsRef::as_ref).collect();
        let others = message_ids.len() - named.len();
        let more = if others > 0 { format!(" and {others} more") } else { String::new() };
        Self::new(ErrorCode::LeaseStale, format!("no longer held: {}{more}", named.join(", ")))
    }

    /// Reports that a body or a part of it is too large. `bytes` is its size, as far as that is known.
    pub(crate) fn too_large(subject: &str, bytes: impl std::fmt::Display, limit: usize) -> Self {
        let mut error =
            Self::new(ErrorCode::PayloadTooLarge, format!("{subject} is {bytes}, limit {limit} bytes"));
        error.problem.limit = Some(limit.to_string());
        error
    }

    /// Reports that a load limit was reached.
    pub(crate) fn overloaded(what: String, limit: usize) -> Self {
        let mut error = Self::retryable(ErrorCode::ServerOverloaded, format!("{what}, limit {limit}"));
        error.problem.limit = Some(limit.to_string());
        error
    }

    /// Reports that an environment has reached a quota.
    pub(crate) fn quota(code: ErrorCode, detail: String, limit: impl ToString) -> Self {
        Self::limited(code, detail, limit).retry_after_ms(RETRY_UNAVAILABLE_MS)
    }

    /// Reports that a client has exceeded a rate limit, and can retry after `wait`.
    pub(crate) fn rate_limited(detail: String, per_second: u32, wait: std::time::Duration) -> Self {
        let milliseconds = u64::try_from(wait.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        Self::limited(ErrorCode::RateLimited, detail, per_second).retry_after_ms(milliseconds)
    }

    /// Reports a missing field or parameter.
    pub(crate) fn missing(field: &str) -> Self {
        Self::new(ErrorCode::MissingField, format!("{field} is missing")).about(field)
    }

    pub(crate) fn limited(code: ErrorCode, detail: String, limit: impl ToString) -> Self {
        let mut error = Self::new(code, detail);
        error.problem.limit = Some(limit.to_string());
        error
    }

    /// Creates a transient error that the client can retry soon.
    pub(crate) fn retryable(code: ErrorCode, detail: String) -> Self {
        Self::new(code, detail).retry_after_ms(RETRY_OVERLOADED_MS)
    }

    /// Replaces the field's name with its path in the request.
    pub(crate) fn under(mut self, path_of: impl Fn(&str) -> String) -> Self {
        if let Some(field) = &self.problem.field {
            let path = path_of(field);
            if let Some(rest) = self.problem.detail.strip_prefix(field.as_str()) {
                self.problem.detail = format!("{path}{rest}");
            }
            self.problem.field = Some(path);
        }
        self
    }

    /// Returns the error code.
    pub fn code(&self) -> ErrorCode {
        self.problem.code
    }

    pub(crate) fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.code().status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// Returns whether this is a not-found error.
    pub(crate) fn is_missing(&self) -> bool {
        use ErrorCode::{GroupNotFound, PartitionNotFound, QueueNotFound, TopicNotFound};
        matches!(self.code(), GroupNotFound | PartitionNotFound | QueueNotFound | TopicNotFound)
    }

    /// Returns the internal cause, which goes only to the log.
    pub fn cause(&self) -> Option<&str> {
        self.cause.as_deref()
    }

    /// Returns why the server could not serve the request, or `None` if an operator need not know.
    pub(crate) fn cause_to_log(&self) -> Option<&str> {
        use ErrorCode::{DeferredLimit, DurabilityLost, ServerOverloaded, StorageFull};
        let is_in_detail =
            matches!(self.code(), DeferredLimit | DurabilityLost | ServerOverloaded | StorageFull);
        self.cause().or_else(|| is_in_detail.then_some(&*self.problem.detail))
    }

    /// Returns the `Allow` header of a 405.
    pub(crate) fn allow(&self) -> Option<&'static str> {
        self.allow
    }

    /// Returns the payload size for a 416.
    pub(crate) fn total(&self) -> Option<u64> {
        self.total
    }

    pub(crate) fn current_etag(&self) -> Option<&str> {
        self.current_etag.as_deref()
    }

    /// Builds the response body.
    pub(crate) fn problem(self, request_id: &str) -> Problem {
        let mut problem = *self.problem;
        problem.instance = request_id.to_owned();
        problem
    }

    /// Adds the time until the daily cap resets, if that is the error.
    pub(crate) fn with_reset(self, now: Timestamp) -> Self {
        if self.code() != ErrorCode::QueueOpsCap {
            return self;
        }
        self.retry_after_ms(now.next_midnight().as_millis().abs_diff(now.as_millis()))
    }

    fn retry_after_ms(mut self, milliseconds: u64) -> Self {
        self.problem.retry_after_ms = Some(milliseconds);
        self
    }

    fn because(mut self, cause: String) -> Self {
        self.cause = Some(cause);
        self
    }

    /// Replaces the error code.
    pub(crate) fn with_code(mut self, code: ErrorCode) -> Self {
        self.problem.code = code;
        self
    }

    pub(crate) fn about(mut self, field: &str) -> Self {
        self.problem.field = Some(field.to_owned());
        self
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = self.status();
        response.extensions_mut().insert(self);
        response
    }
}

impl From<Problem> for ApiError {
    fn from(problem: Problem) -> Self {
        Self { problem: Box::new(problem), cause: None, allow: None, total: None, current_etag: None }
    }
}

impl From<InputError> for ApiError {
    fn from(error: InputError) -> Self {
        Problem::from_input(error, "").into()
    }
}

impl From<EngineError> for ApiError {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::Corrupt(cause) => {
                let detail = "this environment's stored data is corrupt; see the server log";
                Self::new(ErrorCode::StorageCorrupt, detail).because(cause)
            }
            EngineError::EnvironmentNotFound(name) => {
                Self::new(ErrorCode::EnvironmentNotFound, format!("environment {name} does not exist"))
            }
            EngineError::Full => Self::new(
                ErrorCode::StorageFull,
                "storage is full; finished jobs free no space until they are purged",
            )
            .retry_after_ms(RETRY_UNAVAILABLE_MS),
            EngineError::Overloaded { what: millpond_runtime::OpenLimits::RESOURCE, limit } => {
                Self::overloaded(
                    "too many environments are in use for the server's file descriptors".to_owned(),
                    limit,
                )
            }
            EngineError::Overloaded { what, limit } => {
                Self::overloaded(format!("too many {what} are waiting"), limit)
            }
            EngineError::ShuttingDown => Self::new(ErrorCode::ShuttingDown, "the server is shutting down")
                .retry_after_ms(RETRY_UNAVAILABLE_MS),
            EngineError::Unavailable(cause) => {
                let detail = if cause.starts_with(CLOCKS_DISAGREE) {
                    CLOCKS_DISAGREE
                } else {
                    "storage is unavailable; nothing was changed"
                };
                Self::new(ErrorCode::StorageUnavailable, detail)
                    .retry_after_ms(RETRY_UNAVAILABLE_MS)
                    .because(cause)
            }
            EngineError::Unknown(cause) => {
                let detail =
                    "the outcome of the commit is unknown; retry with the same idempotency key or job ID";
                Self::new(ErrorCode::OutcomeUnknown, detail)
                    .retry_after_ms(RETRY_OVERLOADED_MS)
                    .because(cause)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use millpond_api::Effect;

    use super::*;

    #[test]
    fn corrupt_storage_is_reported_without_internal_details() {
        let error = ApiError::from(EngineError::Corrupt("row 7 of /srv/data".to_owned()));
        assert_eq!(error.cause(), Some("row 7 of /srv/data"));
        let problem = error.problem("id");
        assert_eq!((problem.code, problem.effect), (ErrorCode::StorageCorrupt, Effect::None));
        assert_eq!((problem.code.status(), problem.code.retryable()), (500, false));
        assert_eq!(problem.retry_after_ms, None);
        assert!(!problem.render().contains("row 7"), "{problem:?}");
    }
}
