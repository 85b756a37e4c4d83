//! Drop guards for undelivered leases, unfinished uploads and open payloads. Without them, clients that
//! disconnect could use up the attempts of a message that no worker ever saw.

use std::sync::Arc;

use millpond_rules::Command;
use millpond_rules::id::{MessageId, UploadId};
use millpond_rules::queue::{LeaseRef, PinId};
use tokio::sync::oneshot;

use crate::EngineError;
use crate::driver::{ReadJob, ReadWork, Slot, unavailable};

/// A guard for new leases or a new upload. If it is dropped without [`Receipt::delivered`], the messages
/// become ready again without counting as a delivery, or the upload is cancelled.
#[derive(Debug)]
pub struct Receipt {
    slot: Arc<Slot>,
    given: Given,
}

#[derive(Debug)]
enum Given {
    Leases(Vec<LeaseRef>),
    Upload(UploadId),
    /// Nothing is left to revoke.
    Nothing,
}

impl Receipt {
    pub(crate) fn of_leases(slot: Arc<Slot>, leases: Vec<LeaseRef>) -> Self {
        Self { slot, given: Given::Leases(leases) }
    }

    pub(crate) fn of_upload(slot: Arc<Slot>, upload: UploadId) -> Self {
        Self { slot, given: Given::Upload(upload) }
    }

    /// Confirms that the response reached the consumer, as far as the caller can tell, or that the upload
    /// finished.
    pub fn delivered(mut self) {
        self.given = Given::Nothing;
    }

    /// Moves one lease into its own receipt, so that a streamed response can confirm messages one at a time.
    #[must_use = "dropping a receipt revokes its leases or cancels its upload"]
    pub fn split(&mut self, lease: &LeaseRef) -> Receipt {
        self.split_all(&[*lease])
    }

    /// Moves several leases into one new receipt.
    #[must_use = "dropping a receipt revokes its leases or cancels its upload"]
    pub fn split_all(&mut self, moved: &[LeaseRef]) -> Receipt {
        let mut given = Vec::new();
        if let Given::Leases(leases) = &mut self.given {
            given.extend(leases.extract_if(.., |own| moved.contains(own)));
        }
        Self::of_leases(Arc::clone(&self.slot), given)
    }

    /// Guards only these leases from now on. The environment has revoked or quarantined the others.
    pub(crate) fn narrow_to(&mut self, leases: Vec<LeaseRef>) {
        self.given = Given::Leases(leases);
    }

    /// Immediately revokes leases that were left out of the response.
    pub fn give_back(&mut self, given_back: Vec<LeaseRef>) {
        if given_back.is_empty() {
            return;
        }
        if let Given::Leases(leases) = &mut self.given {
            leases.retain(|lease| !given_back.contains(lease));
        }
        self.slot.notify(Command::Undo(given_back));
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        match std::mem::replace(&mut self.given, Given::Nothing) {
            Given::Leases(leases) if !leases.is_empty() => {
                self.slot.count_undone(leases.len());
                self.slot.notify(Command::Undo(leases));
            }
            Given::Upload(upload) => self.slot.notify(Command::CancelUpload(upload)),
            Given::Leases(_) | Given::Nothing => {}
        }
    }
}

/// A reader for a chunked payload. The chunks are kept until it is dropped, even if the message is deleted.
#[derive(Debug)]
pub struct Pin {
    slot: Arc<Slot>,
    /// The opening that the pin is valid for. After a reopen, the same sequence may be another message.
    opening: u64,
    message: MessageId,
    pin: PinId,
}

impl Pin {
    pub(crate) fn new(slot: Arc<Slot>, opening: u64, message: MessageId, pin: PinId) -> Self {
        Self { slot, opening, message, pin }
    }

    /// Reads the chunk with the given zero-based index.
    ///
    /// # Errors
    /// `Unavailable` or `Corrupt` if the chunk is missing or unreadable, including after the environment is
    /// reopened; `ShuttingDown`.
    pub async fn chunk(&self, number: u32) -> Result<Vec<u8>, EngineError> {
        let (reply, receiver) = oneshot::channel();
        let work = ReadWork::Chunk(self.message, number, reply);
        self.slot.read(ReadJob { slot: Arc::clone(&self.slot), opening: self.opening, work });
        match receiver.await {
            Ok(Ok(Some(chunk))) => Ok(chunk),
            Ok(Ok(None)) => {
                Err(EngineError::Unavailable(format!("no chunk {number} of {}", self.pin.sequence)))
            }
            Ok(Err(error)) => Err(unavailable(&error)),
            Err(_) => Err(EngineError::ShuttingDown),
        }
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.slot.notify(Command::CloseData(self.pin));
    }
}
