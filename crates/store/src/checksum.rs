//! Checksums of stored messages, chunks and job entries, and what a store returns in place of damaged ones.
//!
//! The checksum is CRC-32, which detects every flipped bit and every burst of up to 32 bits. It leaves out the
//! sequence, so that a database can copy a row without reading it. These functions are part of the stored format.
//! Rows that were written before checksums existed have none, and are accepted.

mod record;

use std::sync::{Arc, LazyLock};

use crc32fast::Hasher;
use millpond_rules::ChangeSet;
use millpond_rules::id::Sequence;
use millpond_rules::queue::{ChunkRow, Data, DataKind, MessageContent, MessageRow};

pub use self::record::{job_entry_or_damaged, record_or_damaged, with_checksum};
use crate::persisted::{data_kind_code, data_kind_of};
use crate::{StoreError, StoreErrorKind};

static DAMAGED: LazyLock<Arc<MessageContent>> = LazyLock::new(|| {
    let attributes = r#"{"specversion":"1.0","source":"millpond","type":"millpond.damaged"}"#.into();
    Arc::new(MessageContent { attributes, data_kind: DataKind::None, data: Vec::new().into() })
});

static DAMAGED_CHUNK: LazyLock<Arc<[u8]>> = LazyLock::new(|| Vec::new().into());

/// Returns the placeholder for damaged content: an event of type `millpond.damaged` without data.
#[must_use]
pub fn damaged_content() -> Arc<MessageContent> {
    Arc::clone(&DAMAGED)
}

/// Returns whether this is [`damaged_content`]. A message that a client sent with the same attributes is not.
#[must_use]
pub fn is_damaged(content: &Arc<MessageContent>) -> bool {
    Arc::ptr_eq(content, &DAMAGED)
}

/// The columns of a stored message, before they are decoded.
#[derive(Clone, Copy, Debug)]
pub struct MessageColumns<'a> {
    /// The attributes, as UTF-8.
    pub attributes: &'a [u8],
    /// The code of the data's kind.
    pub data_kind: i64,
    /// The data's length, wherever it is stored.
    pub data_bytes: i64,
    /// The number of chunks.
    pub chunks: i64,
    /// The data, or nothing if it is in chunks.
    pub data: &'a [u8],
}

impl<'a> MessageColumns<'a> {
    /// Returns the columns that store a message.
    #[must_use]
    pub fn of(row: &'a MessageRow) -> Self {
        let content = &*row.content;
        Self {
            attributes: content.attributes.as_bytes(),
            data_kind: data_kind_code(content.data_kind),
            data_bytes: content.data.size_bytes().cast_signed(),
            chunks: row.chunks.into(),
            data: if row.chunks == 0 { content.data.held() } else { &[] },
        }
    }

    fn checksum(&self) -> i32 {
        let mut hasher = Hasher::new();
        let numbers = [self.data_kind, self.data_bytes, self.chunks].map(i64::to_le_bytes);
        for part in [numbers.as_flattened(), self.attributes, self.data] {
            hasher.update(part);
        }
        hasher.finalize().cast_signed()
    }

    /// Returns the content and the number of its chunks, or `None` if the columns are damaged. Of data in chunks, only
    /// the length is returned.
    #[must_use]
    pub fn decode(&self, checksum: Option<i32>) -> Option<(MessageContent, u32)> {
        if checksum.is_some_and(|stored| stored != self.checksum()) {
            return None;
        }
        let chunks = u32::try_from(self.chunks).ok()?;
        let data = if chunks == 0 {
            self.data.into()
        } else {
            Data::Chunked { bytes: self.data_bytes.cast_unsigned() }
        };
        let attributes = std::str::from_utf8(self.attributes).ok()?.into();
        Some((MessageContent { attributes, data_kind: data_kind_of(self.data_kind)?, data }, chunks))
    }
}

/// Returns the row for a result of [`MessageColumns::decode`].
#[must_use]
pub fn row_or_damaged(sequence: Sequence, decoded: Option<(MessageContent, u32)>) -> MessageRow {
    let (content, chunks) =
        decoded.map_or_else(|| (damaged_content(), 0), |(content, chunks)| (content.into(), chunks));
    MessageRow { sequence, content, chunks }
}

/// Returns the checksum to store with a message. That of [`damaged_content`] is wrong, so that an imported message stays
/// damaged.
#[must_use]
pub fn of_message(row: &MessageRow) -> i32 {
    MessageColumns::of(row).checksum() ^ i32::from(is_damaged(&row.content))
}

/// Returns the chunks that a change set adds, as sequence, number, data and checksum. As in [`of_message`], a damaged one
/// stays damaged.
pub fn new_chunks(changes: &ChangeSet) -> impl Iterator<Item = (Sequence, u32, &[u8], i32)> {
    let single =
        changes.messages.iter().filter(|message| message.chunks == 1 && !is_damaged(&message.content));
    let single = single.filter_map(|message| match &message.content.data {
        Data::Whole(data) => Some((message.sequence, 0, &**data, of_chunk(0, data))),
        Data::Chunked { .. } => None,
    });
    single.chain(changes.chunks.iter().map(|chunk| {
        let checksum = of_chunk(chunk.number, &chunk.data) ^ i32::from(is_damaged_chunk(chunk));
        (chunk.sequence, chunk.number, &*chunk.data, checksum)
    }))
}

fn of_chunk(number: u32, data: &[u8]) -> i32 {
    let mut hasher = Hasher::new();
    hasher.update(&number.to_le_bytes());
    hasher.update(data);
    hasher.finalize().cast_signed()
}

/// Returns a stored chunk's data, or `None` if it is damaged.
#[must_use]
pub fn intact_chunk(number: u32, data: &[u8], checksum: Option<i32>) -> Option<&[u8]> {
    checksum.is_none_or(|stored| stored == of_chunk(number, data)).then_some(data)
}

/// Returns the row for a result of [`intact_chunk`]. A damaged one has no data.
#[must_use]
pub fn chunk_or_damaged(sequence: Sequence, number: u32, data: Option<&[u8]>) -> ChunkRow {
    ChunkRow { sequence, number, data: data.map_or_else(|| Arc::clone(&DAMAGED_CHUNK), Arc::from) }
}

/// Returns whether [`chunk_or_damaged`] found a chunk damaged.
#[must_use]
pub fn is_damaged_chunk(chunk: &ChunkRow) -> bool {
    Arc::ptr_eq(&chunk.data, &DAMAGED_CHUNK)
}

/// Returns the error for a read of a damaged chunk.
#[must_use]
pub fn damaged_chunk(message: Sequence, number: u32) -> StoreError {
    StoreError::new(
        StoreErrorKind::Corrupt,
        format!("chunk {number} of message {message} fails its checksum"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: MessageColumns<'static> =
        MessageColumns { attributes: b"{}", data_kind: 2, data_bytes: 2, chunks: 0, data: b"hi" };

    /// The values are from Python's `zlib.crc32`.
    #[test]
    fn checksums_keep_their_stored_format() {
        assert_eq!((COLUMNS.checksum(), of_chunk(1, b"hi")), (814_227_346, -472_626_603));
    }

    #[test]
    fn a_change_to_any_column_is_detected() {
        let checksum = Some(COLUMNS.checksum());
        assert!(COLUMNS.decode(checksum).is_some());
        for changed in [
            MessageColumns { attributes: b"[]", ..COLUMNS },
            MessageColumns { data_kind: 3, ..COLUMNS },
            MessageColumns { data_bytes: 3, ..COLUMNS },
            MessageColumns { chunks: 1, ..COLUMNS },
            MessageColumns { data: b"ho", ..COLUMNS },
        ] {
            assert!(changed.decode(checksum).is_none(), "{changed:?}");
            assert!(changed.decode(None).is_some(), "a row without a checksum is accepted");
        }
    }

    #[test]
    fn a_copy_of_the_placeholder_is_not_damaged() {
        assert!(is_damaged(&damaged_content()));
        assert!(!is_damaged(&Arc::new((*damaged_content()).clone())));
    }
}
