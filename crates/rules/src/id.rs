//! Identifier types and their text encodings.
//!
//! Invariant: a [`Sequence`], [`QueueNumber`], [`LeaseGeneration`] or [`CommitSequence`] is never reused
//! within one line of an environment's history.

use std::fmt;
use std::str::FromStr;

use crate::time::Timestamp;

macro_rules! counter {
    ($(#[$meta:meta])* $name:ident($inner:ty)) => {
        $(#[$meta])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
        #[derive(serde::Serialize, serde::Deserialize)]
        pub struct $name(pub $inner);

        impl $name {
            /// Returns the next value.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0 + 1)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

counter!(
    /// The number by which rows refer to their queue. It is never reused, so a recreated queue cannot see its
    /// predecessor's rows.
    QueueNumber(u32)
);
counter!(
    /// A message's number within its environment, assigned in send order and kept when the message moves.
    /// Message IDs limit it to 48 bits, enough for 100,000 messages a second for 89 years.
    Sequence(u64)
);
counter!(
    /// A message's offset in the log of a topic or partition. Offsets start at 1 and have no gaps; 0 precedes
    /// every message. They are assigned when a message becomes visible, so neither a delay nor a clock change
    /// can insert a message at a position that a group has already passed.
    LogNumber(u64)
);
counter!(
    /// The fencing token of a lease. It strictly increases for each delivery and is not reused even after a
    /// restore, so an old worker's ack cannot settle a newer lease. It stays below 2^53 to fit a JSON number.
    LeaseGeneration(u64)
);
counter!(
    /// The number of a commit within its environment. Each commit increments it by one.
    CommitSequence(u64)
);
counter!(
    /// The number assigned each time an environment is opened: max(previous + 1, [`Incarnation::by_clock`]).
    /// It stays below 2^33 until 2054.
    Incarnation(u64)
);

impl QueueNumber {
    /// A sentinel that belongs to no queue.
    pub const NONE: Self = Self(u32::MAX);
}

impl Sequence {
    /// A sentinel above every real sequence that still fits a SQL `bigint`.
    pub const LAST: Self = Self(i64::MAX.cast_unsigned());
}

impl LeaseGeneration {
    /// A sentinel above every real generation that still fits a SQL `bigint`.
    pub const HIGHEST: Self = Self(i64::MAX.cast_unsigned());
}

impl Incarnation {
    /// Marks an unfinished import. Such an environment must not be served (docs/decisions/0018).
    pub const IMPORTING: Self = Self(i64::MAX.cast_unsigned());

    /// The wall-clock time per incarnation number.
    pub const PERIOD_MILLIS: i64 = 125;
    /// 2020-01-01, the origin of [`Incarnation::by_clock`].
    const EPOCH_MILLIS: i64 = 1_577_836_800_000;

    /// Returns the number of 125 ms periods since 2020-01-01. As long as an environment is opened at most
    /// once per period, a restored copy starts above every incarnation used since the copy was taken
    /// (docs/decisions/0007).
    #[must_use]
    pub fn by_clock(now: Timestamp) -> Self {
        let periods = (now.as_millis() - Self::EPOCH_MILLIS) / Self::PERIOD_MILLIS;
        Self(u64::try_from(periods).unwrap_or(0))
    }

    /// Returns the lowest lease generation that this incarnation can issue: incarnation × 2^20.
    #[must_use]
    pub const fn generation_floor(self) -> LeaseGeneration {
        LeaseGeneration(self.0 << 20)
    }
}

impl LeaseGeneration {
    /// Returns roughly how many earlier leases the delivery had in the same incarnation, including revoked ones.
    #[must_use]
    pub const fn earlier_leases(self) -> u64 {
        self.0 % Incarnation(1).generation_floor().0
    }
}

const ALPHABET: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";

fn encode_base32(value: u128, out: &mut fmt::Formatter<'_>) -> fmt::Result {
    let mut text = [0u8; 26];
    for (index, slot) in text.iter_mut().enumerate() {
        let shift = 5 * (25 - index);
        let digit = usize::try_from((value >> shift) & 31).unwrap_or(0);
        *slot = ALPHABET.get(digit).copied().unwrap_or(b'0');
    }
    out.write_str(std::str::from_utf8(&text).unwrap_or_default())
}

fn decode_base32(text: &str) -> Option<u128> {
    if text.len() != 26 || !matches!(text.as_bytes().first(), Some(b'0'..=b'7')) {
        return None;
    }
    text.bytes().try_fold(0u128, |value, byte| {
        let digit = ALPHABET.iter().position(|&known| known == byte)?;
        Some((value << 5) | digit as u128)
    })
}

/// A message's ID: `msg_` followed by 26 characters of Crockford base32.
///
/// It encodes the send time (44 bits, enough until 2527), the sequence (48 bits) and a nonce (36 bits). IDs
/// therefore sort by send time and need no separate index, and a guessed or obsolete ID fails the nonce
/// check.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, serde::Serialize, serde::Deserialize)]
pub struct MessageId {
    /// When the message was sent.
    pub sent_at: Timestamp,
    /// The message's number within its environment.
    pub sequence: Sequence,
    /// A random value of [`MessageId::NONCE_BITS`] bits.
    pub nonce: u64,
}

impl MessageId {
    /// The width of the nonce.
    pub const NONCE_BITS: u32 = 36;
    /// The width of the sequence.
    pub const SEQUENCE_BITS: u32 = 48;
    /// The width of the send time.
    pub const TIME_BITS: u32 = 44;
}

const _: () = assert!(MessageId::NONCE_BITS + MessageId::SEQUENCE_BITS + MessageId::TIME_BITS == 128);

/// Returns the lowest `bits` bits of a value.
fn low_bits(value: u128, bits: u32) -> u128 {
    value & ((1 << bits) - 1)
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = low_bits(self.sent_at.as_millis().unsigned_abs().into(), Self::TIME_BITS);
        let sequence = low_bits(self.sequence.0.into(), Self::SEQUENCE_BITS);
        let nonce = low_bits(self.nonce.into(), Self::NONCE_BITS);
        f.write_str("msg_")?;
        let high = (time << Self::SEQUENCE_BITS) | sequence;
        encode_base32((high << Self::NONCE_BITS) | nonce, f)
    }
}

/// An upload's ID: the sequence and nonce that its message will have.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct UploadId {
    /// The sequence. It is allocated in memory and may be reassigned after a failure.
    pub sequence: Sequence,
    /// A random value that distinguishes uploads with the same sequence.
    pub nonce: u64,
}

/// The error for a string that is not a valid [`MessageId`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NotAMessageId;

impl FromStr for MessageId {
    type Err = NotAMessageId;

    fn from_str(text: &str) -> Result<Self, NotAMessageId> {
        let value = text.strip_prefix("msg_").and_then(decode_base32).ok_or(NotAMessageId)?;
        let nonce = u64::try_from(low_bits(value, Self::NONCE_BITS)).map_err(|_| NotAMessageId)?;
        let high = value >> Self::NONCE_BITS;
        let sequence = u64::try_from(low_bits(high, Self::SEQUENCE_BITS)).map_err(|_| NotAMessageId)?;
        let time = i64::try_from(high >> Self::SEQUENCE_BITS).map_err(|_| NotAMessageId)?;
        Ok(Self { sent_at: Timestamp::from_millis(time), sequence: Sequence(sequence), nonce })
    }
}

/// A queue's permanent unique ID: `que_` followed by 26 characters of Crockford base32. A queue recreated
/// with the same name gets a new one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Uid(pub u128);

impl fmt::Display for Uid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("que_")?;
        encode_base32(self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_id_round_trips_through_text_and_sorts_by_send_time() {
        let early = MessageId {
            sent_at: Timestamp::from_millis(1_700_000_000_000),
            sequence: Sequence(7),
            nonce: 0xf_ffff_ffff,
        };
        let late =
            MessageId { sent_at: Timestamp::from_millis(1_700_000_000_001), sequence: Sequence(6), nonce: 0 };
        assert_eq!(early.to_string().parse(), Ok(early));
        assert_eq!(early.to_string().len(), 30);
        assert!(early.to_string() < late.to_string());
    }

    proptest::proptest! {
        #[test]
        fn every_message_id_round_trips_through_text(time in 0i64..1 << 44, sequence in 0u64..1 << 48, nonce in 0u64..1 << 36) {
            let id = MessageId { sent_at: Timestamp::from_millis(time), sequence: Sequence(sequence), nonce };
            proptest::prop_assert_eq!(id.to_string().parse(), Ok(id));
        }

        #[test]
        fn only_the_canonical_text_of_an_id_parses(text in "(msg_)?[0-9A-Za-z]{25,27}") {
            if let Ok(id) = text.parse::<MessageId>() {
                proptest::prop_assert_eq!(id.to_string(), text);
            }
        }
    }

    #[test]
    fn invalid_message_ids_are_rejected() {
        for text in [
            "",
            "msg_",
            "msg_0",
            "MSG_00000000000000000000000000",
            "msg_8ZZZZZZZZZZZZZZZZZZZZZZZZZ",
            "msg_0000000000000000000000000I",
            "msg_000000000000000000000000000",
        ] {
            assert_eq!(text.parse::<MessageId>(), Err(NotAMessageId), "{text}");
        }
    }
}
