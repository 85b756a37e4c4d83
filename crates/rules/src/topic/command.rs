//! The arguments of commands that apply only to consumer groups.

use std::time::Duration;

use crate::id::MessageId;

/// The initial position of a new consumer group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Start {
    /// Starts at the oldest retained message.
    #[default]
    Earliest,
    /// Skips all messages that are already visible.
    Latest,
}

/// Lease options that apply only to consumer groups.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Reading {
    /// Reads only this partition. Default: all partitions and unpartitioned messages.
    pub partition: Option<Box<str>>,
    /// Reads unpartitioned messages in addition to `partition`. Default: `false`.
    pub unpinned: bool,
    /// Marks a trigger's request: the trigger's limits apply, and it does not count as a polling consumer.
    /// Default: `false`.
    pub pushes: bool,
    /// The maximum number of the group's messages in flight, including this request's; at least 1. The
    /// request is rejected if the limit is already reached. Default: only the group's own limits apply.
    pub in_flight_max: Option<u32>,
    /// Peeks instead of leasing. The returned generations cannot settle anything, and the request never waits
    /// for messages. Default: `false`.
    pub look: bool,
}

/// Arguments of [`Command::LeaseMessage`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaseMessage {
    /// Name of the group.
    pub queue: Box<str>,
    /// The message.
    pub message: MessageId,
    /// The lease duration. Range: 1 s to 12 h. `None` uses the group's visibility timeout.
    pub visibility_timeout: Option<Duration>,
    /// Options for reading a consumer group.
    pub reading: Reading,
}
