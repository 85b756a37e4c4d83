//! The in-memory state of alerts: the outbox, its retry schedule, and the changes that rules have yet to check.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::alert::jobs::JobChecks;
use crate::alert::{
    ATTEMPTS_IN_FLIGHT_MAX, AlertDispatch, AlertKind, AlertRow, AlertSettings, BACKLOG_CHECK_DELAY,
};
use crate::id::{MessageId, QueueNumber, Sequence};
use crate::queue::{DeliveryRow, DeliveryState};
use crate::state::Core;
use crate::time::Timestamp;

/// An alert's number and the index of one of its deliveries.
pub(crate) type DeliveryKey = (u64, usize);

#[derive(Debug, Default)]
pub(crate) struct Alerts {
    pub(crate) settings: Arc<AlertSettings>,
    pub(crate) rows: BTreeMap<u64, Arc<AlertRow>>,
    /// The day on which each kind and subject in `rows` was last raised.
    pub(crate) raised: BTreeMap<(AlertKind, Box<str>), i64>,
    /// The pending deliveries that are not in flight.
    pub(crate) due: BTreeSet<(Timestamp, DeliveryKey)>,
    /// The end of each attempt's lease. It is not stored, so a restart retries at once.
    pub(crate) in_flight: BTreeMap<DeliveryKey, Timestamp>,
    pub(crate) dispatches: Vec<AlertDispatch>,
    /// The queues, logs and cursors whose backlog is checked at `check_at`.
    pub(crate) changed: BTreeSet<QueueNumber>,
    pub(crate) check_at: Option<Timestamp>,
    /// The highest delivery count that each queue or cursor has granted in this batch, and its message.
    pub(crate) deepest: BTreeMap<QueueNumber, (u32, MessageId)>,
    pub(crate) job_checks: JobChecks,
}

impl Alerts {
    pub(crate) fn is_on(&self) -> bool {
        !self.settings.emails.is_empty() || self.settings.webhook_url.is_some()
    }

    /// Returns whether an alert was already raised on the day of `now`.
    pub(super) fn was_raised(&self, kind: AlertKind, subject: &str, now: Timestamp) -> bool {
        self.raised.get(&(kind, subject.into())) == Some(&now.day())
    }

    /// Replaces or removes an alert in memory.
    pub(crate) fn set(&mut self, number: u64, row: Option<Arc<AlertRow>>) {
        if let Some(old) = self.rows.remove(&number) {
            pending(&old).for_each(|entry| _ = self.due.remove(&entry));
            let key = (old.kind, old.subject.clone());
            if self.raised.get(&key) == Some(&old.created_at.day()) {
                self.raised.remove(&key);
            }
        }
        let Some(row) = row else { return };
        self.due.extend(pending(&row).filter(|(_, key)| !self.in_flight.contains_key(key)));
        let day = self.raised.entry((row.kind, row.subject.clone())).or_insert(i64::MIN);
        *day = row.created_at.day().max(*day);
        self.rows.insert(number, row);
    }

    pub(crate) fn note_changed(&mut self, queue: QueueNumber, now: Timestamp) {
        if self.settings.rules.iter().any(|rule| rule.backlog.is_some()) {
            self.changed.insert(queue);
            self.check_at.get_or_insert(now.plus(BACKLOG_CHECK_DELAY));
        }
    }

    /// Schedules a check of a queue's breakers and workers, after any change of its counts or settings.
    pub(crate) fn note_touched(&mut self, queue: QueueNumber, now: Timestamp) {
        if self.settings.rules.iter().any(|rule| rule.breaker || rule.no_worker.is_some()) {
            self.job_checks.schedule(queue, now.plus(BACKLOG_CHECK_DELAY));
        }
    }

    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        let has_room = self.in_flight.len() < ATTEMPTS_IN_FLIGHT_MAX;
        let attempt = self.due.first().filter(|_| has_room).map(|(at, _)| *at);
        self.in_flight
            .values()
            .copied()
            .chain(attempt)
            .chain(self.check_at)
            .chain(self.job_checks.next_due())
            .min()
    }
}

fn pending(row: &AlertRow) -> impl Iterator<Item = (Timestamp, DeliveryKey)> + '_ {
    let deliveries = row.deliveries.iter().enumerate();
    deliveries.filter_map(|(index, delivery)| Some((delivery.next_at?, (row.number, index))))
}

impl Core {
    /// Returns the attempts to make once the batch is durable.
    pub fn take_alert_dispatches(&mut self) -> Vec<AlertDispatch> {
        std::mem::take(&mut self.alerts.dispatches)
    }

    /// Schedules a check of every queue.
    pub(crate) fn check_all_queues(&mut self) {
        self.queues.keys().for_each(|queue| self.alerts.note_changed(*queue, self.environment.stamp));
        self.jobs.queues.keys().for_each(|queue| self.alerts.note_touched(*queue, self.environment.stamp));
    }

    /// Notes a redelivery for the rules on retry depth.
    pub(crate) fn note_depth(&mut self, old: Option<&DeliveryRow>, sequence: Sequence) {
        if self.alerts.settings.rules.is_empty() || old.is_none_or(|old| old.state == DeliveryState::Leased) {
            return;
        }
        if let Some(row) = self.rows.live(sequence).filter(|row| row.state == DeliveryState::Leased) {
            let depth = (row.delivery_count, row.message_id());
            self.alerts
                .deepest
                .entry(row.queue)
                .and_modify(|known| *known = depth.max(*known))
                .or_insert(depth);
        }
    }
}
