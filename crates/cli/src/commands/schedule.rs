//! `millpond schedule`: recurring jobs.

use std::time::Duration;

use clap::{Args, Subcommand};
use millpond_client::jobs::{Missed, NewSchedule, Schedule};
use millpond_client::{Error, ErrorCode};
use serde_json::json;

use super::Common;
use super::job::failure::failed;
use super::job::input;
use super::job::options::{Template, word};
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, abbreviated, safe, when};
use crate::value;

const LIST_KEYS: &str = "list the schedules and their keys with `millpond schedule list`";

#[derive(Debug, Subcommand)]
pub(crate) enum ScheduleCommand {
    /// List schedules with their next occurrences and recent outcomes
    List(List),
    /// Stop a schedule from sending jobs
    Pause(Named),
    /// Remove a schedule; the jobs that it has sent are kept
    Remove(Remove),
    /// Resume a paused schedule
    Resume(Named),
    /// Create or replace a schedule
    Set(Box<Set>),
}

impl ScheduleCommand {
    pub(crate) async fn run(&self) -> Outcome {
        match self {
            ScheduleCommand::List(command) => command.run().await,
            ScheduleCommand::Pause(schedule) => schedule.pause().await,
            ScheduleCommand::Remove(command) => command.run().await,
            ScheduleCommand::Resume(schedule) => schedule.resume().await,
            ScheduleCommand::Set(command) => command.run().await,
        }
    }
}

/// Returns a schedule's name for messages to the user.
fn called(queue: &str, key: &str) -> String {
    if key.is_empty() {
        format!("the schedule of {queue}")
    } else {
        format!("schedule {} of {queue}", safe(key))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Set {
    /// ID or full name of the job queue
    queue: String,

    /// Cron expression of five or six fields, or an RFC 5545 recurrence rule
    expression: String,

    #[command(flatten)]
    payload: input::Payload,

    /// Name that distinguishes the schedules of one queue
    #[arg(long, default_value = "", value_name = "KEY")]
    key: String,

    /// IANA time zone, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,

    /// Whether occurrences missed by over a minute send no job or one job
    #[arg(long, default_value = "skip", value_name = "POLICY", value_parser = word::<Missed>(Missed::NAMES))]
    missed: Missed,

    /// Send a job for each occurrence that is up to a minute late, not only for the latest
    #[arg(long)]
    every_occurrence: bool,

    /// Send at most one job in each window of this length
    #[arg(long, default_value = "0s", value_name = "DURATION", value_parser = value::duration)]
    min_interval: Duration,

    #[command(flatten)]
    template: Template,

    #[command(flatten)]
    common: Common,
}

impl Set {
    async fn run(&self) -> Outcome {
        let (jobs, called) = (self.common.client()?.jobs(), called(&self.queue, &self.key));
        let job = self.template.job(self.payload.read().await?);
        if job.start_at.is_some() {
            let why = "--start-at would defer every job to the same time".to_owned();
            return Err(Failure::usage(format!("cannot set {called}"), why)
                .advise("use --delay, or a rule with DTSTART"));
        }
        let mut new = NewSchedule::new(&self.expression, job);
        new.key = self.key.clone();
        new.time_zone = self.time_zone.clone();
        new.missed = self.missed.clone();
        new.min_interval = self.min_interval;
        new.every_occurrence = self.every_occurrence;
        let schedule = jobs.schedule(&self.queue, &new).await;
        let schedule = schedule.map_err(|error| failed(&format!("set {called}"), &error))?;
        self.common.format.show(&schedule, || format!("set {called}; {}", next_job(&schedule)))?;
        Ok(Exit::Done)
    }
}

/// Says when a schedule sends its next job.
fn next_job(schedule: &Schedule) -> String {
    match schedule.next_time {
        Some(next) => format!("the next job is due at {}", when(next)),
        None if schedule.paused => "it sends no jobs until `millpond schedule resume`".to_owned(),
        None => "it has no future occurrence".to_owned(),
    }
}

#[derive(Debug, Args)]
pub(crate) struct Named {
    /// ID or full name of the job queue
    queue: String,

    /// Key of the schedule
    #[arg(long, default_value = "", value_name = "KEY")]
    key: String,

    #[command(flatten)]
    common: Common,
}

impl Named {
    async fn pause(&self) -> Outcome {
        self.report(
            "pause",
            "paused",
            self.common.client()?.jobs().pause_schedule(&self.queue, &self.key).await,
        )
    }

    async fn resume(&self) -> Outcome {
        self.report(
            "resume",
            "resumed",
            self.common.client()?.jobs().resume_schedule(&self.queue, &self.key).await,
        )
    }

    fn report(&self, verb: &str, done: &str, result: Result<Schedule, Error>) -> Outcome {
        let called = called(&self.queue, &self.key);
        let schedule = result.map_err(|error| {
            let failure = failed(&format!("{verb} {called}"), &error);
            if error.code() == Some(&ErrorCode::InvalidField) { failure.advise(LIST_KEYS) } else { failure }
        })?;
        self.common.format.show(&schedule, || format!("{done} {called}; {}", next_job(&schedule)))?;
        Ok(Exit::Done)
    }
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// ID or full name of a job queue [default: all]
    queue: Option<String>,

    #[command(flatten)]
    common: Common,
}

impl List {
    async fn run(&self) -> Outcome {
        let schedules = self.common.client()?.jobs().list_schedules(self.queue.as_deref()).await;
        let schedules = schedules.map_err(|error| failed("list schedules", &error))?;
        let mut table =
            Table::new(&["QUEUE", "KEY", "EXPRESSION", "ZONE", "NEXT", "LAST", "SKIPPED", "RECENT"]);
        for schedule in &schedules {
            table.row([
                schedule.queue.clone(),
                schedule.key.clone(),
                abbreviated(&schedule.expression),
                schedule.time_zone.clone(),
                if schedule.paused {
                    "paused".to_owned()
                } else {
                    schedule.next_time.map(when).unwrap_or_default()
                },
                schedule.last_time.map(when).unwrap_or_default(),
                skips(schedule).unwrap_or_default(),
                recent(schedule),
            ]);
        }
        let empty = "no schedules; create one with `millpond schedule set QUEUE EXPRESSION`";
        self.common.format.list(&schedules, &table, empty)
    }
}

/// Describes the recent outcomes, newest first, such as `1 failed, 9 completed`.
fn recent(schedule: &Schedule) -> String {
    let runs = schedule.recent.chunk_by(|one, next| one.outcome == next.outcome);
    runs.map(|run| format!("{} {}", run.len(), run[0].outcome)).collect::<Vec<_>>().join(", ")
}

/// Describes the occurrences that sent no job, if there are any.
fn skips(schedule: &Schedule) -> Option<String> {
    let reason = schedule.last_skip_reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
    Some(format!("{}{reason}, last {}", schedule.skipped_count, when(schedule.last_skip_time?)))
}

#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// ID or full name of the job queue
    queue: String,

    /// Key of the schedule
    #[arg(long, default_value = "", value_name = "KEY")]
    key: String,

    /// Succeed if the schedule does not exist
    #[arg(long)]
    allow_missing: bool,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    common: Common,
}

impl Remove {
    async fn run(&self) -> Outcome {
        let (jobs, called) = (self.common.client()?.jobs(), called(&self.queue, &self.key));
        let what = format!("remove {called}");
        if !self.allow_missing {
            self.confirm.check(&what)?;
        }
        // The server accepts any key, so a mistyped one would leave the schedule running unnoticed.
        let schedules =
            jobs.list_schedules(Some(&self.queue)).await.map_err(|error| failed(&what, &error))?;
        if let Some(schedule) = schedules.iter().find(|schedule| schedule.key == self.key) {
            if !self.confirm.is_given() {
                self.confirm.check(&what)?;
                self.confirm
                    .ask(&what, &format!("Remove {called} ({})?", safe(&schedule.expression)))
                    .await?;
            }
            jobs.unschedule(&self.queue, &self.key).await.map_err(|error| failed(&what, &error))?;
        } else if !self.allow_missing {
            let failure = Failure::new(Exit::Refused, format!("cannot {what}"), "it does not exist");
            return Err(failure.advise(LIST_KEYS));
        }
        let result = json!({ "queue": self.queue, "key": self.key, "removed": true });
        self.common.format.show(&result, || format!("removed {called}"))?;
        Ok(Exit::Done)
    }
}
