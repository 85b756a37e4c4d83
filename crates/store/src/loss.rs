//! Acknowledged writes that a store found it cannot apply, counted for monitoring.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// The kind of a [`Loss`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum LossKind {
    /// Commits that were missing when the environment opened, as after damage to a log.
    CommitsLost,
    /// External commands that could not be decoded. The store keeps them, and no read returns them.
    CommandsSetAside,
}

impl LossKind {
    /// Returns its name in the API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::CommitsLost => "commits_lost",
            Self::CommandsSetAside => "commands_set_aside",
        }
    }
}

/// The losses of one kind that this process has found in an environment.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Loss {
    /// The environment's name.
    pub environment: String,
    /// What was lost.
    pub kind: LossKind,
    /// The number of commits or commands.
    pub count: u64,
}

/// A store's running totals of [`Loss`]es.
#[derive(Debug, Default)]
pub struct Losses(Mutex<BTreeMap<(String, LossKind), u64>>);

impl Losses {
    /// Adds to a total.
    pub fn add(&self, environment: &str, kind: LossKind, count: u64) {
        let mut totals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *totals.entry((environment.to_owned(), kind)).or_default() += count;
    }

    /// Returns the totals, ordered by environment.
    #[must_use]
    pub fn list(&self) -> Vec<Loss> {
        let totals = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        totals.into_iter().map(|((environment, kind), count)| Loss { environment, kind, count }).collect()
    }
}
