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
mod former_jobs;
mod import;
mod row;

pub use check::{Damage, check};
pub use error::MoveError;
pub use export::{Origin, export};
pub use import::import;

use millpond_store::RowCounts;

/// The summary of an export or import.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Moved {
    /// The environment's name at the destination.
    pub environment: String,
    /// The number of rows of each kind.
    pub counts: RowCounts,
    /// The number of lines in the file.
    pub lines: u64,
    /// The SHA-256 of all lines except the last, which contains it.
    pub sha256: String,
    /// The acknowledged commits that an export's source is known to lack.
    pub loss: Option<String>,
}

/// The progress of an export or import.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MoveProgress {
    /// The number of rows written or read so far.
    pub rows: u64,
    /// The total number of rows.
    pub rows_total: u64,
}
