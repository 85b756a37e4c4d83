//! Storage errors, classified by how the caller can recover.

use std::error::Error;

/// A storage error. Each backend converts its driver's errors to this type.
#[derive(Debug, thiserror::Error)]
#[error("{context}: {kind}")]
pub struct StoreError {
    /// The category, which determines how to recover.
    pub kind: StoreErrorKind,
    /// The operation that failed.
    pub context: String,
    /// The driver's error.
    #[source]
    pub source: Option<Box<dyn Error + Send + Sync>>,
}

impl StoreError {
    /// Creates an error without a source.
    #[must_use]
    pub fn new(kind: StoreErrorKind, context: impl Into<String>) -> Self {
        Self { kind, context: context.into(), source: None }
    }

    /// Attaches the underlying error.
    #[must_use]
    pub fn with_source(mut self, source: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        self.source = Some(source.into());
        self
    }
}

/// The category of a [`StoreError`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
pub enum StoreErrorKind {
    /// The store is closed.
    #[error("closed")]
    Closed,
    /// A transient conflict. Nothing was written, and a retry may succeed.
    #[error("conflict")]
    Conflict,
    /// The stored data is inconsistent. Reopening may help if the damage was in memory.
    #[error("corrupt")]
    Corrupt,
    /// Another owner has taken over, or the data was rolled back. Nothing was written.
    #[error("fenced")]
    Fenced,
    /// Storage is full. Nothing was written.
    #[error("full")]
    Full,
    /// The store is unreachable. Nothing was written.
    #[error("unavailable")]
    Unavailable,
    /// The commit may or may not have succeeded. Call [`crate::Store::resolve`] to find out.
    #[error("outcome unknown")]
    Unknown,
}
