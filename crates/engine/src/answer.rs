//! The released responses.

use std::sync::Arc;

use millpond_core::row::MessageContent;
use millpond_core::{JobOutcome, Outcome};

use crate::{Pin, Receipt};

/// The durable response to a command.
#[derive(Debug)]
pub struct Answer {
    /// The command's outcome.
    pub outcome: Outcome,
    /// The contents of the messages in `outcome`, in the same order. For a single-message read, empty if the
    /// message has just been deleted.
    pub contents: Vec<Arc<MessageContent>>,
    /// A guard for new leases or a new upload. Dropping it without calling [`Receipt::delivered`] revokes the
    /// leases or cancels the upload.
    pub receipt: Option<Receipt>,
    /// A reader for a chunked payload.
    pub pin: Option<Pin>,
}

impl Answer {
    pub(crate) fn new(inner: millpond_runtime::Answer) -> Self {
        Self {
            outcome: inner.outcome.into(),
            contents: inner.contents,
            receipt: inner.receipt,
            pin: inner.pin,
        }
    }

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
        let Outcome::Leased(grants) = &mut self.outcome else { return };
        self.contents.truncate(count);
        for grant in grants.drain(count.min(grants.len())..) {
            drop(self.receipt.as_mut().map(|receipt| receipt.split(&grant.lease())));
        }
    }
}

/// The durable response to a job command.
#[derive(Debug)]
#[non_exhaustive]
pub struct JobAnswer {
    /// The command's outcome. Every job in it has its content.
    pub outcome: JobOutcome,
    /// A guard for fetched jobs. Dropping it without calling [`Receipt::delivered`] returns them to their queue.
    pub receipt: Option<Receipt>,
}

impl JobAnswer {
    pub(crate) fn new(inner: millpond_runtime::Answer) -> Self {
        Self { outcome: inner.outcome.into(), receipt: inner.receipt }
    }
}
