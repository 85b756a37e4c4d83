//! Generated lives of a store, whose disk fails during commits, maintenance and recoveries. At every read and every open,
//! it must hold exactly the acknowledged commits, with or without the one whose outcome is unknown.

use millpond_rules::{ChangeSet, Scan};
use millpond_store::{MemoryDisk, Resolution, StoreError, StoreErrorKind, StoreFactory};
use millpond_store_conformance::rows::{ENVIRONMENT, Owner};
use millpond_store_sqlite::power_cut::{Bug, Disk, Fault, Files, Operation, plant};
use millpond_store_sqlite::{SqliteFactory, SqliteSettings};
use millpond_test_wait::short_or_full;

use crate::{SplitMix, everything, fill, new_disk};

const OPENS: usize = 8;
const STEPS_MAX: u64 = 16;
const ALL: Scan = Scan::Expiry { after: None, limit: usize::MAX };

#[derive(Clone, Copy, Debug)]
enum Trouble {
    PowerCut,
    FailedFlush,
    FailedWrite,
    FullDisk,
}

const TROUBLES: [Trouble; 4] =
    [Trouble::PowerCut, Trouble::FailedFlush, Trouble::FailedWrite, Trouble::FullDisk];

struct Life<'a> {
    troubles: &'a [Trouble],
    random: SplitMix,
    disk: Disk,
    settings: SqliteSettings,
    factory: SqliteFactory,
    acknowledged: MemoryDisk,
    in_doubt: Option<ChangeSet>,
    last_sequence: u64,
}

impl Life<'_> {
    fn cause_trouble(&mut self) {
        let after = self.random.below(4).pow(2) + self.random.below(3);
        let fault = |operation, after| Fault { operation, files: Files::All, after, times: 1 + after % 2 };
        match self.troubles[self.random.below(self.troubles.len() as u64) as usize] {
            Trouble::PowerCut if self.disk.has_failed() => {}
            Trouble::PowerCut => self.disk.fail_after(1 + after * 4),
            Trouble::FailedFlush => self.disk.fail(fault(Operation::Flush, after / 3)),
            Trouble::FailedWrite => self.disk.fail(fault(Operation::Write, after)),
            Trouble::FullDisk => {
                // Until the reserve is released, the store takes the disk for healthy and logs its commits.
                self.disk.set_reserve(1);
                self.disk.set_capacity(Some(self.disk.used_bytes() + after * 4_000));
            }
        }
    }

    fn heal(&self) {
        self.disk.heal();
        self.disk.set_capacity(None);
    }

    /// Continues in the same process, in a new one, or after a power cut.
    fn restart(&mut self) {
        self.heal();
        match self.random.below(3) {
            0 if !self.disk.has_failed() => return self.disk.fail_after(u64::MAX),
            1 if !self.disk.has_failed() => self.disk.kill_process(),
            _ => self.disk.power_cut(&mut || self.random.next()),
        }
        self.disk.fail_after(u64::MAX);
        self.factory = self.disk.factory(self.settings.clone()).expect("the disk works");
    }

    fn recover(&mut self) -> Result<Owner, StoreError> {
        while self.random.below(2) == 0 {
            self.cause_trouble();
            drop(self.factory.open(ENVIRONMENT));
            self.restart();
        }
        let (mut store, opened) = self.factory.open(ENVIRONMENT)?;
        let mut owner = Owner { reader: store.reader()?, store, commit: opened.commit.0, opened };
        if let Some(changes) = self.in_doubt.take().filter(|changes| changes.commit == owner.opened.commit) {
            let mut reference = Owner::open(&self.acknowledged);
            if owner.opened.environment == changes.environment {
                reference.store.commit(&changes)?;
            } else {
                reference.store.resolve(changes.commit)?;
            }
        }
        check(
            everything(&mut owner) == everything(&mut Owner::open(&self.acknowledged)),
            "a recovery differs",
        )?;
        Ok(owner)
    }

    /// Works until a commit is in doubt or the steps end. Other errors have no effect, so it continues after them.
    fn serve(&mut self, mut owner: Owner) -> Result<(), StoreError> {
        let mut reference = Owner::open(&self.acknowledged);
        for _ in 0..self.random.below(STEPS_MAX) {
            let result = match self.random.below(10) {
                0 | 1 => {
                    self.cause_trouble();
                    continue;
                }
                2 => owner.store.stats().map(drop),
                _ => self.commit(&mut owner, &mut reference),
            };
            if is_trouble(result)? && self.random.below(2) == 0 {
                self.heal();
            }
            let read = owner.reader.scan(&ALL);
            is_trouble(read.and_then(|page| check(page == reference.scan(&ALL), "a read differs")))?;
            if let Some(commit) = self.in_doubt.as_ref().map(|changes| changes.commit) {
                if self.random.below(2) == 0 && owner.store.resolve(commit).ok() == Some(Resolution::Lost) {
                    self.in_doubt = None;
                    reference.store.resolve(commit)?;
                }
                break;
            }
        }
        if self.random.below(4) == 0 {
            drop(owner.reader);
            is_trouble(owner.store.close())?;
        }
        Ok(())
    }

    fn commit(&mut self, owner: &mut Owner, reference: &mut Owner) -> Result<(), StoreError> {
        let mut live = reference.scan(&ALL).deliveries.iter().map(|row| row.sequence.0).collect();
        let mut attempted = ChangeSet::default();
        let result = owner.try_commit(|changes| {
            fill(&mut self.random, &mut live, &mut self.last_sequence, changes);
            attempted = changes.clone();
        });
        match &result {
            Ok(()) => reference.commit(|changes| *changes = attempted),
            Err(error) if error.kind == StoreErrorKind::Unknown => self.in_doubt = Some(attempted),
            Err(_) => {}
        }
        result
    }
}

fn check(holds: bool, otherwise: &str) -> Result<(), StoreError> {
    if holds { Ok(()) } else { Err(StoreError::new(StoreErrorKind::Corrupt, otherwise)) }
}

/// Returns whether a call failed because of the disk. Any other error is a finding.
fn is_trouble(result: Result<(), StoreError>) -> Result<bool, StoreError> {
    use StoreErrorKind::{Full, Unavailable, Unknown};
    match result {
        Err(error) if !matches!(error.kind, Full | Unavailable | Unknown) => Err(error),
        result => Ok(result.is_err()),
    }
}

fn live(seed: u64, troubles: &[Trouble]) -> Result<(), StoreError> {
    let mut random = SplitMix(seed);
    let settings = SqliteSettings {
        cache_first_kib: 32 << random.below(5),
        checkpoint_wake_bytes: random.below(400_000),
        ..SqliteSettings::default()
    };
    let disk = new_disk();
    let factory = disk.factory(settings.clone())?;
    let acknowledged = MemoryDisk::new();
    let mut life =
        Life { troubles, random, disk, settings, factory, acknowledged, in_doubt: None, last_sequence: 0 };
    for _ in 0..OPENS {
        let owner = life.recover()?;
        life.serve(owner)?;
        life.restart();
    }
    life.recover().map(drop)
}

#[test]
fn no_trouble_loses_an_acknowledged_commit() {
    for seed in 0..short_or_full(100, 3_000) {
        live(seed, &TROUBLES).unwrap_or_else(|error| panic!("seed {seed}: {}", error.detail()));
    }
}

#[test]
fn each_trouble_reveals_its_planted_bugs() {
    let in_commits = [
        (Trouble::PowerCut, Bug::SkipLogFlush),
        (Trouble::FailedFlush, Bug::IgnoreFailedLogFlush),
        (Trouble::FailedWrite, Bug::ClearLogBeforeCommit),
        (Trouble::FullDisk, Bug::ClearLogBeforeCommit),
    ];
    let in_recoveries = TROUBLES.map(|trouble| (trouble, Bug::RemoveLogBeforeRecovery));
    for (trouble, bug) in in_commits.into_iter().chain(in_recoveries) {
        plant(Some(bug));
        let seed = (0..200).find(|&seed| live(seed, &[trouble]).is_err());
        plant(None);
        live(seed.unwrap_or_else(|| panic!("{trouble:?} does not reveal {bug:?}")), &[trouble]).unwrap();
    }
}

/// Two flushes fail while the database is created, it is opened again, and then the power fails.
#[test]
fn a_failed_creation_leaves_no_torn_database() {
    live(6, &[Trouble::FailedFlush]).unwrap();
}
