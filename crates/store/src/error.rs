//! Storage errors, classified by how the caller can recover.

use std::error::Error;
use std::{fmt, iter};

/// A storage error. Each backend converts its driver's errors to this type.
#[derive(Debug)]
pub struct StoreError {
    /// The category, which determines how to recover.
    pub kind: StoreErrorKind,
    /// The operation that failed.
    pub context: String,
    /// The driver's error, or a wrapper that adds a [`StoreCause`]. [`Error::source`] returns only the driver's error.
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

    /// Records the cause without changing the error's text. Call it after [`StoreError::with_source`].
    #[must_use]
    pub fn with_cause(mut self, cause: StoreCause) -> Self {
        let source = self.source.take();
        self.with_source(Caused { cause, source })
    }

    /// Returns the cause, if it is one that has its own remedy.
    #[must_use]
    pub fn known_cause(&self) -> Option<StoreCause> {
        Some(self.source.as_deref()?.downcast_ref::<Caused>()?.cause)
    }

    /// Formats the context and the sources for a user. The kind is omitted, because it is useful only to programs.
    #[must_use]
    pub fn detail(&self) -> String {
        let sources = iter::successors(Error::source(self), |&error| error.source());
        iter::once(self.context.clone())
            .chain(sources.map(ToString::to_string))
            .collect::<Vec<_>>()
            .join(": ")
    }
}

impl fmt::Display for StoreError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.context, self.kind)
    }
}

impl Error for StoreError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        let source = self.source.as_deref()?;
        let source = match source.downcast_ref::<Caused>() {
            Some(caused) => caused.source.as_deref()?,
            None => source,
        };
        Some(source)
    }
}

/// A cause of a [`StoreError`] that has its own remedy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreCause {
    /// The backup's directory exists.
    #[error("backup exists")]
    BackupExists,
    /// Another backup is writing to the same directory, or one was killed.
    #[error("backup unfinished")]
    BackupUnfinished,
    /// The clock has jumped since the last commit, and a reference clock contradicts that.
    #[error("clocks disagree")]
    ClocksDisagree,
    /// Another process serves the data directory or schema.
    #[error("in use")]
    InUse,
    /// An open transaction held a lock for too long.
    #[error("lock timeout")]
    LockTimeout,
    /// A newer version of Millpond wrote the data.
    #[error("newer version")]
    NewerVersion,
    /// An older version of Millpond wrote the data, and no server has migrated it.
    #[error("older version")]
    OlderVersion,
    /// Commands from SQL are waiting for a server to apply them.
    #[error("pending commands")]
    PendingCommands,
    /// The database accepts a connection but serves no further one, as behind a pooler whose pool is used up.
    #[error("pool exhausted")]
    PoolExhausted,
    /// The database, or the role, is at its connection limit.
    #[error("too many connections")]
    TooManyConnections,
    /// A pooler shares the database's connections between transactions.
    #[error("transaction pooler")]
    TransactionPooler,
    /// The database does not respond, or is starting or shutting down.
    #[error("unreachable")]
    Unreachable,
}

/// A cause with the driver's error. It is kept in [`StoreError::source`], because a released struct cannot gain a
/// field.
#[derive(Debug)]
struct Caused {
    cause: StoreCause,
    source: Option<Box<dyn Error + Send + Sync>>,
}

impl fmt::Display for Caused {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            Some(source) => fmt::Display::fmt(source, formatter),
            None => fmt::Display::fmt(&self.cause, formatter),
        }
    }
}

impl Error for Caused {}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_changes_neither_the_text_nor_the_sources() {
        let plain = || StoreError::new(StoreErrorKind::Unavailable, "reading");
        assert_eq!(plain().with_source("timeout").known_cause(), None);
        for (error, detail) in [(plain(), "reading"), (plain().with_source("timeout"), "reading: timeout")] {
            let error = error.with_cause(StoreCause::LockTimeout);
            assert_eq!(error.known_cause(), Some(StoreCause::LockTimeout));
            assert_eq!(error.to_string(), "reading: unavailable");
            assert_eq!(error.detail(), detail);
        }
    }
}
