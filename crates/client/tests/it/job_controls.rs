//! Control over when jobs run: limits, holds, delays, waiting and cancellation.

use std::time::{Duration, SystemTime};

use millpond_client::ErrorCode;
use millpond_client::jobs::{
    ActiveJob, Cancellation, FetchOptions, JobFailure, JobQueueUpdate, JobState, JobTarget, NewJob,
    RateLimit, RefusalReason, new_job_id,
};
use millpond_test_wait::eventually_async;
use tokio::sync::mpsc;

use crate::job_workers::{Handled, counts, get, never, output, send, server, worker};
use crate::proxy::{Proxy, Route};

const HOUR: Duration = Duration::from_secs(3_600);

#[tokio::test]
async fn a_rate_limit_applies_until_it_is_cleared() {
    let server = server(|_| {}).await;
    let (jobs, mut update, mut all) =
        (server.client.jobs(), JobQueueUpdate::default(), FetchOptions::default());
    all.max_jobs = Some(10);
    jobs.send("q", &vec![NewJob::default(); 5]).await.unwrap();
    for (limit, started) in [(Some(RateLimit::new(2, HOUR)), 2), (None, 3)] {
        update.rate_limit = Some(limit);
        assert_eq!(jobs.update_queue("q", &update).await.unwrap().spec.rate_limit, limit);
        assert_eq!(jobs.fetch("q", &all).await.unwrap().len(), started);
    }
}

#[tokio::test]
async fn a_deduplication_key_refuses_another_job_but_not_the_retry_of_its_own_send() {
    let (server, mut first) = (server(|_| {}).await, Some(Route::LoseResponse));
    let jobs = Proxy::start(&server, move |_, _| first.take().unwrap_or(Route::Forward)).await.client.jobs();
    let mut job = NewJob::default();
    job.dedup_key = Some("k".to_owned());
    let sent = jobs.send("q", &[job.clone(), job]).await.unwrap();
    let refusal = sent[1].refusal.as_ref().unwrap();
    assert!(sent[0].created);
    assert_eq!((&refusal.reason, &refusal.existing_id), (&RefusalReason::DuplicateKey, &sent[0].id));
}

#[tokio::test]
async fn a_handler_chooses_when_its_job_runs_again() {
    for (failure, may_hold, expected) in [
        (JobFailure::snooze(Duration::MAX), true, (JobState::Created, false)),
        (JobFailure::retry_after("busy", 2 * HOUR), true, (JobState::Retry, false)),
        (JobFailure::snooze_queue(Duration::MAX), true, (JobState::Created, true)),
        (JobFailure::snooze_queue(2 * HOUR), false, (JobState::Created, false)),
    ] {
        let server = server(|options| options.retry_limit = Some(1)).await;
        let route = move |verb: &str, _: &str| match verb {
            "hold" if !may_hold => Route::Problem(403, "credential_scope"),
            _ => Route::Forward,
        };
        let (proxy, id, stop) = (Proxy::start(&server, route).await, send(&server, 1).await, never());
        let running = worker(&proxy.client).run(stop.clone(), move |_| {
            stop.cancel();
            std::future::ready(Handled::Err(failure.clone()))
        });
        running.await.unwrap();
        let (job, queue) = (get(&server, &id).await, server.client.jobs().get_queue("q").await.unwrap());
        assert_eq!((job.state, queue.status.held_until.is_some()), expected);
        assert!(job.start_at > SystemTime::now() + HOUR);
        assert!(proxy.bodies("report").is_empty());
    }
}

#[tokio::test]
async fn a_wait_outlasts_an_outage_and_ends_with_the_result_or_its_timeout() {
    let server = server(|_| {}).await;
    let (jobs, id) = (server.client.jobs(), send(&server, 1).await);
    assert_eq!(jobs.wait("q", &id, Some(Duration::from_millis(10))).await.unwrap().state, JobState::Created);
    assert_eq!(jobs.wait("q", &new_job_id(), None).await.unwrap_err().code(), Some(&ErrorCode::JobNotFound));

    let (mut first, retried) = (Some(Route::Page(502)), never());
    let signal = retried.clone();
    let proxy = Proxy::start(&server, move |_, _| {
        first.take().unwrap_or_else(|| {
            signal.cancel();
            Route::Forward
        })
    });
    let jobs = proxy.await.client.jobs();
    let work = async {
        retried.cancelled().await;
        worker(&server.client).until_empty().run(never(), async |_| Ok(12)).await
    };
    let (job, _) = tokio::try_join!(jobs.wait("q", &id, None), work).unwrap();
    assert_eq!(output(&job), 12);
}

#[tokio::test]
async fn a_cancellation_reaches_the_handler_without_a_heartbeat() {
    let server = server(|_| {}).await;
    let proxy =
        Proxy::start(&server, |verb, _| if verb == "touch" { Route::Hang } else { Route::Forward }).await;
    let ((events, mut seen), stop) = (mpsc::unbounded_channel(), never());
    let handler = move |active: ActiveJob| {
        let events = events.clone();
        async move {
            events.send(None)?;
            Handled::Ok(events.send(Some(active.cancelled().await))?)
        }
    };
    let running = tokio::spawn(worker(&proxy.client).run(stop.clone(), handler));
    for _ in 0..2 {
        let id = send(&server, 1).await;
        assert_eq!(seen.recv().await, Some(None));
        server.client.jobs().cancel("q", &[JobTarget::new(id)]).await.unwrap();
        eventually_async("the handler is cancelled", async || !seen.is_empty()).await;
        assert_eq!(seen.recv().await, Some(Some(Cancellation::LeaseLost)));
    }
    stop.cancel();
    assert_eq!(counts(running.await.unwrap()), [0, 0, 0, 2]);
    assert_ne!(proxy.bodies("watch").last().unwrap()["cancellations_after"], 0);
}
