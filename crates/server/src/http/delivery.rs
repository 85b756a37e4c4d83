//! Confirms that a lease response was written. Otherwise a client that disconnects would leave messages
//! hidden until their leases expire, at the cost of an attempt each.
//!
//! 1. The handler puts the [`Receipt`] in a [`ReceiptBody`]. If the body is dropped unread, so is the
//!    receipt, which revokes the leases.
//! 2. When hyper moves the body into its write buffer, the receipt passes to the connection's
//!    [`Deliveries`] with a minimum byte count: the bytes written so far plus the body's length.
//! 3. hyper flushes once its buffer is empty. A successful flush at or past that count confirms the receipt.
//! 4. A connection that ends earlier drops its receipts.
//!
//! Invariant: a receipt is confirmed only after every byte of its response was written.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use millpond_runtime::Receipt;
use tokio::sync::OwnedSemaphorePermit;

/// The receipts and memory reservations of the responses that one connection is writing. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deliveries {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    written: AtomicU64,
    /// Avoids taking the lock when nothing is pending, which is the common case.
    any_open: AtomicBool,
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    ended: bool,
    receipts: Vec<(u64, Receipt)>,
    shares: Vec<(u64, OwnedSemaphorePermit)>,
}

impl Deliveries {
    /// Holds a receipt until its response is written. The response's last `bytes` bytes are about to be buffered.
    pub(crate) fn begin(&self, bytes: usize, receipt: Receipt) {
        let due = self.due(bytes);
        let mut open = self.open();
        if !open.ended {
            open.receipts.push((due, receipt));
            self.shared.any_open.store(true, Ordering::Release);
        }
    }

    /// Holds a memory reservation until its response is written. The response's last `bytes` bytes are about
    /// to be buffered.
    pub(crate) fn hold(&self, bytes: usize, share: OwnedSemaphorePermit) {
        let due = self.due(bytes);
        let mut open = self.open();
        if !open.ended {
            open.shares.push((due, share));
            self.shared.any_open.store(true, Ordering::Release);
        }
    }

    /// Returns whether other requests wait for memory that this connection holds. A semaphore gives its free permits to
    /// its first waiter, so it then has none.
    pub(crate) fn is_awaited(&self) -> bool {
        self.open().shares.iter().any(|(_, share)| share.semaphore().available_permits() == 0)
    }

    /// Returns the total written once `bytes` more have been written.
    fn due(&self, bytes: usize) -> u64 {
        let written = self.shared.written.load(Ordering::Relaxed);
        written.saturating_add(u64::try_from(bytes).unwrap_or(u64::MAX))
    }

    /// Records that the kernel accepted `bytes` bytes.
    pub(crate) fn wrote(&self, bytes: usize) {
        self.shared.written.fetch_add(u64::try_from(bytes).unwrap_or(0), Ordering::Relaxed);
    }

    /// Records that the write buffer was flushed.
    pub(crate) fn flushed(&self) {
        if !self.shared.any_open.load(Ordering::Acquire) {
            return;
        }
        let written = self.shared.written.load(Ordering::Relaxed);
        let mut open = self.open();
        for (_, receipt) in open.receipts.extract_if(.., |(due, _)| *due <= written) {
            receipt.delivered();
        }
        open.shares.retain(|(due, _)| *due > written);
        let any_open = !open.receipts.is_empty() || !open.shares.is_empty();
        self.shared.any_open.store(any_open, Ordering::Release);
    }

    /// Revokes the unconfirmed leases, because the connection has ended.
    pub(crate) fn end(&self) {
        let mut open = self.open();
        open.ended = true;
        open.shares.clear();
        let undelivered = std::mem::take(&mut open.receipts);
        drop(open);
        drop(undelivered);
    }

    fn open(&self) -> MutexGuard<'_, Open> {
        self.shared.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The body of a lease response, with its receipt.
#[derive(Debug)]
pub(crate) struct ReceiptBody {
    bytes: Bytes,
    receipts: Vec<Receipt>,
    shares: Vec<OwnedSemaphorePermit>,
    /// `None` if the router is called without a connection. Reading the body then confirms the receipt.
    deliveries: Option<Deliveries>,
}

impl ReceiptBody {
    pub(crate) fn new(bytes: Bytes, receipt: Receipt, deliveries: Option<Deliveries>) -> Self {
        Self { bytes, receipts: vec![receipt], shares: Vec::new(), deliveries }
    }

    /// Takes over the receipts and memory reservations of the responses that `bytes` contains.
    pub(crate) fn combining(bytes: Bytes, collected: &Deliveries, deliveries: Option<Deliveries>) -> Self {
        let Open { receipts, shares, .. } = std::mem::take(&mut *collected.open());
        let receipts = receipts.into_iter().map(|(_, receipt)| receipt).collect();
        Self { bytes, receipts, shares: shares.into_iter().map(|(_, share)| share).collect(), deliveries }
    }
}

impl Body for ReceiptBody {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let bytes = std::mem::take(&mut self.bytes);
        match self.deliveries.take() {
            Some(deliveries) => {
                self.receipts.drain(..).for_each(|receipt| deliveries.begin(bytes.len(), receipt));
                self.shares.drain(..).for_each(|share| deliveries.hold(bytes.len(), share));
            }
            None => self.receipts.drain(..).for_each(Receipt::delivered),
        }
        Poll::Ready((!bytes.is_empty()).then(|| Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        self.bytes.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(u64::try_from(self.bytes.len()).unwrap_or(u64::MAX))
    }
}
