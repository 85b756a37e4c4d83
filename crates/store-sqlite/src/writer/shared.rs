//! Shares a database's writer between its store, its readers and the next owner in this process.
//!
//! Invariant: `is_ahead` is set before a logged commit returns, so a reader that finds it clear can use its own connection.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use millpond_store::{StoreError, StoreErrorKind};

use super::Writer;

#[derive(Debug, Default)]
pub(crate) struct SharedWriter {
    /// `None` while the database is closed. It is not locked during a flush of the log, so that reads can overlap that.
    writer: Mutex<Option<Writer>>,
    is_ahead: AtomicBool,
    /// Locked for the whole of a commit, before `writer`.
    committing: Mutex<()>,
}

impl SharedWriter {
    /// Waits for the commit in flight, and holds back others until the result is dropped.
    pub(crate) fn exclude_commits(&self) -> MutexGuard<'_, ()> {
        self.committing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs work for the owner of this epoch, unless it has been replaced.
    pub(crate) fn as_owner<T>(
        &self,
        epoch: i64,
        work: impl FnOnce(&mut Writer) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.with(|writer| match writer {
            Some(writer) if writer.epoch == epoch => work(writer),
            _ => Err(StoreError::new(
                StoreErrorKind::Fenced,
                format!("the owner of epoch {epoch} has been replaced"),
            )),
        })
    }

    /// Runs a read if only the writer's connection has the latest commits.
    pub(crate) fn if_ahead<T>(&self, read: impl FnOnce(&mut Writer) -> T) -> Option<T> {
        if !self.is_ahead.load(Ordering::Acquire) {
            return None;
        }
        self.with(|writer| writer.as_mut().filter(|writer| writer.is_ahead()).map(read))
    }

    /// Makes the current writer release SQLite's write lock, and replaces it if `open` succeeds.
    pub(crate) fn take_over<T>(
        &self,
        open: impl FnOnce() -> Result<(Writer, T), StoreError>,
    ) -> Result<T, StoreError> {
        let _excluded = self.exclude_commits();
        self.with(|writer| {
            if let Some(previous) = writer {
                previous.roll_back();
            }
            let (next, result) = open()?;
            *writer = Some(next);
            Ok(result)
        })
    }

    /// Closes the writer of this epoch, whose log has to be empty.
    pub(crate) fn close(&self, epoch: i64) -> Result<(), StoreError> {
        self.with(|writer| writer.take_if(|writer| writer.epoch == epoch).map_or(Ok(()), Writer::close))
    }

    fn with<T>(&self, work: impl FnOnce(&mut Option<Writer>) -> T) -> T {
        let mut writer = self.writer.lock().unwrap_or_else(|poisoned| {
            // A panic may have left half of a commit in the transaction.
            let mut writer = poisoned.into_inner();
            writer.iter_mut().for_each(Writer::roll_back);
            self.writer.clear_poison();
            writer
        });
        let result = work(&mut writer);
        self.is_ahead.store(writer.as_ref().is_some_and(Writer::is_ahead), Ordering::Release);
        result
    }
}
