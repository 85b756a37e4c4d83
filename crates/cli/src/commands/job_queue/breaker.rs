//! A job queue's circuit breaker: its flag, its status and `millpond job-queue close-breaker`.

use clap::Args;
use millpond_client::jobs::{Breaker, CircuitBreaker};

use crate::commands::Common;
use crate::commands::job::failure::failed;
use crate::exit::{Exit, Outcome};
use crate::output::{safe, when};
use crate::value;

/// Parses `--circuit-breaker`. The server checks the ranges.
pub(super) fn settings(text: &str) -> Result<Option<CircuitBreaker>, &'static str> {
    let expected = "expected true, settings like failures=5,max_open=1h, or none";
    let mut breaker = CircuitBreaker::default();
    match text {
        "none" | "false" => return Ok(None),
        "true" => return Ok(Some(breaker)),
        _ => {}
    }
    for pair in text.split(',') {
        match pair.trim().split_once('=') {
            Some(("failures", count)) => breaker.failures = count.parse().map_err(|_| expected)?,
            Some(("max_open", length)) => breaker.max_open = value::duration(length).map_err(|_| expected)?,
            _ => return Err(expected),
        }
    }
    Ok(Some(breaker))
}

pub(super) fn describe(breaker: &Breaker) -> String {
    let group = breaker.group_id.as_ref().map(|id| format!(" for group {id}")).unwrap_or_default();
    let mut parts = vec![format!("{}{group}", breaker.state), format!("opened {}", when(breaker.open_time))];
    parts.extend(breaker.next_probe_time.map(|time| format!("next probe {}", when(time))));
    if !breaker.error.is_empty() {
        parts.push(format!("error: {}", breaker.error));
    }
    parts.join("; ")
}

#[derive(Debug, Args)]
pub(crate) struct Close {
    /// ID or full name of the job queue
    queue: String,

    /// Close only the breaker of this group
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,

    #[command(flatten)]
    common: Common,
}

impl Close {
    pub(super) async fn run(&self) -> Outcome {
        let queue = self.common.client()?.jobs().close_breaker(&self.queue, self.group.as_deref()).await;
        let queue = queue
            .map_err(|error| failed(&format!("close the breaker of job queue {}", self.queue), &error))?;
        self.common.format.show(&queue, || {
            let group = self.group.as_ref().map(|id| format!(" for group {}", safe(id))).unwrap_or_default();
            let mut lines = vec![format!("job queue {} has no open breaker{group}", queue.id)];
            lines.extend(
                queue.status.breakers.iter().map(|own| format!("another is {}", safe(&describe(own)))),
            );
            lines.join("\n")
        })?;
        Ok(Exit::Done)
    }
}
