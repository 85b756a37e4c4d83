//! `millpond queue` without a subcommand, and `queue batches`: an app's queues and their recent batches.

use clap::Args;
use millpond_client::Queue;
use millpond_client::app::{AppQueue, AppWhy, Batch};
use serde_json::json;

use super::show;
use crate::commands::{Common, kind};
use crate::exit::{Failure, Outcome};
use crate::output::{Table, abbreviated, ago, when};

/// Lists the app's queues and then the others. Without an app, it is `queue list`.
pub(super) async fn run(common: &Common) -> Outcome {
    let client = common.client()?;
    let app = kind::unless_refused(client.apps().get().await);
    let app = app.map_err(|error| Failure::call("list queues", &error))?;
    let Some(app) = app.filter(|app| !app.apps.is_empty()) else { return show::list(common, "", "").await };
    let (mut others, job_queues) = show::all(&client, "", "").await?;
    others.retain(|other| app.queues.iter().all(|own| own.queue != other.id()));
    let queues: Vec<_> = app.queues.into_iter().chain(others.iter().map(undeclared)).collect();
    let mut table = Table::new(&["QUEUE", "READY", "DELAYED", "IN FLIGHT", "DEAD", "LAST BATCH", "WHY"]);
    let plain = queues.iter().filter(|queue| job_queues.iter().all(|own| own.id != queue.queue));
    plain.for_each(|queue| table.row(row(queue)));
    show::print_list(common, &queues, &table, &job_queues)
}

/// Returns a queue in the form of an app's, so that every line of the output has the same fields.
fn undeclared(queue: &Queue) -> AppQueue {
    let status = &queue.status;
    let mut own: AppQueue = serde_json::from_value(json!({
        "queue": queue.id(), "bindings": [], "why": "",
        "ready_count": status.ready_count, "delayed_count": status.delayed_count,
        "in_flight_count": status.leased_count, "dead_letter_count": status.dead_letter_count,
    }))
    .expect("these are the required fields");
    // The app's reasons are about its declarations, which do not apply here.
    own.why = AppWhy::Other(status.why.as_ref().map_or("", |why| &why.reason).into());
    own
}

fn row(queue: &AppQueue) -> [String; 7] {
    let ended =
        |batch: &Batch| format!("{}, {}", outcome(batch), ago(batch.end_time.unwrap_or(batch.start_time)));
    let why = match &queue.why {
        AppWhy::NoConsumer => "no consumer declared".to_owned(),
        AppWhy::NoHost => "no host running".to_owned(),
        AppWhy::Filling => "batch filling".to_owned(),
        other => other.as_str().replace('_', " "),
    };
    [
        queue.queue.clone(),
        queue.ready_count.to_string(),
        queue.delayed_count.to_string(),
        queue.in_flight_count.to_string(),
        queue.dead_letter_count.to_string(),
        queue.last_batch.as_ref().map_or_else(|| "none".to_owned(), ended),
        why,
    ]
}

fn outcome(batch: &Batch) -> &str {
    batch.outcome.as_ref().map_or("running", |outcome| outcome.as_str())
}

#[derive(Debug, Args)]
pub(crate) struct Batches {
    /// ID or full name of a queue [default: all]
    queue: Option<String>,

    /// Maximum number of batches, 1 to 1000
    #[arg(long, visible_alias = "max", default_value_t = 20, value_name = "COUNT",
        value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: u32,

    #[command(flatten)]
    common: Common,
}

impl Batches {
    pub(super) async fn run(&self) -> Outcome {
        let client = self.common.client()?;
        let failed = |error| Failure::call("list batches", &error);
        let batches = client.app().batches(self.queue.as_deref(), self.limit).await.map_err(failed)?;
        if let (Some(queue), true) = (&self.queue, batches.is_empty()) {
            // A mistyped name must not look like an idle queue.
            client.get_queue(queue).await.map_err(failed)?;
        }
        let mut table =
            Table::new(&["START", "QUEUE", "OUTCOME", "DELIVERED", "ACKED", "RETRIED", "DEAD", "REASON"]);
        for batch in &batches {
            table.row([
                when(batch.start_time),
                batch.queue.clone(),
                outcome(batch).to_owned(),
                batch.delivered.to_string(),
                batch.acked.to_string(),
                batch.retried.to_string(),
                batch.dead.to_string(),
                abbreviated(batch.reason.as_deref().unwrap_or_default()),
            ]);
        }
        self.common.format.list(&batches, &table, "no batches; they are recorded when a host runs an app")
    }
}
