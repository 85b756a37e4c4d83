//! Job IDs.

use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::id::{QueueNumber, Sequence};
use crate::stamp::{Stamp, mix};
use crate::time::Timestamp;

/// A job's UUID, unique in its queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct JobId(pub u128);

impl JobId {
    /// Returns a UUIDv7. The low bits of `order` come after the timestamp, so that the IDs of one batch mostly
    /// ascend, and an index by ID grows at its end.
    pub(crate) fn generate(stamp: &Stamp, order: Sequence) -> Self {
        let rest = u128::from(order.0 & 0xfff) << 64 | u128::from(mix(stamp.entropy ^ mix(order.0)) >> 2);
        Self(Self::first_at(stamp.now).0 | 0x7 << 76 | 0b10 << 62 | rest)
    }

    /// Returns a UUIDv7 with the same time, and the rest from `bits`.
    pub(crate) fn with_random_bits(self, bits: u128) -> Self {
        const RANDOM: u128 = 0xfff << 64 | ((1 << 62) - 1);
        Self(self.0 & !RANDOM | bits & RANDOM)
    }

    /// Returns the ID that this seed gives a job in a queue. Ascending seeds give ascending IDs.
    pub(crate) fn derive_for(self, queue: QueueNumber) -> Self {
        Self(self.0 ^ u128::from(mix(queue.0.into()) >> 2))
    }

    /// Returns the attributes of the message that a send of this job creates. The text is part of the stored format.
    #[must_use]
    pub fn attributes(self) -> String {
        format!(r#"{{"id":"{self}","source":"job","type":"job","datacontenttype":"application/json"}}"#)
    }

    /// Returns the lower bound of the IDs that are generated at a time.
    #[must_use]
    pub fn first_at(at: Timestamp) -> Self {
        Self((u128::from(at.as_millis().unsigned_abs()) & ((1 << 48) - 1)) << 80)
    }

    /// Returns the IDs that can be generated at a time.
    pub(crate) fn all_at(at: Timestamp) -> RangeInclusive<Self> {
        let first = Self::first_at(at);
        first..=Self(first.0 | ((1 << 80) - 1))
    }

    /// Returns when a generated ID was generated.
    #[must_use]
    pub fn generated_at(self) -> Timestamp {
        Timestamp::from_millis((self.0 >> 80) as i64)
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        uuid::Uuid::from_u128(self.0).fmt(f)
    }
}

impl Serialize for JobId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for JobId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let id = uuid::Uuid::try_parse(&String::deserialize(deserializer)?).map_err(de::Error::custom)?;
        Ok(Self(id.as_u128()))
    }
}
