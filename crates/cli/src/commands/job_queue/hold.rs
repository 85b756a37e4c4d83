//! `millpond job-queue hold`. It prints the hold that is in effect, which can be longer than the one requested.

use std::time::{Duration, SystemTime};

use clap::{ArgGroup, Args};
use millpond_client::jobs;

use crate::commands::Common;
use crate::commands::job::failure::failed;
use crate::exit::{Exit, Outcome};
use crate::output::when;
use crate::value;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("end").required(true).args(["delay", "until", "clear"])))]
pub(crate) struct Hold {
    /// ID or full name of the job queue
    queue: String,

    /// Start no jobs for this long, up to 14 days
    #[arg(long, value_name = "DURATION", value_parser = value::duration)]
    delay: Option<Duration>,

    /// Start no jobs before this time, such as 2026-10-07T12:30:00Z
    #[arg(long, value_name = "TIME", value_parser = value::time)]
    until: Option<SystemTime>,

    /// End the current hold
    #[arg(long)]
    clear: bool,

    #[command(flatten)]
    common: Common,
}

impl Hold {
    pub(super) async fn run(&self) -> Outcome {
        let api = self.common.client()?.jobs();
        let queue = match self.delay.map(jobs::Hold::For).or(self.until.map(jobs::Hold::Until)) {
            Some(hold) => api.hold(&self.queue, hold).await,
            None => api.clear_hold(&self.queue).await,
        };
        let verb = if self.clear { "clear the hold of" } else { "hold" };
        let queue = queue.map_err(|error| failed(&format!("{verb} job queue {}", self.queue), &error))?;
        self.common.format.show(&queue, || match queue.status.held_until {
            Some(until) => format!("job queue {} is held until {}", queue.id, when(until)),
            None => format!("job queue {} is not held", queue.id),
        })?;
        Ok(Exit::Done)
    }
}
