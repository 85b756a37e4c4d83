//! `millpond workers`: lists the workers of job queues and the jobs that they hold.

use std::time::SystemTime;

use clap::Args;
use millpond_client::ErrorCode;
use millpond_client::jobs::WorkerStatus;

use super::{Common, job};
use crate::exit::{Exit, Outcome};
use crate::output::{Table, ago, count_of, print};

/// The maximum number of jobs that the table shows for one worker and queue.
const JOBS_SHOWN: usize = 10;

#[derive(Debug, Args)]
pub(crate) struct Workers {
    /// ID or full name of a job queue [default: all queues]
    queue: Option<String>,

    #[command(flatten)]
    common: Common,
}

impl Workers {
    pub(crate) async fn run(&self) -> Outcome {
        let workers = self.common.client()?.jobs().list_workers(self.queue.as_deref()).await;
        let workers =
            workers.map_err(|error| match (job::failure::failed("list workers", &error), error.code()) {
                (failure, Some(ErrorCode::NotFound)) => {
                    failure.advise("upgrade the server, which does not track workers")
                }
                (failure, _) => failure,
            })?;
        let queue = self.queue.as_deref().unwrap_or("QUEUE");
        let empty = format!(
            "no job worker is connected; for a job queue, start one, such as `millpond job work {queue} -- COMMAND`"
        );
        self.common.format.list(&workers, &slots(&workers), &empty)?;
        if !self.common.format.json
            && workers.iter().flat_map(|own| &own.queues).any(|own| own.active_count > 0)
        {
            print(&format!("\n{}", jobs(&workers).render()))?;
        }
        Ok(Exit::Done)
    }
}

fn slots(workers: &[WorkerStatus]) -> Table {
    let mut table = Table::new(&["WORKER", "STATE", "SEEN", "QUEUE", "SLOTS", "ACTIVE"]);
    for worker in workers {
        for queue in &worker.queues {
            table.row([
                worker.name.clone(),
                worker.state.to_string(),
                ago(worker.seen_at),
                queue.queue.clone(),
                queue.slots.to_string(),
                queue.active_count.to_string(),
            ]);
        }
    }
    table
}

/// Returns the table of each worker's longest-running jobs.
fn jobs(workers: &[WorkerStatus]) -> Table {
    let mut table = Table::new(&["WORKER", "QUEUE", "JOB", "STARTED"]);
    for worker in workers {
        for queue in &worker.queues {
            let mut row = |job: String, started: Option<SystemTime>| {
                table.row([
                    worker.name.clone(),
                    queue.queue.clone(),
                    job,
                    started.map(ago).unwrap_or_default(),
                ]);
            };
            let shown = &queue.jobs[..queue.jobs.len().min(JOBS_SHOWN)];
            shown.iter().for_each(|job| row(job.id.clone(), Some(job.started_at)));
            match queue.active_count.saturating_sub(shown.len() as u64) {
                0 => {}
                rest => row(format!("and {}", count_of(rest, "newer job")), None),
            }
        }
    }
    table
}
