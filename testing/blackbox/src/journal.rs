//! Each client's ordered history, and a shared record counter that other threads use to pace themselves.

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::client::Lease;

/// A run that records nothing for this long is stuck.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// One action or observation of a client.
#[derive(Clone, Debug)]
pub struct Record {
    /// Time since the run began.
    pub at: Duration,
    /// The action or observation.
    pub what: What,
}

/// The content of a record. A tag, carried in the event's data, identifies one logical send across its retries.
#[derive(Clone, Debug)]
pub enum What {
    /// A send is in flight. A retry uses the same idempotency key.
    SendBegun {
        /// The send's tag.
        tag: String,
    },
    /// A send was acknowledged.
    Sent {
        /// The send's tag.
        tag: String,
        /// The returned message ID.
        message_id: String,
    },
    /// A message was leased.
    Leased {
        /// The message's tag.
        tag: String,
        /// Its lease.
        lease: Lease,
        /// The earliest possible expiry: the start of the request plus the requested duration.
        held_until: Duration,
    },
    /// An ack or nack is in flight, possibly as a retry.
    SettleBegun {
        /// The lease being settled.
        lease: Lease,
        /// Ack or nack.
        settle: Settle,
    },
    /// An ack or nack got a response.
    Settled {
        /// The lease being settled.
        lease: Lease,
        /// Ack or nack.
        settle: Settle,
        /// Whether the server reported the lease as stale.
        stale: bool,
    },
}

/// How a lease is ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Settle {
    /// The message is done.
    Ack,
    /// The message should be redelivered.
    Nack,
}

/// The journal of one client.
#[derive(Debug)]
pub struct Journal {
    /// The records so far.
    pub records: Vec<Record>,
    begun: Instant,
    pulse: Arc<Pulse>,
}

impl Journal {
    /// Creates an empty journal for a run that started at `begun`.
    pub fn new(begun: Instant, pulse: Arc<Pulse>) -> Self {
        Self { records: Vec::new(), begun, pulse }
    }

    /// Returns the time since the run began.
    pub fn now(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Appends a record with the current time.
    pub fn note(&mut self, what: What) {
        self.records.push(Record { at: self.now(), what });
        self.pulse.beat();
    }
}

/// Counts the records of all journals.
#[derive(Debug, Default)]
pub struct Pulse {
    count: Mutex<u64>,
    beaten: Condvar,
}

impl Pulse {
    /// Counts one record.
    pub fn beat(&self) {
        *self.count.lock().unwrap_or_else(PoisonError::into_inner) += 1;
        self.beaten.notify_all();
    }

    /// Waits for `more` additional records.
    ///
    /// # Panics
    /// If records stop arriving.
    pub fn wait_for(&self, more: u64) {
        let mut count = self.count.lock().unwrap_or_else(PoisonError::into_inner);
        let goal = *count + more;
        while *count < goal {
            let before = *count;
            let stuck = |count: &mut u64| *count == before;
            let waited = self.beaten.wait_timeout_while(count, SILENCE_MAX, stuck);
            let (now, waited) = waited.unwrap_or_else(PoisonError::into_inner);
            assert!(!waited.timed_out(), "no client has seen anything for {SILENCE_MAX:?}");
            count = now;
        }
    }
}
