//! `millpond queue list`, `show`, `pause` and `resume`.

use std::collections::HashMap;

use clap::Args;
use millpond_client::{Client, Queue, QueueQuery};

use super::PAGE;
use crate::commands::reader::Reader;
use crate::commands::{Common, why};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, count_of, fields, members, safe, when};

#[derive(Debug, Args)]
pub(crate) struct List {
    /// AIP-160 filter on name, labels.KEY and paused, such as 'labels.team = "mail" AND paused = true'
    #[arg(long, default_value = "", value_name = "FILTER")]
    filter: String,

    /// Sort order: `name` or `name desc`
    #[arg(long, default_value = "", value_name = "ORDER")]
    order_by: String,

    #[command(flatten)]
    common: Common,
}

impl List {
    pub(super) async fn run(&self) -> Outcome {
        list(&self.common, &self.filter, &self.order_by).await
    }
}

pub(super) async fn list(common: &Common, filter: &str, order_by: &str) -> Outcome {
    let queues = all(&common.client()?, filter, order_by).await?;
    let mut table = Table::new(&["QUEUE", "READY", "DELAYED", "LEASED", "DEAD", "WHY"]);
    queues.iter().for_each(|queue| table.row(row(queue)));
    common.format.list(&queues, &table, "no queues; create one with `millpond queue create QUEUE`")
}

/// Returns the queues of every page.
pub(super) async fn all(client: &Client, filter: &str, order_by: &str) -> Outcome<Vec<Queue>> {
    let mut query = QueueQuery {
        page_size: Some(PAGE),
        filter: filter.to_owned(),
        order_by: order_by.to_owned(),
        ..QueueQuery::default()
    };
    let failed = |error| Failure::call("list queues", &error);
    // Only the job API reports the keys, groups and flows that hold jobs back.
    let job_queues = why::unless_refused(client.jobs().list_queues().await).map_err(failed)?;
    let mut reasons: HashMap<_, _> =
        job_queues.into_iter().flatten().map(|queue| (queue.uid, queue.status.why)).collect();
    let mut queues = Vec::new();
    loop {
        let page = client.list_queues(&query).await.map_err(failed)?;
        for mut queue in page.queues {
            queue.status.why = reasons.remove(&queue.uid).or(queue.status.why.take());
            queues.push(queue);
        }
        if page.next_page_token.is_empty() {
            return Ok(queues);
        }
        query.page_token = page.next_page_token;
    }
}

fn row(queue: &Queue) -> [String; 6] {
    let status = &queue.status;
    let why = status.why.as_ref().map(|why| why.reason.replace('_', " "));
    [
        queue.id().to_owned(),
        status.ready_count.to_string(),
        status.delayed_count.to_string(),
        status.leased_count.to_string(),
        status.dead_letter_count.to_string(),
        why.unwrap_or_default(),
    ]
}

#[derive(Debug, Args)]
pub(crate) struct Show {
    /// ID or full name of the queue
    queue: String,

    #[command(flatten)]
    common: Common,
}

impl Show {
    pub(super) async fn run(&self) -> Outcome {
        let client = self.common.client()?;
        let failed = |error| Failure::call(&format!("show queue {}", self.queue), &error);
        let mut queue = client.get_queue(&self.queue).await.map_err(failed)?;
        let job_queue = why::unless_refused(client.jobs().get_queue(&self.queue).await).map_err(failed)?;
        if let Some(job_queue) = &job_queue {
            queue.status.why = Some(job_queue.status.why.clone());
        }
        if let (false, Some(known)) = (self.common.format.json, &mut queue.status.why) {
            why::mention_losses(&client, &Reader::Queue(self.queue.clone()), known).await;
        }
        self.common.format.show(&queue, || describe(&queue, job_queue.is_some()))?;
        Ok(Exit::Done)
    }
}

fn describe(queue: &Queue, holds_jobs: bool) -> String {
    let (meta, status) = (&queue.meta, &queue.status);
    let labels: Vec<String> = meta.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let why = status.why.as_ref().map(|known| match holds_jobs {
        true => why::job_sentence(queue.id(), known),
        false => why::sentence(&Reader::Queue(queue.id().to_owned()), known),
    });
    let counts = format!(
        "{} ready, {} delayed, {} leased, {} dead, {} finished",
        status.ready_count,
        status.delayed_count,
        status.leased_count,
        status.dead_letter_count,
        status.finished_count
    );
    let mut pairs = vec![
        ("name", queue.name.clone()),
        ("display name", safe(meta.display_name.as_deref().unwrap_or_default())),
        ("labels", labels.join(", ")),
        ("created", when(meta.create_time)),
        ("updated", when(meta.update_time)),
        ("etag", meta.etag.clone()),
        ("messages", counts),
        ("paused", if status.paused { "yes" } else { "no" }.to_owned()),
        ("why", why.unwrap_or_default()),
    ];
    let mut spec = members(&queue.spec);
    if holds_jobs {
        // The other policies do not apply to jobs.
        spec.retain(|(name, _)| name == "concurrency_max" || name == "leased_max");
        spec.push(("job options".to_owned(), format!("see `millpond job-queue show {}`", queue.id())));
    }
    pairs.extend(spec.iter().map(|(name, value)| (name.as_str(), value.clone())));
    fields(&pairs)
}

#[derive(Debug, Args)]
pub(crate) struct Pause {
    /// ID or full name of the queue
    queue: String,

    #[command(flatten)]
    common: Common,
}

impl Pause {
    pub(super) async fn run(&self) -> Outcome {
        let queue = self.common.client()?.pause_queue(&self.queue).await;
        let queue = queue.map_err(|error| Failure::call(&format!("pause queue {}", self.queue), &error))?;
        self.common.format.show(&queue, || {
            let leased = count_of(queue.status.leased_count, "message");
            format!("paused queue {}; {leased} in flight can still be acknowledged", queue.id())
        })?;
        Ok(Exit::Done)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Resume {
    /// ID or full name of the queue
    queue: String,

    #[command(flatten)]
    common: Common,
}

impl Resume {
    pub(super) async fn run(&self) -> Outcome {
        let queue = self.common.client()?.resume_queue(&self.queue).await;
        let queue = queue.map_err(|error| Failure::call(&format!("resume queue {}", self.queue), &error))?;
        self.common.format.show(&queue, || {
            let ready = count_of(queue.status.ready_count, "message");
            format!("resumed queue {}; {ready} ready", queue.id())
        })?;
        Ok(Exit::Done)
    }
}
