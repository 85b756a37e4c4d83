//! Export and import of environments between any two stores, as JSON Lines (`docs/operations/backups.md`).
//!
//! [`export`] writes out a [`Snapshot`](millpond_store::Snapshot). [`import`] loads it into an empty
//! environment of a [`StoreFactory`](millpond_store::StoreFactory). Both keep one page in memory at a time.
//! [`check`] verifies a snapshot.
//!
//! Invariant: only pages with a valid checksum are committed, and a partly imported environment is never
//! served.

#![warn(missing_docs)]
#![cfg_attr(not(test), warn(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing))]

mod check;
mod error;
mod export;
mod format;
mod import;
mod row;

pub use check::{Damage, check};
pub use error::MoveError;
pub use export::{Origin, export};
pub use import::import;

use millpond_store::RowCounts;

/// What was moved.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Moved {
    /// The environment, by the name that it has where it was moved to.
    pub environment: String,
    /// Rows of each kind.
    pub counts: RowCounts,
    /// Lines of the file.
    pub lines: u64,
    /// SHA-256 of all lines but the last, which states it.
    pub sha256: String,
}

/// How far a move is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MoveProgress {
    /// Rows that were written or read.
    pub rows: u64,
    /// Rows that there are.
    pub rows_total: u64,
}
