//! Sources to lease messages from and destinations to send them to.

use serde::{Deserialize, Serialize};

/// A queue or consumer group to lease from. A string converts to a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A queue, by ID or full name.
    Queue(String),
    /// A consumer group of a topic.
    Group(GroupReader),
}

/// A consumer group and the options for reading it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupReader {
    /// The topic's ID or full name.
    pub topic: String,
    /// The group's ID. The first lease request creates the group.
    pub group: String,
    /// Reads only this partition. Default: all messages of the topic.
    pub partition: Option<String>,
    /// The initial position if the group has to be created. Default: [`Start::Earliest`].
    pub start: Start,
    /// Rejects a lease request with `concurrency_limit` if the group already has this many messages in
    /// flight. At least 1. Default: only the group's own limits apply.
    pub max_in_flight: Option<u32>,
}

impl GroupReader {
    /// Creates a reader with default options.
    pub fn new(topic: impl Into<String>, group: impl Into<String>) -> Self {
        Self {
            topic: topic.into(),
            group: group.into(),
            partition: None,
            start: Start::default(),
            max_in_flight: None,
        }
    }
}

/// The initial position of a new consumer group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Start {
    /// Starts at the oldest retained message.
    #[default]
    Earliest,
    /// Skips all messages that are already visible.
    Latest,
}

/// A queue or topic to send to or inspect. A string converts to a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    /// A queue, by ID or full name.
    Queue(String),
    /// A topic.
    Topic {
        /// The topic's ID or full name.
        topic: String,
        /// The partition's ID. The first send creates the partition.
        partition: Option<String>,
    },
}

impl Destination {
    /// Returns a topic destination without a partition.
    pub fn topic(topic: impl Into<String>) -> Self {
        Self::Topic { topic: topic.into(), partition: None }
    }

    /// Returns a destination for one partition of a topic.
    pub fn partition(topic: impl Into<String>, partition: impl Into<String>) -> Self {
        Self::Topic { topic: topic.into(), partition: Some(partition.into()) }
    }
}

macro_rules! from_queues {
    ($name:ident: $($text:ty),+) => {
        $(impl From<$text> for $name {
            fn from(queue: $text) -> Self {
                Self::Queue(queue.into())
            }
        })+

        impl From<&$name> for $name {
            fn from(own: &$name) -> Self {
                own.clone()
            }
        }
    };
}

from_queues!(Source: &str, &String, String);
from_queues!(Destination: &str, &String, String);

impl From<GroupReader> for Source {
    fn from(reader: GroupReader) -> Self {
        Self::Group(reader)
    }
}

impl From<&GroupReader> for Source {
    fn from(reader: &GroupReader) -> Self {
        Self::Group(reader.clone())
    }
}
