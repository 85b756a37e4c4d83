//! `millpond limit`: named limits on the rate and concurrency of jobs, which job queues share.

use clap::{Args, Subcommand};
use millpond_client::jobs::{Limit, LimitSettings};
use millpond_client::{Error, ErrorCode};
use serde_json::json;

use super::Common;
use super::job_queue::hold;
use super::job_queue::limits::{Limit as Clearable, count};
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, abbreviated, count_of, duration, fields, when};
use crate::value;

#[derive(Debug, Subcommand)]
pub(crate) enum LimitCommand {
    /// Delete a limit that no queue uses
    Delete(Delete),
    /// Keep all queues that use a limit from starting jobs for a time
    Hold(Hold),
    /// List the limits of an environment, with their use
    List(Common),
    /// Create or change a limit
    Set(Set),
    /// Show a limit's settings, use, queues and holds
    Show(Named),
}

impl LimitCommand {
    pub(crate) async fn run(&self) -> Outcome {
        match self {
            LimitCommand::Delete(command) => command.run().await,
            LimitCommand::Hold(command) => command.run().await,
            LimitCommand::List(common) => list(common).await,
            LimitCommand::Set(command) => command.run().await,
            LimitCommand::Show(limit) => limit.show().await,
        }
    }
}

fn failed(what: &str, error: &Error) -> Failure {
    let failure = Failure::call(what, error);
    match error.code() {
        Some(ErrorCode::InvalidField) => failure.advise("fix the field; see docs/reference/limits.md"),
        Some(ErrorCode::InvalidState) => {
            failure.advise("detach its queues with `millpond job-queue update QUEUE --limit none`")
        }
        Some(ErrorCode::NotFound) => failure.advise("named limits need a server that is newer than 0.4"),
        _ => failure,
    }
}

#[derive(Debug, Args)]
pub(crate) struct Set {
    /// Name of the limit: 1 to 255 characters from A-Z, a-z, 0-9, _, ., ~ and -
    name: String,

    /// Maximum total cost of the jobs that start in any window, such as 90000/1m, or none [default: unchanged]
    #[arg(value_name = "COUNT/DURATION", value_parser = parse_rate, required_unless_present_any = ["concurrency", "group_concurrency"])]
    rate: Option<Clearable<LimitSettings>>,

    /// Maximum number of active jobs in all its queues; none clears it [default: unchanged]
    #[arg(long, value_name = "COUNT", value_parser = count)]
    concurrency: Option<Clearable<u32>>,

    /// Maximum number of active jobs of each group in all its queues; none clears it [default: unchanged]
    #[arg(long, value_name = "COUNT", value_parser = count)]
    group_concurrency: Option<Clearable<u32>>,

    /// Give each group its own window [default: unchanged, or false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    per_group: Option<bool>,

    /// Count a job again when it resumes between steps [default: unchanged, or true]
    #[arg(long, value_name = "BOOL")]
    count_resumes: Option<bool>,

    #[command(flatten)]
    common: Common,
}

impl Set {
    async fn run(&self) -> Outcome {
        let settings = self.over(self.current().await?)?;
        let limit = self.common.client()?.jobs().set_limit(&self.name, &settings).await;
        let limit = limit.map_err(|error| self.failed(&error))?;
        self.common
            .format
            .show(&limit, || format!("set limit {} to {}", limit.name, summary(&limit.settings)))?;
        Ok(Exit::Done)
    }

    /// Returns the settings to send. They have only the concurrency that was given, since the server keeps the other.
    fn over(&self, stored: Option<LimitSettings>) -> Outcome<LimitSettings> {
        let current = stored.unwrap_or_else(LimitSettings::without_rate);
        let mut settings = self.rate.map_or(current, |rate| rate.unwrap_or_else(LimitSettings::without_rate));
        settings.per_group = self.per_group.unwrap_or(current.per_group);
        settings.count_resumes = self.count_resumes.unwrap_or(current.count_resumes);
        settings.concurrency = self.concurrency;
        settings.group_concurrency = self.group_concurrency;
        if self.rate.map_or(stored.is_some_and(|stored| stored.has_rate()), |rate| rate.is_some()) {
            return Ok(settings);
        }
        let refuse = |why| Failure::usage(format!("set limit {}", self.name), why);
        let total = self.concurrency.or(current.concurrency).flatten();
        let per_group = self.group_concurrency.or(current.group_concurrency).flatten();
        if total.or(per_group).is_none() {
            return Err(refuse("a limit needs a rate, --concurrency or --group-concurrency"));
        }
        if self.per_group.or(self.count_resumes).is_some() {
            return Err(refuse("--per-group and --count-resumes need a rate"));
        }
        Ok(settings)
    }

    /// Reads the settings if part of the rate is omitted, because the API replaces that whole.
    async fn current(&self) -> Outcome<Option<LimitSettings>> {
        if self.rate.flatten().is_some() && self.per_group.is_some() && self.count_resumes.is_some() {
            return Ok(None);
        }
        match self.common.client()?.jobs().get_limit(&self.name).await {
            Ok(limit) => Ok(Some(limit.settings)),
            Err(error) if error.code() == Some(&ErrorCode::LimitNotFound) => Ok(None),
            Err(error) if error.code() == Some(&ErrorCode::CredentialScope) => {
                Err(self.failed(&error).advise(
                    "use a key that can also read the limit, or give the rate, --per-group and --count-resumes",
                ))
            }
            Err(error) => Err(self.failed(&error)),
        }
    }

    fn failed(&self, error: &Error) -> Failure {
        failed(&format!("set limit {}", self.name), error)
    }
}

fn parse_rate(text: &str) -> Result<Clearable<LimitSettings>, &'static str> {
    if text == "none" {
        return Ok(None);
    }
    text.split_once('/')
        .and_then(|(max, per)| Some(LimitSettings::new(max.parse().ok()?, value::duration(per).ok()?)))
        .map(Some)
        .ok_or("expected a rate like 90000/1m, or none")
}

/// Returns an empty text for a limit without a rate.
fn rate(settings: &LimitSettings) -> String {
    if !settings.has_rate() {
        return String::new();
    }
    let scope = if settings.per_group { " per group" } else { "" };
    format!("{}/{}{scope}", settings.max, duration(settings.per))
}

/// Returns an empty text for a limit without a concurrency.
fn concurrency(settings: &LimitSettings) -> String {
    let total = settings.concurrency.flatten().map(|count| format!("{count} at a time"));
    let per_group = settings.group_concurrency.flatten().map(|count| format!("{count} at a time per group"));
    total.into_iter().chain(per_group).collect::<Vec<_>>().join(", ")
}

fn summary(settings: &LimitSettings) -> String {
    let parts = [rate(settings), concurrency(settings)];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ")
}

/// Formats a value that only a limit with a rate has.
fn of_rate(limit: &Limit, value: impl ToString) -> String {
    if limit.settings.has_rate() { value.to_string() } else { String::new() }
}

fn active(limit: &Limit) -> String {
    limit.active.map(|count| count.to_string()).unwrap_or_default()
}

async fn list(common: &Common) -> Outcome {
    let limits =
        common.client()?.jobs().list_limits().await.map_err(|error| failed("list limits", &error))?;
    let mut table = Table::new(&["LIMIT", "RATE", "USED", "QUEUES"]);
    for limit in &limits {
        table.row([
            limit.name.clone(),
            rate(&limit.settings),
            of_rate(limit, limit.used),
            abbreviated(&limit.queues.join(", ")),
        ]);
    }
    let held = |limit: &Limit| match (limit.held_until, limit.held_groups.len()) {
        (Some(until), _) => format!("until {}", when(until)),
        (None, 0) => String::new(),
        (None, count) => count_of(count as u64, "group"),
    };
    table.optional_column("CONCURRENCY", limits.iter().map(|limit| concurrency(&limit.settings)).collect());
    table.optional_column("ACTIVE", limits.iter().map(active).collect());
    table.optional_column("HELD", limits.iter().map(held).collect());
    common.format.list(&limits, &table, "no limits; create one with `millpond limit set NAME COUNT/DURATION`")
}

#[derive(Debug, Args)]
pub(crate) struct Named {
    /// Name of the limit
    name: String,

    #[command(flatten)]
    common: Common,
}

impl Named {
    async fn show(&self) -> Outcome {
        let limit = self.common.client()?.jobs().get_limit(&self.name).await;
        let limit = limit.map_err(|error| failed(&format!("show limit {}", self.name), &error))?;
        self.common.format.show(&limit, || describe(&limit))?;
        Ok(Exit::Done)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Name of the limit
    name: String,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    common: Common,
}

impl Delete {
    async fn run(&self) -> Outcome {
        let what = format!("delete limit {}", self.name);
        self.confirm.check(&what)?;
        if !self.confirm.is_given() {
            let question = format!("Delete limit {} with its counts and holds?", self.name);
            self.confirm.ask(&what, &question).await?;
        }
        let deleted = self.common.client()?.jobs().delete_limit(&self.name).await;
        deleted.map_err(|error| failed(&what, &error))?;
        let result = json!({ "limit": self.name, "deleted": true });
        self.common.format.show(&result, || format!("deleted limit {}", self.name))?;
        Ok(Exit::Done)
    }
}

fn describe(limit: &Limit) -> String {
    let mut pairs = vec![
        ("name", limit.name.clone()),
        ("rate", rate(&limit.settings)),
        ("count_resumes", of_rate(limit, limit.settings.count_resumes)),
        ("concurrency", concurrency(&limit.settings)),
        ("queues", limit.queues.join(", ")),
        ("active", active(limit)),
        ("used", of_rate(limit, limit.used)),
    ];
    pairs.extend(limit.groups.iter().map(|group| ("used by", format!("{}: {}", group.id, group.used))));
    pairs.push(("held until", limit.held_until.map(when).unwrap_or_default()));
    pairs.extend(limit.held_groups.iter().map(hold::group_field));
    fields(&pairs)
}

#[derive(Debug, Args)]
pub(crate) struct Hold {
    /// Name of the limit
    name: String,

    #[command(flatten)]
    end: hold::End,

    /// Hold only this group
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,

    #[command(flatten)]
    common: Common,
}

impl Hold {
    async fn run(&self) -> Outcome {
        let subject = format!("limit {}", self.name);
        let jobs = self.common.client()?.jobs();
        let limit = jobs.set_limit_hold(&self.name, self.group.as_deref(), self.end.hold()).await;
        let limit = limit.map_err(|error| failed(&format!("{} {subject}", self.end.verb()), &error))?;
        self.common.format.show(&limit, || match &self.group {
            Some(group) => self.end.group_summary(group, &subject, &limit.held_groups),
            None => hold::summary(&subject, limit.held_until),
        })?;
        Ok(Exit::Done)
    }
}
