//! The conditions that raise alerts.

use std::collections::BTreeSet;

use crate::alert::{AlertKind, AlertRule};
use crate::app::limits::FAILURES_TO_ALERT;
use crate::app::{BatchOutcome, BatchView};
use crate::id::QueueNumber;
use crate::queue::Role;
use crate::record::RecordKey;
use crate::stamp::Stamp;
use crate::state::Core;
use crate::topic::group::Named;

impl Core {
    /// Raises an alert if a settled batch is the third failure in a row. Only a success resets the count; timeouts and
    /// crashes neither count nor reset it.
    pub(crate) fn check_failures(&mut self, batch: &BatchView, stamp: &Stamp) {
        use BatchOutcome::{Error, Failed, Ok};
        let name = &batch.queue;
        let reason = batch.row.reason.as_deref().unwrap_or("unknown");
        let judged = self
            .app
            .batches_of(batch.row.queue)
            .filter(|row| matches!(row.outcome, Some(Ok | Failed | Error)));
        let failures = judged.take(FAILURES_TO_ALERT).filter(|row| row.outcome != Some(Ok)).count();
        if failures == FAILURES_TO_ALERT && matches!(batch.row.outcome, Some(Failed | Error)) {
            self.raise(AlertKind::QueueFailed, name, stamp, || {
                format!("{FAILURES_TO_ALERT} batches of queue {name} failed in a row. Last error: {reason}")
            });
        }
    }

    pub(super) fn check_daily_usage(&mut self, stamp: &Stamp) {
        let Some(most) = self.app.row.daily_operations_max else { return };
        let used = self.app.row.operations_at(stamp.now);
        if used.saturating_mul(10) >= most.saturating_mul(9) && self.batch.records.contains(&RecordKey::App) {
            self.raise(AlertKind::QueueOpsCap, "", stamp, || {
                format!("The app has used {used} of its {most} daily operations. At the cap, sends fail until 00:00 UTC.")
            });
        }
    }

    pub(super) fn check_retry_depths(&mut self, stamp: &Stamp) {
        for (part, (depth, message)) in std::mem::take(&mut self.alerts.deepest) {
            let reader = self.reader_of(part);
            for (subject, limit) in self.reached(reader, depth.into(), |rule| rule.retry_depth) {
                let name = self.name_of(reader);
                self.raise(AlertKind::RetryDepth, &subject, stamp, || {
                    format!(
                        "Message {message} of {name} has been delivered {depth} times (threshold {limit})."
                    )
                });
            }
        }
    }

    pub(super) fn check_backlogs(&mut self, stamp: &Stamp) {
        if self.alerts.check_at.take_if(|at| *at <= stamp.now).is_none() {
            return;
        }
        let changed = std::mem::take(&mut self.alerts.changed);
        let readers: BTreeSet<_> = changed.into_iter().flat_map(|part| self.sampled_with(part)).collect();
        for reader in readers {
            let Some(queue) = self.queues.get(&reader).filter(|queue| !queue.row.deleted) else { continue };
            let counters = self.counters_of(queue);
            let name = queue.row.name.clone();
            let waiting = counters.ready + counters.delayed;
            for (subject, limit) in self.reached(reader, waiting, |rule| rule.backlog) {
                self.raise(AlertKind::Backlog, &subject, stamp, || {
                    format!("{name} has a backlog of {waiting} (threshold {limit}).")
                });
            }
        }
    }

    /// Returns the subject and threshold of each rule on a queue or group whose threshold `value` reaches.
    fn reached(
        &self,
        reader: QueueNumber,
        value: u64,
        threshold: fn(&AlertRule) -> Option<u64>,
    ) -> Vec<(String, u64)> {
        let Some(row) = self.queues.get(&reader).map(|queue| &queue.row) else { return Vec::new() };
        let trigger = |wanted: Option<&str>| {
            let Some(Named::Group { topic, id }) = Named::of(&row.name) else { return None };
            let found = self
                .triggers
                .matching_triggers(topic, id)
                .find(|own| wanted.is_none_or(|id| *own.id == *id))?;
            Some(format!("triggers/{}", found.id))
        };
        let subject = |rule: &AlertRule| match (&rule.queue, &rule.trigger) {
            (Some(name), _) => (*name == row.name).then(|| name.to_string()),
            (None, None) if row.role == Role::Queue => Some(row.name.to_string()),
            (None, wanted) => trigger(wanted.as_deref()),
        };
        let fired = |rule| {
            let limit = threshold(rule).filter(|limit| value >= *limit)?;
            Some((subject(rule)?, limit))
        };
        self.alerts.settings.rules.iter().filter_map(fired).collect()
    }
}
