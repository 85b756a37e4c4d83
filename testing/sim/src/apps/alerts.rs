//! An alert receiver that succeeds, fails or never reports, and the checks of the outbox.

use std::collections::BTreeSet;

use millpond_rules::Command;
use millpond_rules::alert::{AlertCommand, AlertDelivery, AlertDispatch, AlertKind, AlertRow, RETRY_FOR};
use millpond_rules::app::{BatchOutcome, BatchRow};
use millpond_rules::queue::QueueRow;

use super::calls::alert;
use super::model::Commit;
use super::stored::Stored;
use crate::auditor::{Breach, Verdict, demand};
use crate::driver::Driver;

#[derive(Default)]
pub(super) struct Receiver {
    /// The attempts that it has not reported. They outlive restarts, so some reports are stale.
    attempts: Vec<AlertDispatch>,
    /// The alert ID and delivery index of each attempt that succeeded.
    accepted: BTreeSet<(Box<str>, usize)>,
    /// The same for those that failed permanently.
    rejected: BTreeSet<(Box<str>, usize)>,
}

impl Receiver {
    pub(super) fn dispatched(&mut self, dispatch: AlertDispatch, stored: &Stored) -> Verdict {
        let is_durable =
            stored.alerts.get(&dispatch.alert.number).is_some_and(|row| row.id == dispatch.alert.id);
        demand!(is_durable, "an alert is dispatched before it is durable: {dispatch:?}");
        let is_pending =
            dispatch.alert.deliveries.get(dispatch.delivery).is_some_and(|own| own.next_at.is_some());
        demand!(is_pending, "a finished delivery is dispatched: {dispatch:?}");
        self.attempts.push(dispatch);
        Ok(())
    }

    /// Ends an attempt, and usually returns its report.
    pub(super) fn report(&mut self, driver: &mut Driver) -> Option<Command> {
        let random = &mut driver.streams.faults;
        let dispatch = self.attempts.swap_remove(random.size(0, self.attempts.len().checked_sub(1)?));
        match random.below(10) {
            0 | 1 => {
                driver.note("unreported alert attempts");
                None
            }
            2..5 => {
                driver.note("failed alert attempts");
                Some(alert(AlertCommand::Report(dispatch, Some("refused".into()))))
            }
            5 => {
                driver.note("abandoned alert deliveries");
                self.rejected.insert((dispatch.alert.id.clone(), dispatch.delivery));
                Some(alert(AlertCommand::Abandon(dispatch, "no such user".into())))
            }
            _ => Some(self.accept(dispatch)),
        }
    }

    pub(super) fn accept_all(&mut self) -> Vec<Command> {
        std::mem::take(&mut self.attempts).into_iter().map(|dispatch| self.accept(dispatch)).collect()
    }

    fn accept(&mut self, dispatch: AlertDispatch) -> Command {
        self.accepted.insert((dispatch.alert.id.clone(), dispatch.delivery));
        alert(AlertCommand::Report(dispatch, None))
    }

    pub(super) fn check(&self, commit: &Commit<'_>, driver: &mut Driver) -> Verdict {
        let Commit { before, after, .. } = commit;
        // A run raises too few alerts to fill the outbox.
        for (number, old) in &before.alerts {
            let new = after.alerts.get(number).filter(|new| new.id == old.id);
            self.check_deliveries(commit, old, new.ok_or_else(|| Breach(format!("{old:?} is lost")))?)?;
        }
        for row in after.alerts.values().filter(|row| !before.alerts.contains_key(&row.number)) {
            let count = raised_today(after, row.kind, &row.subject);
            demand!(row.kind == AlertKind::Test || count == 1, "{row:?} is raised {count} times today");
            demand!(!row.deliveries.is_empty(), "{row:?} has no recipient");
            demand!(row.deliveries.iter().all(|own| !own.sent), "{row:?} is sent before its dispatch");
            driver.note(row.kind.word());
        }
        check_usage_alert(commit)?;
        after.dump.queues.iter().try_for_each(|queue| check_failure_alert(commit, queue))
    }

    /// Checks that a delivery ends only when it is accepted or rejected, has run out of time or has lost its recipient.
    fn check_deliveries(&self, commit: &Commit<'_>, old: &AlertRow, row: &AlertRow) -> Verdict {
        for (index, (old, new)) in old.deliveries.iter().zip(&row.deliveries).enumerate() {
            demand!(old.next_at.is_some() || old == new, "a finished delivery of {row:?} has changed");
            if old.next_at.is_none() || new.next_at.is_some() {
                continue;
            }
            let is_explained = if new.sent {
                self.accepted.contains(&(row.id.clone(), index))
            } else {
                self.rejected.contains(&(row.id.clone(), index))
                    || commit.now().since(row.created_at) >= RETRY_FOR
                    || !has_recipient(commit.after, new)
            };
            demand!(is_explained, "delivery {index} of {row:?} ends without a cause");
        }
        Ok(())
    }
}

fn has_recipient(stored: &Stored, delivery: &AlertDelivery) -> bool {
    let settings = &stored.alert_settings;
    delivery.email.as_ref().map_or(settings.webhook_url.is_some(), |email| settings.emails.contains(email))
}

fn raised_today(stored: &Stored, kind: AlertKind, subject: &str) -> usize {
    let today = stored.alerts.values().filter(|row| row.created_at.day() == stored.now().day());
    today.filter(|row| row.kind == kind && *row.subject == *subject).count()
}

/// Checks that an alert is raised in this commit only if `has_cause`, and exists if `is_owed` and alerts are on.
fn check_raised(
    commit: &Commit<'_>,
    kind: AlertKind,
    subject: &str,
    has_cause: bool,
    is_owed: bool,
) -> Verdict {
    let Commit { before, after, .. } = commit;
    let mut new = after.alerts.values().filter(|row| !before.alerts.contains_key(&row.number));
    let is_new = new.any(|row| row.kind == kind && *row.subject == *subject);
    demand!(has_cause || !is_new, "{kind:?} {subject:?} is raised without a cause");
    let is_on =
        |own: &Stored| !own.alert_settings.emails.is_empty() || own.alert_settings.webhook_url.is_some();
    let is_missing = is_owed && is_on(before) && is_on(after) && raised_today(after, kind, subject) == 0;
    demand!(!is_missing, "{kind:?} {subject:?} is not raised");
    Ok(())
}

fn check_usage_alert(commit: &Commit<'_>) -> Verdict {
    let app = &commit.after.app;
    let is_near = app.daily_operations_max.is_some_and(|cap| app.operations_at(commit.now()) * 10 >= cap * 9);
    check_raised(commit, AlertKind::QueueOpsCap, "", is_near, is_near && *app != commit.before.app)
}

fn check_failure_alert(commit: &Commit<'_>, queue: &QueueRow) -> Verdict {
    use BatchOutcome::{Error, Failed, Lost, Ok};
    let batches = || commit.after.batches_of(queue.number);
    let has_failed = |row: &&BatchRow| matches!(row.outcome, Some(Failed | Error));
    let settled: Vec<_> = batches().filter(|row| commit.settle_of(row).is_some()).collect();
    let judged = batches().rev().filter(|row| has_failed(row) || row.outcome == Some(Ok));
    let is_third = judged.take(3).filter(has_failed).count() == 3;
    // With several settles in one commit, their order decides.
    let (has_failure, is_alone) = (settled.iter().any(has_failed), settled.len() == 1);
    let (has_cause, is_owed) = (has_failure && (is_third || !is_alone), has_failure && is_third && is_alone);
    let has_killed = batches().any(|row| {
        let old = commit.before.batches.get(&(row.queue, row.number));
        old.is_some_and(|old| row.dead > old.dead) && row.outcome.is_none_or(|own| own == Lost)
    });
    check_raised(commit, AlertKind::QueueFailed, &queue.name, has_cause || has_killed, is_owed)
}
