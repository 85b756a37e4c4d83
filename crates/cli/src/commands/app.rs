//! `millpond app`: the deployed apps, with their status, versions and daily cap.

use clap::{Args, Subcommand};
use millpond_client::ErrorCode;
use millpond_client::app::{AppStatus, AppVersion, Operations};
use millpond_client::jobs::DeleteJobQueue;
use serde_json::json;

use super::Common;
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, fields, safe, when};

pub(super) const DEPLOY_FIRST: &str = "deploy one with `npx millpond deploy DIR`";
/// The number of a digest's characters that a table shows.
const DIGEST_SHOWN_CHARS: usize = 12;

#[derive(Debug, Subcommand)]
pub(crate) enum AppCommand {
    /// Set or remove the daily cap on queue operations
    Cap(Cap),
    /// List the apps of the environment
    List(Common),
    /// Remove an app with its versions and cron triggers; its queues keep their messages
    Remove(Remove),
    /// Show the current version, its queues and the day's operations
    Show(OfApp),
    /// List the versions that `millpond rollback` can restore
    Versions(OfApp),
}

impl AppCommand {
    pub(crate) async fn run(&self) -> Outcome {
        match self {
            AppCommand::Cap(command) => command.run().await,
            AppCommand::List(common) => list(common).await,
            AppCommand::Remove(command) => command.run().await,
            AppCommand::Show(command) => show(command).await,
            AppCommand::Versions(command) => versions(command).await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct OfApp {
    /// Name of the app [default: the primary app]
    #[arg(long, value_name = "NAME")]
    app: Option<String>,

    #[command(flatten)]
    common: Common,
}

/// Returns the current version of the named app, or else of the primary or the only one. `what` completes "cannot".
pub(super) fn select<'a>(
    what: &str,
    versions: &'a [AppVersion],
    name: Option<&str>,
) -> Outcome<Option<&'a AppVersion>> {
    let current = || versions.iter().filter(|own| own.current);
    let found = match name {
        Some(name) => current().find(|own| own.name == name),
        None if current().count() <= 1 => return Ok(current().next()),
        None => current().find(|own| !own.shared),
    };
    found.map(Some).ok_or_else(|| not_selected(what, versions, name))
}

pub(super) fn not_selected(what: &str, versions: &[AppVersion], name: Option<&str>) -> Failure {
    let names = listed(versions.iter().filter(|own| own.current).map(|own| own.name.clone()));
    let (why, advice) = match name {
        Some(name) => (format!("no app is named {name}"), "name a deployed app"),
        None => ("the environment has several apps".to_owned(), "select one with --app"),
    };
    Failure::new(Exit::Refused, format!("cannot {what}"), why).advise(format!("{advice}: {names}"))
}

/// The versions of the primary app can have different names, because a deploy can replace it.
pub(super) fn is_same_app(one: &AppVersion, other: &AppVersion) -> bool {
    one.shared == other.shared && (!one.shared || one.name == other.name)
}

async fn list(common: &Common) -> Outcome {
    let status = common.client()?.apps().get().await.map_err(|error| Failure::call("list apps", &error))?;
    let mut table = Table::new(&["APP", "KIND", "VERSION", "DEPLOYED", "PRODUCERS", "CONSUMERS"]);
    for version in &status.apps {
        table.row([
            version.name.clone(),
            if version.shared { "shared" } else { "primary" }.to_owned(),
            version.version.to_string(),
            when(version.create_time),
            producers(version),
            consumers(version),
        ]);
    }
    common.format.list(&status.apps, &table, &format!("no apps; {DEPLOY_FIRST}"))
}

async fn show(OfApp { app, common }: &OfApp) -> Outcome {
    const WHAT: &str = "show the app";
    let (client, failed) = (common.client()?, |error| Failure::call(WHAT, &error));
    let all = client.apps().get().await.map_err(failed)?;
    let app = match select(WHAT, &all.apps, app.as_deref())?.and_then(|version| all.of(&version.name)) {
        Some(app) => app,
        None => client.app().get().await.map_err(failed)?,
    };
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

async fn versions(OfApp { app, common }: &OfApp) -> Outcome {
    const WHAT: &str = "list the app's versions";
    let all = common.client()?.apps().versions().await.map_err(|error| Failure::call(WHAT, &error))?;
    let current = select(WHAT, &all, app.as_deref())?;
    let versions: Vec<_> =
        all.iter().filter(|own| current.is_some_and(|current| is_same_app(own, current))).collect();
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

#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Name of the app
    app: String,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    common: Common,
}

impl Remove {
    async fn run(&self) -> Outcome {
        let (name, what) = (&self.app, format!("remove the app {}", self.app));
        self.confirm.check(&what)?;
        let (client, failed) = (self.common.client()?, |error| Failure::call(&what, &error));
        let apps = client.apps().get().await.map_err(failed)?.apps;
        let is_shared = select(&what, &apps, Some(name))?.is_some_and(|version| version.shared);
        if !self.confirm.is_given() {
            self.confirm.ask(&what, &format!("Remove {} and all its versions?", safe(name))).await?;
        }
        match client.apps().remove(name).await {
            // The app was there just now, so an earlier try has removed it.
            Err(error) if error.code() == Some(&ErrorCode::InvalidField) => {}
            result => drop(result.map_err(failed)?),
        }
        // The npm package keeps an app's cron triggers as the schedules of this job queue.
        let crons = if is_shared { format!("app.crons.{name}") } else { "app.crons".to_owned() };
        let mut how = DeleteJobQueue::default();
        how.allow_missing = true;
        how.force = true;
        let deleted = client.jobs().delete_queue(&crons, how).await;
        deleted.map_err(|error| {
            Failure::call(&format!("delete the removed app's job queue {crons}"), &error)
                .advise(format!("run `millpond job-queue delete {crons}`"))
        })?;
        self.common
            .format
            .show(&json!({ "app": name, "removed": true }), || format!("removed {}", safe(name)))?;
        Ok(Exit::Done)
    }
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
