//! Raises alerts and schedules their deliveries. See [`crate::alert`].

use std::sync::Arc;

use crate::alert::{AlertChange, AlertCommand, AlertKind, AlertOutcome, AlertRule, AlertSettings};
use crate::apply::{RuleResult, Stop};
use crate::outcome::Rejection;
use crate::queue::Role;
use crate::queue::create::check_range;
use crate::record::RecordKey;
use crate::stamp::Stamp;
use crate::state::Core;
use crate::topic::TriggersOf;

impl Core {
    pub(crate) fn dispatch_alert(
        &mut self,
        command: &AlertCommand,
        stamp: &Stamp,
    ) -> RuleResult<AlertOutcome> {
        let alerts = match command {
            AlertCommand::Abandon(dispatch, error) => {
                self.abandon_delivery(dispatch, error);
                Vec::new()
            }
            AlertCommand::Configure(change) => return self.configure_alerts(change, stamp),
            AlertCommand::List(limit) => self.alerts.rows.values().rev().take(*limit).cloned().collect(),
            AlertCommand::Report(dispatch, error) => {
                self.report_attempt(dispatch, error.as_deref(), stamp.now);
                Vec::new()
            }
            AlertCommand::Test => {
                let raised = self.raise(AlertKind::Test, "", stamp, || "This is a test alert.".to_owned());
                vec![raised.ok_or(Stop::Rejected(Rejection::NoAlert))?]
            }
        };
        Ok(AlertOutcome::Alerts(alerts))
    }

    /// Evaluates the rules and dispatches the deliveries that are due. Runs at the end of each batch.
    pub(crate) fn run_alerts(&mut self, stamp: &Stamp) {
        if self.is_server_paused() {
            return;
        }
        self.check_daily_usage(stamp);
        self.check_retry_depths(stamp);
        self.check_backlogs(stamp);
        self.check_job_queues(stamp);
        self.dispatch_due_alerts(stamp.now);
    }

    pub(crate) fn configure_alerts(
        &mut self,
        change: &AlertChange,
        stamp: &Stamp,
    ) -> RuleResult<AlertOutcome> {
        let old = &self.alerts.settings;
        let mut new_rules = change.rules.iter().flatten().filter(|rule| !old.rules.contains(rule));
        new_rules.try_for_each(|rule| self.check_rule(rule))?;
        let settings = AlertSettings {
            emails: change.emails.as_ref().unwrap_or(&old.emails).clone(),
            webhook_url: change.webhook_url.as_ref().unwrap_or(&old.webhook_url).clone(),
            rules: change.rules.as_ref().unwrap_or(&old.rules).clone(),
        };
        if settings != **old {
            self.alerts.settings = Arc::new(settings);
            self.batch.records.insert(RecordKey::AlertSettings);
            self.check_all_queues();
            self.retry_alerts_now(stamp.now);
        }
        Ok(AlertOutcome::Settings(Arc::clone(&self.alerts.settings)))
    }

    /// Checks that a rule's subject exists, because a rule with a misspelt name would never fire.
    fn check_rule(&self, rule: &AlertRule) -> Result<(), Rejection> {
        if rule.watches_jobs() {
            self.check_job_rule(rule)?;
        } else if rule.backlog.is_none() && rule.retry_depth.is_none() {
            let expected = "backlog, retry_depth, breaker, failed_jobs or no_worker";
            return Err(Rejection::out_of_range("rules", "no threshold", expected));
        }
        check_range("rules.backlog", rule.backlog.unwrap_or(1), 1, u32::MAX.into())?;
        check_range("rules.retry_depth", rule.retry_depth.unwrap_or(2), 2, u32::MAX.into())?;
        match (&rule.queue, &rule.trigger) {
            (Some(_), Some(id)) => {
                Err(Rejection::out_of_range("rules.trigger", id, "no trigger beside a queue"))
            }
            (Some(name), None) => match self.queues.get(&self.existing(name)?).map(|queue| queue.row.role) {
                Some(Role::Queue | Role::Group { .. }) => Ok(()),
                _ => Err(Rejection::Unsuited { name: name.clone(), wanted: "a queue or a group" }),
            },
            (None, Some(id)) if self.triggers.get(id).is_none() => {
                Err(Rejection::TriggerNotFound { of: TriggersOf::Id(id.clone()) })
            }
            (None, _) => Ok(()),
        }
    }
}
