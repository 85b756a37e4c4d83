//! A caller's timeout, and a proxy's limit on the size of a request.

use std::time::Duration;

use millpond_client::jobs::{FetchOptions, JobQuery, NewJob, NewJobQueue};
use millpond_client::{Client, Error, ErrorCode, Event, RetryPolicy, SendOptions};
use millpond_test_wait::eventually_async;

use crate::proxy::{Proxy, Route};
use crate::server::{Reacting, Reaction, Server};

const SHORT: Duration = Duration::from_millis(50);

async fn send(client: Client, data: &'static str) -> Result<Vec<String>, Error> {
    client.send("q", &[Event::new("/s", "t").text(data)], &SendOptions::default()).await
}

#[track_caller]
fn assert_timed_out<T: std::fmt::Debug>(result: Result<T, Error>) {
    let error = result.unwrap_err();
    assert!(error.may_have_happened() && error.to_string().ends_with("timed out after 0.05 s"), "{error}");
}

#[tokio::test]
async fn every_kind_of_call_ends_at_the_callers_timeout() {
    let server = Reacting::start(|_, _| Reaction::Hang).await;
    let client = server.client.with_timeout(SHORT);
    let (jobs, mut long_poll) = (client.jobs(), FetchOptions::default());
    long_poll.wait = Some(Duration::from_secs(20));
    assert_timed_out(send(client.clone(), "a").await);
    assert_timed_out(client.get_queue("q").await);
    assert_timed_out(client.message_data("q", "msg_1", None, None).await);
    assert_timed_out(jobs.send("q", &[NewJob::default()]).await);
    assert_timed_out(jobs.fetch("q", &long_poll).await);
    assert_timed_out(jobs.list_workers(None).await);
}

#[tokio::test]
async fn the_timeout_covers_all_retries() {
    let server =
        Reacting::start(|_, _| Reaction::Refuse(503, "storage_unavailable", "retry-after: 60\r\n")).await;
    let endless = RetryPolicy { tries: u32::MAX, ..RetryPolicy::default() };
    let client = Client::builder(server.client.url()).retry(endless).build().unwrap();
    let client = client.with_timeout(Duration::from_secs(59));
    let errors = [
        send(client.clone(), "a").await.unwrap_err(),
        client.jobs().send("q", &[NewJob::default()]).await.unwrap_err(),
    ];
    assert!(errors.iter().all(|error| error.code() == Some(&ErrorCode::StorageUnavailable)), "{errors:?}");
    assert_eq!(server.requests().len(), 2);
}

#[tokio::test]
async fn calls_that_share_a_request_keep_their_own_timeouts() {
    let server = Server::with_queue(millpond_client::NewQueue::default()).await;
    let proxy = Proxy::start(&server, |_, body| match body.contains("ahead") {
        true => Route::Hang,
        false => Route::Delay(SHORT * 4),
    })
    .await;
    tokio::spawn(send(proxy.client.clone(), "ahead"));
    eventually_async("a send is in flight", async || proxy.bodies("send").len() == 1).await;
    // The call with the short timeout opens the batch.
    let (impatient, patient) =
        tokio::join!(biased; send(proxy.client.with_timeout(SHORT), "a"), send(proxy.client.clone(), "b"));
    assert_timed_out(impatient);
    assert_eq!(patient.unwrap().len(), 1);
}

/// Returns a proxy that accepts requests of up to 1,000 bytes, in front of a server with the job queue `q`.
async fn small_proxy() -> (Server, Proxy) {
    let server = Server::start().await;
    server.client.jobs().create_queue("q", &NewJobQueue::default()).await.unwrap();
    let route = |_: &str, body: &str| if body.len() > 1_000 { Route::Page(413) } else { Route::Forward };
    let proxy = Proxy::start(&server, route).await;
    (server, proxy)
}

#[tokio::test]
async fn jobs_that_are_too_large_for_a_proxy_together_are_sent_in_parts_and_in_order() {
    let (server, proxy) = small_proxy().await;
    let jobs: Vec<_> = (0..21).map(|number| NewJob::json(&format!("{number:100}")).unwrap()).collect();
    let sent = proxy.client.jobs().send("q", &jobs).await.unwrap();
    let stored = server.client.jobs().find("q", &JobQuery::default()).await.unwrap().jobs;
    assert!(sent.iter().map(|job| &job.id).eq(stored.iter().map(|job| &job.id)));
    assert!(
        jobs.iter().map(|job| job.data.as_ref().unwrap().get()).eq(stored.iter().map(|job| job.data.get()))
    );
}

#[tokio::test]
async fn a_split_send_that_fails_says_which_jobs_were_sent() {
    let (_server, proxy) = small_proxy().await;
    let job = |bytes| NewJob::json(&"x".repeat(bytes)).unwrap();
    let mut invalid = job(600);
    invalid.id = Some("not a UUID".to_owned());
    for last in [invalid, job(2_000)] {
        let (jobs, mut results) = ([job(600), last], Vec::new());
        let error = proxy.client.jobs().send("q", &jobs).await.unwrap_err();
        assert!(error.may_have_happened() && !error.is_retryable(), "{error:?}");
        assert!(error.to_string().contains("the jobs before index 1 were sent"), "{error}");
        proxy.client.jobs().send_into("q", &jobs, &mut results).await.unwrap_err();
        assert_eq!(results.len(), 1);
    }
}
