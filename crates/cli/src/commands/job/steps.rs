//! `millpond job steps` and `job signal`.

use clap::Args;
use millpond_client::jobs::{JobChild, JobStep, Jobs, NewSignal, StepState};
use millpond_client::{Error, ErrorCode};
use millpond_rules::evidence::error_summary;
use serde_json::value::RawValue;

use super::calls::{self, Caller};
use super::failure::failed;
use super::{id, input};
use crate::commands::{Common, attempts};
use crate::exit::{Exit, Outcome};
use crate::output::{Table, abbreviated, duration, notice, safe, when};

#[derive(Debug, Args)]
pub(crate) struct Steps {
    /// ID or full name of the job queue, or only a job's UUID, to search every queue
    #[arg(value_name = "QUEUE")]
    queue_or_id: String,

    /// ID of the job: its UUID or msg_…
    #[arg(value_name = "JOB")]
    id: Option<String>,

    #[command(flatten)]
    common: Common,
}

impl Steps {
    pub(super) async fn run(&self) -> Outcome {
        let jobs = self.common.client()?.jobs();
        let (queue, id) = id::locate(&jobs, &self.queue_or_id, self.id.as_deref(), "job steps").await?;
        let failed = |error| failed(&format!("list the steps of job {id}"), &error);
        let steps = jobs.steps(&queue, id).await.map_err(failed)?;
        let job_has_ended =
            steps.iter().any(awaits_retry) && has_ended(&jobs, &queue, id).await.map_err(failed)?;
        let caller = Caller { jobs: &jobs, queue: &queue, id };
        let mut rows = Vec::new();
        let mut is_partial = false;
        for step in steps.iter().filter(|_| !self.common.format.json) {
            let children = caller.sample(step).await.map_err(failed)?;
            is_partial |= step.call.as_ref().is_some_and(|call| call.started as usize > children.len());
            rows.push(Row::of_step(step, job_has_ended));
            rows.extend(children.iter().map(Row::of_child));
        }
        self.common.format.list(&steps, &table(&rows), &format!("job {id} has no steps"))?;
        if is_partial {
            notice(&format!("list all called jobs with `millpond job calls {queue} {id}`"));
        }
        Ok(Exit::Done)
    }
}

async fn has_ended(jobs: &Jobs, queue: &str, id: &str) -> Result<bool, Error> {
    match jobs.get(queue, id).await {
        // A worker's key can list the steps of a job that it cannot read.
        Err(error) if matches!(error.code(), Some(ErrorCode::CredentialScope)) => Ok(false),
        job => Ok(job?.state.is_finished()),
    }
}

struct Row {
    cells: [String; 6],
    tries: Option<u32>,
    job: String,
    error: String,
}

impl Row {
    fn of_step(step: &JobStep, job_has_ended: bool) -> Self {
        let (result, error) = match &step.call {
            Some(call) => (calls::progress(call), call.error.clone().unwrap_or_default()),
            None => {
                (abbreviated(step.result.as_deref().map_or("", RawValue::get)), abbreviated(&error(step)))
            }
        };
        let state = state(step, job_has_ended);
        let cells = [label(step), step.kind.to_string(), state, when(step.start_time), length(step), result];
        Self { cells, tries: step.tries, job: String::new(), error }
    }

    fn of_child(child: &JobChild) -> Self {
        let cells = [
            format!("  {} [{}]", child.queue, child.index),
            "job".to_owned(),
            child.state.to_string(),
            when(child.start_time),
            calls::length(child),
            calls::result(child),
        ];
        Self { cells, tries: None, job: child.id.clone(), error: calls::error(child) }
    }
}

fn table(rows: &[Row]) -> Table {
    let mut table = Table::new(&["STEP", "KIND", "STATE", "STARTED", "DURATION", "RESULT"]);
    rows.iter().for_each(|row| table.row(row.cells.clone()));
    let tries = |row: &Row| row.tries.map(|tries| tries.to_string()).unwrap_or_default();
    table.optional_column("TRIES", rows.iter().map(tries).collect());
    table.optional_column("JOB", rows.iter().map(|row| row.job.clone()).collect());
    table.optional_column("ERROR", rows.iter().map(|row| row.error.clone()).collect());
    table
}

fn awaits_retry(step: &JobStep) -> bool {
    step.state == StepState::Pending && step.error.is_some()
}

/// Returns the steps whose last try has failed, with a line break before each line.
pub(super) fn failures(steps: &[JobStep], job_has_ended: bool) -> String {
    let mut text = String::new();
    for step in steps.iter().filter(|step| step.error.is_some()) {
        let heading =
            format!("step {}, try {}: {}", label(step), step.tries.unwrap_or(1), state(step, job_has_ended));
        text += &format!("\n{}\n{}", safe(&heading), attempts::indented(&error(step)));
    }
    text
}

pub(super) fn label(step: &JobStep) -> String {
    if step.occurrence > 1 { format!("{} #{}", step.name, step.occurrence) } else { step.name.clone() }
}

/// Returns a step's state, with what later runs do about a failure.
fn state(step: &JobStep, job_has_ended: bool) -> String {
    match (&step.state, step.deadline) {
        _ if awaits_retry(step) && job_has_ended => "failed (not retried)".to_owned(),
        (_, Some(deadline)) if awaits_retry(step) => {
            format!("retry at {}", when(deadline))
        }
        _ if step.is_refused => "refused".to_owned(),
        (StepState::Failed, _) if step.is_final => "failed (final)".to_owned(),
        (StepState::Failed, _) if step.superseded => "failed (retryable)".to_owned(),
        (StepState::Failed, _) if step.call.is_none() => "failed (caught)".to_owned(),
        (state, _) if step.superseded && *state != StepState::Cancelled => format!("{state} (superseded)"),
        (state, _) => state.to_string(),
    }
}

fn error(step: &JobStep) -> String {
    step.error.as_ref().map(|error| error_summary(error.get())).unwrap_or_default()
}

fn length(step: &JobStep) -> String {
    match (step.end_time, step.deadline) {
        (Some(end), _) => duration(end.duration_since(step.start_time).unwrap_or_default()),
        (None, Some(deadline)) => format!("until {}", when(deadline)),
        (None, None) => String::new(),
    }
}

#[derive(Debug, Args)]
pub(crate) struct Signal {
    /// ID or full name of the job queue
    queue: String,

    /// ID of the job: its UUID or msg_…
    #[arg(value_name = "JOB")]
    id: String,

    /// Name for which the job waits
    name: String,

    /// What the wait returns, as JSON if it parses and as a JSON string otherwise; - reads it from stdin
    #[arg(allow_negative_numbers = true)]
    data: Option<String>,

    /// Skip the signal if the job has one with this name and key
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,

    #[command(flatten)]
    common: Common,
}

impl Signal {
    pub(super) async fn run(&self) -> Outcome {
        let mut signal = NewSignal::new(&self.name);
        signal.data = input::payload(self.data.as_deref()).await?;
        signal.idempotency_key.clone_from(&self.idempotency_key);
        let sent = self.common.client()?.jobs().send_signal(&self.queue, &self.id, &signal).await;
        let sent = sent.map_err(|error| failed(&format!("signal job {}", self.id), &error))?;
        let verb = if sent.created { "sent" } else { "already sent" };
        self.common.format.show(&sent, || format!("{verb} {} to job {}", safe(&self.name), sent.id))?;
        Ok(Exit::Done)
    }
}
