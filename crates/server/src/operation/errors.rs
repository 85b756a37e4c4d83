//! The error codes that each stage of request processing can return.

use millpond_api::ErrorCode::{self, *};

/// Any request: host and origin checks, and internal errors.
pub(super) const EVERYWHERE: &[ErrorCode] = &[CrossOrigin, HostNotAllowed, Internal];

/// Authentication, authorization and rate limits.
pub(super) const ACCESS: &[ErrorCode] =
    &[CredentialInvalid, CredentialScope, RateLimited, StorageUnavailable];

/// Failures of the engine or its store.
pub(super) const ENGINE: &[ErrorCode] = &[
    EnvironmentNotFound,
    OutcomeUnknown,
    ServerOverloaded,
    ShuttingDown,
    StorageCorrupt,
    StorageFull,
    StorageUnavailable,
];

/// Storing new messages.
pub(super) const SENDS: &[ErrorCode] = &[DurabilityLost];

/// Paths with parameters: an id may be invalid, or may change which route matches.
pub(super) const PATH: &[ErrorCode] = &[InvalidField, NotFound];

/// Query parsing.
pub(crate) const QUERY: &[ErrorCode] = &[InvalidField, UnknownField];

/// Reading and parsing a body.
pub(crate) const BODY: &[ErrorCode] = &[
    InvalidField,
    MalformedJson,
    PayloadTooLarge,
    RequestTimeout,
    ServerOverloaded,
    UnknownField,
    UnsupportedMediaType,
];

/// Requests with an idempotency key.
pub(super) const KEYED: &[ErrorCode] = &[DedupLimit, IdempotencyKeyReused, InvalidField];
