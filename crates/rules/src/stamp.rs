//! The timestamp and random seed that the engine chooses once per batch.

use crate::id::MessageId;
use crate::time::Timestamp;

/// The timestamp and random seed of one batch. The times of successive stamps never decrease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stamp {
    /// The time at which the commands of the batch happen.
    pub now: Timestamp,
    /// A random seed, new for each batch. Nonces, UIDs and jitter are derived from it.
    pub entropy: u64,
}

/// Mixes 64 bits with one step of SplitMix64 (Steele, Lea, Flood 2014).
#[must_use]
pub fn mix(value: u64) -> u64 {
    let mut mixed = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Returns the nonce of a message ID, given its send's seed and its sequence.
#[must_use]
pub(crate) fn nonce(seed: u64, sequence: u64) -> u64 {
    mix(seed ^ mix(sequence)) >> (u64::BITS - MessageId::NONCE_BITS)
}
