//! Simulates an application transaction that calls the SQL functions, on a [`MemoryDisk`].

use millpond_rules::external::{External, ExternalAction, ExternalCommand, ExternalSend, ExternalSettle};
use millpond_rules::id::MessageId;
use millpond_rules::job::ExternalJob;
use millpond_rules::queue::{LeaseRef, MessageRef};
use millpond_rules::time::Timestamp;
use millpond_rules::{LeaseKey, mix};
use std::time::Duration;

use super::intake::TransactionId;
use super::{Contents, Known, MemoryDisk};

/// An error in an application transaction. Whether the transaction can continue depends on the backend.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppTransactionError {
    /// The queue does not allow application transactions to settle its leases.
    NotAllowed,
    /// The queue does not exist or does not accept sends.
    NoQueue,
    /// The lease is no longer held, is already settled, or has been claimed by the owner.
    Stale,
    /// Another open transaction has claimed the lease. A database would block until that transaction ends.
    Waits,
    /// The data was replaced by a restore after the transaction began.
    Over,
}

/// An application transaction, rolled back when dropped. Until it commits, its only visible effect is that it
/// holds the claims of the leases that it settles.
#[derive(Debug)]
pub struct MemoryAppTransaction {
    disk: MemoryDisk,
    environment: String,
    transaction: TransactionId,
    restores: u64,
    now: Timestamp,
    commands: Vec<External>,
}

impl MemoryDisk {
    /// Begins an application transaction. Creates the environment if necessary, without opening it.
    #[must_use]
    pub fn app_transaction(&self, environment: &str) -> MemoryAppTransaction {
        let mut contents = self.lock();
        let restores = contents.restores;
        let known = contents.environments.entry(environment.to_owned()).or_default();
        MemoryAppTransaction {
            disk: self.clone(),
            environment: environment.to_owned(),
            transaction: known.data.intake.begin(),
            restores,
            now: Timestamp::ZERO,
            commands: Vec::new(),
        }
    }
}

impl MemoryAppTransaction {
    /// Sets the simulated database clock, which does not advance by itself.
    pub fn set_now(&mut self, now: Timestamp) {
        self.now = now;
    }

    /// Sends a message and returns its new ID. The ID in `send` is ignored.
    ///
    /// # Errors
    /// [`AppTransactionError::NoQueue`], [`AppTransactionError::Over`].
    pub fn send(&mut self, mut send: ExternalSend) -> Result<MessageId, AppTransactionError> {
        let now = self.now;
        let message = self.with(|known| {
            if !known.data.takes_messages(&send.queue) {
                return Err(AppTransactionError::NoQueue);
            }
            let sequence = known.data.intake.draw_sequence();
            let nonce = mix(sequence.0) >> (u64::BITS - MessageId::NONCE_BITS);
            Ok(MessageId { sent_at: now, sequence, nonce })
        })?;
        send.message = message;
        self.add(ExternalCommand::Send(Box::new(send)))?;
        Ok(message)
    }

    /// Acks a lease.
    ///
    /// # Errors
    /// Any [`AppTransactionError`] except `NoQueue`.
    pub fn complete(&mut self, lease: LeaseRef, output: Option<Box<str>>) -> Result<(), AppTransactionError> {
        self.settle(ExternalSettle { lease, action: ExternalAction::Complete { output } })
    }

    /// Nacks a lease.
    ///
    /// # Errors
    /// As [`MemoryAppTransaction::complete`].
    pub fn fail(&mut self, lease: LeaseRef, delay: Option<Duration>) -> Result<(), AppTransactionError> {
        self.settle(ExternalSettle { lease, action: ExternalAction::Fail { output: None, delay } })
    }

    fn settle(&mut self, settle: ExternalSettle) -> Result<(), AppTransactionError> {
        self.claim(settle.lease)?;
        self.add(ExternalCommand::Settle(settle))
    }

    /// Writes a job command that needs no claim.
    ///
    /// # Errors
    /// [`AppTransactionError::Over`].
    pub fn job(&mut self, command: ExternalJob) -> Result<(), AppTransactionError> {
        self.add(ExternalCommand::Job(Box::new(command), None))
    }

    /// Claims a job's lease, and writes the command that settles it.
    ///
    /// # Errors
    /// As [`MemoryAppTransaction::complete`].
    pub fn settle_job(&mut self, lease: LeaseRef, command: ExternalJob) -> Result<(), AppTransactionError> {
        let key = self.claim(lease)?;
        self.add(ExternalCommand::Job(Box::new(command), Some(key)))
    }

    fn claim(&self, lease: LeaseRef) -> Result<LeaseKey, AppTransactionError> {
        let key = LeaseKey { delivery: lease.delivery, generation: lease.generation };
        self.with(|known| {
            known.data.check_settlement(&lease, self.now)?;
            known.data.intake.hold(key, self.transaction).map(|()| key)
        })
    }

    /// Extends a lease.
    ///
    /// # Errors
    /// [`AppTransactionError::Over`].
    pub fn extend(&mut self, queue: &str, lease: LeaseRef, by: Duration) -> Result<(), AppTransactionError> {
        self.add(ExternalCommand::Extend { queue: queue.into(), lease, by })
    }

    /// Cancels a message.
    ///
    /// # Errors
    /// [`AppTransactionError::Over`].
    pub fn cancel(&mut self, queue: &str, message: MessageId) -> Result<(), AppTransactionError> {
        self.add(ExternalCommand::Cancel(MessageRef { queue: queue.into(), message }))
    }

    /// Allows application transactions to settle the leases of a queue or group.
    ///
    /// # Errors
    /// [`AppTransactionError::Over`].
    pub fn allow_settle(&mut self, queue: &str) -> Result<(), AppTransactionError> {
        self.add(ExternalCommand::AllowSettle { queue: queue.into() })
    }

    /// Commits the transaction and notifies the disk's watcher.
    ///
    /// # Errors
    /// [`AppTransactionError::Over`], in which case nothing was written.
    pub fn commit(mut self) -> Result<(), AppTransactionError> {
        let commands = std::mem::take(&mut self.commands);
        let adds = !commands.is_empty();
        let transaction = self.transaction;
        self.with(|known| {
            known.data.intake.commit(transaction, commands);
            Ok(())
        })?;
        if adds {
            self.disk.wake(&self.environment);
        }
        Ok(())
    }

    /// Rolls the transaction back.
    pub fn roll_back(self) {}

    fn add(&mut self, command: ExternalCommand) -> Result<(), AppTransactionError> {
        let id = self.with(|known| Ok(known.data.intake.draw_id()))?;
        self.commands.push(External { id, command });
        Ok(())
    }

    fn with<T>(
        &self,
        act: impl FnOnce(&mut Known) -> Result<T, AppTransactionError>,
    ) -> Result<T, AppTransactionError> {
        let contents: &mut Contents = &mut self.disk.lock();
        if contents.restores != self.restores {
            return Err(AppTransactionError::Over);
        }
        contents.environments.get_mut(&self.environment).ok_or(AppTransactionError::Over).and_then(act)
    }
}

impl Drop for MemoryAppTransaction {
    fn drop(&mut self) {
        let transaction = self.transaction;
        // A transaction that a restore has aborted holds no claims.
        let _ = self.with(|known| {
            known.data.intake.roll_back(transaction);
            Ok(())
        });
    }
}
