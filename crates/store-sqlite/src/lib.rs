//! The SQLite store: one database file per environment, in a data directory owned by one process.
//!
//! | Path in the data directory | Purpose |
//! | --- | --- |
//! | `format` | Identifies the directory and its layout (`directory.rs`) |
//! | `lock` | Locked by the process that serves the directory |
//! | `catalogue.sqlite` | Environment names, their files and their next due times |
//! | `environments/<random>.sqlite` | One environment's rows (`schema.rs`) |
//! | `lineage/<random>` | Distinguishes a restart from a restore (`lineage.rs`) |
//! | `reserve` | Space that is released when the disk fills up (`space.rs`) |
//! | `backups/` | The server's default backup directory (`backup.rs`) |
//!
//! Each [`ChangeSet`](millpond_rules::ChangeSet) is one transaction, in WAL mode with `synchronous=FULL`,
//! whose first statement advances the fence. Readers have their own connections, and checkpoints run on a
//! background thread.
//!
//! Invariant: a commit returns `Ok` only after SQLite has flushed it (tested in `tests/power_cut.rs`).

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
mod trigger;
mod usage;
mod write;

pub use backup::UNFINISHED;
pub use directory::has_catalogue;
pub use factory::SqliteFactory;
pub use restore::SqliteBackup;
pub use settings::{SqliteSettings, Synchronous};
pub use snapshot::SqliteSnapshots;
