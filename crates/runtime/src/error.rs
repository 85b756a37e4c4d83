//! Errors that prevent a command from returning an outcome.

/// The error for a command that has no outcome. The command had no effect, except possibly with
/// [`EngineError::Unknown`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum EngineError {
    /// The environment's stored data is unusable. The engine periodically tries to reopen it.
    #[error("the stored data is unusable: {0}")]
    Corrupt(String),
    /// There is no such environment.
    #[error("environment {0} does not exist")]
    EnvironmentNotFound(String),
    /// The store is out of space.
    #[error("the store is full")]
    Full,
    /// The environment has too much pending work. Retry later.
    #[error("too many pending {what} (limit {limit})")]
    Overloaded {
        /// The limit that was reached: `commands` or `bytes`.
        what: &'static str,
        /// The value of that limit.
        limit: usize,
    },
    /// The engine is shutting down.
    #[error("shutting down")]
    ShuttingDown,
    /// The store is unreachable. The engine keeps trying to reconnect.
    #[error("the store is unavailable: {0}")]
    Unavailable(String),
    /// The command may or may not have been applied.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}
