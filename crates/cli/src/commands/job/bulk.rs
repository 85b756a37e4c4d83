//! Irreversible bulk operations: `millpond job purge` and `redrive`.

use std::time::SystemTime;

use clap::Args;
use millpond_client::jobs::{JobRedrive, JobState, RedriveReport};
use serde_json::json;
use serde_json::value::RawValue;

use super::failure::failed;
use super::options::word;
use super::{id, input, state};
use crate::commands::Common;
use crate::confirm::Confirm;
use crate::exit::{Exit, Outcome};
use crate::output::{count_of, notice};
use crate::{progress, value};

#[derive(Debug, Args)]
pub(crate) struct Purge {
    /// ID or full name of the job queue
    queue: String,

    /// State of the jobs to delete; can be repeated or comma-separated
    #[arg(long = "state", value_name = "STATE", value_delimiter = ',', default_value = "created,retry",
        value_parser = word::<JobState>(JobState::NAMES))]
    states: Vec<JobState>,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    common: Common,
}

impl Purge {
    pub(super) async fn run(&self) -> Outcome {
        let count = purge(&self.queue, &self.states, self.confirm, &self.common).await?;
        let result = json!({ "deleted_count": count });
        self.common.format.show(&result, || format!("deleted {}", count_of(count, "job")))?;
        Ok(Exit::Done)
    }
}

/// Deletes the jobs in `states` once that is confirmed, and returns their number.
pub(crate) async fn purge(
    queue: &str,
    states: &[JobState],
    confirm: Confirm,
    common: &Common,
) -> Outcome<u64> {
    let what = format!("purge job queue {queue}");
    confirm.check(&what)?;
    let jobs = common.client()?.jobs();
    let failed = |error| failed(&what, &error);
    if !confirm.is_given() {
        let queue = jobs.get_queue(queue).await.map_err(failed)?;
        let states = states.iter().map(JobState::as_str).collect::<Vec<_>>().join(" or ");
        let states = states.replace("created or retry", "ready, waiting, deferred or blocked");
        let counts = state::counts(&queue.status);
        let question = format!("Delete every job of {} in state {states} (it has {counts})?", queue.id);
        confirm.ask(&what, &question).await?;
    }
    let report = spinning("purging", jobs.purge_with_report(queue, states)).await.map_err(failed)?;
    if report.skipped_count > 0 {
        let skipped = count_of(report.skipped_count, "job");
        notice(&format!("skipped {skipped} that changed state or that a SQL transaction is settling"));
    }
    Ok(report.deleted_count)
}

/// Describes the jobs that a redrive did not move.
pub(crate) fn leftovers(refused: u64, unroutable: u64, skipped: u64) -> impl Iterator<Item = String> {
    let kinds = [
        (refused, "refused by a policy, which fail in place"),
        (unroutable, "without a source queue (use --to QUEUE)"),
        (skipped, "skipped (suspended, waiting for a FIFO key, already retried or no longer queued)"),
    ];
    kinds.into_iter().filter(|(count, _)| *count > 0).map(|(count, why)| format!("{count} {why}"))
}

pub(crate) async fn spinning<T>(doing: &'static str, call: impl Future<Output = T>) -> T {
    let spinner = progress::spinner().with_message(doing);
    let result = call.await;
    spinner.finish_and_clear();
    result
}

#[derive(Debug, Args)]
pub(crate) struct Redrive {
    /// ID or full name of the dead-letter queue
    queue: String,

    /// ID of the destination queue [default: each job's source queue]
    #[arg(long, value_name = "QUEUE")]
    to: Option<String>,

    /// Only dead letters from the queue with this ID
    #[arg(long, value_name = "QUEUE")]
    from: Option<String>,

    /// Only this job; can be repeated, up to 1000 times
    #[arg(long = "job", value_name = "JOB")]
    jobs: Vec<String>,

    /// Only jobs whose payload contains this JSON
    #[arg(long, value_name = "JSON", value_parser = input::json)]
    contains: Option<Box<RawValue>>,

    /// Only jobs dead-lettered before this time: a timestamp (2026-10-07T12:30:00Z) or an age (2h)
    #[arg(long, value_name = "TIME", value_parser = value::moment)]
    until: Option<SystemTime>,

    /// Maximum number of jobs to move, oldest first, 1 to 100000
    #[arg(long, default_value_t = 1_000, value_name = "COUNT")]
    max: u32,

    /// Drop the options that were given when a task's job was sent
    #[arg(long)]
    reset_options: bool,

    /// Report the result without changing anything
    #[arg(long)]
    validate_only: bool,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    common: Common,
}

impl Redrive {
    pub(super) async fn run(&self) -> Outcome {
        let what = format!("redrive jobs of {}", self.queue);
        let jobs = self.common.client()?.jobs();
        let mut ids = Vec::new();
        for job in &self.jobs {
            ids.push(id::uuid(&jobs, &self.queue, job).await.map_err(|error| failed(&what, &error))?);
        }
        let redrive = async |validate_only| {
            let request = self.request(&ids, validate_only);
            let result = spinning("redriving", jobs.redrive_with_report(&self.queue, &request)).await;
            result.map_err(|error| failed(&what, &error))
        };
        if !self.validate_only && !self.confirm.is_given() {
            self.confirm.check(&what)?;
            let question = format!("This {}. Continue?", self.summary(&redrive(true).await?, "would move"));
            self.confirm.ask(&what, &question).await?;
        }
        let result = redrive(self.validate_only).await?;
        let verb = if self.validate_only { "would move" } else { "moved" };
        self.common.format.show(&result, || self.summary(&result, verb))?;
        Ok(Exit::Done)
    }

    fn request(&self, ids: &[String], validate_only: bool) -> JobRedrive {
        let mut request = JobRedrive::default();
        request.destination = self.to.clone();
        request.source_queue = self.from.clone();
        request.data = self.contains.clone();
        request.created_before = self.until;
        request.limit = Some(self.max);
        request.reset_options = self.reset_options;
        request.validate_only = validate_only;
        request.ids = (!ids.is_empty()).then(|| ids.to_vec());
        request
    }

    fn summary(&self, report: &RedriveReport, verb: &str) -> String {
        let result = &report.result;
        let mut parts = vec![format!("{verb} {}", count_of(result.redriven_count, "job"))];
        let reached = result.destinations.iter().filter(|destination| destination.count > 0);
        parts.extend(reached.map(|destination| format!("{} to {}", destination.count, destination.queue)));
        let skipped = report.skipped_count.unwrap_or_default();
        parts.extend(leftovers(result.conflict_count, result.unroutable_count, skipped));
        let is_at_max = result.redriven_count + result.conflict_count >= u64::from(self.max);
        if report.limit_reached.unwrap_or(is_at_max) {
            parts.push("--max was reached, so more may remain".to_owned());
        }
        parts.join("; ")
    }
}
