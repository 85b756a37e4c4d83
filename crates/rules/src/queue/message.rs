//! The immutable part of a message. A large payload is stored in chunks.

use std::sync::Arc;

use crate::id::Sequence;

/// How a payload is represented in responses. The bytes are stored unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DataKind {
    /// There is no payload.
    None,
    /// JSON text.
    Json,
    /// Unicode text.
    Text,
    /// Any bytes.
    Binary,
}

/// A message's attributes and payload, opaque to the core.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MessageContent {
    /// The attributes, as a flat JSON object.
    pub attributes: Box<str>,
    /// How the payload is represented in responses.
    pub data_kind: DataKind,
    /// The payload.
    pub data: Data,
}

impl MessageContent {
    /// Returns the size that counts against limits, including chunks.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.attributes.len().saturating_add(usize::try_from(self.data.size_bytes()).unwrap_or(usize::MAX))
    }

    /// Returns the bytes that this value holds in memory.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.attributes.len() + self.data.held().len()
    }
}

/// A message's payload.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Data {
    /// A payload too large to hold in memory. It is stored in chunks and read one chunk at a time.
    Chunked {
        /// The total size.
        bytes: u64,
    },
    /// The whole payload, exactly as sent.
    Whole(Box<[u8]>),
}

impl Data {
    /// Returns the payload's size.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        match self {
            Self::Chunked { bytes } => *bytes,
            Self::Whole(data) => u64::try_from(data.len()).unwrap_or(u64::MAX),
        }
    }

    /// Returns the bytes in memory: the whole payload, or nothing if it is chunked.
    #[must_use]
    pub fn held(&self) -> &[u8] {
        match self {
            Self::Chunked { .. } => &[],
            Self::Whole(data) => data,
        }
    }
}

impl From<Box<[u8]>> for Data {
    fn from(data: Box<[u8]>) -> Self {
        Self::Whole(data)
    }
}

impl From<Vec<u8>> for Data {
    fn from(data: Vec<u8>) -> Self {
        Self::Whole(data.into())
    }
}

impl From<&[u8]> for Data {
    fn from(data: &[u8]) -> Self {
        Self::Whole(data.into())
    }
}

/// The immutable part of a message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MessageRow {
    /// The key.
    pub sequence: Sequence,
    /// The content. The store writes a [`Data::Whole`] payload into the row or, if `chunks` is 1, into chunk 0
    /// along with the row. The chunks of a [`Data::Chunked`] payload are already stored.
    pub content: Arc<MessageContent>,
    /// The number of chunks that hold the payload, or 0 if it is inline.
    pub chunks: u32,
}

/// A piece of a message's or upload's payload. All chunks have the same length, except that the last may be
/// shorter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChunkRow {
    /// Key: the message's sequence.
    pub sequence: Sequence,
    /// Key: the chunk's index, from 0.
    pub number: u32,
    /// The bytes, never empty.
    pub data: Arc<[u8]>,
}
