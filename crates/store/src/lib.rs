//! The engine's storage interface: the [`Store`] trait, its errors and an in-memory implementation.
//!
//! A store knows no queue rules. It keeps typed rows ([`millpond_rules::row`]), writes each [`ChangeSet`]
//! atomically, and reads by key or in index order. Every backend must pass `millpond-store-conformance`.
//!
//! # Contract
//!
//! - **Single writer.** A [`Store`] is the write handle for one environment. Opening the environment again
//!   fences it: its commits then return `Fenced`.
//! - **Atomic and durable.** A commit that returns `Ok` survives power loss. One that returns any error
//!   except `Unknown` has no effect.
//! - **Ordered commits.** Commit n must follow n − 1; any other number returns `Fenced`. This stops an owner
//!   from building on a commit that failed or was lost in a failover.
//! - **Snapshot reads.** A result's `snapshot` is the last commit it reflects, in full and with nothing
//!   later. A read sees every commit that finished before it began. Rows and pages may also reflect the
//!   commit in flight, even if that then fails.
//! - **Changes must match the stored rows.** An inserted delivery or chunk must be new, and an updated or
//!   deleted one must exist. Otherwise the commit returns `Corrupt`. Queues, counters, idempotency records,
//!   uploads, segments, runs, triggers, records and the secret are upserted, and deleting a missing one is a
//!   no-op.
//! - **Order within a commit.** Logs are cleared before segments are deleted. Segments, runs, triggers and
//!   records are deleted before any are written. Deleting a queue deletes its counters, segments and runs, including
//!   those written by the same commit.
//! - **Copies are ordinary messages.** A copy takes the content and chunks that its source had when the
//!   commit began, even if the commit deletes the source. The commit returns `Corrupt` if any part of the
//!   source is missing or any part of the copy already exists.
//! - **Progress rows are ordinary deliveries.** They appear in every index and can also be read by cursor and
//!   message. They have no message row, so deleting one deletes no message.
//! - **Jobs are indexed by their deliveries.** Each is under its [`job_keys`](millpond_rules::queue::DeliveryRow::job_keys).
//!   An update can give a plain message a job, but never removes a job or changes its ID, queue or order.
//! - **Chunks are independent rows.** Deleting a delivery deletes its message but not the message's chunks.
//! - **External commands are consumed once.** Consuming one that is uncommitted or already consumed returns
//!   `Corrupt`. Until consumed, a command is visible to every read by any owner.
//! - **Claims are exclusive.** The first to insert a lease's key, the owner or an application transaction, holds
//!   the claim. An open transaction holds it until it ends, and readers do not wait for it. A deleted claim
//!   may be retained, and must be while any open transaction could still see the lease as held. A claim
//!   that the owner releases is free as soon as that commit is durable.
//! - **Damaged content is never returned.** A store on disk keeps a [`checksum`] with each message and chunk, and
//!   with the job entries that hold an application's values.
//! - **Bytes round-trip exactly**, including those of names and keys.

#![warn(missing_docs)]
#![cfg_attr(not(test), warn(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing))]

mod access_key;
mod backup;
pub mod blocking;
pub mod checksum;
mod error;
mod loss;
mod memory;
mod outage;
pub mod persisted;
mod servers;
mod snapshot;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millpond_rules::id::{CommitSequence, Sequence};
use millpond_rules::queue::{CountersRow, MessageContent, QueueRow};
use millpond_rules::record::Record;
use millpond_rules::row::EnvironmentRow;
use millpond_rules::topic::{RunRow, SecretRow, SegmentRow, TriggerRow};
use millpond_rules::{ChangeSet, External, LowWater, Page, RowKey, Rows, Scan};

pub use access_key::AccessKey;
pub use backup::{BackedUp, Backup, CopyProgress};
pub use error::{StoreCause, StoreError, StoreErrorKind};
pub use loss::{Loss, LossKind, Losses};
pub use memory::{AppTransactionError, MemoryAppTransaction, MemoryDisk, MemoryDump, MemoryStore};
pub use outage::Outage;
pub use servers::{Owner, ServerEntry, Servers, Standing};
pub use snapshot::{PAGE_BYTES, PAGE_ROWS, RowCounts, RowKind, Snapshot, SnapshotHead, Snapshots, StoredRow};

/// The file that macOS's Finder adds to each directory that it shows. It never counts as a directory's content.
pub const FINDER_FILE: &str = ".DS_Store";

/// The state loaded when an environment is opened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Opened {
    /// The last commit.
    pub commit: CommitSequence,
    /// The environment's row; `Default` if there was none.
    pub environment: EnvironmentRow,
    /// All queues with their counters, including deleted queues that have not been swept yet.
    pub queues: Vec<(QueueRow, CountersRow)>,
    /// The segments of all logs, ordered by key.
    pub segments: Vec<SegmentRow>,
    /// The runs of all cursors, ordered by key.
    pub runs: Vec<RunRow>,
    /// All triggers, ordered by ID.
    pub triggers: Vec<TriggerRow>,
    /// The push signing secret; `Default` if it was never set.
    pub secret: SecretRow,
    /// The low-water marks of the environment and its queues, sorted by index. Empty if the store keeps none.
    pub low_water: Vec<LowWater>,
    /// Whether this is the same data that the last owner left.
    pub lineage: Lineage,
}

/// Whether an open is a restart or a restore. Leases survive a restart, because their workers may still be
/// running. In a restored copy they are out of date and must be voided.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lineage {
    /// The environment is new.
    New,
    /// The data is as the last owner left it. Existing leases stay valid.
    Restarted,
    /// The data is an older copy or comes from another location, so its leases are void. The transaction that
    /// adopts it sets [`EnvironmentRow::leases_void_below`] to the highest value.
    Restored,
}

/// The resolved outcome of an in-doubt commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resolution {
    /// The commit succeeded.
    Happened,
    /// The commit did not succeed and no longer can.
    Lost,
}

/// A store's disk usage.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StoreStats {
    /// The environment's size in bytes.
    pub used_bytes: u64,
    /// Whether to reject sends because free space is low or the reserve has been released.
    pub space_low: bool,
}

/// What has long kept a database from removing the dead rows of a store's tables.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VacuumBlocker {
    /// `session`, `prepared_transaction` or `replication_slot`.
    pub kind: String,
    /// The ID of its process in the database.
    pub pid: Option<i32>,
    /// Its database role.
    pub role: Option<String>,
    /// A session's application name, a prepared transaction's identifier or a slot's name.
    pub name: Option<String>,
    /// Its age or, if the database hides that, the time since it was first seen.
    pub age: Duration,
}

/// A page of pending external commands.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ExternalPage {
    /// The last commit that the read reflects.
    pub snapshot: CommitSequence,
    /// The oldest pending commands, in order.
    pub commands: Vec<External>,
    /// Whether more commands follow.
    pub more: bool,
    /// Whether applications can write to the intake. If so, read-your-writes consistency requires reading it
    /// again for later requests.
    pub is_shared: bool,
}

/// A callback that receives the name of an environment with pending external commands. It may be called from
/// any thread, spuriously, and during a store operation, so it must never block on the store.
pub type Wake = Arc<dyn Fn(&str) + Send + Sync>;

/// The exclusive write handle for one environment.
pub trait Store: Send {
    /// Writes `changes` atomically and durably.
    ///
    /// # Errors
    /// After `Fenced`, `Conflict`, `Unavailable`, `Full`, `Corrupt` or `Closed`, nothing was written. After
    /// `Unknown`, call [`Store::resolve`].
    fn commit(&mut self, changes: &ChangeSet) -> Result<(), StoreError>;

    /// Returns how long the last successful commit waited for its flush, as opposed to using CPU time, or
    /// `None` if the store cannot measure it.
    fn last_flush(&self) -> Option<Duration> {
        None
    }

    /// Resolves a commit that returned `Unknown` by claiming its number: either it has succeeded or it no
    /// longer can. After `Lost`, the owner must reopen the environment.
    ///
    /// # Errors
    /// As [`Store::commit`]; the outcome stays unknown.
    fn resolve(&mut self, commit: CommitSequence) -> Result<Resolution, StoreError>;

    /// Returns a reader that another thread can use concurrently with commits. It may outlive the store, and
    /// then keeps reading committed data.
    ///
    /// # Errors
    /// `Unavailable`, `Corrupt`, `Closed`.
    fn reader(&mut self) -> Result<Box<dyn StoreReader>, StoreError>;

    /// Returns all records except job entries, ordered by key, or `None` if the store does not support records. The owner calls this
    /// before its first commit.
    ///
    /// # Errors
    /// `Unavailable`, `Corrupt`, `Closed`.
    fn records(&mut self) -> Result<Option<Vec<Record>>, StoreError> {
        Ok(None)
    }

    /// Returns the greatest key of a send to a stored queue that starts with
    /// [`RETRY_KEY_PREFIX`](millpond_rules::limits::RETRY_KEY_PREFIX), in byte order, or a bound above it. It is empty if
    /// there is no such key, and `None` if the store cannot tell. The owner calls this before its first commit.
    ///
    /// # Errors
    /// `Unavailable`, `Corrupt`, `Closed`.
    fn last_retry_key(&mut self) -> Result<Option<String>, StoreError> {
        Ok(None)
    }

    /// Returns the store's disk usage. The owner calls this about once a second, so a store also does its maintenance here.
    ///
    /// # Errors
    /// `Unavailable`, `Closed`.
    fn stats(&mut self) -> Result<StoreStats, StoreError>;

    /// Returns whether the last [`Store::stats`] found so little space that the rest is needed for deletions.
    fn is_space_exhausted(&self) -> bool {
        false
    }

    /// Starts an online copy into a new file, cancelling any copy in progress. Advance it with
    /// [`Store::copy_on`]. The result is consistent as of the last step.
    ///
    /// # Errors
    /// `Unavailable` (also if the store does not support copies), `Full`, `Corrupt`, `Closed`.
    fn begin_copy(&mut self, _to: &Path) -> Result<(), StoreError> {
        Err(unsupported("backups"))
    }

    /// Copies the given number of pages. Call it between commits.
    ///
    /// # Errors
    /// As [`Store::begin_copy`], or if no copy is in progress. An error cancels the copy.
    fn copy_on(&mut self, _pages: u32) -> Result<CopyProgress, StoreError> {
        Err(unsupported("backups"))
    }

    /// Cancels the copy in progress, if any.
    fn end_copy(&mut self) {
        // By default, no copy can be in progress.
    }

    /// Closes the store cleanly. Dropping it instead is equivalent to a crash and loses no data.
    ///
    /// # Errors
    /// Any kind. The store is closed regardless.
    fn close(self: Box<Self>) -> Result<(), StoreError>;
}

/// A read handle for one environment. No snapshot outlives a method call.
pub trait StoreReader: Send {
    /// Reads deliveries, progress rows, idempotency records and ranges of job entries from one snapshot, each kind in
    /// request order.
    ///
    /// Claims are requested the same way but are outside the snapshot. A free claim is acquired for the owner
    /// if its lease is held as of the last commit. The read does not wait for a claim held by an open
    /// transaction.
    ///
    /// # Errors
    /// `Unavailable`, `Corrupt`, `Closed`.
    fn read(&mut self, keys: &[RowKey]) -> Result<Rows, StoreError>;

    /// Reads message contents in request order, with `None` for a missing message. Inline and single-chunk
    /// payloads are returned in full; for larger ones only the length is returned. A damaged message is returned as
    /// [`checksum::damaged_content`].
    ///
    /// # Errors
    /// `Unavailable`, `Corrupt`, `Closed`.
    fn contents(&mut self, messages: &[Sequence]) -> Result<Vec<Option<Arc<MessageContent>>>, StoreError>;

    /// Reads one chunk; `None` if there is none. A damaged chunk returns `Corrupt`.
    ///
    /// # Errors
    /// `Unavailable`, `Corrupt`, `Closed`.
    fn chunk(&mut self, message: Sequence, number: u32) -> Result<Option<Vec<u8>>, StoreError>;

    /// Reads the first `limit` pending external commands, plus the rest of their transactions up to
    /// [`EXTERNAL_REST_COMMANDS`] and [`EXTERNAL_REST_BYTES`].
    ///
    /// A transaction that committed before another began comes first. Each transaction's commands are
    /// contiguous and in order.
    ///
    /// # Errors
    /// `Unavailable`, `Corrupt`, `Closed`.
    fn external(&mut self, limit: usize) -> Result<ExternalPage, StoreError> {
        let _ = limit;
        Ok(ExternalPage::default())
    }

    /// Reads one page of an ordered scan. `end` is set if and only if no rows follow the page.
    ///
    /// # Errors
    /// `Unavailable`, `Corrupt`, `Closed`.
    fn scan(&mut self, scan: &Scan) -> Result<Page, StoreError>;
}

/// The maximum number of commands added to a page to complete a transaction. Larger transactions may be
/// split.
pub const EXTERNAL_REST_COMMANDS: usize = 4_096;
/// The equivalent of [`EXTERNAL_REST_COMMANDS`] for payload bytes.
pub const EXTERNAL_REST_BYTES: usize = 32 << 20;

/// A storage backend. It opens environments and records when closed ones have work due.
pub trait StoreFactory: Send + Sync {
    /// Takes ownership of an environment and fences its previous owner. A missing environment is created;
    /// check [`StoreFactory::has_environment`] first to avoid that. A store that several servers share
    /// returns an error instead, since another server may have deleted it.
    ///
    /// The environment is marked as due immediately until the next [`StoreFactory::set_next_due`], so that it
    /// is reopened promptly if this owner crashes.
    ///
    /// # Errors
    /// `Unavailable`, `Full`, `Corrupt`.
    fn open(&self, environment: &str) -> Result<(Box<dyn Store>, Opened), StoreError>;

    /// Creates an environment without opening it. Returns `false` if it already exists.
    ///
    /// # Errors
    /// `Unavailable`, `Full`.
    fn create_environment(&self, environment: &str) -> Result<bool, StoreError>;

    /// Returns whether an environment exists.
    ///
    /// # Errors
    /// `Unavailable`.
    fn has_environment(&self, environment: &str) -> Result<bool, StoreError>;

    /// Returns the names of all environments, sorted.
    ///
    /// # Errors
    /// `Unavailable`, also if the backend does not support this.
    fn environment_names(&self) -> Result<Vec<String>, StoreError> {
        Err(unsupported("listing environments"))
    }

    /// Deletes an environment and all its rows atomically; their space may be reclaimed later. The environment must
    /// not be open. Returns `false` if it does not exist.
    ///
    /// # Errors
    /// `Unavailable`, also if the backend does not support this; `Full`.
    fn delete_environment(&self, _environment: &str) -> Result<bool, StoreError> {
        Err(unsupported("deleting environments"))
    }

    /// Returns all access keys, including revoked ones, ordered by ID.
    ///
    /// # Errors
    /// `Unavailable`, `Corrupt`.
    fn access_keys(&self) -> Result<Vec<AccessKey>, StoreError> {
        Ok(Vec::new())
    }

    /// Durably stores an access key, replacing any with the same ID.
    ///
    /// # Errors
    /// `Unavailable`, also if the backend does not support this; `Full`.
    fn put_access_key(&self, _key: &AccessKey) -> Result<(), StoreError> {
        Err(unsupported("access keys"))
    }

    /// Records when a closed environment must be reopened, in Unix milliseconds; `None` means never. The
    /// owner calls this last, just before or after closing.
    ///
    /// # Errors
    /// `Unavailable` (also if the environment does not exist), `Full`.
    fn set_next_due(&self, environment: &str, next_due: Option<i64>) -> Result<(), StoreError>;

    /// Returns the number of this process's current acquisition of the ownership lease, or `None` if the
    /// lease is lost or was not renewed in time.
    ///
    /// State read under an earlier acquisition must not be served: another server may have changed it since.
    fn hold(&self) -> Option<u64> {
        Some(0)
    }

    /// Returns whether this process may open the environment, from memory. It is `false` only where several servers
    /// divide a store's environments among them.
    fn owns(&self, _environment: &str) -> bool {
        true
    }

    /// Registers `wake`, replacing any earlier callback. It is called for each environment, open or closed,
    /// that has pending external commands: immediately for existing ones, and after each commit that adds
    /// more. It is also called for an open environment that this process no longer [owns](StoreFactory::owns).
    fn watch(&self, wake: Wake) {
        drop(wake);
    }

    /// Returns up to `limit` environments that are due at or before `now` (Unix milliseconds), are owned
    /// by this process and are not open in this factory, earliest first.
    ///
    /// # Errors
    /// `Unavailable`.
    fn due_environments(&self, now: i64, limit: usize) -> Result<Vec<String>, StoreError>;

    /// Returns the ID by which SQL clients distinguish the store's database from a copy, from memory.
    fn database_id(&self) -> Option<String> {
        None
    }

    /// Returns what blocked vacuum at the last check, from memory.
    fn vacuum_blocker(&self) -> Option<VacuumBlocker> {
        None
    }

    /// Returns whether [`StoreFactory::open`] is migrating the environment now, which can take long. It never blocks.
    fn is_migrating(&self, _environment: &str) -> bool {
        false
    }

    /// Returns the losses that this factory has found since it was opened. It never blocks.
    fn losses(&self) -> Vec<Loss> {
        Vec::new()
    }

    /// Starts a backup in a directory that must not exist yet.
    ///
    /// # Errors
    /// `Unavailable` (also if the backend does not support backups), `Full`.
    fn begin_backup(&self, _to: &Path) -> Result<Box<dyn Backup>, StoreError> {
        Err(unsupported("backups"))
    }
}

fn unsupported(what: &str) -> StoreError {
    StoreError::new(StoreErrorKind::Unavailable, format!("this store does not support {what}"))
}
