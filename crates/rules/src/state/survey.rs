//! Queue statistics for monitoring: counts, ages and waiters. Unlike a command, a survey waits for no rows
//! and writes nothing.
//!
//! Groups, job queues and schedules are in `details`.

mod details;

use std::ops::Bound;

use crate::id::QueueNumber;
use crate::queue::CountersRow;
use crate::queue::state::QueueState;
use crate::state::Core;
use crate::time::Timestamp;
pub use details::{Details, JobQueueReading, ScheduleReading};

/// The maximum number of ready windows that one survey starts loading. Later surveys load the rest.
const HEADS_READ_MAX: usize = 16;

/// The statistics of one queue.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueueReading {
    /// Its name.
    pub name: Box<str>,
    /// Its counts.
    pub counters: CountersRow,
    /// When it was created.
    pub created_at: Timestamp,
    /// Whether delivery is paused.
    pub paused: bool,
    /// The number of waiting lease requests.
    pub waiting: u64,
    /// The sort time of the next message to be delivered. `None` if no message is ready, or the head of the index
    /// has not been read since the environment was opened.
    pub ready_since: Option<Timestamp>,
    /// The time of the last lease request, if there was one.
    pub consumer_seen_at: Option<Timestamp>,
}

impl Core {
    /// Returns the readings of up to `most` queues after the name `after`, ordered by name. A shorter page is
    /// the last.
    #[must_use]
    pub fn readings(&self, after: Option<&str>, most: usize) -> Vec<QueueReading> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let numbers = self.names.range::<str, _>((from, Bound::Unbounded)).map(|(_, number)| number);
        let reading = |queue| reading(queue, self.waiting_on(queue));
        numbers.filter_map(|number| self.queues.get(number)).map(reading).take(most).collect()
    }

    /// Returns the number of leases and fetches that wait on a queue.
    pub(crate) fn waiting_on(&self, queue: &QueueState) -> u64 {
        let watches = self.jobs.roster.waiting_on(queue.number()).count();
        (queue.waiters.len() + self.jobs.fetches_on(queue.number()).count() + watches) as u64
    }

    /// Returns [`Core::readings`], and starts loading a few unread ready windows at about 16 KiB of memory each.
    pub fn survey(&mut self, after: Option<&str>, most: usize) -> Vec<QueueReading> {
        let readings = self.readings(after, most);
        let unread = readings.iter().filter(|queue| queue.counters.ready > 0 && queue.ready_since.is_none());
        let unread: Vec<QueueNumber> =
            unread.map(|queue| queue.counters.queue).take(HEADS_READ_MAX).collect();
        for number in unread {
            self.refill_ready(number);
        }
        readings
    }
}

fn reading(queue: &QueueState, waiting: u64) -> QueueReading {
    QueueReading {
        name: queue.row.name.clone(),
        counters: queue.counters,
        created_at: queue.row.created_at,
        paused: queue.row.paused_at.is_some(),
        waiting,
        ready_since: queue.ready.first().map(|key| key.order_at),
        consumer_seen_at: queue.consumer_seen_at,
    }
}
