//! Fails each write and flush of a store's life in turn. Every acknowledged commit must survive a later power cut.

use std::collections::BTreeSet;

use millpond_rules::DeliveryChange;
use millpond_rules::queue::Data;
use millpond_store::{StoreError, StoreErrorKind, StoreFactory};
use millpond_store_conformance::rows::{ENVIRONMENT, Owner, delivery, insert, message};
use millpond_store_sqlite::power_cut::{Bug, Disk, Fault, Files, Operation, plant};
use millpond_store_sqlite::{SqliteFactory, SqliteSettings};
use millpond_test_wait::short_or_full;

use crate::{SplitMix, new_disk, open};

/// What happens right after the step in which the disk fails.
#[derive(Clone, Copy, Debug)]
enum Sequel {
    Continue,
    Reopen,
    Close,
    Kill,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Commits a message that fills pages of its own, so that no later commit happens to repair them.
    Send,
    /// Frees enough pages for the database to shrink.
    FreePages,
    /// Empties the WAL and shrinks the database, as when space is low.
    Relieve,
    Close,
}

/// A server that reopens its store after an error, and remembers what it has acknowledged.
struct Server {
    disk: Disk,
    factory: Option<SqliteFactory>,
    owner: Option<Owner>,
    last_sequence: u64,
    acknowledged: BTreeSet<u64>,
}

const PAYLOAD_BYTES: usize = 6_000;

fn payload(sequence: u64, bytes: usize) -> Data {
    sequence.to_le_bytes().repeat(bytes / 8).into()
}

impl Server {
    fn new() -> Self {
        Self { disk: new_disk(), factory: None, owner: None, last_sequence: 0, acknowledged: BTreeSet::new() }
    }

    fn owner(&mut self) -> Result<&mut Owner, StoreError> {
        if self.factory.is_none() {
            self.factory = Some(self.disk.factory(SqliteSettings {
                // The redo log holds two messages.
                cache_first_kib: 64,
                checkpoint_wake_bytes: 60_000,
                checkpoint_inline_bytes: 300_000,
                ..SqliteSettings::default()
            })?);
        }
        if self.owner.is_none() {
            let (mut store, opened) = self.factory.as_ref().unwrap().open(ENVIRONMENT)?;
            self.owner = Some(Owner { reader: store.reader()?, store, commit: opened.commit.0, opened });
        }
        Ok(self.owner.as_mut().unwrap())
    }

    fn send(&mut self, bytes: usize) -> Result<u64, StoreError> {
        self.last_sequence += 1;
        let sequence = self.last_sequence;
        let mut content = (*message(sequence).content).clone();
        content.data = payload(sequence, bytes);
        self.owner()?.try_commit(|changes| {
            insert(changes, delivery(sequence));
            changes.messages[0].content = content.into();
        })?;
        Ok(sequence)
    }

    fn take(&mut self, step: Step) -> Result<(), StoreError> {
        self.try_step(step).inspect_err(|_| self.owner = None)
    }

    fn try_step(&mut self, step: Step) -> Result<(), StoreError> {
        match step {
            Step::Send => {
                let sequence = self.send(PAYLOAD_BYTES)?;
                self.acknowledged.insert(sequence);
                Ok(())
            }
            Step::FreePages => {
                let sequence = delivery(self.send(1_100_000)?).sequence;
                let removal = DeliveryChange::Remove(sequence);
                self.owner()?.try_commit(|changes| changes.deliveries.push(removal))
            }
            Step::Relieve => {
                self.disk.set_capacity(Some(u64::MAX));
                self.owner()?.store.stats().map(drop)
            }
            Step::Close => {
                let Some(Owner { store, reader, .. }) = self.owner.take() else { return Ok(()) };
                drop(reader);
                store.close()
            }
        }
    }

    fn kill(&mut self) {
        self.disk.kill_process();
        self.owner = None;
        self.factory = None;
    }

    /// Takes the steps, of which only the one that meets the disk's error may fail.
    fn live(&mut self, steps: &[Step], sequel: Sequel) -> Result<(), StoreError> {
        for &step in steps {
            let pending = self.disk.pending_errors();
            let result = self.take(step);
            if self.disk.pending_errors() == pending {
                result?;
                continue;
            }
            match sequel {
                Sequel::Continue => {}
                Sequel::Reopen => self.owner = None,
                Sequel::Close => self.take(Step::Close)?,
                Sequel::Kill => self.kill(),
            }
        }
        Ok(())
    }

    fn cut_power_and_check(&mut self, seed: u64) -> Result<(), StoreError> {
        let mut random = SplitMix(seed);
        self.kill();
        self.disk.power_cut(&mut || random.next());
        for sequence in self.acknowledged.clone() {
            let found = self.owner()?.reader.contents(&[delivery(sequence).sequence])?;
            if found[0].as_ref().is_none_or(|content| content.data != payload(sequence, PAYLOAD_BYTES)) {
                return Err(StoreError::new(StoreErrorKind::Corrupt, format!("message {sequence} is lost")));
            }
        }
        self.factory.as_ref().map_or(Ok(()), |factory| factory.dump(ENVIRONMENT).map(drop))
    }
}

/// Runs the steps once for every `stride`th such operation in them and each sequel. Returns the first loss.
fn fail_each(
    operation: Operation,
    files: Files,
    stride: usize,
    before: &[Step],
    steps: &[Step],
) -> Result<(), String> {
    for after in (0..).step_by(stride) {
        for sequel in [Sequel::Continue, Sequel::Reopen, Sequel::Close, Sequel::Kill] {
            let describe =
                |error: StoreError| format!("{operation:?} {after}, {sequel:?}: {}", error.detail());
            let mut server = Server::new();
            server.live(before, sequel).unwrap();
            server.disk.fail(Fault { operation, files, after, times: 1 });
            server.live(steps, sequel).map_err(describe)?;
            if server.disk.pending_errors() > 0 {
                assert!(after > 1, "too few operations failed");
                return Ok(());
            }
            server.cut_power_and_check(after).map_err(describe)?;
        }
    }
    unreachable!("the steps are finite")
}

/// Returns a life with background and inline checkpoints, and those of low space and of closing.
fn life() -> Vec<Step> {
    let sends = |count| vec![Step::Send; count];
    [sends(14), vec![Step::Relieve], sends(4), vec![Step::Close], sends(1)].concat()
}

#[test]
fn no_failed_flush_loses_a_commit() {
    fail_each(Operation::Flush, Files::All, short_or_full(3, 1), &[], &life()).unwrap();
    fail_each(Operation::Flush, Files::Databases, 1, &[], &life()).unwrap();
}

#[test]
fn no_failed_write_loses_a_commit() {
    fail_each(Operation::Write, Files::All, short_or_full(37, 1), &[], &life()).unwrap();
}

#[test]
fn ignoring_checkpoint_errors_is_noticed() {
    plant(Some(Bug::IgnoreCheckpointErrors));
    let loss = fail_each(Operation::Flush, Files::Databases, 1, &[], &life()).unwrap_err();
    assert!(loss.contains("is lost") || loss.contains("malformed"), "{loss}");
}

#[test]
fn no_failed_flush_while_shrinking_loses_a_commit() {
    let before = [Step::FreePages, Step::Send, Step::Close, Step::Send];
    fail_each(Operation::Flush, Files::All, 1, &before, &[Step::Relieve, Step::Send]).unwrap();
}

#[test]
fn one_failed_checkpoint_fails_no_commit_and_lasting_failures_fail_all_until_the_disk_recovers() {
    for operation in [Operation::Flush, Operation::Write] {
        let mut server = Server::new();
        server.take(Step::Send).unwrap();
        server.disk.fail(Fault { operation, files: Files::Databases, after: 0, times: 1 });
        assert!((0..30).all(|_| server.take(Step::Send).is_ok()));
        assert_eq!(server.disk.pending_errors(), 0);

        server.disk.fail(Fault { operation, files: Files::Databases, after: 0, times: u64::MAX });
        let error = (0..30).find_map(|_| server.take(Step::Send).err()).expect("commits fail");
        assert_eq!(error.kind, StoreErrorKind::Unavailable);
        assert!((0..3).all(|_| server.owner().is_err()), "the environment stays closed");

        server.disk.heal();
        server.live(&life(), Sequel::Continue).unwrap();
        server.cut_power_and_check(0).unwrap();
    }
}

#[test]
fn a_failed_checkpoint_of_the_catalogue_loses_no_environment() {
    let disk = new_disk();
    let (factory, _owner) = open(&disk);
    disk.fail(Fault { operation: Operation::Flush, files: Files::Databases, after: 0, times: 1 });
    for number in 0..200 {
        factory.create_environment(&format!("{number:0100}")).unwrap();
    }
    assert_eq!(disk.pending_errors(), 0);
    disk.power_cut(&mut || 0);
    assert_eq!(open(&disk).0.environment_names().unwrap().len(), 201);
}

#[test]
fn a_deletion_that_failed_does_not_take_effect_at_the_next_start() {
    for failures in [1, 2] {
        let mut server = Server::new();
        server.live(&[Step::Send, Step::Close], Sequel::Continue).unwrap();
        server.disk.fail_flushes(failures);
        server.factory.as_ref().unwrap().delete_environment(ENVIRONMENT).unwrap_err();
        server.take(Step::Send).unwrap();
        server.kill();
        server.take(Step::Send).unwrap();
        server.cut_power_and_check(0).unwrap();
    }
}
