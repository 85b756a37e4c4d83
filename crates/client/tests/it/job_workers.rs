//! The job worker against a healthy server.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use millpond_client::jobs::{
    ActiveJob, Cancellation, Job, JobFailure, JobFilters, JobOptions, JobState, JobTally, JobWorker,
    JobWorkerEvent, NewJob, NewJobQueue, WorkerState,
};
use millpond_client::{CancellationToken, Client, Error, ErrorCode};
use millpond_test_wait::eventually_async;
use serde_json::{Value, json};
use tokio::sync::{Barrier, mpsc};

use crate::proxy::{Proxy, Route};
use crate::server::Server;

pub(crate) type Handled = Result<(), JobFailure>;

/// Returns a server with the job queue `q`, whose jobs have no retries.
pub(crate) async fn server(configure: impl FnOnce(&mut JobOptions)) -> Server {
    let (server, mut queue) = (Server::start().await, NewJobQueue::default());
    queue.options.retry_limit = Some(0);
    configure(&mut queue.options);
    server.client.jobs().create_queue("q", &queue).await.unwrap();
    server
}

pub(crate) async fn send(server: &Server, data: impl Into<Value>) -> String {
    server.client.jobs().send("q", &[NewJob::json(&data.into()).unwrap()]).await.unwrap().remove(0).id
}

pub(crate) async fn get(server: &Server, id: &str) -> Job {
    server.client.jobs().get("q", id).await.unwrap()
}

pub(crate) fn output(job: &Job) -> Value {
    serde_json::from_str(job.output.as_ref().unwrap().get()).unwrap()
}

pub(crate) fn worker(client: &Client) -> JobWorker {
    JobWorker::new(client.clone(), "q")
}

/// Returns completed, failed, released and lost.
pub(crate) fn counts(tally: Result<JobTally, Error>) -> [u64; 4] {
    let JobTally { completed, failed, released, lost, .. } = tally.unwrap();
    [completed, failed, released, lost]
}

pub(crate) fn never() -> CancellationToken {
    CancellationToken::new()
}

/// Waits until the server shows a worker that is waiting for the jobs of this many queues.
async fn await_waiting(server: &Server, queues: usize) {
    eventually_async("the worker waits", async || {
        let workers = server.client.jobs().list_workers(None).await.unwrap();
        workers.iter().any(|own| own.queues.iter().filter(|queue| queue.waiting).count() == queues)
    })
    .await;
}

#[tokio::test]
async fn what_a_handler_returns_is_stored() {
    let server = server(|options| options.retry_limit = Some(1)).await;
    let mut ids = Vec::new();
    for data in ["complete", "fail", "terminal", "panic"] {
        ids.push(send(&server, data).await);
    }
    let handler = async |active: ActiveJob| match serde_json::from_str(active.job.data.get())? {
        "complete" => Ok(json!({ "pages": 12 })),
        "fail" => Err(JobFailure::new("upstream 502").with("body", "x".repeat(2 << 20))),
        "terminal" => Err(JobFailure::terminal("no such month")),
        _ => panic!("out of range"),
    };
    assert_eq!(counts(worker(&server.client).until_empty().run(never(), handler).await), [1, 5, 0, 0]);

    assert_eq!(output(&get(&server, &ids[0]).await), json!({ "pages": 12 }));
    let failures = [(2, "upstream 502"), (1, "no such month"), (2, "the handler panicked: out of range")];
    for (id, (attempts, message)) in ids[1..].iter().zip(failures) {
        let job = get(&server, id).await;
        assert_eq!((job.attempts.len(), &output(&job)["message"]), (attempts, &json!(message)));
        let name = job.attempts[0].worker.as_ref().unwrap();
        assert!(name.ends_with(&format!(":{}", std::process::id())), "{name}");
    }
}

#[tokio::test]
async fn handlers_run_concurrently_and_no_job_is_leased_without_a_slot() {
    let server = server(|_| {}).await;
    server.client.jobs().send("q", &vec![NewJob::default(); 9]).await.unwrap();
    let (jobs, barrier) = (server.client.jobs(), Arc::new(Barrier::new(3)));
    let handler = move |_| {
        let (jobs, barrier) = (jobs.clone(), Arc::clone(&barrier));
        async move {
            barrier.wait().await;
            assert!(jobs.get_queue("q").await?.status.active_count <= 3);
            Handled::Ok(())
        }
    };
    let tally = worker(&server.client).concurrency(3).until_empty().run(never(), handler).await;
    assert_eq!(counts(tally), [9, 0, 0, 0]);
}

#[tokio::test]
async fn the_workers_of_a_client_share_a_watch_and_never_long_poll() {
    let server = server(|_| {}).await;
    server.client.jobs().create_queue("other", &NewJobQueue::default()).await.unwrap();
    let (proxy, stops) = (Proxy::start(&server, |_, _| Route::Forward).await, [never(), never()]);
    let start = |queue, stop: &CancellationToken| {
        tokio::spawn(JobWorker::new(proxy.client.clone(), queue).run(stop.clone(), async |_| Handled::Ok(())))
    };
    let (first, second) = (start("other", &stops[0]), start("q", &stops[1]));
    await_waiting(&server, 2).await;
    let listed = server.client.jobs().list_workers(Some("q")).await.unwrap();
    assert_eq!((listed.len(), &listed[0].state), (1, &WorkerState::Connected));

    // The worker that was sending the watches leaves, and the other takes over.
    stops[0].cancel();
    assert_eq!(counts(first.await.unwrap()), [0; 4]);
    await_waiting(&server, 1).await;
    let id = send(&server, 1).await;
    eventually_async("the job completes", async || get(&server, &id).await.state == JobState::Completed)
        .await;
    stops[1].cancel();
    assert_eq!(counts(second.await.unwrap()), [1, 0, 0, 0]);
    eventually_async("it leaves", async || server.client.jobs().list_workers(None).await.unwrap().is_empty())
        .await;
    assert!(proxy.bodies("fetch").iter().all(|body| body["wait"].is_null() && body["fetch_number"].is_u64()));
}

#[tokio::test]
async fn a_worker_takes_only_what_its_filters_allow_and_reports_the_stall() {
    let server = server(|_| {}).await;
    let mut urgent = NewJob::default();
    urgent.priority = Some(5);
    server.client.jobs().send("q", &[NewJob::default(), urgent]).await.unwrap();
    let (mut filters, stop, stalls) = (JobFilters::default(), never(), Arc::new(Mutex::new(Vec::new())));
    filters.min_priority = Some(1);
    let (seen, stopper) = (Arc::clone(&stalls), stop.clone());
    let worker = worker(&server.client).filters(filters).until_empty().observe(move |event| {
        if let JobWorkerEvent::Stalled { why } = event {
            seen.lock().unwrap().push(why.reason.clone());
            stopper.cancel();
        }
    });
    assert_eq!(counts(worker.run(stop, async |_| Handled::Ok(())).await), [1, 0, 0, 0]);
    assert_eq!(*stalls.lock().unwrap(), ["filtered_out"]);
}

#[tokio::test]
async fn a_handler_that_ignores_its_timeout_is_dropped_and_its_job_fails() {
    let server = server(|_| {}).await;
    let id = send(&server, 1).await;
    let worker = worker(&server.client).timeout(Duration::from_millis(10)).cleanup_timeout(Duration::ZERO);
    assert_eq!(counts(worker.until_empty().run(never(), |_| pending::<Handled>()).await), [0, 1, 0, 0]);
    assert_eq!(output(&get(&server, &id).await), json!({ "message": "the job timed out" }));
}

#[tokio::test]
async fn an_interrupt_cancels_the_handler_and_its_job_uses_no_attempt() {
    let server = server(|_| {}).await;
    let (id, interrupt) = (send(&server, 1).await, never());
    let (causes, mut cause) = mpsc::unbounded_channel();
    let worker =
        worker(&server.client).interrupt_on(interrupt.clone()).cleanup_timeout(Duration::from_secs(55));
    let handler = move |active: ActiveJob| {
        let (causes, ()) = (causes.clone(), interrupt.cancel());
        async move {
            causes.send(active.cancelled().await)?;
            Handled::Err(JobFailure::new("cancelled"))
        }
    };
    assert_eq!(counts(worker.run(never(), handler).await), [0, 0, 1, 0]);
    assert_eq!(cause.recv().await, Some(Cancellation::Stopped));
    assert_eq!(get(&server, &id).await.state, JobState::Created);
}

#[tokio::test]
async fn invalid_options_and_a_missing_queue_end_the_run() {
    let server = Server::start().await;
    let run = async |worker: JobWorker| worker.run(never(), async |_| Handled::Ok(())).await.unwrap_err();
    let base = || worker(&server.client);
    let error = run(base().concurrency(0)).await;
    assert_eq!(error.to_string(), r#"concurrency is "0", expected 1 to 1,000,000"#);
    for invalid in [base().timeout(Duration::ZERO), base().cleanup_timeout(Duration::MAX)] {
        assert!(matches!(run(invalid).await, Error::InvalidArgument { .. }));
    }
    assert_eq!(run(base()).await.code(), Some(&ErrorCode::QueueNotFound));
}
