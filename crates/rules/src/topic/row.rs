//! The stored rows of logs and of groups' positions in them.

use crate::id::{LogNumber, QueueNumber};

/// A bitmap of the live messages from [`SegmentRow::first`] to [`SegmentRow::last`] in a log. Group backlogs
/// are counted from these bitmaps, so sends and expiry never have to update a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SegmentRow {
    /// Key: the log.
    pub log: QueueNumber,
    /// Key: the segment's index in the log, from 0.
    pub index: u64,
    /// One bit per offset, starting at the lowest bit of the first word. A row whose bits are all zero is removed.
    pub live: [u64; SegmentRow::WORDS],
}

impl SegmentRow {
    /// The number of words in [`SegmentRow::live`].
    pub const WORDS: usize = 16;
    /// The number of offsets per segment.
    pub const NUMBERS: u64 = 64 * Self::WORDS as u64;
}

/// Consecutive offsets that a group leased by ID, ahead of its position or before its start. Each unsettled one
/// has a delivery row, and the position skips them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RunRow {
    /// Key: the cursor.
    pub cursor: QueueNumber,
    /// Key: the first offset.
    pub first: LogNumber,
    /// The last offset, at least `first`.
    pub last: LogNumber,
}
