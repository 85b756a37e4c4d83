//! Jobs that another client ends while their handlers run.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use millpond_client::jobs::{
    ActiveJob, Cancellation, DeleteJobQueue, FetchOptions, JobQueueUpdate, JobState, JobTally, JobTarget,
    JobWorker, JobWorkerEvent, Jobs, WorkerState,
};
use millpond_client::{CancellationToken, Error};
use millpond_test_wait::eventually_async;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::job_reports::lines;
use crate::job_workers::{Handled, counts, get, never, send, server, worker};
use crate::proxy::{Proxy, Route};
use crate::server::Server;

/// A worker whose first handler runs until it is cancelled, and then cleans up until the test lets it finish.
struct SlowWorker {
    job_id: String,
    finish: CancellationToken,
    stop: CancellationToken,
    running: JoinHandle<Result<JobTally, Error>>,
}

impl SlowWorker {
    /// Sends a job, and returns once its handler has started and the server has the worker's first watch.
    async fn start(server: &Server, worker: JobWorker) -> Self {
        let (job_id, started, finish, stop) = (send(server, 1).await, never(), never(), never());
        let (has_started, may_finish) = (started.clone(), finish.clone());
        let handler = move |active: ActiveJob| {
            let (is_first, may_finish) = (!has_started.is_cancelled(), may_finish.clone());
            has_started.cancel();
            async move {
                if is_first && active.cancelled().await == Cancellation::LeaseLost {
                    may_finish.cancelled().await;
                    active.log("cleaned up");
                }
                Handled::Ok(())
            }
        };
        let worker = worker.concurrency(2).cleanup_timeout(Duration::from_secs(55));
        let running = tokio::spawn(worker.run(stop.clone(), handler));
        started.cancelled().await;
        eventually_async("the worker is connected", async || {
            let workers = server.client.jobs().list_workers(Some("q")).await.unwrap();
            workers.iter().any(|own| own.state == WorkerState::Connected)
        })
        .await;
        Self { job_id, finish, stop, running }
    }

    async fn stop(self) -> [u64; 4] {
        self.stop.cancel();
        self.finish.cancel();
        counts(self.running.await.unwrap())
    }
}

async fn end(jobs: &Jobs, how: &str, id: &str) {
    let (unfenced, looked_up) = ([JobTarget::new(id)], [jobs.get("q", id).await.unwrap().target()]);
    let ended = match how {
        "cancel" => jobs.cancel("q", &unfenced).await.map(drop),
        "fail" => jobs.fail("q", &unfenced).await.map(drop),
        "release" => jobs.release("q", &unfenced).await.map(drop),
        "fenced cancel" => jobs.cancel("q", &looked_up).await.map(drop),
        "fenced fail" => jobs.fail("q", &looked_up).await.map(drop),
        "fenced release" => jobs.release("q", &looked_up).await.map(drop),
        "delete" => jobs.delete("q", &unfenced).await.map(drop),
        "purge" => jobs.purge("q", &[JobState::Active]).await.map(drop),
        _ => jobs.delete_queue("q", DeleteJobQueue::default()).await,
    };
    ended.unwrap();
}

/// Waits for a watch that acknowledges a notice and satisfies `filter`, and returns the first one's `stopping`.
async fn acknowledged(proxy: &Proxy, filter: fn(&Value) -> bool) -> Value {
    eventually_async("a watch acknowledges the notice", async || {
        let watches = proxy.bodies("watch").into_iter().filter(|body| body["cancellations_after"] != 0);
        watches.map(|body| body["queues"][0]["stopping"].clone()).find(filter)
    })
    .await
}

async fn await_completed(server: &Server, id: &str) {
    eventually_async("the job completes", async || get(server, id).await.state == JobState::Completed).await;
}

#[tokio::test]
async fn however_a_job_ends_its_handler_is_cancelled_and_its_last_lines_are_stored() {
    let keep_job = ["cancel", "fail", "release", "fenced cancel", "fenced fail", "fenced release"];
    for how in keep_job.into_iter().chain(["delete", "purge", "delete the queue"]) {
        let server = server(|_| {}).await;
        let route = |verb: &str, _: &str| if verb == "touch" { Route::Hang } else { Route::Forward };
        let proxy = Proxy::start(&server, route).await;
        let slow = SlowWorker::start(&server, worker(&proxy.client)).await;
        let id = slow.job_id.clone();
        slow.stop.cancel();
        end(&server.client.jobs(), how, &id).await;
        assert_eq!(acknowledged(&proxy, |_| true).await, json!([id]), "{how}");
        assert_eq!(slow.stop().await, [0, 0, 0, 1], "{how}");
        if keep_job.contains(&how) {
            assert_eq!(lines(&get(&server, &id).await), ["cleaned up"], "{how}");
        }
    }
}

#[tokio::test]
async fn nothing_starts_in_place_of_a_cancelled_job_until_its_handler_has_ended() {
    let server = server(|_| {}).await;
    let (jobs, mut update) = (server.client.jobs(), JobQueueUpdate::default());
    update.concurrency_max = Some(Some(1));
    jobs.update_queue("q", &update).await.unwrap();
    let proxy = Proxy::start(&server, |_, _| Route::Forward).await;
    let slow = SlowWorker::start(&server, worker(&proxy.client)).await;
    let next = send(&server, 2).await;
    end(&jobs, "cancel", &slow.job_id).await;
    acknowledged(&proxy, Value::is_array).await;
    assert!(jobs.fetch("q", &FetchOptions::default()).await.unwrap().is_empty());
    assert_eq!(get(&server, &next).await.state, JobState::Created);

    slow.finish.cancel();
    acknowledged(&proxy, Value::is_null).await;
    await_completed(&server, &next).await;
    assert_eq!(slow.stop().await, [1, 0, 0, 1]);
}

#[tokio::test]
async fn a_released_job_returns_to_the_same_worker_after_its_last_report() {
    let server = server(|_| {}).await;
    let slow = SlowWorker::start(&server, worker(&server.client)).await;
    end(&server.client.jobs(), "release", &slow.job_id).await;
    slow.finish.cancel();
    await_completed(&server, &slow.job_id).await;
    assert_eq!(lines(&get(&server, &slow.job_id).await), ["cleaned up"]);
    assert_eq!(slow.stop().await, [1, 0, 0, 1]);
}

#[tokio::test]
async fn with_an_older_server_watches_omit_the_stopping_jobs() {
    let server = server(|_| {}).await;
    let route = |_: &str, body: &str| match body.contains("stopping") {
        true => Route::Problem(400, "unknown_field"),
        false => Route::Forward,
    };
    let (proxy, errors) = (Proxy::start(&server, route).await, Arc::new(AtomicU32::new(0)));
    let counted = Arc::clone(&errors);
    let observed = worker(&proxy.client).observe(move |event| {
        counted.fetch_add(u32::from(matches!(event, JobWorkerEvent::Trouble { .. })), Ordering::SeqCst);
    });
    let slow = SlowWorker::start(&server, observed).await;
    end(&server.client.jobs(), "cancel", &slow.job_id).await;
    acknowledged(&proxy, Value::is_null).await;
    assert_eq!((slow.stop().await, errors.load(Ordering::SeqCst)), ([0, 0, 0, 1], 0));
}

#[tokio::test]
async fn with_an_older_server_a_release_is_repeated_without_abort() {
    let server = server(|_| {}).await;
    let route = |_: &str, body: &str| match body.contains("abort") {
        true => Route::Problem(400, "unknown_field"),
        false => Route::Forward,
    };
    let (proxy, id) = (Proxy::start(&server, route).await, send(&server, 1).await);
    let mut target = server.client.jobs().fetch("q", &FetchOptions::default()).await.unwrap()[0].target();
    assert!(!target.abort);
    target.abort = true;
    assert_eq!(proxy.client.jobs().release("q", &[target]).await.unwrap(), [id]);
    assert_eq!(proxy.bodies("release").len(), 2);
}
