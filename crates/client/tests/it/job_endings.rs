//! Jobs that another client ends while their handlers run.

use std::time::Duration;

use millpond_client::jobs::{
    ActiveJob, Cancellation, DeleteJobQueue, FetchOptions, JobState, JobTally, JobTarget, JobWorker, Jobs,
    WorkerState,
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

/// Waits for a watch that acknowledges a notice, and returns the first one's `stopping`.
async fn acknowledged(proxy: &Proxy) -> Value {
    eventually_async("a watch acknowledges the notice", async || {
        let watches = proxy.bodies("watch").into_iter().filter(|body| body["cancellations_after"] != 0);
        watches.map(|body| body["queues"][0]["stopping"].clone()).next()
    })
    .await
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
        assert_eq!(acknowledged(&proxy).await, json!([id]), "{how}");
        assert_eq!(slow.stop().await, [0, 0, 0, 1], "{how}");
        if keep_job.contains(&how) {
            assert_eq!(lines(&get(&server, &id).await), ["cleaned up"], "{how}");
        }
    }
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
