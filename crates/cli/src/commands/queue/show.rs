//! `millpond queue list`, `show`, `pause` and `resume`.

use std::collections::HashMap;

use clap::Args;
use millpond_client::jobs::JobQueue;
use millpond_client::{Client, Queue, QueueQuery};
use serde::Serialize;

use crate::commands::reader::Reader;
use crate::commands::why::{advice, findings};
use crate::commands::{Common, PAGE, job_queue, kind};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, count_of, fields, print, safe, settings, when};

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
    let (queues, job_queues) = all(&common.client()?, filter, order_by).await?;
    let mut table = Table::new(&["QUEUE", "KIND", "READY", "DELAYED", "LEASED", "DEAD", "WHY"]);
    let plain = queues.iter().filter(|queue| job_queues.iter().all(|own| own.uid != queue.uid));
    plain.for_each(|queue| table.row(row(queue)));
    print_list(common, &queues, &table, &job_queues)
}

/// Prints `queues` as JSON, or as a table for each kind, because the kinds have different states.
pub(super) fn print_list<T: Serialize>(
    common: &Common,
    queues: &[T],
    plain: &Table,
    job_queues: &[JobQueue],
) -> Outcome {
    if common.format.json || job_queues.is_empty() {
        return common.format.list(
            queues,
            plain,
            "no queues; create one with `millpond job-queue create QUEUE`",
        );
    }
    if queues.len() > job_queues.len() {
        print(&format!("{}\n", plain.render()))?;
    }
    print(&job_queue::table(job_queues, "KIND", |_| "job".to_owned()).render())?;
    Ok(Exit::Done)
}

/// Returns the queues of every page, and the job queues among them.
pub(super) async fn all(
    client: &Client,
    filter: &str,
    order_by: &str,
) -> Outcome<(Vec<Queue>, Vec<JobQueue>)> {
    let mut query = QueueQuery {
        page_size: Some(PAGE),
        filter: filter.to_owned(),
        order_by: order_by.to_owned(),
        ..QueueQuery::default()
    };
    let failed = |error| Failure::call("list queues", &error);
    // Only the job API reports the keys, groups and flows that hold jobs back.
    let job_queues = kind::unless_refused(client.jobs().list_queues().await).map_err(failed)?;
    let mut by_uid: HashMap<_, _> =
        job_queues.into_iter().flatten().map(|queue| (queue.uid.clone(), queue)).collect();
    let (mut queues, mut job_queues) = (Vec::new(), Vec::new());
    loop {
        let page = client.list_queues(&query).await.map_err(failed)?;
        for mut queue in page.queues {
            if let Some(job_queue) = by_uid.remove(&queue.uid) {
                queue.status.why = Some(job_queue.status.why.clone());
                job_queues.push(job_queue);
            }
            queues.push(queue);
        }
        if page.next_page_token.is_empty() {
            return Ok((queues, job_queues));
        }
        query.page_token = page.next_page_token;
    }
}

fn row(queue: &Queue) -> [String; 7] {
    let status = &queue.status;
    let why = status.why.as_ref().map(|why| why.reason.replace('_', " "));
    [
        queue.id().to_owned(),
        "plain".to_owned(),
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
        let job_queue = kind::unless_refused(client.jobs().get_queue(&self.queue).await).map_err(failed)?;
        if let Some(job_queue) = &job_queue {
            queue.status.why = Some(job_queue.status.why.clone());
        }
        if let (false, Some(known)) = (self.common.format.json, &mut queue.status.why) {
            findings::mention_losses(&client, &Reader::Queue(self.queue.clone()), known).await;
        }
        self.common.format.show(&queue, || match job_queue {
            Some(job_queue) => describe_job_queue(&queue, job_queue),
            None => describe(&queue),
        })?;
        Ok(Exit::Done)
    }
}

fn labels(queue: &Queue) -> String {
    queue.meta.labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(", ")
}

/// Returns the text of `job-queue show`, and the fields that only the message API has.
fn describe_job_queue(queue: &Queue, mut job_queue: JobQueue) -> String {
    if let Some(why) = &queue.status.why {
        job_queue.status.why = why.clone();
    }
    let more = [
        ("leased_max", queue.spec.leased_max.map(|limit| limit.to_string()).unwrap_or_default()),
        ("display name", queue.meta.display_name.clone().unwrap_or_default()),
        ("labels", labels(queue)),
        ("etag", queue.meta.etag.clone()),
    ];
    job_queue::describe(&job_queue, &more)
}

fn describe(queue: &Queue) -> String {
    let (meta, status) = (&queue.meta, &queue.status);
    let why = status.why.as_ref().map(|known| advice::sentence(&Reader::Queue(queue.id().to_owned()), known));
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
        ("kind", "plain".to_owned()),
        ("display name", safe(meta.display_name.as_deref().unwrap_or_default())),
        ("labels", labels(queue)),
        ("created", when(meta.create_time)),
        ("updated", when(meta.update_time)),
        ("etag", meta.etag.clone()),
        ("messages", counts),
        ("paused", if status.paused { "yes" } else { "no" }.to_owned()),
        ("why", why.unwrap_or_default()),
    ];
    let spec = settings(&queue.spec);
    pairs.extend(spec.iter().map(|(name, value)| (name.as_str(), value.clone())));
    fields(&pairs)
}

/// Returns the text for a queue that has been paused or resumed, if it is a job queue.
async fn job_summary(client: &Client, queue: &Queue, common: &Common) -> Option<String> {
    let job_queue = kind::for_text(client, &Reader::Queue(queue.name.clone()), common).await?;
    Some(job_queue::pause_summary(&job_queue, queue.status.paused))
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
        let client = self.common.client()?;
        let queue = client.pause_queue(&self.queue).await;
        let queue = queue.map_err(|error| Failure::call(&format!("pause queue {}", self.queue), &error))?;
        let for_jobs = job_summary(&client, &queue, &self.common).await;
        self.common.format.show(&queue, || {
            let leased = count_of(queue.status.leased_count, "message");
            for_jobs.unwrap_or_else(|| {
                format!("paused queue {}; {leased} in flight can still be acknowledged", queue.id())
            })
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
        let client = self.common.client()?;
        let queue = client.resume_queue(&self.queue).await;
        let queue = queue.map_err(|error| Failure::call(&format!("resume queue {}", self.queue), &error))?;
        let for_jobs = job_summary(&client, &queue, &self.common).await;
        self.common.format.show(&queue, || {
            let ready = count_of(queue.status.ready_count, "message");
            for_jobs.unwrap_or_else(|| format!("resumed queue {}; {ready} ready", queue.id()))
        })?;
        Ok(Exit::Done)
    }
}
