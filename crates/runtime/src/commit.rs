//! Commits a change set and resolves an unknown outcome.

use millpond_rules::{ChangeSet, planted};
use millpond_store::{Resolution, Store, StoreError, StoreErrorKind};

/// A failed commit. The environment must be reopened.
#[derive(Debug)]
pub struct CommitFailure {
    /// Whether the commit may have succeeded despite the error.
    pub unknown: bool,
    /// The store's error.
    pub error: StoreError,
}

/// Commits `changes`. If the outcome is unknown, resolves it with [`Store::resolve`].
///
/// # Errors
/// Fails if the commit did not succeed or is still in doubt.
pub fn commit(store: &mut dyn Store, changes: &ChangeSet) -> Result<(), CommitFailure> {
    let error = match store.commit(changes) {
        Ok(()) => return Ok(()),
        Err(error) => error,
    };
    if error.kind != StoreErrorKind::Unknown {
        return Err(CommitFailure { unknown: false, error });
    }
    match store.resolve(changes.commit) {
        Ok(Resolution::Happened) => {
            tracing::warn!(target: crate::LOG_TARGET, error = %error.detail(), "a commit succeeded despite an error");
            Ok(())
        }
        Ok(Resolution::Lost) => Err(CommitFailure { unknown: false, error }),
        Err(_) if planted!(UnknownTakenForDone) => Ok(()),
        Err(unresolved) => {
            tracing::warn!(target: crate::LOG_TARGET, error = %unresolved.detail(), "cannot find out whether a commit succeeded");
            Err(CommitFailure { unknown: true, error })
        }
    }
}
