//! The SQLite store: one database file per environment, in a data directory owned by one process.
//!
//! | Path in the data directory | Purpose |
//! | --- | --- |
//! | `format` | Identifies the directory and its layout (`directory.rs`) |
//! | `lock` | Locked by the process that serves the directory |
//! | `catalogue.sqlite` | Environment names, their files and their next due times |
//! | `environments/<random>.sqlite` | One environment's rows (`schema.rs`) |
//! | `environments/<random>.sqlite-redo` | Its latest commits, while it is open or after a crash (`redo.rs`) |
//! | `lineage/<random>` | Distinguishes a restart from a restore (`lineage.rs`) |
//! | `reserve` | Space that is released when the disk fills up (`space.rs`) |
//! | `backups/` | The server's default backup directory (`backup.rs`) |
//!
//! Each [`ChangeSet`](millpond_rules::ChangeSet) starts by advancing the fence. Many share one transaction
//! (`writer.rs`), in WAL mode with `synchronous=FULL`. Checkpoints run on a background thread.
//!
//! Invariant: a commit returns `Ok` only after the redo log or SQLite has flushed it (tested in `tests/power_cut.rs`).

#![warn(missing_docs)]
#![cfg_attr(not(test), warn(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing))]

mod backfill;
mod backup;
mod catalogue;
mod checkpoint;
mod chunk;
mod connection;
mod copying;
mod directory;
mod error;
mod factory;
mod job_scans;
mod lineage;
mod migrate;
#[cfg(feature = "power-cut")]
pub mod power_cut;
mod reader;
mod record;
mod recovery;
mod redo;
mod restore;
mod revocations;
mod row;
mod scan;
mod schema;
mod segment;
mod settings;
mod shrink;
mod snapshot;
mod space;
mod store;
mod takeover;
mod temporary;
mod trigger;
mod usage;
mod write;
mod writer;

pub use backup::UNFINISHED;
pub use directory::{foreign_entry, has_catalogue, has_current_layout};
pub use factory::SqliteFactory;
pub use restore::SqliteBackup;
pub use settings::{SqliteSettings, Synchronous};
pub use snapshot::SqliteSnapshots;

/// Returns whether a test has planted this `power_cut::Bug`.
macro_rules! planted {
    ($bug:ident) => {{
        #[cfg(feature = "power-cut")]
        let is_planted = $crate::power_cut::planted() == Some($crate::power_cut::Bug::$bug);
        #[cfg(not(feature = "power-cut"))]
        let is_planted = false;
        is_planted
    }};
}
pub(crate) use planted;
