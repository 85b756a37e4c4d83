//! The stored parts of a stream. Their JSON and their digests are part of the storage format.

use serde::{Deserialize, Serialize};

use crate::id::LeaseGeneration;
use crate::job::JobRow;
use crate::job::limits::{CHUNK_OVERHEAD_BYTES, STREAM_BYTES_MAX, STREAM_CHUNKS_MAX, STREAM_TOTAL_BYTES_MAX};
use crate::job::model::row::is_default;
use crate::stamp::mix;

/// What a job's row holds of its stream.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Stream {
    /// The number of its chunks, including discarded ones.
    pub chunks: u32,
    /// The number of the job's latest run, from 1.
    pub run: u32,
    /// The size with which it counts towards quotas.
    pub bytes: u64,
    /// Whether it has reached a limit, after which it takes no chunk of this run.
    #[serde(skip_serializing_if = "is_default")]
    pub is_full: bool,
    /// The number of the latest run's chunks and gaps.
    pub(super) run_items: u32,
    /// The size of their values and step names.
    pub(super) run_bytes: u64,
    pub(super) last_source: u32,
    /// The orders of the outcomes that were superseded when the latest run began.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) superseded_orders: Vec<u32>,
    /// The least order of those that were superseded last, until its step has run again.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) retried_order: Option<u32>,
    /// The size of the list of its sources; 0 if all are discarded.
    pub(in crate::job) source_bytes: u64,
    pub(in crate::job) end: Offset,
    /// The lease and number of the last report that it took.
    pub(in crate::job) last_report: (LeaseGeneration, u64),
}

impl Stream {
    /// Returns the number of its pages.
    #[must_use]
    pub fn pages(&self) -> u32 {
        self.end.page + u32::from(self.end.item > 0)
    }

    /// Returns the average size of a page.
    pub(in crate::job) fn page_bytes(&self) -> u64 {
        self.bytes.div_ceil(self.pages().max(1).into()).max(1)
    }

    pub(super) fn has_room_for(&self, bytes: u64) -> bool {
        self.run_items < STREAM_CHUNKS_MAX
            && self.run_bytes + bytes <= STREAM_BYTES_MAX
            && !self.is_exhausted()
    }

    /// Returns whether no further run has room.
    pub(in crate::job) fn is_exhausted(&self) -> bool {
        self.bytes >= STREAM_TOTAL_BYTES_MAX
    }

    pub(super) fn begin_run(&mut self) {
        self.run = self.run.saturating_add(1);
        self.run_items = 0;
        self.run_bytes = 0;
        self.is_full &= self.is_exhausted();
    }
}

/// A place between two items of a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(in crate::job) struct Offset {
    pub(in crate::job) page: u32,
    pub(in crate::job) item: u32,
    /// Covers the job that began the stream and all earlier items. After a restore or the reuse of an ID, the same
    /// place can follow other items.
    pub(in crate::job) digest: u64,
}

impl Offset {
    pub(super) fn after(self, item: &StreamItem) -> Self {
        let digest = match item {
            StreamItem::Chunk { run, source, data, .. } => {
                digest(mix(self.digest ^ u64::from(*run)) ^ u64::from(*source), data)
            }
            StreamItem::Discard { sources, .. } => {
                sources.iter().fold(self.digest, |sum, source| mix(sum ^ u64::from(*source)))
            }
            StreamItem::Gap { source, .. } => mix(mix(self.digest) ^ u64::from(*source)),
        };
        Self { page: self.page, item: self.item + 1, digest }
    }

    pub(super) fn on_next_page(self) -> Self {
        Self { page: self.page + 1, item: 0, digest: self.digest }
    }
}

/// Extends a digest with a text, by FNV-1a. It only detects changes, and grants nothing.
pub(in crate::job) fn digest(seed: u64, text: &str) -> u64 {
    mix(text.bytes().fold(mix(seed), |sum, byte| (sum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)))
}

/// Consecutive items of a stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StreamPage {
    pub(in crate::job) start: Offset,
    /// Whether the next item begins a new page.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_closed: bool,
    /// The items.
    pub items: Vec<StreamItem>,
}

impl StreamPage {
    pub(super) fn after(start: Offset) -> Self {
        Self { start, is_closed: false, items: Vec::new() }
    }

    pub(in crate::job) fn size_bytes(&self) -> u64 {
        self.items.iter().map(StreamItem::size_bytes).sum()
    }

    /// Returns each item with the offset that follows it.
    pub(in crate::job) fn entries(&self) -> impl Iterator<Item = (&StreamItem, Offset)> {
        self.items.iter().scan(self.start, |offset, item| {
            *offset = offset.after(item);
            let is_last = self.is_closed && offset.item as usize == self.items.len();
            Some((item, if is_last { offset.on_next_page() } else { *offset }))
        })
    }
}

/// An item of a stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StreamItem {
    /// A value that the handler emitted.
    Chunk {
        /// The run that emitted it.
        run: u32,
        /// The number of its [`ChunkSource`].
        source: u32,
        /// The name of its step.
        #[serde(default, skip_serializing_if = "is_default")]
        step: Option<Box<str>>,
        /// The value, as JSON.
        data: Box<str>,
    },
    /// Withdraws earlier chunks, whose code runs again.
    Discard {
        /// The run that replaces them.
        run: u32,
        /// Their sources.
        sources: Vec<u32>,
    },
    /// Stands for chunks that were not stored.
    Gap {
        /// The number of their [`ChunkSource`].
        source: u32,
        /// Why they were not.
        reason: GapReason,
    },
}

impl StreamItem {
    /// The gap that stands for damage. No source has its number, so it is never discarded.
    pub(in crate::job) const DAMAGE: Self = Self::Gap { source: 0, reason: GapReason::Dropped };

    pub(in crate::job) fn size_bytes(&self) -> u64 {
        let held = match self {
            Self::Chunk { step, data, .. } => data.len() + step.as_deref().map_or(0, str::len),
            Self::Discard { sources, .. } => size_of_val(&sources[..]),
            Self::Gap { .. } => 0,
        };
        CHUNK_OVERHEAD_BYTES + held as u64
    }
}

/// Why chunks were not stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GapReason {
    /// The worker's buffer or the disk was full, or their page is damaged.
    Dropped,
    /// The stream was full.
    Limit,
}

/// The part of a handler that emits a chunk.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChunkOrigin {
    /// The code outside steps, after the outcome with this order, or with 0 before any.
    After(u32),
    /// All that a run emits once its stream is full, which was after the outcome with this order.
    Overflow(u32),
    /// One try of a step.
    Step {
        /// The step's name.
        name: Box<str>,
        /// Which use of that name it is, from 1.
        occurrence: u32,
        /// The number of the try, from 1.
        tries: u32,
    },
}

/// The chunks of one run that share an origin, and are discarded together.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChunkSource {
    pub(super) number: u32,
    pub(super) run: u32,
    pub(super) origin: ChunkOrigin,
}

impl ChunkSource {
    pub(in crate::job) fn held_bytes(&self) -> usize {
        size_of::<Self>() + self.origin.step_name().map_or(0, str::len)
    }
}

impl JobRow {
    pub(super) fn source_stream(&self) -> Option<&Stream> {
        self.source.as_ref()?.stream.as_deref()
    }

    /// Returns the size of its stream, and of the one that it keeps as a dead letter.
    #[must_use]
    pub fn stream_bytes(&self) -> u64 {
        self.stream.as_deref().into_iter().chain(self.source_stream()).map(|stream| stream.bytes).sum()
    }
}
