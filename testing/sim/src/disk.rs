//! The storage that survives a simulated crash: the memory disk, or SQLite on a disk that loses unflushed writes.

#[cfg(feature = "power-cut")]
mod power_cut;

use std::collections::BTreeSet;

use millpond_rules::queue::Role;
use millpond_store::{
    MemoryAppTransaction, MemoryDisk, MemoryDump, Opened, Store, StoreError, StoreFactory, Wake,
};

use crate::auditor::{Breach, Verdict};
use crate::opening::ENVIRONMENT;

#[cfg(feature = "power-cut")]
pub(crate) use power_cut::PowerCutDisk;

/// The maximum number of attempts to open an environment while writes or flushes fail.
const OPEN_ATTEMPTS_MAX: usize = 5;

/// The disk of one run. It has its own random stream.
pub(crate) trait Disk {
    /// Opens the environment, as its new owner.
    fn open(&self) -> Result<(Box<dyn Store>, Opened), StoreError>;

    /// Returns all stored data, bypassing the store's read path.
    fn dump(&self) -> Result<MemoryDump, Breach>;

    /// Takes a backup.
    fn back_up(&mut self);

    /// Restores the backup with this index, and discards later ones.
    fn restore(&mut self, copy: usize) -> Verdict;

    /// Begins an application transaction. Returns `None` if the store does not accept commands from SQL.
    fn begin_transaction(&self) -> Option<MemoryAppTransaction> {
        None
    }

    /// Registers the callback for committed application transactions.
    fn watch(&self, _wake: Wake) {}

    /// Returns whether a crash is a power cut, which can lose unflushed writes.
    fn loses_power(&self) -> bool {
        false
    }

    /// Simulates a crash. Unflushed writes are kept, lost or torn.
    fn crash(&mut self) -> Verdict {
        Ok(())
    }

    /// Schedules a power cut during a later write or flush. Returns `false` if the disk cannot, or chooses an
    /// immediate cut.
    fn arm(&mut self) -> bool {
        false
    }

    /// Returns whether a power cut is scheduled or has happened.
    fn is_armed(&self) -> bool {
        false
    }

    /// Returns whether the power has been cut.
    fn has_failed(&self) -> bool {
        false
    }

    /// Sometimes makes later writes or flushes fail, and returns whether it did.
    fn schedule_errors(&mut self) -> bool {
        false
    }

    /// Returns whether I/O errors are pending.
    fn has_pending_errors(&self) -> bool {
        false
    }

    /// Cancels pending I/O errors.
    fn heal(&mut self) {}
}

/// Calls `open`, and retries after an injected error as the engine's driver does. Any other error is returned.
pub(crate) fn retry_open<T>(disk: &dyn Disk, open: impl Fn() -> Result<T, Breach>) -> Result<T, Breach> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let may_fail = disk.has_pending_errors() && attempts < OPEN_ATTEMPTS_MAX;
        match open() {
            Err(_) if may_fail && !disk.has_failed() => {}
            other => return other,
        }
    }
}

/// Marks rows whose parent is deleted or missing as deleted. The store does not flag them itself.
pub(crate) fn mark_orphans(dump: &mut MemoryDump) {
    let mut alive = BTreeSet::new();
    // Rows are ordered by number, so a parent precedes its children.
    for row in &mut dump.queues {
        row.deleted |= match row.role {
            Role::Queue | Role::Topic => false,
            Role::Partition { topic } | Role::Group { topic } => !alive.contains(&topic),
            Role::Cursor { group, log, .. } => !alive.contains(&group) || !alive.contains(&log),
        };
        if !row.deleted {
            alive.insert(row.number);
        }
    }
}

/// The memory store's disk. It loses no commit, and backups are cheap.
#[derive(Default)]
pub(crate) struct PlainDisk {
    disk: MemoryDisk,
    copies: Vec<MemoryDisk>,
}

impl Disk for PlainDisk {
    fn open(&self) -> Result<(Box<dyn Store>, Opened), StoreError> {
        self.disk.open(ENVIRONMENT)
    }

    fn dump(&self) -> Result<MemoryDump, Breach> {
        Ok(self.disk.dump(ENVIRONMENT))
    }

    fn back_up(&mut self) {
        self.copies.push(self.disk.copy());
    }

    fn restore(&mut self, copy: usize) -> Verdict {
        self.copies.truncate(copy + 1);
        if let Some(copy) = self.copies.last() {
            self.disk.restore(copy);
        }
        Ok(())
    }

    fn begin_transaction(&self) -> Option<MemoryAppTransaction> {
        Some(self.disk.app_transaction(ENVIRONMENT))
    }

    fn watch(&self, wake: Wake) {
        self.disk.watch(wake);
    }
}
