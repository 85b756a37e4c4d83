//! The progress and logs of a job worker's handler.

use std::time::Duration;

use millpond_client::Error;
use millpond_client::jobs::{
    ActiveJob, FetchOptions, FollowedJob, Job, JobEventType, JobReport, JobTally, NewChunk,
};
use millpond_test_wait::eventually_async;
use tokio::task::JoinHandle;

use crate::job_workers::{Handled, counts, get, never, send, server, worker};
use crate::proxy::{Proxy, Route, pass};

/// Completes one job, whose first report takes `route`. Returns the job and the number of report requests.
async fn complete(route: Route, handler: fn(&ActiveJob)) -> (Job, usize) {
    let (server, mut route) = (server(|_| {}).await, Some(route));
    let proxy =
        Proxy::start(&server, move |verb, _| route.take_if(|_| verb == "report").unwrap_or(Route::Forward))
            .await;
    let id = send(&server, 1).await;
    let running = worker(&proxy.client).until_empty().run(never(), move |active| {
        handler(&active);
        std::future::ready(Handled::Ok(()))
    });
    assert_eq!(counts(running.await), [1, 0, 0, 0]);
    (get(&server, &id).await, proxy.bodies("report").len())
}

pub(crate) fn lines(job: &Job) -> Vec<&str> {
    job.logs.iter().map(|line| line.text.as_str()).collect()
}

#[tokio::test]
async fn a_viewer_gets_a_reported_chunk_once() {
    let server = server(|_| {}).await;
    let jobs = server.client.jobs();
    let id = send(&server, 1).await;
    let job = jobs.fetch("q", &FetchOptions::default()).await.unwrap().remove(0);
    let mut report = JobReport::new(&id, job.lease_generation.unwrap());
    report.number = Some(1);
    report.chunks = vec![NewChunk::new(serde_json::from_str("null").unwrap())];
    assert!(jobs.report("q", &report).await.unwrap());
    assert_eq!(get(&server, &id).await.chunk_count, Some(1));
    let mut followed = [FollowedJob::new("q", id)];
    let chunk = jobs.follow(&followed, Duration::ZERO).await.unwrap().remove(0).events.remove(1);
    assert_eq!((chunk.kind, chunk.data.unwrap().get()), (JobEventType::Chunk, "null"));
    followed[0].after = Some(chunk.id);
    assert!(jobs.follow(&followed, Duration::ZERO).await.unwrap().is_empty());

    let [own] = followed;
    let mixed = [FollowedJob::new("orgs/a/projects/b/envs/c/jobQueues/q", &own.id), own];
    assert!(jobs.follow(&mixed[..1], Duration::ZERO).await.is_err());
    let refused = jobs.follow(&mixed, Duration::ZERO).await;
    assert!(matches!(refused, Err(millpond_client::Error::InvalidArgument { field: "queue", .. })));
}

#[tokio::test]
async fn a_burst_is_one_bounded_report_that_precedes_the_result() {
    let burst = |active: &ActiveJob| {
        for number in 1..=5_000 {
            active.progress(&number);
            active.log(number.to_string());
        }
    };
    let (job, requests) = complete(Route::Forward, burst).await;
    assert_eq!((requests, job.logs_dropped_count, lines(&job)[999]), (1, Some(4_000), "5000"));
    assert_eq!(job.progress.unwrap().get(), "5000");
}

#[tokio::test]
async fn what_cannot_be_stored_is_noted_in_the_log() {
    let oversized = |active: &ActiveJob| {
        active.log("€".repeat(1 << 20));
        active.progress(&"x".repeat(4_096));
        active.progress(&());
        active.log("");
        active.log("\0\n\u{1b}");
    };
    let (job, _) = complete(Route::Forward, oversized).await;
    assert_eq!((job.logs.len(), job.progress.is_some()), (5, false));
    for (line, end) in lines(&job).iter().zip(["€… (truncated)", "4,096 bytes", "it is null"]) {
        assert!(line.ends_with(end), "{line}");
    }
}

#[tokio::test]
async fn a_report_is_stored_at_most_once_and_never_fails_its_job() {
    for (route, stored) in
        [(Route::LoseResponse, 1), (Route::Page(500), 1), (Route::Problem(404, "not_found"), 0)]
    {
        assert_eq!(complete(route, |active| active.log("a")).await.0.logs.len(), stored);
    }
    complete(Route::Delay(Duration::from_secs(6)), |active| active.log("a")).await;
}

#[tokio::test]
async fn reports_can_be_read_while_the_handler_runs() {
    let server = server(|_| {}).await;
    let (id, stop) = (send(&server, 1).await, never());
    let stopped = stop.clone();
    let running = tokio::spawn(worker(&server.client).run(stop.clone(), move |active| {
        let stopped = stopped.clone();
        async move {
            active.log("first");
            stopped.cancelled().await;
            active.log("last");
            Handled::Ok(())
        }
    }));
    eventually_async("the line is stored", async || lines(&get(&server, &id).await) == ["first"]).await;
    stop.cancel();
    assert_eq!(counts(running.await.unwrap()), [1, 0, 0, 0]);
    assert_eq!(lines(&get(&server, &id).await), ["first", "last"]);
}

/// Runs one job, and returns once its handler has ended and its last report has been unacknowledged for 7 s.
async fn delay_last_report(proxy: &Proxy) -> JoinHandle<Result<JobTally, Error>> {
    let stop = never();
    let running = tokio::spawn(worker(&proxy.client).run(stop.clone(), move |active| {
        stop.cancel();
        active.progress(&200);
        std::future::ready(Handled::Ok(()))
    }));
    eventually_async("the report is sent", async || !proxy.bodies("report").is_empty()).await;
    pass(Duration::from_secs(7)).await;
    running
}

#[tokio::test]
async fn the_last_report_waits_out_an_outage_as_the_result_does() {
    let (server, recovered) = (server(|_| {}).await, never());
    let is_up = recovered.clone();
    let route = move |verb: &str, _: &str| match verb {
        "report" | "touch" | "complete" if !is_up.is_cancelled() => {
            Route::Problem(503, "storage_unavailable")
        }
        _ => Route::Forward,
    };
    let (proxy, id) = (Proxy::start(&server, route).await, send(&server, 1).await);
    let running = delay_last_report(&proxy).await;
    eventually_async("the worker checks the server", async || !proxy.bodies("touch").is_empty()).await;
    pass(Duration::from_secs(60)).await;
    recovered.cancel();
    assert_eq!(counts(running.await.unwrap()), [1, 0, 0, 0]);
    assert_eq!(get(&server, &id).await.progress.unwrap().get(), "200");
}

#[tokio::test]
async fn the_last_report_is_given_up_if_nothing_else_is_delayed() {
    let server = server(|_| {}).await;
    let route = |verb: &str, _: &str| if verb == "report" { Route::Hang } else { Route::Forward };
    let (proxy, _) = (Proxy::start(&server, route).await, send(&server, 1).await);
    let running = delay_last_report(&proxy).await;
    assert_eq!(counts(running.await.unwrap()), [1, 0, 0, 0]);
}
