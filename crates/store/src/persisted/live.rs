//! The stored format of a segment's bitmap.

use millpond_rules::topic::SegmentRow;

const WORD_BYTES: usize = 8;

/// The size of a bitmap in bytes.
pub const LIVE_BYTES: usize = SegmentRow::WORDS * WORD_BYTES;

/// Encodes a bitmap. Bit `n` of byte `m` represents offset `8 * m + n` within the segment.
#[must_use]
pub fn live_to_bytes(live: &[u64; SegmentRow::WORDS]) -> [u8; LIVE_BYTES] {
    let mut bytes = [0; LIVE_BYTES];
    for (bytes, word) in bytes.as_chunks_mut::<WORD_BYTES>().0.iter_mut().zip(live) {
        *bytes = word.to_le_bytes();
    }
    bytes
}

/// Decodes a bitmap.
#[must_use]
pub fn live_from_bytes(bytes: &[u8; LIVE_BYTES]) -> [u64; SegmentRow::WORDS] {
    let mut live = [0; SegmentRow::WORDS];
    for (word, bytes) in live.iter_mut().zip(bytes.as_chunks::<WORD_BYTES>().0) {
        *word = u64::from_le_bytes(*bytes);
    }
    live
}
