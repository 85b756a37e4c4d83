//! The response to a command, as an [`Outcome`] or as the type that its request names.

use std::sync::Arc;
use std::time::Duration;

use millpond_rules::job::JobView;
use millpond_rules::queue::{Grant, MessageContent};
use millpond_rules::requests::Reader;
use millpond_rules::{Outcome, Rejection};

use crate::driver::Slot;
use crate::{Budget, EngineError, Pin, Receipt};

/// The durable response to a command.
#[derive(Debug)]
pub struct Answer<T = Outcome> {
    /// The command's outcome. Jobs and batches hold their own contents.
    pub outcome: T,
    /// The contents of the messages in `outcome`, in the same order. For a single-message read, empty if the
    /// message has just been deleted.
    pub contents: Vec<Arc<MessageContent>>,
    /// A guard for new leases or a new upload. Dropping it without calling [`Receipt::delivered`] revokes the
    /// leases or cancels the upload.
    pub receipt: Option<Receipt>,
    /// A reader for a chunked payload.
    pub pin: Option<Pin>,
    /// Whether the outcome is the stored one of a repeated idempotency key.
    pub repeated: bool,
    /// Set until the engine has loaded the contents of a large response.
    pub(crate) unloaded: Option<Unloaded>,
}

/// The origin and size of contents that have not been loaded.
#[derive(Debug)]
pub(crate) struct Unloaded {
    pub(crate) slot: Arc<Slot>,
    /// After a reopen, the same sequence may be another message.
    pub(crate) opening: u64,
    pub(crate) bytes: u64,
}

impl Answer {
    /// Loads the contents of a large response once the budget admits them. A failure revokes its leases.
    pub(crate) async fn load(mut self, budget: Option<&dyn Budget>) -> Result<Self, EngineError> {
        let Some(Unloaded { slot, opening, bytes }) = self.unloaded.take() else { return Ok(self) };
        if let Some(budget) = budget {
            // A lease that expired during the wait would use an attempt, and still be delivered.
            let timeout = self.outcome.shortest_lease().map(|lease| lease / 2);
            let held: u64 = self.outcome.jobs().iter().map(JobView::outputs_bytes).sum();
            let room = slot.waiting_outputs.try_acquire_many(held.try_into().unwrap_or(u32::MAX));
            budget
                .reserve(&slot.name, bytes, if room.is_ok() { timeout } else { Some(Duration::ZERO) })
                .await?;
        }
        let closed =
            |_| EngineError::Unavailable("the environment closed before the payloads were read".to_owned());
        let loaded = slot.load(opening, self.outcome).await.map_err(closed)?;
        if let Some(receipt) = &mut self.receipt {
            receipt.narrow_to(loaded.outcome.leases());
        }
        Ok(Self { outcome: loaded.outcome, contents: loaded.contents, ..self })
    }

    /// Converts the outcome with the reader of its request.
    ///
    /// # Errors
    /// `Unknown` if the outcome belongs to another request. The inner error is the command's rejection.
    pub fn read<T>(self, reader: Reader<T>) -> Result<Result<Answer<T>, Rejection>, EngineError> {
        let Self { outcome, contents, receipt, pin, repeated, unloaded } = self;
        let outcome = match outcome {
            Outcome::Rejected(rejection) => return Ok(Err(rejection)),
            Outcome::Repeated(first) => reader(*first),
            outcome => reader(outcome),
        };
        let outcome = outcome
            .ok_or_else(|| EngineError::Unknown("the outcome belongs to another request".to_owned()))?;
        Ok(Ok(Answer { outcome, contents, receipt, pin, repeated, unloaded }))
    }
}

impl Answer<Vec<Grant>> {
    /// Keeps the leading leased messages that fit in `most` bytes, and at least one. Chunked payloads do not
    /// count. The rest return to the queue without counting as a delivery.
    ///
    /// All contents have already been loaded, so this does not bound peak memory: 100 messages of 256 KiB
    /// briefly take 25 MiB.
    pub fn keep_bytes(&mut self, most: usize) {
        let mut bytes = 0usize;
        let fits = self.contents.iter().take_while(|content| {
            bytes = bytes.saturating_add(content.held_bytes());
            bytes <= most
        });
        let keep = fits.count().max(1);
        self.keep(keep);
    }

    /// Keeps the first `count` leased messages. The rest return to the queue without counting as a delivery.
    pub fn keep(&mut self, count: usize) {
        if count >= self.outcome.len() {
            return;
        }
        let rest = self.outcome.split_off(count);
        self.contents.truncate(count);
        if let Some(receipt) = &mut self.receipt {
            receipt.give_back(rest.iter().map(Grant::lease).collect());
        }
    }
}
