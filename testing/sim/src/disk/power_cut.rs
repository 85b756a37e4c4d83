//! The real SQLite store on a simulated disk that loses power, which exposes missing flushes.
//!
//! Every crash is a power cut, either immediate or during a later write or flush. Single writes and flushes
//! also fail, in commits and in the checkpoints that commits overtake.
//!
//! The lineage ID is random and must not appear in a trace.

use millpond_store::{MemoryDump, Opened, Store, StoreError, StoreErrorKind, StoreFactory};
use millpond_store_sqlite::power_cut::{Backup, Disk as Medium, Fault, Files, Operation};
use millpond_store_sqlite::{SqliteFactory, SqliteSettings, Synchronous};

use super::Disk;
use crate::auditor::{Breach, Verdict};
use crate::opening::ENVIRONMENT;
use crate::random::Random;

/// The maximum number of writes and flushes before a scheduled cut: a few commits.
const OPERATIONS_AHEAD: u64 = 150;
/// The probability per step that I/O errors are scheduled.
const IO_FAULT_PERMILLE: u64 = 12;
/// Checkpoint thresholds, from after every commit to never.
const CHECKPOINT_BYTES: [u64; 4] = [0, 20_000, 200_000, u64::MAX / 2];
/// Page cache sizes. They set the capacity of the redo log, from none to hundreds of commits.
const CACHE_KIB: [u32; 4] = [0, 16, 128, 1_024];

/// SQLite on a simulated disk.
pub(crate) struct PowerCutDisk {
    medium: Medium,
    settings: SqliteSettings,
    factory: SqliteFactory,
    random: Random,
    is_armed: bool,
    copies: Vec<Backup>,
}

impl PowerCutDisk {
    /// Creates an empty disk whose faults derive from the seed.
    pub(crate) fn new(seed: u64, synchronous: Synchronous) -> Result<Self, StoreError> {
        let mut random = Random::new(seed, "disk");
        let wake_bytes = random.pick(&CHECKPOINT_BYTES).copied().unwrap_or_default();
        let cache_first_kib = random.pick(&CACHE_KIB).copied().unwrap_or_default();
        let settings = SqliteSettings {
            synchronous,
            cache_first_kib,
            checkpoint_wake_bytes: wake_bytes,
            ..SqliteSettings::default()
        };
        let medium = Medium::new()?;
        let factory = medium.factory(settings.clone())?;
        Ok(Self { medium, settings, factory, random, is_armed: false, copies: Vec::new() })
    }

    /// Simulates a new process, with a fresh factory.
    fn begin(&mut self) -> Verdict {
        self.is_armed = false;
        self.factory = self.medium.factory(self.settings.clone()).map_err(unreadable)?;
        Ok(())
    }
}

fn unreadable(error: StoreError) -> Breach {
    Breach(format!("the disk cannot be read: {:?}: {}, {:?}", error.kind, error, error.source))
}

impl Disk for PowerCutDisk {
    fn open(&self) -> Result<(Box<dyn Store>, Opened), StoreError> {
        self.factory.open(ENVIRONMENT)
    }

    fn dump(&self) -> Result<MemoryDump, Breach> {
        match self.factory.dump(ENVIRONMENT) {
            // Nothing is stored before the first open.
            Err(error) if error.kind == StoreErrorKind::Unavailable && error.source.is_none() => {
                Ok(MemoryDump::default())
            }
            other => other.map_err(unreadable),
        }
    }

    fn back_up(&mut self) {
        self.copies.push(self.medium.back_up());
    }

    fn restore(&mut self, copy: usize) -> Verdict {
        self.copies.truncate(copy + 1);
        if let Some(copy) = self.copies.last() {
            self.medium.heal();
            self.medium.restore(copy);
        }
        self.begin()
    }

    fn loses_power(&self) -> bool {
        true
    }

    fn crash(&mut self) -> Verdict {
        let random = &mut self.random;
        self.medium.power_cut(&mut || random.bits());
        self.begin()
    }

    fn arm(&mut self) -> bool {
        if self.random.chance(300) {
            return false;
        }
        self.medium.fail_after(1 + self.random.below(OPERATIONS_AHEAD));
        self.is_armed = true;
        true
    }

    fn is_armed(&self) -> bool {
        self.is_armed
    }

    fn has_failed(&self) -> bool {
        self.medium.has_failed()
    }

    fn schedule_errors(&mut self) -> bool {
        if !self.random.chance(IO_FAULT_PERMILLE) {
            return false;
        }
        // Without checkpoints, a fault of the database file would stay pending and keep others away.
        let has_checkpoints = self.settings.checkpoint_wake_bytes < self.settings.checkpoint_inline_bytes;
        let files = if has_checkpoints && self.random.chance(500) { Files::Databases } else { Files::All };
        let (operation, after) = if self.random.chance(250) {
            (Operation::Write, self.random.below(20))
        } else {
            (Operation::Flush, self.random.below(2))
        };
        self.medium.fail(Fault { operation, files, after, times: self.random.between(1, 2) });
        true
    }

    fn has_pending_errors(&self) -> bool {
        self.medium.pending_errors() > 0
    }

    fn heal(&mut self) {
        self.medium.heal();
    }
}
