//! `millpond app`: the deployed app's status, versions and daily cap.

use clap::{Args, Subcommand};
use millpond_client::app::{AppStatus, AppVersion, Operations};

use super::Common;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, fields, when};

pub(super) const DEPLOY_FIRST: &str = "deploy one with `npx millpond deploy DIR`";
/// The number of a digest's characters that a table shows.
const DIGEST_SHOWN_CHARS: usize = 12;

#[derive(Debug, Subcommand)]
pub(crate) enum AppCommand {
    /// Set or remove the daily cap on queue operations
    Cap(Cap),
    /// Show the current version, its queues and the day's operations
    Show(Common),
    /// List the versions that `millpond rollback` can restore
    Versions(Common),
}

impl AppCommand {
    pub(crate) async fn run(&self) -> Outcome {
        match self {
            AppCommand::Cap(command) => command.run().await,
            AppCommand::Show(common) => show(common).await,
            AppCommand::Versions(common) => versions(common).await,
        }
    }
}

async fn show(common: &Common) -> Outcome {
    let app = common.client()?.app().get().await.map_err(|error| Failure::call("show the app", &error))?;
    common.format.show(&app, || describe(&app))?;
    Ok(Exit::Done)
}

fn describe(app: &AppStatus) -> String {
    let mut pairs = match &app.version {
        Some(version) => vec![
            ("name", version.name.clone()),
            ("version", version.version.to_string()),
            ("deployed", when(version.create_time)),
            ("digest", version.digest.clone()),
            ("producers", producers(version)),
            ("consumers", consumers(version)),
        ],
        None => vec![("version", format!("none; {DEPLOY_FIRST}"))],
    };
    pairs.push(("operations", usage(&app.operations)));
    fields(&pairs)
}

fn usage(Operations { count, daily_max, reset_time, .. }: &Operations) -> String {
    match daily_max {
        Some(cap) => format!("{count} of {cap} today; the count resets at {}", when(*reset_time)),
        None => format!("{count} today, no cap"),
    }
}

/// Returns a version's bindings, such as `env.JOBS → jobs`.
pub(super) fn producers(version: &AppVersion) -> String {
    listed(version.producers.iter().map(|producer| format!("env.{} → {}", producer.binding, producer.queue)))
}

/// Returns the queues that a version consumes.
pub(super) fn consumers(version: &AppVersion) -> String {
    listed(version.consumers.iter().map(|consumer| consumer.queue.clone()))
}

/// Joins items with commas, or returns `none`.
pub(super) fn listed(items: impl Iterator<Item = String>) -> String {
    items.reduce(|list, item| format!("{list}, {item}")).unwrap_or_else(|| "none".to_owned())
}

async fn versions(common: &Common) -> Outcome {
    let versions = common.client()?.app().versions().await;
    let versions = versions.map_err(|error| Failure::call("list the app's versions", &error))?;
    let mut table = Table::new(&["VERSION", "CURRENT", "NAME", "DEPLOYED", "DIGEST", "CONSUMERS"]);
    for version in &versions {
        table.row([
            version.version.to_string(),
            if version.current { "yes" } else { "no" }.to_owned(),
            version.name.clone(),
            when(version.create_time),
            version.digest.chars().take(DIGEST_SHOWN_CHARS).collect(),
            consumers(version),
        ]);
    }
    common.format.list(&versions, &table, &format!("no versions; {DEPLOY_FIRST}"))
}

#[derive(Clone, Copy, Debug)]
struct DailyMax(Option<u32>);

fn daily_max(text: &str) -> Result<DailyMax, String> {
    match text.parse() {
        Ok(count @ 1..) => Ok(DailyMax(Some(count))),
        _ if text == "none" => Ok(DailyMax(None)),
        _ => Err(format!("expected 1 to {}, or none", u32::MAX)),
    }
}

#[derive(Debug, Args)]
pub(crate) struct Cap {
    /// Operations (messages sent or delivered) per UTC day after which sends fail, or `none`
    #[arg(value_name = "COUNT|none", allow_negative_numbers = true, value_parser = daily_max)]
    daily_max: DailyMax,

    #[command(flatten)]
    common: Common,
}

impl Cap {
    async fn run(&self) -> Outcome {
        let app = self.common.client()?.app().set_daily_cap(self.daily_max.0).await;
        let operations = app.map_err(|error| Failure::call("set the daily cap", &error))?.operations;
        self.common.format.show(&operations, || fields(&[("operations", usage(&operations))]))?;
        Ok(Exit::Done)
    }
}
