//! The job worker behind a proxy that loses or refuses requests. `testing/workers` has the faults that all
//! workers share.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use millpond_client::ErrorCode;
use millpond_client::jobs::{ActiveJob, FetchOptions, JobFailure, JobState, JobWorkerEvent};
use serde_json::json;

use crate::job_workers::{Handled, counts, get, never, output, send, server, worker};
use crate::proxy::{Proxy, Route};

/// Routes the first request with this verb as given, and forwards all others.
fn once(verb: &'static str, route: Route) -> impl FnMut(&str, &str) -> Route {
    let mut route = Some(route);
    move |own, _| route.take_if(|_| own == verb).unwrap_or(Route::Forward)
}

/// Makes the server's fetch response claim a short heartbeat, so that only the worker's clock sees the lease end.
fn short_heartbeat(response: &str) -> String {
    response.replace(r#""heartbeat":"3600s""#, r#""heartbeat":"00.4s""#)
}

fn hourly_heartbeat(options: &mut millpond_client::jobs::JobOptions) {
    options.heartbeat = Some(Some(Duration::from_secs(3_600)));
}

#[tokio::test]
async fn a_fetch_whose_response_is_lost_is_abandoned_and_costs_no_attempt() {
    let server = server(|_| {}).await;
    let id = send(&server, 1).await;
    let (mut fetch, mut abandon) = (once("fetch", Route::LoseResponse), once("abandon", Route::Page(502)));
    let route =
        move |verb: &str, body: &str| if verb == "fetch" { fetch(verb, body) } else { abandon(verb, body) };
    let proxy = Proxy::start(&server, route).await;
    let tally = worker(&proxy.client).until_empty().run(never(), async |_| Handled::Ok(())).await;
    assert_eq!(counts(tally), [1, 0, 0, 0]);
    assert!(get(&server, &id).await.attempts.is_empty());
    let numbers: Vec<_> =
        proxy.bodies("fetch").iter().map(|body| body["fetch_number"].as_u64().unwrap()).collect();
    assert!(numbers.is_sorted_by(|earlier, later| earlier < later), "{numbers:?}");
    assert!(proxy.bodies("abandon")[..2].iter().all(|body| body["fetch_numbers"] == json!([numbers[0]])));
}

#[tokio::test]
async fn a_fetch_is_retried_after_a_proxy_error_page() {
    let server = server(|_| {}).await;
    for status in [408, 500, 522] {
        send(&server, 1).await;
        let proxy = Proxy::start(&server, once("fetch", Route::Page(status))).await;
        let tally = worker(&proxy.client).until_empty().run(never(), async |_| Handled::Ok(())).await;
        assert_eq!(counts(tally), [1, 0, 0, 0], "{status}");
    }
}

#[tokio::test]
async fn a_lease_that_may_have_ended_is_confirmed_before_the_handler_starts() {
    let server = server(hourly_heartbeat).await;
    send(&server, 1).await;
    let late = Route::Rewrite(Duration::from_millis(400), short_heartbeat);
    let mut late = once("fetch", late);
    let route = move |verb: &str, body: &str| match verb {
        "touch" => Route::Problem(404, "queue_not_found"),
        _ => late(verb, body),
    };
    let (proxy, stop) = (Proxy::start(&server, route).await, never());
    let (stopper, started) = (stop.clone(), Arc::new(AtomicBool::new(false)));
    let worker = worker(&proxy.client).observe(move |event| {
        if let JobWorkerEvent::Lost { .. } = event {
            stopper.cancel();
        }
    });
    let has_started = Arc::clone(&started);
    let tally = worker.run(stop, move |_| {
        has_started.store(true, Ordering::SeqCst);
        std::future::ready(Handled::Ok(()))
    });
    assert_eq!(counts(tally.await), [0, 0, 0, 1]);
    assert!(!started.load(Ordering::SeqCst));
}

#[tokio::test]
async fn a_late_result_is_reported_as_lost_and_spares_the_next_attempt_with_the_same_retry_count() {
    let server = server(|_| {}).await;
    let (id, stop, lost) = (send(&server, 1).await, never(), Arc::new(Mutex::new(Vec::new())));
    let (jobs, stopper, seen) = (server.client.jobs(), stop.clone(), Arc::clone(&lost));
    let worker = worker(&server.client).observe(move |event| {
        if let JobWorkerEvent::Lost { job_id, error: None } = event {
            seen.lock().unwrap().push(job_id.to_owned());
        }
    });
    let handler = move |active: ActiveJob| {
        let (jobs, ()) = (jobs.clone(), stopper.cancel());
        async move {
            jobs.release("q", &[active.job.target()]).await?;
            jobs.fetch("q", &FetchOptions::default()).await?;
            Handled::Ok(())
        }
    };
    assert_eq!(counts(worker.run(stop, handler).await), [0, 0, 0, 1]);
    let job = get(&server, &id).await;
    assert_eq!((job.state, job.retry_count, lost.lock().unwrap().clone()), (JobState::Active, 0, vec![id]));
}

#[tokio::test]
async fn a_worker_gives_up_on_a_result_only_if_configured_to() {
    let server = server(|_| {}).await;
    send(&server, 1).await;
    let proxy = Proxy::start(&server, once("complete", Route::Problem(503, "storage_unavailable"))).await;
    let tally =
        worker(&proxy.client).give_up_after(Duration::ZERO).run(never(), async |_| Handled::Ok(())).await;
    assert_eq!(tally.unwrap_err().code(), Some(&ErrorCode::StorageUnavailable));
}

#[tokio::test]
async fn an_output_that_a_proxy_rejects_changes_neither_the_outcome_nor_the_error() {
    let server = server(|_| {}).await;
    let (completes, fails) = (send(&server, true).await, send(&server, false).await);
    let route = |_: &str, body: &str| if body.len() > 10_000 { Route::Page(413) } else { Route::Forward };
    let proxy = Proxy::start(&server, route).await;
    let handler = async |active: ActiveJob| match (active.job.data.get(), "x".repeat(20_000)) {
        ("true", large) => Ok(large),
        (_, large) => Err(JobFailure::new("upstream 502").with("stack", "at main").with("body", large)),
    };
    assert_eq!(counts(worker(&proxy.client).until_empty().run(never(), handler).await), [1, 1, 0, 0]);
    let completed = get(&server, &completes).await;
    assert!(completed.output.is_none() && completed.output_error.unwrap().contains("413"));
    let error = output(&get(&server, &fails).await);
    assert_eq!((&error["message"], &error["stack"]), (&json!("upstream 502"), &json!("at main")));
}

#[tokio::test]
async fn a_full_disk_costs_no_output_and_causes_no_write() {
    let server = server(|_| {}).await;
    let id = send(&server, 1).await;
    let full = || Route::Problem(507, "storage_full");
    let (mut fetch, mut complete) = (once("fetch", full()), once("complete", full()));
    let route =
        move |verb: &str, body: &str| if verb == "fetch" { fetch(verb, body) } else { complete(verb, body) };
    let proxy = Proxy::start(&server, route).await;
    let handler = async |_| Ok::<_, JobFailure>("kept");
    assert_eq!(counts(worker(&proxy.client).until_empty().run(never(), handler).await), [1, 0, 0, 0]);
    assert_eq!(output(&get(&server, &id).await), json!("kept"));
    assert!(proxy.bodies("abandon").is_empty());
}
