//! Converts watches, and renders workers.

use millpond_api::shape::Parsed;
use millpond_rules::job::worker::{
    Cancellation, Watch, WatchedQueue, Worker, WorkerId, WorkerQueueView, WorkerView,
};
use millpond_rules::job::{Fetch, Span};
use serde_json::{Value, json};

use super::job::at;
use super::job_input::{excluded, job_id, selection};
use crate::error::ApiError;

pub(super) fn identity(body: &Parsed<'_>) -> Option<Worker> {
    let mut worker = Worker::default();
    worker.id = WorkerId(body.get("id").uuid()?);
    (worker.host, worker.process_id) = (body.get("host").boxed()?, body.get("process_id").number()?);
    Some(worker)
}

pub(crate) fn watch(body: &Parsed<'_>) -> Result<Watch, ApiError> {
    let mut watch = Watch::default();
    watch.worker = identity(body.get("worker")).unwrap_or_default();
    watch.number = body.get("number").number().unwrap_or_default();
    watch.wait = Span(body.get("wait").number().unwrap_or_default());
    watch.cancellations_after = body.get("cancellations_after").number();
    watch.queues = body.get("queues").items().iter().enumerate().map(watched).collect::<Result<_, _>>()?;
    Ok(watch)
}

fn watched((index, body): (usize, &Parsed<'_>)) -> Result<WatchedQueue, ApiError> {
    let mut watched = WatchedQueue::default();
    watched.queue = body.get("queue").boxed().unwrap_or_default();
    watched.slots = body.get("slots").number().unwrap_or(1);
    (watched.fetch, watched.version) = (selection(body), body.get("version").number());
    watched.stopping = body.get("stopping").items().iter().filter_map(job_id).collect();
    let mut unfiltered = Fetch::default();
    unfiltered.max_jobs = watched.fetch.max_jobs;
    if watched.version.is_some() && watched.fetch != unfiltered {
        return Err(excluded(&format!("queues[{index}].version"), "the filters of a job queue"));
    }
    Ok(watched)
}

pub(crate) fn cancellation(own: &Cancellation) -> Value {
    let generation = own.generation.to_string();
    json!({ "number": own.number, "queue": own.queue, "id": own.id, "lease_generation": generation, "reason": own.reason })
}

pub(crate) fn worker(view: &WorkerView) -> Value {
    let queue = |own: &WorkerQueueView| {
        let jobs: Vec<_> =
            own.jobs.iter().map(|(id, since)| json!({ "id": id, "started_at": at(*since) })).collect();
        json!({
            "queue": own.queue,
            "slots": own.slots,
            "waiting": own.is_waiting,
            "active_count": own.active,
            "jobs": jobs,
        })
    };
    json!({
        "id": view.worker.id.to_string(),
        "name": view.worker.name(),
        "host": view.worker.host,
        "process_id": view.worker.process_id,
        "state": view.state,
        "seen_at": at(view.seen_at),
        "queues": view.queues.iter().map(queue).collect::<Vec<_>>(),
    })
}
