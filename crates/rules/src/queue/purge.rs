//! Purges messages. A watermark hides them immediately, and their rows are deleted in the background.
//! Messages that are leased during a purge of waiting messages are deleted when their lease ends.
//!
//! Until the rows are deleted, scans have to skip them. After a large purge this slows dead-letter listings
//! and the first lease after a restart.
//!
//! Purging a topic or partition also removes its groups' pending retries and dead letters. Purging a group
//! skips its backlog and leaves the topic unchanged.

use crate::apply::Stop;
use crate::evidence::LossKind;
use crate::id::{LogNumber, QueueNumber, Sequence};
use crate::outcome::Outcome;
use crate::planted;
use crate::queue::state::{Part, QueueState};
use crate::queue::{DeliveryState, PurgeTarget, Role};
use crate::stamp::Stamp;
use crate::state::{Core, Totals};

impl PurgeTarget {
    fn states(self) -> &'static [DeliveryState] {
        match self {
            Self::Waiting => &[DeliveryState::Ready, DeliveryState::Delayed],
            Self::DeadLetters => &[DeliveryState::Dead],
            Self::All => &[DeliveryState::Ready, DeliveryState::Delayed, DeliveryState::Dead],
        }
    }
}

impl Core {
    pub(crate) fn purge_queue(
        &mut self,
        name: &str,
        target: PurgeTarget,
        stamp: &Stamp,
    ) -> Result<Outcome, Stop> {
        let number = self.existing(name)?;
        self.refuse_job_queue(name)?;
        let role = self.queues.get(&number).map(|queue| queue.row.role).unwrap_or_default();
        let through = Sequence(self.environment.next_sequence.0.saturating_sub(1));
        let states = target.states();
        let readers = self.sampled_with(number).into_iter();
        let before: Vec<_> = readers.map(|reader| (reader, self.unfinished(reader))).collect();
        let purged = match role {
            Role::Queue | Role::Cursor { .. } => self.purge_part(number, states, through, stamp),
            Role::Group { .. } => self.purge_group(number, states, stamp),
            // A topic has no dead letters of its own.
            _ if target == PurgeTarget::DeadLetters => 0,
            Role::Partition { .. } => self.purge_log(number, through, stamp),
            Role::Topic => {
                let partitions = self.followers(number);
                let logs = partitions.into_iter().chain([number]);
                logs.map(|log| self.purge_log(log, through, stamp)).sum()
            }
        };
        for (reader, count) in before {
            self.note_loss(reader, LossKind::Purged, count.saturating_sub(self.unfinished(reader)), &[]);
        }
        Ok(Outcome::Purged(purged))
    }

    /// Purges the rows in these states up to a watermark, which covers all existing rows. Returns their number.
    fn purge_part(
        &mut self,
        number: QueueNumber,
        states: &[DeliveryState],
        through: Sequence,
        stamp: &Stamp,
    ) -> u64 {
        let not_before = self.next_commit();
        let Some(queue) = self.queues.get_mut(&number) else { return 0 };
        let messages = states.iter().map(|&state| std::mem::take(queue.count_mut(state))).sum();
        let mut bytes = 0;
        let mut sequences: Vec<_> = Vec::new();
        if states.contains(&DeliveryState::Ready) {
            queue.row.purged_through = through;
            bytes += std::mem::take(&mut queue.counters.waiting_bytes);
            if !planted!(PurgeMissesWindow) {
                sequences.extend(queue.ready.reset_to_empty().map(|key| key.sequence));
            }
            sequences.extend(queue.delayed.reset_to_empty().map(|key| key.sequence));
            if let Part::Log(log) = &mut queue.part {
                sequences.extend(log.clear());
                self.batch.logs_cleared.push(number);
            }
        }
        if states.contains(&DeliveryState::Dead) {
            queue.row.dead_purged_through = through;
            bytes += std::mem::take(&mut queue.counters.dead_bytes);
        }
        queue.row.sweep_owed = true;
        queue.row.revision += 1;
        queue.row.updated_at = stamp.now;
        if !queue.row.role.is_cursor() {
            self.totals.remove(Totals { messages, bytes });
        }
        self.rows.release_gone(&sequences);
        self.touch_queue(number);
        self.sweeps.begin_purged(number, states, not_before);
        self.batch.queues_to_serve.push(number);
        self.refresh_wake(number);
        messages
    }

    fn purge_log(&mut self, log: QueueNumber, through: Sequence, stamp: &Stamp) -> u64 {
        let states = PurgeTarget::Waiting.states();
        let last = self.log_of(log).map(|(_, last)| last).unwrap_or_default();
        for cursor in self.cursors_over(log) {
            self.purge_part(cursor, PurgeTarget::All.states(), Sequence(last.0), stamp);
        }
        self.purge_part(log, states, through, stamp)
    }

    /// Purges a group's deliveries in these states, and its backlog if they include `Ready`. Active leases
    /// are kept.
    fn purge_group(&mut self, group: QueueNumber, states: &[DeliveryState], stamp: &Stamp) -> u64 {
        let before = self.unfinished(group);
        for lane in self.lanes(group, None) {
            let last = self.log_of(lane.log).map(|(_, last)| last).unwrap_or_default();
            if last == LogNumber::default() {
                continue;
            }
            let cursor = self.cursor_of(group, lane, stamp);
            self.purge_part(cursor, states, Sequence(last.0), stamp);
            if !states.contains(&DeliveryState::Ready) {
                continue;
            }
            if self.queues.get(&cursor).is_some_and(|state| state.counters.position < last) {
                self.move_position(cursor, last);
            }
            if let Some(cursor) = self.queues.get_mut(&cursor).and_then(QueueState::cursor_mut) {
                cursor.reset_page();
            }
        }
        before - self.unfinished(group)
    }

    /// Returns the number of messages of a queue or group that a purge can remove.
    fn unfinished(&self, reader: QueueNumber) -> u64 {
        let counters = self.queues.get(&reader).map(|reader| self.counters_of(reader));
        counters.map_or(0, |counters| counters.ready + counters.delayed + counters.dead)
    }
}
