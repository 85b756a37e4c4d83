//! Plans store reads and merges their results with newer in-memory changes.
//! Windows refill when they run low.

use crate::change::{Page, Rows as ReadRows, Scan};
use crate::command::WaiterId;
use crate::id::QueueNumber;
use crate::job::JobValue;
use crate::queue::{DeliveryRow, DeliveryState};
use crate::stamp::Stamp;
use crate::state::Core;

/// The size of a window's first page, which is small so that a queue that is only monitored uses little memory.
const FIRST_PAGE_ROWS: usize = 64;
/// The maximum size of later pages.
pub(super) const PAGE_ROWS: usize = 1_000;

/// A scan that the core requests from the store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WantedScan {
    /// The ticket to pass back with the page.
    pub ticket: ScanTicket,
    /// The scan.
    pub scan: Scan,
}

/// The purpose of a scan.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScanTicket {
    /// The window of a queue's deliveries in a state.
    Window {
        /// The queue.
        queue: QueueNumber,
        /// The state.
        state: DeliveryState,
        /// The window's reset count, which identifies a page requested before a reset.
        era: u32,
    },
    /// Expired messages.
    Expiry,
    /// Expired idempotency keys.
    DedupExpiry,
    /// The first pending per-queue sweep.
    Owed,
    /// A peek request.
    Browse(WaiterId),
    /// Orphaned chunks.
    Uploads,
    /// The log ahead of a group's position.
    Log {
        /// The cursor.
        cursor: QueueNumber,
        /// The cursor's reset count, which identifies a page requested before the position was reset.
        era: u32,
    },
}

impl ScanTicket {
    /// Returns whether this is a background sweep, which can yield to commands.
    #[must_use]
    pub fn is_sweep(&self) -> bool {
        !matches!(self, Self::Window { .. } | Self::Browse(_) | Self::Log { .. })
    }
}

impl Core {
    pub(crate) fn page_rows(&self, first: bool) -> usize {
        let most = if first { FIRST_PAGE_ROWS } else { PAGE_ROWS };
        most.min(self.settings.window_entries.max(1))
    }

    /// Returns the number of removals after which a low-water mark is raised. A scan from the mark skips
    /// about that many.
    pub(crate) fn mark_pace(&self) -> usize {
        (self.settings.window_entries / 10).max(1)
    }

    /// Returns the number of removals after which the mark of an environment-wide index is recomputed.
    pub(crate) fn wide_mark_pace(&self) -> usize {
        self.settings.window_entries.saturating_mul(10).max(1)
    }

    /// Refills the ready window if it is running low.
    pub(crate) fn refill_ready(&mut self, number: QueueNumber) {
        let size = self.window_size(number);
        let low = (size / 2).max(1);
        let Some(queue) = self.queues.get_mut(&number) else { return };
        if queue.ready.len() >= low {
            return;
        }
        let first = queue.ready.is_unread();
        let Some((after, era)) = queue.ready.begin_scan() else { return };
        let limit = self.page_rows(first).min(size);
        let ticket = ScanTicket::Window { queue: number, state: DeliveryState::Ready, era };
        self.batch.scans.push(WantedScan { ticket, scan: Scan::Ready { queue: number, after, limit } });
    }

    /// Refills the due-time windows that are running low.
    pub(crate) fn refill_due(&mut self, number: QueueNumber) {
        let size = self.window_size(number);
        let low = (size / 2).max(1);
        for state in [DeliveryState::Delayed, DeliveryState::Leased] {
            let Some(queue) = self.queues.get_mut(&number) else { return };
            let window = if state == DeliveryState::Delayed { &mut queue.delayed } else { &mut queue.leased };
            if window.len() >= low.clamp(1, FIRST_PAGE_ROWS / 2) {
                continue;
            }
            let first = window.is_unread();
            let Some((after, era)) = window.begin_scan() else { continue };
            let limit = self.page_rows(first).min(size);
            let ticket = ScanTicket::Window { queue: number, state, era };
            let scan = Scan::Due { queue: number, state, after, limit };
            self.batch.scans.push(WantedScan { ticket, scan });
        }
    }

    /// Caches the results of point reads. Rows that are already cached take precedence.
    pub fn absorb_rows(&mut self, rows: ReadRows) {
        for (sequence, row) in rows.deliveries {
            self.rows.admit(sequence, row);
            self.rows.cache(sequence);
        }
        for (key, row) in rows.dedup {
            self.admit_dedup(key, row);
        }
        for (key, row) in rows.progress {
            if let Some(row) = row {
                let sequence = row.sequence;
                self.rows.admit(sequence, Some(row));
                self.rows.cache(sequence);
            }
            self.rows.looked_up.insert(key);
        }
        for (key, claim) in rows.claims {
            self.admit_claim(key, claim);
        }
        for (range, found) in rows.jobs {
            let found = found.into_iter().map(|entry| (entry.key, entry.value)).collect();
            self.jobs.entries.absorb(&range, found, self.rows.settled);
        }
        for (scan, found) in rows.scanned {
            self.absorb_scanned(&scan, found);
        }
        for (range, found) in rows.indexed {
            let mut entries = Vec::with_capacity(found.len());
            for row in found {
                let key = row.job_keys().into_iter().flatten().find(|key| key.index == range.from.index);
                entries.extend(key.map(|key| (key, JobValue::Ref(row.job_ref()))));
                let sequence = row.sequence;
                self.rows.admit(sequence, Some(row));
                self.rows.cache(sequence);
            }
            self.jobs.index.absorb(&range, entries, self.rows.settled);
        }
    }

    /// Merges the page of a scan, as part of the current batch.
    pub fn absorb(&mut self, ticket: ScanTicket, page: Page, stamp: &Stamp) {
        self.set_stamp(stamp);
        self.window_sizes.rows_seen += page.deliveries.len();
        match ticket {
            ScanTicket::Window { queue, state, era } => {
                self.absorb_window(queue, state, era, page);
                self.batch.queues_to_serve.push(queue);
            }
            ScanTicket::Expiry => self.absorb_expired(page, stamp.now),
            ScanTicket::DedupExpiry => self.absorb_expired_dedup(page, stamp.now),
            ScanTicket::Owed => self.absorb_owed(page, stamp),
            ScanTicket::Browse(waiter) => self.absorb_browsed(waiter, page, stamp),
            ScanTicket::Uploads => self.absorb_uploads(page),
            ScanTicket::Log { cursor, era } => self.absorb_log(cursor, era, page),
        }
        self.serve_changed_queues(stamp);
    }

    fn absorb_window(&mut self, number: QueueNumber, state: DeliveryState, era: u32, page: Page) {
        let Some(queue) = self.queues.get_mut(&number) else { return };
        let wanted = match state {
            DeliveryState::Ready => queue.ready.end_scan(era),
            DeliveryState::Delayed => queue.delayed.end_scan(era),
            _ => queue.leased.end_scan(era),
        };
        if !wanted {
            return;
        }
        let last = page.deliveries.last();
        match state {
            DeliveryState::Ready => queue.ready.advance(last.map(DeliveryRow::ready_key), page.end),
            DeliveryState::Delayed => queue.delayed.advance(last.map(DeliveryRow::due_key), page.end),
            _ => queue.leased.advance(last.map(DeliveryRow::due_key), page.end),
        }
        for row in page.deliveries {
            let sequence = row.sequence;
            if self.rows.get(sequence).is_none() {
                if queue.is_gone(&row) {
                    continue;
                }
                self.rows.admit(sequence, Some(row));
            }
            // The cached row overrides the page: it may have left this index since the read.
            let Some(row) = self.rows.live(sequence) else { continue };
            if row.queue == number && row.state == state && !queue.is_gone(row) {
                queue.keep_aside(row);
            }
        }
        self.refresh_wake(number);
    }
}
