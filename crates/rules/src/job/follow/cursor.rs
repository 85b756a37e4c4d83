//! What a viewer has seen. A cursor names no job, so a forged one can only skip or repeat events.

use std::fmt;

use crate::job::stream::Offset;

const TEXT_BYTES_MAX: usize = 64;

/// The ID of an event: an offset in the stream, and a digest of each snapshot, or 0 before the first.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FollowCursor {
    pub(super) offset: Offset,
    pub(super) state: u32,
    pub(super) position: u32,
    pub(super) progress: u32,
}

impl FollowCursor {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('-');
        let digest = u64::from_str_radix(parts.next()?, 16).ok()?;
        let mut next = || u32::from_str_radix(parts.next()?, 16).ok();
        let offset = Offset { digest, page: next()?, item: next()? };
        let cursor = Self { offset, state: next()?, position: next()?, progress: next()? };
        (parts.next().is_none() && text.len() <= TEXT_BYTES_MAX).then_some(cursor)
    }
}

impl fmt::Display for FollowCursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { offset: Offset { page, item, digest }, state, position, progress } = self;
        write!(formatter, "{digest:x}-{page:x}-{item:x}-{state:x}-{position:x}-{progress:x}")
    }
}
