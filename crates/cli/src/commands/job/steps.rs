//! `millpond job steps` and `job signal`.

use clap::Args;
use millpond_client::jobs::{JobStep, Jobs, NewSignal, StepState};
use millpond_client::{Error, ErrorCode};
use millpond_rules::evidence::error_summary;
use serde_json::value::RawValue;

use super::failure::failed;
use super::input;
use crate::commands::{Common, attempts};
use crate::exit::{Exit, Outcome};
use crate::output::{Table, abbreviated, duration, safe, when};

#[derive(Debug, Args)]
pub(crate) struct Steps {
    /// ID or full name of the job queue
    queue: String,

    /// ID of the job: its UUID or msg_…
    #[arg(value_name = "JOB")]
    id: String,

    #[command(flatten)]
    common: Common,
}

impl Steps {
    pub(super) async fn run(&self) -> Outcome {
        let jobs = self.common.client()?.jobs();
        let failed = |error| failed(&format!("list the steps of job {}", self.id), &error);
        let steps = jobs.steps(&self.queue, &self.id).await.map_err(failed)?;
        let job_has_ended =
            steps.iter().any(awaits_retry) && self.job_has_ended(&jobs).await.map_err(failed)?;
        let mut table = Table::new(&["STEP", "KIND", "STATE", "STARTED", "DURATION", "RESULT"]);
        for step in &steps {
            table.row([
                label(step),
                step.kind.to_string(),
                state(step, job_has_ended),
                when(step.start_time),
                length(step),
                abbreviated(step.result.as_deref().map_or("", RawValue::get)),
            ]);
        }
        let tries = |step: &JobStep| step.tries.map(|tries| tries.to_string()).unwrap_or_default();
        table.optional_column("TRIES", steps.iter().map(tries).collect());
        table.optional_column("ERROR", steps.iter().map(|step| abbreviated(&error(step))).collect());
        self.common.format.list(&steps, &table, &format!("job {} has no steps", self.id))
    }

    async fn job_has_ended(&self, jobs: &Jobs) -> Result<bool, Error> {
        match jobs.get(&self.queue, &self.id).await {
            // A worker's key can list the steps of a job that it cannot read.
            Err(error) if matches!(error.code(), Some(ErrorCode::CredentialScope)) => Ok(false),
            job => Ok(job?.state.is_finished()),
        }
    }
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

fn label(step: &JobStep) -> String {
    if step.occurrence > 1 { format!("{} #{}", step.name, step.occurrence) } else { step.name.clone() }
}

/// Returns a step's state, with what later runs do about a failure.
fn state(step: &JobStep, job_has_ended: bool) -> String {
    match (&step.state, step.deadline) {
        _ if awaits_retry(step) && job_has_ended => "failed (not retried)".to_owned(),
        (_, Some(deadline)) if awaits_retry(step) => {
            format!("retry at {}", when(deadline))
        }
        (StepState::Failed, _) if step.is_final => "failed (final)".to_owned(),
        (StepState::Failed, _) if step.superseded => "failed (retryable)".to_owned(),
        (StepState::Failed, _) => "failed (caught)".to_owned(),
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
