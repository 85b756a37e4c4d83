//! Stores alerts and schedules their delivery attempts. Delivery is at least once.

use std::sync::Arc;
use std::time::Duration;

use crate::alert::state::DeliveryKey;
use crate::alert::{
    ALERTS_KEPT, ATTEMPT_LEASE, ATTEMPTS_IN_FLIGHT_MAX, AlertDelivery, AlertDispatch, AlertKind, AlertRow,
    RETRY_DELAY_MAX, RETRY_FOR, Recipient,
};
use crate::app::dispatch::clip;
use crate::planted;
use crate::queue::create::draw_uid;
use crate::record::RecordKey;
use crate::stamp::Stamp;
use crate::state::Core;
use crate::time::Timestamp;

impl Core {
    /// Stores an alert, unless alerts are off, it was already raised today, or today's alerts fill the outbox.
    pub(crate) fn raise(
        &mut self,
        kind: AlertKind,
        subject: &str,
        stamp: &Stamp,
        message: impl FnOnce() -> String,
    ) -> Option<Arc<AlertRow>> {
        let today = stamp.now.day();
        let is_repeat = || self.alerts.was_raised(kind, subject, stamp.now);
        let is_on = self.alerts.is_on() && !self.is_server_paused();
        if !is_on || kind != AlertKind::Test && is_repeat() && !planted!(AlertRepeated) {
            return None;
        }
        let number = self.alerts.rows.last_key_value().map_or(1, |(last, _)| last + 1);
        if self.alerts.rows.len() >= ALERTS_KEPT {
            let oldest = self.alerts.rows.values().next().filter(|row| row.created_at.day() < today)?;
            self.write_alert(oldest.number, None);
        }
        let settings = &self.alerts.settings;
        let recipients =
            settings.emails.iter().cloned().map(Some).chain(settings.webhook_url.iter().map(|_| None));
        let delivery = |email| AlertDelivery { email, next_at: Some(stamp.now), ..AlertDelivery::default() };
        let row = Arc::new(AlertRow {
            number,
            id: format!("alr_{:032x}", draw_uid(stamp, !number).0).into(),
            kind,
            subject: subject.into(),
            message: message().into(),
            created_at: stamp.now,
            deliveries: recipients.map(delivery).collect(),
        });
        self.write_alert(number, Some(Arc::clone(&row)));
        Some(row)
    }

    fn write_alert(&mut self, number: u64, row: Option<Arc<AlertRow>>) {
        self.batch.records.insert(RecordKey::Alert(number));
        self.alerts.set(number, row);
    }

    fn change_delivery(&mut self, (number, index): DeliveryKey, change: impl FnOnce(&mut AlertDelivery)) {
        let Some(mut row) = self.alerts.rows.get(&number).map(|row| AlertRow::clone(row)) else { return };
        if let Some(delivery) = row.deliveries.get_mut(index).filter(|delivery| delivery.next_at.is_some()) {
            change(delivery);
            self.write_alert(number, Some(Arc::new(row)));
        }
    }

    /// Ends the backoff of every pending delivery, since new settings may have fixed it.
    pub(super) fn retry_alerts_now(&mut self, now: Timestamp) {
        let waiting: Vec<_> =
            self.alerts.due.iter().filter(|(at, _)| *at > now).map(|(_, key)| *key).collect();
        waiting
            .into_iter()
            .for_each(|key| self.change_delivery(key, |delivery| delivery.next_at = Some(now)));
    }

    pub(super) fn dispatch_due_alerts(&mut self, now: Timestamp) {
        let expired = self.alerts.in_flight.iter().filter(|(_, until)| **until <= now);
        for key in expired.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.end_alert_attempt(key, Some("the attempt did not finish"), now);
        }
        while self.alerts.in_flight.len() < ATTEMPTS_IN_FLIGHT_MAX
            && let Some(&(at, key)) = self.alerts.due.first()
            && at <= now
        {
            self.alerts.due.pop_first();
            let Some(alert) = self.alerts.rows.get(&key.0).cloned() else { continue };
            if let Some(recipient) = alert.deliveries.get(key.1).and_then(|own| self.recipient_of(own)) {
                self.alerts.in_flight.insert(key, now.plus(ATTEMPT_LEASE));
                self.alerts.dispatches.push(AlertDispatch { alert, delivery: key.1, recipient });
            } else {
                let removed = Some("the recipient was removed from the settings".into());
                self.change_delivery(key, |own| {
                    own.next_at = None;
                    own.error = removed;
                });
            }
        }
    }

    /// Returns where a delivery goes under the current settings, so that a corrected URL receives pending alerts.
    fn recipient_of(&self, delivery: &AlertDelivery) -> Option<Recipient> {
        let settings = &self.alerts.settings;
        match &delivery.email {
            Some(email) => settings.emails.contains(email).then(|| Recipient::Email(email.clone())),
            None => settings.webhook_url.clone().map(Recipient::Webhook),
        }
    }

    pub(super) fn report_attempt(&mut self, dispatch: &AlertDispatch, error: Option<&str>, now: Timestamp) {
        if let Some(key) = self.key_of_dispatch(dispatch) {
            self.end_alert_attempt(key, error, now);
        }
    }

    pub(super) fn abandon_delivery(&mut self, dispatch: &AlertDispatch, error: &str) {
        let Some(key) = self.key_of_dispatch(dispatch) else { return };
        self.alerts.in_flight.remove(&key);
        self.change_delivery(key, |delivery| {
            delivery.attempts += 1;
            delivery.next_at = None;
            delivery.error = Some(clip(error));
        });
    }

    /// Returns `None` if the alert is no longer stored. Its number may have been reused after a restore.
    fn key_of_dispatch(&self, dispatch: &AlertDispatch) -> Option<DeliveryKey> {
        let row = self.alerts.rows.get(&dispatch.alert.number)?;
        (row.id == dispatch.alert.id).then_some((row.number, dispatch.delivery))
    }

    fn end_alert_attempt(&mut self, key: DeliveryKey, error: Option<&str>, now: Timestamp) {
        self.alerts.in_flight.remove(&key);
        let has_time = self.alerts.rows.get(&key.0).is_some_and(|row| now.since(row.created_at) < RETRY_FOR);
        self.change_delivery(key, |delivery| {
            let delay = Duration::from_secs(1 << delivery.attempts.min(16)).min(RETRY_DELAY_MAX);
            delivery.next_at = (error.is_some() && has_time).then_some(now.plus(delay));
            delivery.attempts += 1;
            delivery.sent = error.is_none();
            delivery.error = error.map(clip);
        });
    }
}
