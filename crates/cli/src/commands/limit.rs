//! `millpond limit`: named rate limits, which job queues share.

use clap::{Args, Subcommand};
use millpond_client::jobs::{Limit, LimitSettings};
use millpond_client::{Error, ErrorCode};
use serde_json::json;

use super::Common;
use super::job_queue::hold;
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

    /// Maximum total cost of the jobs that start in any window, such as 90000/1m
    #[arg(value_name = "COUNT/DURATION", value_parser = parse_rate)]
    rate: LimitSettings,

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
        let current = self.current().await?.unwrap_or(self.rate);
        let mut settings = self.rate;
        settings.per_group = self.per_group.unwrap_or(current.per_group);
        settings.count_resumes = self.count_resumes.unwrap_or(current.count_resumes);
        let limit = self.common.client()?.jobs().set_limit(&self.name, &settings).await;
        let limit = limit.map_err(|error| self.failed(&error))?;
        self.common.format.show(&limit, || format!("set limit {} to {}", limit.name, rate(&limit)))?;
        Ok(Exit::Done)
    }

    /// Reads the settings if a flag is omitted, because the API replaces them whole.
    async fn current(&self) -> Outcome<Option<LimitSettings>> {
        if self.per_group.is_some() && self.count_resumes.is_some() {
            return Ok(None);
        }
        match self.common.client()?.jobs().get_limit(&self.name).await {
            Ok(limit) => Ok(Some(limit.settings)),
            Err(error) if error.code() == Some(&ErrorCode::LimitNotFound) => Ok(None),
            Err(error) if error.code() == Some(&ErrorCode::CredentialScope) => {
                Err(self.failed(&error).advise(
                    "use a key that can also read the limit, or give both --per-group and --count-resumes",
                ))
            }
            Err(error) => Err(self.failed(&error)),
        }
    }

    fn failed(&self, error: &Error) -> Failure {
        failed(&format!("set limit {}", self.name), error)
    }
}

fn parse_rate(text: &str) -> Result<LimitSettings, &'static str> {
    text.split_once('/')
        .and_then(|(max, per)| Some(LimitSettings::new(max.parse().ok()?, value::duration(per).ok()?)))
        .ok_or("expected a rate like 90000/1m")
}

fn rate(Limit { settings, .. }: &Limit) -> String {
    format!(
        "{}/{}{}",
        settings.max,
        duration(settings.per),
        if settings.per_group { " per group" } else { "" }
    )
}

async fn list(common: &Common) -> Outcome {
    let limits =
        common.client()?.jobs().list_limits().await.map_err(|error| failed("list limits", &error))?;
    let mut table = Table::new(&["LIMIT", "RATE", "USED", "QUEUES"]);
    for limit in &limits {
        table.row([
            limit.name.clone(),
            rate(limit),
            limit.used.to_string(),
            abbreviated(&limit.queues.join(", ")),
        ]);
    }
    let held = |limit: &Limit| match (limit.held_until, limit.held_groups.len()) {
        (Some(until), _) => format!("until {}", when(until)),
        (None, 0) => String::new(),
        (None, count) => count_of(count as u64, "group"),
    };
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
        ("rate", rate(limit)),
        ("count_resumes", limit.settings.count_resumes.to_string()),
        ("queues", limit.queues.join(", ")),
        ("used", limit.used.to_string()),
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
