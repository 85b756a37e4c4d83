//! `millpond alert`: lists and tests alerts. The commands that change their settings are in `settings`.

mod settings;

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use millpond_client::alerts::{Alert, AlertDelivery, AlertDeliveryState};

use super::Common;
use super::app::listed;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, safe, when};
use crate::value;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of recent alerts among which a test looks for its own.
const POLLED_ALERTS: u32 = 100;
const SET_RECIPIENT: &str = "add a recipient with `millpond alert set --email ADDRESS` or `--webhook URL`";

#[derive(Debug, Subcommand)]
pub(crate) enum AlertCommand {
    /// List recent alerts and their deliveries
    List(List),
    /// Set the email addresses and the webhook that receive alerts
    Set(settings::Set),
    /// Show the recipients and rules
    Show(Common),
    /// Send a test alert and report whether it was delivered
    Test(Test),
    /// Remove the rule for a queue, a trigger or all of them
    Unwatch(settings::Unwatch),
    /// Set or replace the rule for a queue, a trigger or all of them
    Watch(settings::Watch),
}

impl AlertCommand {
    pub(crate) async fn run(&self) -> Outcome {
        match self {
            AlertCommand::List(command) => command.run().await,
            AlertCommand::Set(command) => command.run().await,
            AlertCommand::Show(common) => settings::show(common).await,
            AlertCommand::Test(command) => command.run().await,
            AlertCommand::Unwatch(command) => command.run().await,
            AlertCommand::Watch(command) => command.run().await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Maximum number of alerts, 1 to 1000
    #[arg(long, visible_alias = "max", default_value_t = 20, value_name = "COUNT",
        value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: u32,

    #[command(flatten)]
    common: Common,
}

impl List {
    async fn run(&self) -> Outcome {
        let alerts = self.common.client()?.alerts().list(self.limit).await;
        let alerts = alerts.map_err(|error| Failure::call("list alerts", &error))?;
        let mut table = Table::new(&["RAISED", "KIND", "SUBJECT", "DELIVERIES", "MESSAGE"]);
        for alert in &alerts {
            table.row([
                when(alert.create_time),
                alert.kind.to_string(),
                alert.subject.clone(),
                tally(&alert.deliveries),
                alert.message.clone(),
            ]);
        }
        self.common.format.list(&alerts, &table, "no alerts")
    }
}

/// Returns the state of a delivery, distinguishing one that awaits a retry from one not yet attempted.
fn state(delivery: &AlertDelivery) -> &str {
    match (&delivery.state, &delivery.error) {
        (AlertDeliveryState::Pending, Some(_)) => "retrying",
        (state, _) => state.as_str(),
    }
}

/// Returns the number of deliveries in each state, such as `1 retrying, 2 sent`.
fn tally(deliveries: &[AlertDelivery]) -> String {
    let mut states: Vec<_> = deliveries.iter().map(state).collect();
    states.sort_unstable();
    listed(states.chunk_by(|one, next| one == next).map(|same| format!("{} {}", same.len(), same[0])))
}

#[derive(Debug, Args)]
pub(crate) struct Test {
    /// How long to wait for the first attempt of every delivery
    #[arg(long, default_value = "15s", value_name = "DURATION", value_parser = value::duration)]
    wait: Duration,

    #[command(flatten)]
    common: Common,
}

impl Test {
    async fn run(&self) -> Outcome {
        let client = self.common.client()?;
        let alert = client.alerts().test().await;
        let advice = format!("{SET_RECIPIENT}, on a server that is not paused");
        let mut alert =
            alert.map_err(|error| Failure::call_in_state("send a test alert", &error, &advice))?;
        let started = Instant::now();
        while alert.deliveries.iter().any(|delivery| state(delivery) == "pending")
            && started.elapsed() < self.wait
        {
            tokio::time::sleep(POLL_INTERVAL).await;
            let recent = client.alerts().list(POLLED_ALERTS).await;
            let recent = recent.map_err(|error| Failure::call("check the test alert", &error))?;
            alert = recent.into_iter().find(|other| other.id == alert.id).unwrap_or(alert);
        }
        let shown = self.common.format.show(&alert, || describe(&alert));
        if alert.deliveries.iter().all(|delivery| delivery.state == AlertDeliveryState::Sent) {
            return shown.map(|()| Exit::Done);
        }
        Err(Failure::new(
            Exit::Refused,
            "the test alert did not reach every recipient",
            tally(&alert.deliveries),
        )
        .advise("check the mail server or the webhook; `millpond alert list` shows later attempts"))
    }
}

fn describe(alert: &Alert) -> String {
    let line = |delivery: &AlertDelivery| {
        let recipient = format!("{} {}", delivery.channel, delivery.recipient);
        let error = delivery.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
        safe(&format!("{}: {}{error}", recipient.trim_end(), state(delivery)))
    };
    alert.deliveries.iter().map(line).collect::<Vec<_>>().join("\n")
}
