//! `millpond job steps` and `job signal`.

use clap::Args;
use millpond_client::jobs::{JobStep, NewSignal};
use serde_json::value::RawValue;

use super::failure::failed;
use super::input;
use crate::commands::Common;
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
        let steps = self.common.client()?.jobs().steps(&self.queue, &self.id).await;
        let steps = steps.map_err(|error| failed(&format!("list the steps of job {}", self.id), &error))?;
        let mut table = Table::new(&["STEP", "KIND", "STATE", "STARTED", "DURATION", "RESULT"]);
        for step in &steps {
            table.row([
                if step.occurrence > 1 {
                    format!("{} #{}", step.name, step.occurrence)
                } else {
                    step.name.clone()
                },
                step.kind.to_string(),
                format!("{}{}", step.state, if step.superseded { " (superseded)" } else { "" }),
                when(step.start_time),
                length(step),
                abbreviated(step.result.as_deref().map_or("", RawValue::get)),
            ]);
        }
        self.common.format.list(&steps, &table, &format!("job {} has no steps", self.id))
    }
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
