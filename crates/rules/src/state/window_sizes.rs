//! Divides one memory budget among the windows of all queues, and trims windows to their sizes.
//!
//! Every window gets the same share: the largest with which all fit in the budget. A queue that is being consumed gets
//! more, by what it recently delivered, so that idle backlogs do not slow it down. The sizes are recomputed after a
//! fixed number of rows has been written or read, which also bounds the sum of those extras.

use crate::id::QueueNumber;
use crate::queue::state::{Part, QueueState};
use crate::state::Core;
use crate::state::rows::Resident;

/// The number of messages cached at the end of a log. Groups that keep up read there; others read pages.
const TAIL_ENTRIES: usize = 1_000;
/// A share is at least `window_entries` divided by this.
const SMALLEST_SHARE_DIVISOR: usize = 500;
/// Sizes are recomputed after the budget divided by this many rows.
const RESIZES_PER_BUDGET: usize = 4;

#[derive(Debug)]
pub(crate) struct WindowSizes {
    share: usize,
    /// The rows written or read since `share` was computed.
    pub(super) rows_seen: usize,
}

impl Default for WindowSizes {
    fn default() -> Self {
        Self { share: usize::MAX, rows_seen: 0 }
    }
}

/// A queue's recent consumption.
#[derive(Debug, Default)]
pub(crate) struct Consumption {
    /// `total_delivered` when the sizes were last computed.
    pub(crate) total: u64,
    /// The deliveries in the period before that.
    pub(crate) recent: usize,
}

impl Core {
    /// Returns the size of a queue's windows. A window may grow to twice that before it is trimmed.
    pub(crate) fn window_size(&self, number: QueueNumber) -> usize {
        let most = self.settings.window_entries.max(1);
        let share = self.window_sizes.share;
        let Some(queue) = self.queues.get(&number).filter(|_| share < most) else { return most };
        // A window is refilled when it is half empty, and must then still satisfy a request for a full batch.
        let reader = self.queues.get(&self.reader_of(number)).unwrap_or(queue);
        let batch = self.app.consumer(&queue.row.name).map_or(0, |consumer| consumer.max_batch_size);
        let wanted = reader.waiters.largest_minimum().max(batch) as usize;
        share.saturating_add(queue.consumption.recent).max(2 * wanted).min(most)
    }

    /// Trims the windows of the queues that the batch touched, or of all queues when it is time to resize them.
    pub(super) fn cut_windows(&mut self) {
        let budget = (self.settings.cached_rows / 2).max(self.settings.window_entries.saturating_mul(2));
        let budget = self.rows.fitting(budget);
        self.window_sizes.rows_seen += self.batch.rows.len();
        let numbers = if self.window_sizes.rows_seen > (budget / RESIZES_PER_BUDGET).max(self.queues.len()) {
            self.resize_windows(budget);
            let mut all: Vec<QueueNumber> = self.queues.keys().copied().collect();
            all.sort_unstable();
            all
        } else {
            self.batch.queues.clone()
        };
        for number in numbers {
            self.cut_windows_of(number);
        }
    }

    fn resize_windows(&mut self, budget: usize) {
        let mut demands = Vec::new();
        for queue in self.queues.values_mut() {
            demands.extend(demands_of(queue).into_iter().filter(|demand| *demand > 0));
            let total = queue.counters.total_delivered;
            queue.consumption =
                Consumption { total, recent: rows(total.saturating_sub(queue.consumption.total)) };
        }
        let least = (self.settings.window_entries / SMALLEST_SHARE_DIVISOR).max(1);
        self.window_sizes = WindowSizes { share: fair_share(demands, budget).max(least), rows_seen: 0 };
    }

    fn cut_windows_of(&mut self, number: QueueNumber) {
        let entries = self.window_size(number);
        let settled = self.rows.settled;
        let is_unsettled = |row: &Resident| row.touched || row.changed_in > settled;
        let Some(queue) = self.queues.get_mut(&number) else { return };
        let mut cut = Vec::new();
        let tail = entries.min(TAIL_ENTRIES);
        if let Part::Log(log) = &mut queue.part
            && log.tail_len() > tail.saturating_mul(2)
        {
            cut.extend(log.trim(tail, |sequence| self.rows.get(sequence).is_some_and(is_unsettled)));
        }
        if queue.ready.len() > entries.saturating_mul(2) {
            cut.extend(queue.ready.trim(entries).into_iter().map(|key| key.sequence));
        }
        for window in [&mut queue.delayed, &mut queue.leased] {
            if window.len() > entries.saturating_mul(2) {
                cut.extend(window.trim(entries).into_iter().map(|key| key.sequence));
            }
        }
        for sequence in cut {
            let Some(resident) = self.rows.map.get(&sequence) else { continue };
            let Some(row) = &resident.row else { continue };
            if is_unsettled(resident) {
                queue.keep_aside(row);
            } else if self.rows.worth_caching(row, self.settings.cached_rows) {
                self.rows.cache(sequence);
            } else if !resident.cached {
                self.rows.forget(sequence);
            }
        }
    }
}

fn rows(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

/// Returns the number of rows that each of a queue's caches could hold. One that was never read holds none.
fn demands_of(queue: &QueueState) -> [usize; 4] {
    let unless = |is_unread: bool, count: u64| if is_unread { 0 } else { rows(count) };
    let counters = &queue.counters;
    let ready = match queue.log() {
        Some(log) => unless(log.tail_len() == 0, counters.ready).min(TAIL_ENTRIES),
        None => unless(queue.ready.is_unread(), counters.ready),
    };
    let page = queue.cursor().filter(|cursor| !cursor.page.is_empty()).map_or(0, |_| TAIL_ENTRIES);
    let delayed = unless(queue.delayed.is_unread(), counters.delayed);
    [ready, page, delayed, unless(queue.leased.is_unread(), counters.leased)]
}

/// Returns the largest cap with which the demands sum to at most `budget`.
fn fair_share(mut demands: Vec<usize>, mut budget: usize) -> usize {
    demands.sort_unstable();
    for (demand, left) in demands.iter().zip((1..=demands.len()).rev()) {
        if *demand > budget / left {
            return budget / left;
        }
        budget -= demand;
    }
    usize::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_windows_leave_their_share_to_large_ones() {
        assert_eq!(fair_share(vec![500, 10, 500, 20], 130), 50);
        assert_eq!(fair_share(vec![10, 20], 30), usize::MAX);
        assert_eq!(fair_share(vec![10_000; 1_000], 100_000), 100);
    }
}
