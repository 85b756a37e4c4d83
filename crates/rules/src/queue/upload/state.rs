//! Tracks chunks without a message: those of unfinished uploads and of deleted messages.
//!
//! One [`UploadRow`] per sequence records the chunk count. Finishing an upload deletes that row, and deleting
//! a message inserts one. Orphaned chunks are deleted in steps from the highest number down, unless a reader
//! has pinned them.
//!
//! Invariants:
//! - chunks 0 to `chunks` of a tracked sequence are stored or in the current batch, and belong to no message;
//! - every row awaiting cleanup is cached up to the window's edge. It is evicted only when its last change is
//!   durable and visible to every read in flight, so a stale read cannot bring it back.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::change::{ChangeSet, ChunkRange, Page};
use crate::command::WaiterId;
use crate::id::{CommitSequence, Sequence, UploadId};
use crate::queue::{ChunkRow, UploadRow};
use crate::stamp::{Stamp, mix, nonce};
use crate::state::Core;
use crate::state::window::Window;
use crate::time::Timestamp;
use crate::{limits, planted};

/// The most deletion credit that one message adds. It covers a payload that is sent without an upload.
const CREDIT_PER_MESSAGE: u32 = 4;

/// An upload in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenUpload {
    pub(crate) nonce: u64,
    /// The seed of the nonce, which the send's idempotency record stores.
    pub(crate) nonce_seed: u64,
    /// Bytes of its chunks.
    pub(crate) bytes: u64,
    /// The bytes charged against the limit: the declared or the received size, whichever is larger.
    pub(crate) reserved: u64,
    /// When it began or received its last chunk.
    progress_at: Timestamp,
}

#[derive(Debug)]
enum Kind {
    /// The chunks belong to a message, or have all been deleted.
    Gone,
    Open(OpenUpload),
    /// The chunks are orphaned and await deletion.
    Orphaned,
}

#[derive(Debug)]
struct Loose {
    chunks: u32,
    kind: Kind,
    /// Whether the store has its row, as of the last sealed batch.
    stored: bool,
    /// Whether the current batch changed it.
    touched: bool,
    /// The commit that contains its last change.
    changed_in: CommitSequence,
}

/// A request that is waiting to begin an upload.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaitingUpload {
    pub(crate) waiter: WaiterId,
    pub(crate) deadline: Timestamp,
    /// The bytes that it will reserve.
    pub(crate) bytes: u64,
}

#[derive(Debug)]
pub(crate) struct Uploads {
    loose: BTreeMap<Sequence, Loose>,
    /// Changes that are not known to be durable, in commit order.
    unsettled: VecDeque<(CommitSequence, Sequence)>,
    /// The window over the sequences whose chunks await deletion.
    owed: Window<Sequence>,
    /// Those that can be deleted now: inside the window, unchanged in this batch and not pinned.
    free: BTreeSet<Sequence>,
    /// The chunks that the next batch may delete beyond its usual limit. Deleted messages add to it, so that a
    /// stream of small chunked messages cannot orphan chunks faster than they are deleted.
    credit: u32,
    /// The number of readers of each sequence's chunks.
    pins: BTreeMap<Sequence, u32>,
    /// The time at which each upload times out.
    stalls: BTreeSet<(Timestamp, Sequence)>,
    /// The bytes reserved by open uploads.
    reserved: u64,
    /// The waiting requests, in arrival order.
    pub(crate) line: VecDeque<WaitingUpload>,
}

impl Uploads {
    /// Creates the state before anything has been read from the store.
    pub(crate) fn new() -> Self {
        Self {
            loose: BTreeMap::new(),
            unsettled: VecDeque::new(),
            owed: if planted!(UploadNotSwept) { Window::new_empty() } else { Window::unread() },
            free: BTreeSet::new(),
            credit: 0,
            pins: BTreeMap::new(),
            stalls: BTreeSet::new(),
            reserved: 0,
            line: VecDeque::new(),
        }
    }

    /// Returns the upload with this ID, if it is in progress.
    pub(crate) fn open(&self, id: &UploadId) -> Option<&OpenUpload> {
        match &self.loose.get(&id.sequence)?.kind {
            Kind::Open(upload) if upload.nonce == id.nonce => Some(upload),
            _ => None,
        }
    }

    /// Returns the number of chunks that an upload has received.
    pub(crate) fn chunks_of(&self, id: &UploadId) -> u32 {
        self.loose.get(&id.sequence).map_or(0, |loose| loose.chunks)
    }

    /// Returns the number of uploads in progress.
    pub(crate) fn open_len(&self) -> usize {
        self.stalls.len()
    }

    /// Returns the bytes reserved by open uploads.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.reserved
    }

    /// Returns whether `bytes` more fit within the limit. A single upload always fits.
    pub(crate) fn has_room(&self, bytes: u64, others: bool, limit: u64) -> bool {
        !others || self.reserved.saturating_add(bytes) <= limit
    }

    /// Returns whether there are open uploads, waiting uploads or readers.
    pub(crate) fn in_use(&self) -> bool {
        !self.stalls.is_empty() || !self.pins.is_empty() || !self.line.is_empty()
    }

    /// Returns when chunks must next be deleted or an upload times out.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        if !self.free.is_empty() || self.owed.wants_scan() {
            return Some(Timestamp::ZERO);
        }
        self.stalls.first().map(|(at, _)| *at)
    }

    /// Returns the first upload that has timed out.
    pub(crate) fn first_stalled(&self, now: Timestamp) -> Option<UploadId> {
        let &(at, sequence) = self.stalls.first()?;
        match &self.loose.get(&sequence)?.kind {
            Kind::Open(upload) if at <= now => Some(UploadId { sequence, nonce: upload.nonce }),
            _ => None,
        }
    }

    /// Returns whether a sequence is tracked. If so, its chunks are or will be stored, even if its message is not.
    pub(crate) fn knows(&self, sequence: Sequence) -> bool {
        self.loose.contains_key(&sequence)
    }

    fn is_removable(&self, sequence: Sequence) -> bool {
        let pinned = self.pins.contains_key(&sequence) && !planted!(PinIgnored);
        let loose = self.loose.get(&sequence);
        !pinned
            && self.owed.contains(&sequence)
            && loose.is_some_and(|loose| matches!(loose.kind, Kind::Orphaned) && !loose.touched)
    }

    /// Starts reading the next page if no cached chunks are left to delete.
    pub(crate) fn begin_scan(&mut self) -> Option<Option<Sequence>> {
        if !self.free.is_empty() {
            return None;
        }
        self.owed.begin_scan().map(|(after, _)| after)
    }

    fn close(&mut self, upload: OpenUpload, sequence: Sequence) {
        self.stalls.remove(&(stalls_at(&upload), sequence));
        self.reserved -= upload.reserved;
    }
}

fn stalls_at(upload: &OpenUpload) -> Timestamp {
    upload.progress_at.plus(limits::UPLOAD_STALL_MAX)
}

impl Core {
    /// Starts an upload. Nothing is stored until its first chunk.
    pub(crate) fn open_upload(&mut self, reserved: u64, stamp: &Stamp) -> UploadId {
        let sequence = self.allocate_sequence();
        let nonce_seed = mix(stamp.entropy ^ sequence.0);
        let upload = OpenUpload {
            nonce: nonce(nonce_seed, sequence.0),
            nonce_seed,
            bytes: 0,
            reserved,
            progress_at: self.jump.start(stamp.now, limits::UPLOAD_STALL_MAX),
        };
        let changed_in = CommitSequence::default();
        let kind = Kind::Open(upload);
        let loose = Loose { chunks: 0, kind, stored: false, touched: false, changed_in };
        self.uploads.loose.insert(sequence, loose);
        self.uploads.stalls.insert((stalls_at(&upload), sequence));
        self.uploads.reserved += reserved;
        UploadId { sequence, nonce: upload.nonce }
    }

    /// Adds a chunk to an upload in progress.
    pub(crate) fn append_chunk(&mut self, sequence: Sequence, data: &Arc<[u8]>, now: Timestamp) {
        let Some(loose) = self.uploads.loose.get_mut(&sequence) else { return };
        let Kind::Open(upload) = &mut loose.kind else { return };
        let number = loose.chunks;
        loose.chunks += 1;
        self.uploads.stalls.remove(&(stalls_at(upload), sequence));
        upload.progress_at = self.jump.start(now, limits::UPLOAD_STALL_MAX);
        self.uploads.stalls.insert((stalls_at(upload), sequence));
        upload.bytes += u64::try_from(data.len()).unwrap_or(u64::MAX);
        let more = upload.bytes.saturating_sub(upload.reserved);
        upload.reserved += more;
        self.uploads.reserved += more;
        self.batch.chunks.push(ChunkRow { sequence, number, data: Arc::clone(data) });
        self.touch_upload(sequence);
    }

    /// Transfers an upload's chunks to a message, which the caller creates.
    pub(crate) fn take_upload(&mut self, sequence: Sequence) {
        let Some(loose) = self.uploads.loose.get_mut(&sequence) else { return };
        if let Kind::Open(upload) = std::mem::replace(&mut loose.kind, Kind::Gone) {
            self.uploads.close(upload, sequence);
        }
        self.touch_upload(sequence);
    }

    /// Cancels an upload and schedules its chunks for deletion.
    pub(crate) fn drop_upload(&mut self, id: UploadId) {
        let Some(&upload) = self.uploads.open(&id) else { return };
        self.uploads.close(upload, id.sequence);
        match self.uploads.chunks_of(&id) {
            0 => drop(self.uploads.loose.remove(&id.sequence)),
            chunks => self.orphan_chunks(id.sequence, chunks),
        }
    }

    /// Schedules chunks for deletion.
    pub(crate) fn orphan_chunks(&mut self, sequence: Sequence, chunks: u32) {
        let changed_in = self.next_commit();
        let loose = self.uploads.loose.entry(sequence).or_insert(Loose {
            chunks,
            kind: Kind::Orphaned,
            stored: false,
            touched: false,
            changed_in,
        });
        loose.kind = Kind::Orphaned;
        self.uploads.owed.insert(sequence);
        self.uploads.credit = self.uploads.credit.saturating_add(chunks.min(CREDIT_PER_MESSAGE));
        self.touch_upload(sequence);
    }

    fn touch_upload(&mut self, sequence: Sequence) {
        let changed_in = self.next_commit();
        let Some(loose) = self.uploads.loose.get_mut(&sequence) else { return };
        loose.changed_in = changed_in;
        self.uploads.free.remove(&sequence);
        if !loose.touched {
            loose.touched = true;
            self.batch.uploads.push(sequence);
        }
    }

    /// Deletes orphaned chunks, up to the per-batch limit plus the accumulated credit.
    pub(crate) fn remove_orphaned_chunks(&mut self) {
        let most = self.settings.chunks_per_batch;
        let base = if self.busy { most / 4 } else { most }.max(1);
        let mut left = base.saturating_add(std::mem::take(&mut self.uploads.credit));
        while left > 0
            && let Some(sequence) = self.uploads.free.pop_first()
            && let Some(loose) = self.uploads.loose.get_mut(&sequence)
        {
            let count = left.min(loose.chunks);
            let until = loose.chunks;
            loose.chunks -= count;
            left -= count;
            if loose.chunks == 0 {
                loose.kind = Kind::Gone;
                self.uploads.owed.remove(&sequence);
            }
            self.batch.chunks_removed.push(ChunkRange { sequence, from: until - count, until });
            self.touch_upload(sequence);
        }
    }

    /// Pins a message's chunks for a reader.
    pub(crate) fn pin_chunks(&mut self, sequence: Sequence) {
        *self.uploads.pins.entry(sequence).or_default() += 1;
        if !planted!(PinIgnored) {
            self.uploads.free.remove(&sequence);
        }
    }

    /// Releases one reader's pin.
    pub(crate) fn unpin_chunks(&mut self, sequence: Sequence) {
        let Some(pins) = self.uploads.pins.get_mut(&sequence) else { return };
        *pins -= 1;
        if *pins == 0 {
            self.uploads.pins.remove(&sequence);
        }
        if self.uploads.is_removable(sequence) {
            self.uploads.free.insert(sequence);
        }
    }

    /// Merges a page of upload rows. Cached rows take precedence.
    pub(crate) fn absorb_uploads(&mut self, page: Page) {
        self.uploads.owed.end_scan(0);
        self.uploads.owed.advance(page.uploads.last().map(|row| row.sequence), page.end);
        for UploadRow { sequence, chunks } in page.uploads {
            if !self.uploads.knows(sequence) {
                let changed_in = CommitSequence::default();
                let loose = Loose { chunks, kind: Kind::Orphaned, stored: true, touched: false, changed_in };
                self.uploads.loose.insert(sequence, loose);
                self.uploads.owed.insert(sequence);
            }
        }
        let known: Vec<Sequence> = self.uploads.loose.keys().copied().collect();
        let uploads = &mut self.uploads;
        for sequence in known {
            if uploads.is_removable(sequence) {
                uploads.free.insert(sequence);
            }
        }
    }

    pub(crate) fn seal_uploads(&mut self, touched: Vec<Sequence>, changes: &mut ChangeSet) {
        for sequence in touched {
            let Some(loose) = self.uploads.loose.get_mut(&sequence) else { continue };
            loose.touched = false;
            let was_stored = loose.stored;
            loose.stored = !matches!(loose.kind, Kind::Gone);
            if loose.stored {
                changes.uploads_put.push(UploadRow { sequence, chunks: loose.chunks });
            } else if was_stored {
                changes.uploads_removed.push(sequence);
            }
            self.uploads.unsettled.push_back((changes.commit, sequence));
            if self.uploads.is_removable(sequence) {
                self.uploads.free.insert(sequence);
            }
        }
        self.trim_orphaned();
    }

    /// Trims the window of orphaned chunks to its size.
    fn trim_orphaned(&mut self) {
        let entries = self.settings.window_entries;
        if self.uploads.owed.len() <= entries.saturating_mul(2) {
            return;
        }
        let settled = self.rows.settled;
        for sequence in self.uploads.owed.trim(entries) {
            self.uploads.free.remove(&sequence);
            if self.uploads.loose.get(&sequence).is_some_and(|loose| loose.changed_in > settled) {
                self.uploads.owed.insert(sequence);
            } else {
                self.uploads.loose.remove(&sequence);
            }
        }
    }

    pub(crate) fn settle_uploads(&mut self, settled: CommitSequence) {
        while let Some(&(commit, sequence)) = self.uploads.unsettled.front() {
            if commit > settled {
                break;
            }
            self.uploads.unsettled.pop_front();
            let Some(loose) = self.uploads.loose.get(&sequence) else { continue };
            if loose.touched || loose.changed_in > settled {
                continue;
            }
            let goes = match loose.kind {
                Kind::Gone => true,
                Kind::Open(_) => false,
                Kind::Orphaned => !self.uploads.owed.contains(&sequence),
            };
            if goes {
                self.uploads.owed.forget_aside(&sequence);
                self.uploads.loose.remove(&sequence);
            }
        }
    }

    /// Returns whether open uploads, waiting uploads or readers of chunks depend on this in-memory state.
    #[must_use]
    pub fn has_uploads_or_readers(&self) -> bool {
        self.uploads.in_use()
    }

    /// Returns the number of cached upload rows.
    #[must_use]
    pub fn resident_uploads(&self) -> usize {
        self.uploads.loose.len()
    }

    /// Returns a stored upload that is within the window but not cached, if any. Used by invariant checks.
    pub(crate) fn unknown_upload(&self, stored: &[UploadRow]) -> Option<Sequence> {
        let known = |sequence: Sequence| self.uploads.knows(sequence) || !self.uploads.owed.covers(&sequence);
        stored.iter().map(|row| row.sequence).find(|&sequence| !known(sequence))
    }
}
