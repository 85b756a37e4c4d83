//! `millpond job batch`: any number of jobs, and a final job that runs once after them.

mod add;

use clap::{Args, Subcommand};
use millpond_client::jobs::{
    BatchJob, JobBatch, JobBatchStatus, JobState, MemberCounts, NewJobBatch, OnParentFailure,
};
use millpond_client::{Error, ErrorCode};
use serde_json::json;

use super::options::{Template, Trace, word};
use super::{failure, input};
use crate::commands::{Common, first_pages};
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, abbreviated, count_of, fields, notice, when};
use crate::value;

#[derive(Debug, Subcommand)]
pub(crate) enum BatchCommand {
    /// Add any number of jobs to a batch
    Add(add::Add),
    /// Cancel a batch with its members and its final job
    Cancel(Cancel),
    /// Create an open batch with its final job, and print the batch's ID
    Create(Create),
    /// List batches with their counts, newest first
    List(List),
    /// Queue a batch's failed members again
    Retry(Named),
    /// Seal a batch, so that its final job runs once no member is pending
    Seal(Named),
    /// Show a batch's state, counts and final job
    Show(Named),
}

impl BatchCommand {
    pub(super) async fn run(&self) -> Outcome {
        match self {
            BatchCommand::Add(command) => command.run().await,
            BatchCommand::Cancel(command) => command.run().await,
            BatchCommand::Create(command) => command.run().await,
            BatchCommand::List(command) => command.run().await,
            BatchCommand::Retry(batch) => batch.retry().await,
            BatchCommand::Seal(batch) => batch.seal().await,
            BatchCommand::Show(batch) => batch.show().await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// ID of the final job's queue
    queue: String,

    #[command(flatten)]
    payload: input::Payload,

    /// Name of the batch, which need not be unique
    #[arg(long, value_name = "NAME")]
    name: Option<String>,

    /// Effect on the final job of a member that does not complete [default: run]
    #[arg(long, value_name = "EFFECT", value_parser = word::<OnParentFailure>(OnParentFailure::NAMES))]
    on_parent_failure: Option<OnParentFailure>,

    /// ID of the final job, a UUID; using it again prints the same batch [default: generated]
    #[arg(long, value_name = "UUID")]
    id: Option<String>,

    #[command(flatten)]
    template: Template,

    #[command(flatten)]
    trace: Trace,

    #[command(flatten)]
    common: Common,
}

impl Create {
    async fn run(&self) -> Outcome {
        let jobs = self.common.client()?.jobs();
        let mut job = self.template.job(self.payload.read().await?);
        job.id = self.id.clone();
        job.trace_context = self.trace.context();
        let mut new = NewJobBatch::new(BatchJob::new(&self.queue, job));
        new.name = self.name.clone();
        new.on_parent_failure = self.on_parent_failure.clone();
        let batch =
            jobs.create_batch(&new).await.map_err(|error| failure::failed("create a batch", &error))?;
        self.common.format.show(&json!({ "id": batch.id() }), || batch.id().to_owned())?;
        Ok(Exit::Done)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Named {
    /// ID of the batch
    #[arg(value_name = "BATCH", value_parser = value::not_blank)]
    id: String,

    #[command(flatten)]
    common: Common,
}

impl Named {
    fn handle(&self) -> Outcome<JobBatch> {
        Ok(self.common.client()?.jobs().batch(&self.id))
    }

    fn failed(&self, verb: &str, error: &Error) -> Failure {
        failed(&format!("{verb} batch {}", self.id), error)
    }

    async fn show(&self) -> Outcome {
        let batch = self.handle()?.status().await.map_err(|error| self.failed("show", &error))?;
        self.common.format.show(&batch, || describe(&batch))?;
        Ok(Exit::Done)
    }

    async fn seal(&self) -> Outcome {
        let batch = self.handle()?.seal().await.map_err(|error| self.failed("seal", &error))?;
        let text = || format!("sealed batch {} with {}", batch.id, count_of(batch.counts.total, "member"));
        self.common.format.show(&batch, text)?;
        Ok(Exit::Done)
    }

    async fn retry(&self) -> Outcome {
        let result = self.handle()?.retry().await.map_err(|error| self.failed("retry", &error))?;
        self.common.format.show(&result, || format!("retried {}", count_of(result.retried_count, "job")))?;
        if result.skipped_count == 0 {
            return Ok(Exit::Done);
        }
        let what = format!("cannot retry {}", count_of(result.skipped_count, "job"));
        Err(Failure::new(Exit::Refused, what, "each conflicts with another job, or changed meanwhile")
            .advise(format!("list them with `millpond job list --batch {} --state failed`", self.id)))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Cancel {
    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    batch: Named,
}

impl Cancel {
    async fn run(&self) -> Outcome {
        let (handle, what) = (self.batch.handle()?, format!("cancel batch {}", self.batch.id));
        self.confirm.check(&what)?;
        if !self.confirm.is_given() {
            let batch = handle.status().await.map_err(|error| failed(&what, &error))?;
            let pending = count_of(batch.counts.pending, "pending member");
            self.confirm
                .ask(&what, &format!("Cancel batch {} with {pending} and its final job?", batch.id))
                .await?;
        }
        let batch = handle.cancel().await.map_err(|error| failed(&what, &error))?;
        self.batch.common.format.show(&batch, || format!("batch {} is {}", batch.id, batch.state))?;
        Ok(Exit::Done)
    }
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Maximum number of batches to list
    #[arg(long, default_value_t = 100, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    max: u32,

    #[command(flatten)]
    common: Common,
}

impl List {
    async fn run(&self) -> Outcome {
        let jobs = self.common.client()?.jobs();
        let listed = first_pages(self.max, async |size, token| {
            jobs.list_batches(size, token).await.map(|page| (page.batches, page.next_page_token))
        });
        let (batches, more) = listed.await.map_err(|error| failed("list batches", &error))?;
        let mut table = Table::new(&["BATCH", "NAME", "STATE", "FINAL JOB", "CREATED", "MEMBERS"]);
        for batch in &batches {
            table.row([
                batch.id.clone(),
                abbreviated(batch.name.as_deref().unwrap_or_default()),
                batch.state.to_string(),
                final_state(batch).to_owned(),
                when(batch.create_time),
                members(batch.counts),
            ]);
        }
        self.common.format.list(
            &batches,
            &table,
            "no batches; create one with `millpond job batch create QUEUE`",
        )?;
        if more {
            notice("more batches may exist; raise --max COUNT");
        }
        Ok(Exit::Done)
    }
}

/// Like [`failure::failed`], with advice that is about a batch.
fn failed(what: &str, error: &Error) -> Failure {
    let failure = failure::failed(what, error);
    match error.code() {
        Some(ErrorCode::JobNotFound) => failure
            .advise("list batches with `millpond job batch list`; a batch is deleted with its final job"),
        Some(ErrorCode::InvalidState) => {
            failure.advise("create another with `millpond job batch create QUEUE`")
        }
        _ => failure,
    }
}

fn final_state(batch: &JobBatchStatus) -> &str {
    let job = &batch.final_job;
    match job.state {
        JobState::Created | JobState::Retry if job.blocked => "blocked",
        JobState::Created | JobState::Retry => "queued",
        _ => job.state.as_str(),
    }
}

fn describe(batch: &JobBatchStatus) -> String {
    let (job, state) = (&batch.final_job, final_state(batch));
    fields(&[
        ("id", batch.id.clone()),
        ("name", batch.name.clone().unwrap_or_default()),
        ("state", batch.state.to_string()),
        ("members", members(batch.counts)),
        ("final job", format!("{} in {} ({state})", job.id, job.queue)),
        ("on parent failure", batch.on_parent_failure.to_string()),
        ("created", when(batch.create_time)),
        ("updated", when(batch.update_time)),
    ])
}

/// Formats counts as `7 of 10 completed, 2 pending, 1 failed; 3 more skipped`.
pub(super) fn members(counts: MemberCounts) -> String {
    let MemberCounts { total, pending, completed, failed, cancelled, deleted, skipped, .. } = counts;
    let mut text = format!("{completed} of {total} completed");
    for (count, outcome) in
        [(pending, "pending"), (failed, "failed"), (cancelled, "cancelled"), (deleted, "deleted")]
    {
        if count > 0 {
            text += &format!(", {count} {outcome}");
        }
    }
    if skipped > 0 {
        text += &format!("; {skipped} more skipped");
    }
    text
}
