//! `millpond job show`, and the table of jobs that other commands print.

use std::time::SystemTime;

use clap::Args;
use millpond_client::jobs::{Job, JobReference, JobStep, JobWait, JobWorkflow, StepKind};
use millpond_client::{Error, ErrorCode};
use serde_json::value::RawValue;

use super::failure::failed;
use super::{batch, id, state, steps, survivor};
use crate::commands::{Common, attempts};
use crate::exit::{Exit, Outcome};
use crate::output::{
    Table, abbreviated, count_of, fields, notice, print, print_bytes, print_json, settings, when,
};

#[derive(Debug, Args)]
pub(crate) struct Show {
    /// ID or full name of the job queue, or only a job's UUID, to search every queue
    #[arg(value_name = "QUEUE")]
    queue_or_id: String,

    /// ID of the job: its UUID or msg_…
    id: Option<String>,

    /// Write only the payload, exactly as it was sent
    #[arg(long, conflicts_with = "json")]
    data: bool,

    #[command(flatten)]
    common: Common,
}

impl Show {
    pub(super) async fn run(&self) -> Outcome {
        let jobs = self.common.client()?.jobs();
        let (queue, id) = id::locate(&jobs, &self.queue_or_id, self.id.as_deref(), "job show").await?;
        let failed = |error| failed(&format!("show job {id}"), &error);
        let job = jobs.get(&queue, id).await.map_err(failed)?;
        if self.data {
            print_bytes(job.data.get().as_bytes())?;
        } else if self.common.format.json {
            print_json(&job)?;
        } else {
            let parents = jobs.parents(&queue, &job.id).await.or_else(none_if_denied).map_err(failed)?;
            let children = jobs.children(&queue, &job.id).await.or_else(none_if_denied).map_err(failed)?;
            let journal = match job.step_count {
                Some(_) => jobs.steps(&queue, &job.id).await.or_else(none_if_damaged).map_err(failed)?,
                None => Vec::new(),
            };
            print(&describe(&job, &parents, &children, &journal))?;
        }
        Ok(Exit::Done)
    }
}

/// The rest of the job is what an operator needs in order to repair it.
fn none_if_damaged(error: Error) -> Result<Vec<JobStep>, Error> {
    if error.code() != Some(&ErrorCode::StorageCorrupt) {
        return Err(error);
    }
    notice(&error.to_string());
    Ok(Vec::new())
}

/// A sender's key can get a job, but not list its relatives.
fn none_if_denied(error: Error) -> Result<Vec<JobReference>, Error> {
    if error.code() == Some(&ErrorCode::CredentialScope) { Ok(Vec::new()) } else { Err(error) }
}

fn describe(job: &Job, parents: &[JobReference], children: &[JobReference], journal: &[JobStep]) -> String {
    let list = |jobs: &[JobReference]| {
        jobs.iter().map(|job| format!("{} in {}", job.id, job.queue)).collect::<Vec<_>>().join(", ")
    };
    let json = |json: Option<&RawValue>| json.map_or("", RawValue::get).to_owned();
    let group = job.group.as_ref().map(|group| match &group.tier {
        Some(tier) => format!("{} (tier {tier})", group.id),
        None => group.id.clone(),
    });
    let trace: Vec<_> = job.trace_context.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let source = job.source.as_ref();
    let reason = source.and_then(|source| source.reason.as_ref());
    let caller =
        job.caller.as_ref().map(|caller| format!("{} in {}, as {:?}", caller.id, caller.queue, caller.name));
    let start_at = next_run(job);
    let mut pairs = vec![
        ("id", job.id.clone()),
        ("message id", job.message_id.clone()),
        ("queue", job.queue.clone()),
        ("task", job.task.clone().unwrap_or_default()),
        ("status", state::name(job).to_owned()),
        (
            "running",
            job.running_steps.iter().map(|step| format!("{:?}", step.name)).collect::<Vec<_>>().join(", "),
        ),
        ("replaced by", survivor::id(job).unwrap_or_default()),
        ("lease", job.lease_generation.map(|_| lease(job)).unwrap_or_default()),
        ("progress", json(job.progress.as_deref())),
        ("steps", job.step_count.map(|count| count.to_string()).unwrap_or_default()),
        ("workflow", job.workflow.as_ref().map(workflow).unwrap_or_default()),
        ("departed", job.departure_time.map(when).unwrap_or_default()),
        ("repairs", job.repairs.iter().map(super::repair::describe).collect::<Vec<_>>().join("; ")),
        ("warnings", job.warnings.join(" ")),
        ("chunks", job.chunk_count.map(|count| count.to_string()).unwrap_or_default()),
        ("waiting for", job.waiting_for.as_ref().map(waiting_for).unwrap_or_default()),
        ("called by", caller.unwrap_or_default()),
        ("priority", job.priority.to_string()),
        ("retries", job.retry_count.to_string()),
        ("singleton key", job.singleton_key.clone().unwrap_or_default()),
        ("dedup key", job.dedup_key.clone().unwrap_or_default()),
        ("dedup until", job.dedup_until.map(when).unwrap_or_default()),
        ("group", group.unwrap_or_default()),
        ("created", when(job.create_time)),
        ("start at", start_at.map(when).unwrap_or_default()),
        ("started", job.start_time.map(when).unwrap_or_default()),
        ("finished", job.finish_time.map(when).unwrap_or_default()),
        ("batch", job.batch_id.clone().unwrap_or_default()),
        ("batch members", job.batch_counts.map(batch::members).unwrap_or_default()),
        ("flow", job.flow_id.clone().unwrap_or_default()),
        ("ref", job.reference.clone().unwrap_or_default()),
        ("on parent failure", job.on_parent_failure.as_ref().map(ToString::to_string).unwrap_or_default()),
        ("parents", list(parents)),
        ("children", list(children)),
        ("source", source.map(|source| format!("{} in {}", source.id, source.queue)).unwrap_or_default()),
        ("source ended as", reason.map(ToString::to_string).unwrap_or_default()),
        ("source output", json(source.and_then(|source| source.output.as_deref()))),
        ("source output error", source.and_then(|source| source.output_error.clone()).unwrap_or_default()),
        ("trace context", trace.join(", ")),
    ];
    let settings = settings(&job.settings);
    pairs.extend(settings.iter().map(|(name, value)| (name.as_str(), value.clone())));
    pairs.extend([("data", json(Some(&job.data))), ("output", json(job.output.as_deref()))]);
    pairs.push(("output error", job.output_error.clone().unwrap_or_default()));
    attempts::append(fields(&pairs), &job.attempts)
        + &steps::failures(journal, job.state.is_finished())
        + &logs(job)
}

fn workflow(workflow: &JobWorkflow) -> String {
    format!("{}, version {}", workflow.name, workflow.version)
}

fn waiting_for(wait: &JobWait) -> String {
    let kind = if wait.kind == StepKind::Run { "retry of a step" } else { wait.kind.as_str() };
    format!("{} ({kind})", wait.name)
}

/// Returns the job's log, with a line break before each line.
fn logs(job: &Job) -> String {
    let dropped = job.logs_dropped_count.filter(|count| *count > 0);
    let mut text =
        dropped.map(|count| format!("\n{} dropped", count_of(count, "log line"))).unwrap_or_default();
    for lines in job.logs.chunk_by(|one, next| one.attempt == next.attempt) {
        text += &format!("\nlog of attempt {}:", lines[0].attempt);
        for line in lines {
            let line = format!("{}  {}", humantime::format_rfc3339_seconds(line.time), line.text);
            text += &format!("\n{}", attempts::indented(&line));
        }
    }
    text
}

/// Returns the job as the commands that change its state accept it: fenced, if it is active.
pub(super) fn lease(job: &Job) -> String {
    job.lease_generation.map_or_else(|| job.id.clone(), |generation| format!("{}@{generation}", job.id))
}

/// Returns a table in which `name` identifies each job.
pub(super) fn table(jobs: &[Job], name: impl Fn(&Job) -> String) -> Table {
    let mut table = Table::new(&["JOB", "STATUS", "PRIORITY", "RETRIES", "KEY", "CREATED", "DATA"]);
    for job in jobs {
        table.row([
            name(job),
            state::cell(job),
            job.priority.to_string(),
            job.retry_count.to_string(),
            abbreviated(job.singleton_key.as_deref().unwrap_or_default()),
            when(job.create_time),
            abbreviated(job.data.get()),
        ]);
    }
    table
}

/// Returns nothing for a job that waits without a deadline, whose start time is a placeholder.
fn next_run(job: &Job) -> Option<SystemTime> {
    let wait = job.waiting_for.as_ref().filter(|wait| wait.sleep.is_none());
    wait.map_or(Some(job.start_at), |wait| wait.deadline)
}
