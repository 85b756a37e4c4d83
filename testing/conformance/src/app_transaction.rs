//! A backend's application transactions, which the rules about external commands use.

use std::time::Duration;

use millpond_rules::external::ExternalSend;
use millpond_rules::id::MessageId;
use millpond_rules::queue::LeaseRef;
use millpond_store::{AppTransactionError, MemoryAppTransaction};

/// An application transaction, rolled back when dropped. It never blocks on the owner, nor the owner on it.
pub trait AppTransaction {
    /// Sends a message and returns its new ID. The ID in `send` is ignored.
    ///
    /// # Errors
    /// [`AppTransactionError::NoQueue`], based on committed rows.
    fn send(&mut self, send: ExternalSend) -> Result<MessageId, AppTransactionError>;

    /// Acks a lease.
    ///
    /// # Errors
    /// [`AppTransactionError::NotAllowed`], [`AppTransactionError::Stale`]; [`AppTransactionError::Waits`] if it would block on
    /// another transaction.
    fn complete(&mut self, lease: LeaseRef) -> Result<(), AppTransactionError>;

    /// Nacks a lease.
    ///
    /// # Errors
    /// As [`AppTransaction::complete`].
    fn fail(&mut self, lease: LeaseRef, delay: Option<Duration>) -> Result<(), AppTransactionError>;

    /// Extends a lease.
    ///
    /// # Errors
    /// Only those that can be detected from committed rows.
    fn extend(&mut self, queue: &str, lease: LeaseRef, by: Duration) -> Result<(), AppTransactionError>;

    /// Cancels a message.
    ///
    /// # Errors
    /// Only those that can be detected from committed rows.
    fn cancel(&mut self, queue: &str, message: MessageId) -> Result<(), AppTransactionError>;

    /// Allows application transactions to settle the leases of a queue or group.
    ///
    /// # Errors
    /// Only those that can be detected from committed rows.
    fn allow_settle(&mut self, queue: &str) -> Result<(), AppTransactionError>;

    /// Commits the transaction durably.
    ///
    /// # Errors
    /// [`AppTransactionError::Over`].
    fn commit(self: Box<Self>) -> Result<(), AppTransactionError>;

    /// Rolls the transaction back.
    fn roll_back(self: Box<Self>);
}

impl AppTransaction for MemoryAppTransaction {
    fn send(&mut self, send: ExternalSend) -> Result<MessageId, AppTransactionError> {
        Self::send(self, send)
    }

    fn complete(&mut self, lease: LeaseRef) -> Result<(), AppTransactionError> {
        Self::complete(self, lease, None)
    }

    fn fail(&mut self, lease: LeaseRef, delay: Option<Duration>) -> Result<(), AppTransactionError> {
        Self::fail(self, lease, delay)
    }

    fn extend(&mut self, queue: &str, lease: LeaseRef, by: Duration) -> Result<(), AppTransactionError> {
        Self::extend(self, queue, lease, by)
    }

    fn cancel(&mut self, queue: &str, message: MessageId) -> Result<(), AppTransactionError> {
        Self::cancel(self, queue, message)
    }

    fn allow_settle(&mut self, queue: &str) -> Result<(), AppTransactionError> {
        Self::allow_settle(self, queue)
    }

    fn commit(self: Box<Self>) -> Result<(), AppTransactionError> {
        Self::commit(*self)
    }

    fn roll_back(self: Box<Self>) {
        Self::roll_back(*self);
    }
}
