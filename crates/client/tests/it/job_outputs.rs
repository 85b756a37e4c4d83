//! Outputs that cannot be stored or have been deleted, and the callers and children that need them.

use std::time::Duration;

use millpond_client::Error;
use millpond_client::jobs::{FlowJob, JobFailure, JobState, JobTarget, NewJob};
use serde_json::value::RawValue;

use crate::job_workers::{counts, get, never, output, send, server, worker};
use crate::proxy::{Proxy, Route};
use crate::server::{Line, Scripted, Server};

/// Completes one job, whose handler returns `json`.
async fn complete(client: &millpond_client::Client, json: String) {
    let (stop, json) = (never(), RawValue::from_string(json).unwrap());
    let running = worker(client).run(stop.clone(), move |_| {
        stop.cancel();
        std::future::ready(Ok::<_, JobFailure>(json.clone()))
    });
    assert_eq!(counts(running.await), [1, 0, 0, 0]);
}

fn too_large() -> String {
    format!("\"{}\"", "x".repeat(1 << 20))
}

/// Sends a flow, and returns the IDs of the parent and its child.
async fn send_flow(server: &Server) -> (String, String) {
    let mut child = FlowJob::new("child", "q", NewJob::default());
    child.depends_on.push("parent".to_owned());
    let flow = [FlowJob::new("parent", "q", NewJob::default()), child];
    let ids = server.client.jobs().flow(&flow).await.unwrap();
    (ids["parent"].clone(), ids["child"].clone())
}

#[tokio::test]
async fn an_output_that_cannot_be_stored_is_an_error_for_a_waiting_caller_and_a_child() {
    // The worker finds the first, and the server the second.
    for (json, why) in [(too_large(), "larger than 1 MiB"), ("1e999".to_owned(), "64-bit float")] {
        let server = server(|_| {}).await;
        let (jobs, (parent, child)) = (server.client.jobs(), send_flow(&server).await);
        complete(&server.client, json).await;
        let job = get(&server, &parent).await;
        assert!(job.state == JobState::Completed && job.output.is_none(), "{job:?}");
        let awaited = jobs.wait("q", &parent, None).await.unwrap_err();
        for error in [awaited, jobs.parent_outputs("q", &child).await.unwrap_err()] {
            assert!(
                matches!(&error, Error::OutputUnavailable { job_id, .. } if *job_id == parent),
                "{error}"
            );
            assert!(error.to_string().contains(why) && !error.is_retryable(), "{error}");
        }
    }
}

#[tokio::test]
async fn the_output_of_a_deleted_parent_is_an_error_for_its_child() {
    let server = server(|_| {}).await;
    let (jobs, (parent, child)) = (server.client.jobs(), send_flow(&server).await);
    complete(&server.client, "10".to_owned()).await;
    assert_eq!(jobs.parent_outputs("q", &child).await.unwrap().len(), 1);
    jobs.delete("q", &[JobTarget::new(parent)]).await.unwrap();
    let error = jobs.parent_outputs("q", &child).await.unwrap_err();
    assert!(matches!(&error, Error::OutputUnavailable { job_id, .. } if *job_id == child), "{error}");
}

#[tokio::test]
async fn an_older_server_stores_a_note_in_place_of_the_output() {
    let server = server(|_| {}).await;
    let route = |_: &str, body: &str| match body.contains("output_error") {
        true => Route::Problem(400, "unknown_field"),
        false => Route::Forward,
    };
    let (proxy, id) = (Proxy::start(&server, route).await, send(&server, 1).await);
    complete(&proxy.client, too_large()).await;
    let note = output(&get(&server, &id).await);
    assert_eq!(note["message"], "the output was not stored: it is larger than 1 MiB");
}

#[tokio::test]
async fn a_wait_without_time_left_still_asks_the_server_to_keep_the_job() {
    let server = Scripted::start(vec![Line::HangUp]).await;
    server.client.jobs().wait("q", "a", Some(Duration::ZERO)).await.unwrap_err();
    assert!(server.requests().await[0].starts_with("GET /v1/jobQueues/q/jobs/a?wait=0s "));
}
