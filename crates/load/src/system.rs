//! Traits that a queue server implements to be benchmarked.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// The width of a timestamp in a payload.
const STAMP_DIGITS: usize = 20;

/// A message's send time, in microseconds since this process's first timestamp. It is carried in the payload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp(u64);

impl Stamp {
    /// Returns the current time.
    pub fn now() -> Self {
        static BEGUN: OnceLock<Instant> = OnceLock::new();
        let begun = BEGUN.get_or_init(Instant::now);
        Self(u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    /// Returns the microseconds since this timestamp.
    pub fn elapsed_micros(self) -> u32 {
        u32::try_from(Self::now().0.saturating_sub(self.0)).unwrap_or(u32::MAX)
    }

    /// Parses the timestamp at the start of a payload, or returns `None` if there is none.
    pub fn of_payload(payload: &[u8]) -> Option<Self> {
        let digits = payload.get(..STAMP_DIGITS)?;
        std::str::from_utf8(digits).ok()?.parse().ok().map(Self)
    }
}

/// A payload template: a timestamp followed by letters. It needs no JSON escaping.
#[derive(Clone, Debug)]
pub struct Payload {
    filler: Arc<str>,
}

impl Payload {
    /// Creates a template of `bytes` bytes, or the width of a timestamp if that is larger.
    pub fn new(bytes: usize) -> Self {
        let filler: String = ('a'..='z').cycle().take(bytes.saturating_sub(STAMP_DIGITS)).collect();
        Self { filler: filler.into() }
    }

    /// Appends a payload with this timestamp.
    pub fn push(&self, out: &mut Vec<u8>, stamp: Stamp) {
        let mut digits = [b'0'; STAMP_DIGITS];
        let mut rest = stamp.0;
        for digit in digits.iter_mut().rev() {
            *digit += u8::try_from(rest % 10).unwrap_or(0);
            rest /= 10;
        }
        out.extend_from_slice(&digits);
        out.extend_from_slice(self.filler.as_bytes());
    }

    /// Returns a payload with this timestamp.
    pub fn bytes(&self, stamp: Stamp) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(STAMP_DIGITS + self.filler.len());
        self.push(&mut bytes, stamp);
        bytes
    }
}

/// A leased message.
#[derive(Clone, Debug)]
pub struct Leased<L> {
    /// The handle needed to ack it.
    pub lease: L,
    /// When it was sent.
    pub stamp: Stamp,
}

/// A queue server with one empty queue.
pub trait System: Send + Sync {
    /// See [`Caller`].
    type Caller: Caller;

    /// Creates a caller with its own connection, or a share of a multiplexed one.
    fn caller(&self) -> impl Future<Output = anyhow::Result<Self::Caller>> + Send;
}

/// One client of a queue server. Each method returns when the server responds, so its durability is that of
/// the server's acknowledgements.
pub trait Caller: Send + 'static {
    /// A lease handle.
    type Lease: Send + 'static;

    /// Sends `count` messages in one request, or the closest equivalent.
    fn send(&mut self, count: usize, stamp: Stamp) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Leases up to `most` messages, waiting for the first. Returns none if the wait times out.
    fn lease(&mut self, most: usize)
    -> impl Future<Output = anyhow::Result<Vec<Leased<Self::Lease>>>> + Send;

    /// Acks the messages, which removes them permanently.
    fn ack(&mut self, leases: Vec<Leased<Self::Lease>>) -> impl Future<Output = anyhow::Result<()>> + Send;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_round_trips_through_its_payload() {
        let bytes = Payload::new(64).bytes(Stamp(1_234_567));
        assert_eq!(bytes.len(), 64);
        assert_eq!(Stamp::of_payload(&bytes), Some(Stamp(1_234_567)));
        assert_eq!(Stamp::of_payload(b"123"), None);
        assert_eq!(Stamp::of_payload(&[b'x'; 64]), None);
    }
}
