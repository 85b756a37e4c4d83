//! `millpond alert show`, `set`, `watch` and `unwatch`: the recipients and rules of alerts.

use std::time::Duration;

use clap::{ArgGroup, Args};
use millpond_client::alerts::{AlertRule, AlertSettings, AlertSettingsUpdate};
use millpond_client::{Client, Error};

use super::SET_RECIPIENT;
use crate::commands::Common;
use crate::commands::app::listed;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{duration, fields};
use crate::value;

pub(super) async fn show(common: &Common) -> Outcome {
    let settings = common.client()?.alerts().settings().await;
    report(common, &settings.map_err(|error| Failure::call("show the alert settings", &error))?)
}

fn report(common: &Common, settings: &AlertSettings) -> Outcome {
    let is_off = settings.emails.is_empty() && settings.webhook_url.is_none();
    let mut pairs = vec![
        ("alerts", if is_off { format!("off; {SET_RECIPIENT}") } else { "on".to_owned() }),
        ("emails", settings.emails.join(", ")),
        ("webhook", settings.webhook_url.clone().unwrap_or_default()),
    ];
    pairs.extend(settings.rules.iter().map(|rule| ("rule", describe(rule))));
    common.format.show(settings, || fields(&pairs))?;
    Ok(Exit::Done)
}

fn describe(rule: &AlertRule) -> String {
    let conditions = [
        rule.backlog.map(|count| format!("backlog {count}")),
        rule.retry_depth.map(|count| format!("retry depth {count}")),
        rule.breaker.then(|| "open breaker".to_owned()),
        rule.failed_jobs.map(|count| format!("failed jobs {count}")),
        rule.no_worker.map(|length| format!("no worker for {}", duration(length))),
    ];
    format!("{}: {}", subject(rule), listed(conditions.into_iter().flatten()))
}

fn subject(rule: &AlertRule) -> String {
    match (&rule.queue, &rule.trigger) {
        (Some(queue), _) => format!("queue {queue}"),
        (None, Some(trigger)) => format!("trigger {trigger}"),
        (None, None) => "all queues and triggers".to_owned(),
    }
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true))]
pub(crate) struct Set {
    /// Email address; can be repeated, up to 20 times, and replaces the current addresses
    #[arg(long = "email", value_name = "ADDRESS", group = "change")]
    emails: Vec<String>,

    /// Remove all email addresses
    #[arg(long, conflicts_with = "emails", group = "change")]
    no_email: bool,

    /// URL that receives each alert as a signed POST request
    #[arg(long, value_name = "URL", group = "change")]
    webhook: Option<String>,

    /// Remove the webhook
    #[arg(long, conflicts_with = "webhook", group = "change")]
    no_webhook: bool,

    #[command(flatten)]
    common: Common,
}

impl Set {
    pub(super) async fn run(&self) -> Outcome {
        let mut update = AlertSettingsUpdate::default();
        update.emails = (self.no_email || !self.emails.is_empty()).then(|| self.emails.clone());
        update.webhook_url = (self.no_webhook || self.webhook.is_some()).then(|| self.webhook.clone());
        let settings = self.common.client()?.alerts().update(&update).await.map_err(|error| {
            let advice = "start the server with --smtp-url and --mail-from, or use --webhook";
            Failure::call_in_state("set the alert recipients", &error, advice)
        })?;
        report(&self.common, &settings)
    }
}

/// The queue or trigger of a rule. Without either, the rule applies to all of them.
#[derive(Debug, Args)]
struct Target {
    /// ID of a queue or job queue, or topics/TOPIC/groups/GROUP [default: all queues and triggers]
    #[arg(long, value_name = "QUEUE", conflicts_with = "trigger")]
    queue: Option<String>,

    /// ID of a trigger
    #[arg(long, value_name = "TRIGGER")]
    trigger: Option<String>,
}

impl Target {
    /// Returns a rule for this target, without thresholds.
    fn rule(&self) -> AlertRule {
        let mut rule = AlertRule::default();
        rule.queue = self.queue.clone();
        rule.trigger = self.trigger.clone();
        rule
    }

    /// Returns the stored rules for this target, and the others.
    async fn partition(&self, client: &Client) -> Result<(Vec<AlertRule>, Vec<AlertRule>), Error> {
        let rules = client.alerts().settings().await?.rules;
        Ok(rules.into_iter().partition(|rule| rule.queue == self.queue && rule.trigger == self.trigger))
    }
}

async fn store(client: &Client, rules: Vec<AlertRule>) -> Result<AlertSettings, Error> {
    let mut update = AlertSettingsUpdate::default();
    update.rules = Some(rules);
    client.alerts().update(&update).await
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("threshold").required(true).multiple(true))]
pub(crate) struct Watch {
    #[command(flatten)]
    target: Target,

    /// Alert when at least this many messages are waiting
    #[arg(long, value_name = "COUNT", group = "threshold", value_parser = clap::value_parser!(u32).range(1..))]
    backlog: Option<u32>,

    /// Alert when a message has been delivered this many times, at least 2
    #[arg(long, value_name = "COUNT", group = "threshold", value_parser = clap::value_parser!(u32).range(2..))]
    retry_depth: Option<u32>,

    /// Alert when a job queue's circuit breaker is open
    #[arg(long, group = "threshold", conflicts_with = "trigger")]
    breaker: bool,

    /// Alert when this many jobs of a queue fail for good in a UTC day
    #[arg(long, value_name = "COUNT", group = "threshold", conflicts_with = "trigger",
        value_parser = clap::value_parser!(u32).range(1..))]
    failed_jobs: Option<u32>,

    /// Alert when a job queue has had work and no worker for this long, 10s to 1d
    #[arg(long, value_name = "DURATION", group = "threshold", conflicts_with = "trigger",
        value_parser = value::duration)]
    no_worker: Option<Duration>,

    #[command(flatten)]
    common: Common,
}

impl Watch {
    pub(super) async fn run(&self) -> Outcome {
        let (client, mut rule) = (self.common.client()?, self.target.rule());
        rule.backlog = self.backlog;
        rule.retry_depth = self.retry_depth;
        rule.breaker = self.breaker;
        rule.failed_jobs = self.failed_jobs;
        rule.no_worker = self.no_worker;
        let what = format!("watch {}", subject(&rule));
        let failed = |error| Failure::call(&what, &error);
        let (_, mut rules) = self.target.partition(&client).await.map_err(failed)?;
        rules.push(rule);
        report(&self.common, &store(&client, rules).await.map_err(failed)?)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Unwatch {
    #[command(flatten)]
    target: Target,

    #[command(flatten)]
    common: Common,
}

impl Unwatch {
    pub(super) async fn run(&self) -> Outcome {
        let client = self.common.client()?;
        let what = format!("remove the rule for {}", subject(&self.target.rule()));
        let failed = |error| Failure::call(&what, &error);
        let (removed, rules) = self.target.partition(&client).await.map_err(failed)?;
        if removed.is_empty() {
            let failure = Failure::new(Exit::Refused, format!("cannot {what}"), "it does not exist");
            return Err(failure.advise("list the rules with `millpond alert show`"));
        }
        report(&self.common, &store(&client, rules).await.map_err(failed)?)
    }
}
