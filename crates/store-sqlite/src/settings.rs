//! Settings of the SQLite store. The defaults suit a server; tests use smaller values.

/// Settings of a [`crate::SqliteFactory`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SqliteSettings {
    /// Treats this start as a restart, not a restore, so existing leases stay valid. Use it after moving a
    /// data directory. Default: `false`.
    pub assume_restart: bool,
    /// The page cache size of the first environment opened, in KiB. Each reader gets half as much, and the redo log holds
    /// a quarter. Default: 8,192.
    pub cache_first_kib: u32,
    /// The page cache size of every other environment, in KiB, with the same shares. Default: 1,024.
    pub cache_other_kib: u32,
    /// The amount of uncheckpointed WAL that starts a background checkpoint. Default: 16 MiB.
    pub checkpoint_wake_bytes: u64,
    /// The WAL size at which the writer completes the checkpoint itself so the WAL can reset. Default: 64
    /// MiB.
    pub checkpoint_inline_bytes: u64,
    /// The size of the reserve file, released when the disk fills up so that acks can continue. 0 disables
    /// it. Default: 32 MiB.
    pub reserve_bytes: u64,
    /// The free space below which sends are rejected. Below half of it, so is everything else that
    /// adds data. Default: 64 MiB.
    pub space_low_bytes: u64,
    /// The free space below which sends are rejected, in thousandths of the file system. Default: 10.
    pub space_low_permille: u32,
    /// Whether commits are flushed. Change it only to check that a test detects data loss. Default:
    /// [`Synchronous::Full`].
    pub synchronous: Synchronous,
}

/// Whether commits are flushed before they are acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Synchronous {
    /// Each commit is flushed.
    Full,
    /// Nothing is flushed. A power failure can lose acknowledged commits.
    Off,
}

impl Default for SqliteSettings {
    fn default() -> Self {
        Self {
            assume_restart: false,
            cache_first_kib: 8 << 10,
            cache_other_kib: 1 << 10,
            checkpoint_wake_bytes: 16 << 20,
            checkpoint_inline_bytes: 64 << 20,
            reserve_bytes: 32 << 20,
            space_low_bytes: 64 << 20,
            space_low_permille: 10,
            synchronous: Synchronous::Full,
        }
    }
}
