//! A backend's application transactions, which the rules about external commands use.

use std::time::Duration;

use millpond_core::command::LeaseRef;
use millpond_core::external::ExternalSend;
use millpond_core::id::MessageId;
use millpond_store::{BesideError, MemoryBeside};

/// An application transaction, rolled back when dropped. It never blocks on the owner, nor the owner on it.
pub trait Beside {
    /// Sends a message and returns its new ID. The ID in `send` is ignored.
    ///
    /// # Errors
    /// [`BesideError::NoQueue`], based on committed rows.
    fn send(&mut self, send: ExternalSend) -> Result<MessageId, BesideError>;

    /// Acks a lease.
    ///
    /// # Errors
    /// [`BesideError::NotAllowed`], [`BesideError::Stale`]; [`BesideError::Waits`] if it would block on
    /// another transaction.
    fn complete(&mut self, lease: LeaseRef) -> Result<(), BesideError>;

    /// Nacks a lease.
    ///
    /// # Errors
    /// As [`Beside::complete`].
    fn fail(&mut self, lease: LeaseRef, delay: Option<Duration>) -> Result<(), BesideError>;

    /// Extends a lease.
    ///
    /// # Errors
    /// Only those that can be detected from committed rows.
    fn extend(&mut self, queue: &str, lease: LeaseRef, by: Duration) -> Result<(), BesideError>;

    /// Cancels a message.
    ///
    /// # Errors
    /// Only those that can be detected from committed rows.
    fn cancel(&mut self, queue: &str, message: MessageId) -> Result<(), BesideError>;

    /// Allows application transactions to settle the leases of a queue or group.
    ///
    /// # Errors
    /// Only those that can be detected from committed rows.
    fn allow_settle(&mut self, queue: &str) -> Result<(), BesideError>;

    /// Commits the transaction durably.
    ///
    /// # Errors
    /// [`BesideError::Over`].
    fn commit(self: Box<Self>) -> Result<(), BesideError>;

    /// Rolls the transaction back.
    fn roll_back(self: Box<Self>);
}

impl Beside for MemoryBeside {
    fn send(&mut self, send: ExternalSend) -> Result<MessageId, BesideError> {
        Self::send(self, send)
    }

    fn complete(&mut self, lease: LeaseRef) -> Result<(), BesideError> {
        Self::complete(self, lease, None)
    }

    fn fail(&mut self, lease: LeaseRef, delay: Option<Duration>) -> Result<(), BesideError> {
        Self::fail(self, lease, delay)
    }

    fn extend(&mut self, queue: &str, lease: LeaseRef, by: Duration) -> Result<(), BesideError> {
        Self::extend(self, queue, lease, by)
    }

    fn cancel(&mut self, queue: &str, message: MessageId) -> Result<(), BesideError> {
        Self::cancel(self, queue, message)
    }

    fn allow_settle(&mut self, queue: &str) -> Result<(), BesideError> {
        Self::allow_settle(self, queue)
    }

    fn commit(self: Box<Self>) -> Result<(), BesideError> {
        Self::commit(*self)
    }

    fn roll_back(self: Box<Self>) {
        Self::roll_back(*self);
    }
}
