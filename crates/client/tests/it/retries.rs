//! Retries: which requests are retried, how often, and that all attempts are identical.

use std::time::Duration;

use millpond_client::jobs::{JobTarget, NewJob};
use millpond_client::{Client, Error, ErrorCode, Event, LeaseOptions, NewQueue, RetryPolicy, SendOptions};

use crate::server::{Line, Scripted, header};

fn sent() -> Line {
    Line::Answer(200, "content-type: application/json\r\n", r#"{"message_ids": ["msg_1"]}"#.to_owned())
}

fn problem(status: u16, code: &str, retryable: bool) -> Line {
    let effect = if code == "outcome_unknown" { "unknown" } else { "none" };
    let body = format!(
        r#"{{"status": {status}, "code": "{code}", "retryable": {retryable}, "effect": "{effect}", "detail": "as told"}}"#
    );
    Line::Answer(status, "content-type: application/problem+json\r\n", body)
}

async fn send(client: &Client) -> Result<Vec<String>, Error> {
    client.send("q", &[Event::new("/s", "t").json(&1)], &SendOptions::default()).await
}

#[tokio::test]
async fn a_send_keeps_its_idempotency_key_across_retries() {
    let lines = vec![Line::HangUp, problem(503, "outcome_unknown", true), sent()];
    let server = Scripted::start(lines).await;
    assert_eq!(send(&server.client).await.expect("it is sent"), ["msg_1"]);
    let requests = server.requests().await;
    assert_eq!(requests.len(), 3);
    assert!(requests.windows(2).all(|pair| pair[0] == pair[1]), "{requests:#?}");
    let key = header(&requests[0], "idempotency-key").expect("a key");
    let key = key.strip_prefix(millpond_rules::limits::RETRY_KEY_PREFIX).expect("a short-lived key");
    assert_eq!((key.len(), key.as_bytes()[14]), (36, b'7'), "a UUID of version 7: {key}");
}

#[tokio::test]
async fn two_sends_have_two_keys() {
    let server = Scripted::start(vec![sent(), sent()]).await;
    for _ in 0..2 {
        send(&server.client).await.expect("it is sent");
    }
    let requests = server.requests().await;
    assert_ne!(header(&requests[0], "idempotency-key"), header(&requests[1], "idempotency-key"));
}

#[tokio::test]
async fn only_mutating_requests_carry_an_idempotency_key() {
    let answer = |body: &str| Line::Answer(200, "", body.to_owned());
    let stale = r#"{"stale_leases": []}"#;
    let lines = vec![
        answer(r#"{"purged_count": "1"}"#),
        answer(r#"{"replayed_count": "2"}"#),
        answer(r#"{"redriven_count": "3", "skipped_count": "4"}"#),
        answer("{}"),
        answer("{}"),
        answer(r#"{"messages": []}"#),
        answer(stale),
        answer(stale),
        answer(stale),
    ];
    let server = Scripted::start(lines).await;
    let client = &server.client;
    let (lease, which) = (Vec::new(), millpond_client::Selection::default());
    client.purge_queue("q", millpond_client::PurgeTarget::All).await.expect("purged");
    client.replay("q", &which).await.expect("replayed");
    client.redrive("q", Some("home"), &which).await.expect("redriven");
    client.delete_message("q", "msg_1").await.expect("deleted");
    client.delete_queue("q", &millpond_client::DeleteQueue::default()).await.expect("deleted");
    client.lease("q", &LeaseOptions::default()).await.expect("leased");
    client.ack("q", &lease).await.expect("acked");
    client.nack("q", &lease, None).await.expect("nacked");
    client.extend("q", &lease, None).await.expect("extended");
    let keyed: Vec<bool> =
        server.requests().await.iter().map(|request| header(request, "idempotency-key").is_some()).collect();
    assert_eq!(keyed, [true, true, true, true, true, false, false, false, false]);
}

#[tokio::test]
async fn the_last_error_is_returned_after_three_attempts() {
    let lines = vec![problem(503, "storage_unavailable", true); 3];
    let server = Scripted::start(lines).await;
    let error = send(&server.client).await.expect_err("refused");
    assert_eq!(error.code(), Some(&ErrorCode::StorageUnavailable));
    assert_eq!(error.to_string(), "as told (storage_unavailable)");
    assert_eq!(server.requests().await.len(), 3);
}

#[tokio::test]
async fn a_permanent_error_is_not_retried() {
    for (status, code) in [(404, "queue_not_found"), (429, "queue_limit"), (500, "internal")] {
        let server = Scripted::start(vec![problem(status, code, false)]).await;
        let error = send(&server.client).await.expect_err("refused");
        assert_eq!(error.code().map(ErrorCode::as_str), Some(code));
        assert_eq!(server.requests().await.len(), 1);
    }
}

#[tokio::test]
async fn a_busy_proxy_is_retried_and_its_error_pages_are_reported() {
    let busy = Line::Answer(502, "retry-after: 0\r\n", "<h1>Bad gateway</h1>".to_owned());
    let server = Scripted::start(vec![busy.clone(), sent()]).await;
    assert!(send(&server.client).await.is_ok());
    assert_eq!(server.requests().await.len(), 2);

    let wrong = Line::Answer(404, "", "<h1>Not found</h1>".to_owned());
    let server = Scripted::start(vec![wrong]).await;
    let error = send(&server.client).await.expect_err("refused");
    assert!(matches!(&error, Error::Unexpected { status: 404, .. }), "{error:?}");
    assert!(error.to_string().contains("<h1>Not found</h1>"), "{error}");
    assert_eq!(server.requests().await.len(), 1);
}

fn page(status: u16, headers: &'static str) -> Line {
    Line::Answer(status, headers, "<html>".to_owned())
}

#[tokio::test]
async fn cloudflares_errors_are_retried_only_if_a_repeat_is_safe() {
    for status in 520..=530 {
        let server = Scripted::start(vec![page(status, ""), sent(), page(status, "")]).await;
        send(&server.client).await.expect("it is sent");
        let error = server.client.jobs().fail("q", &[JobTarget::new("a")]).await.expect_err("not retried");
        assert!(matches!(error, Error::Unexpected { .. }) && error.may_have_happened(), "{error:?}");
    }
}

#[tokio::test]
async fn any_request_is_retried_after_a_proxys_rate_limit() {
    let gateway = Line::Answer(429, "", r#"{"status": 429, "code": "TooManyRequests"}"#.to_owned());
    let done = Line::Answer(200, "", r#"{"ids": ["a"]}"#.to_owned());
    let lines = vec![page(429, "retry-after: 0\r\n"), gateway, done, page(429, "retry-after: 3600\r\n")];
    let server = Scripted::start(lines).await;
    let (jobs, unfenced) = (server.client.jobs(), [JobTarget::new("a")]);
    assert_eq!(jobs.fail("q", &unfenced).await.expect("it is retried"), ["a"]);
    let error = jobs.fail("q", &unfenced).await.expect_err("the delay is too long");
    assert_eq!((error.retry_after(), error.may_have_happened()), (Some(Duration::from_secs(3_600)), false));
}

#[tokio::test]
async fn a_split_send_that_is_rate_limited_has_still_had_an_effect() {
    let first =
        Line::Answer(200, "", r#"{"results": [{"queue": "q", "id": "a", "created": true}]}"#.to_owned());
    let server = Scripted::start(vec![page(413, ""), first, page(429, "retry-after: 3600\r\n")]).await;
    let jobs = [NewJob::default(), NewJob::default()];
    let error = server.client.jobs().send("q", &jobs).await.expect_err("the second half is refused");
    assert!(error.may_have_happened() && error.to_string().contains("before index 1"), "{error}");
}

#[tokio::test]
async fn a_redirect_names_its_target_and_has_had_no_effect() {
    let server = Scripted::start(vec![page(308, "location: /moved/v1\r\n")]).await;
    let error = send(&server.client).await.expect_err("not followed");
    assert!(error.to_string().ends_with(r#"308 Permanent Redirect to "/moved/v1""#), "{error}");
    assert!(!error.may_have_happened() && !error.is_retryable());
}

#[tokio::test]
async fn requests_name_the_client_and_its_version() {
    let server = Scripted::start(vec![sent()]).await;
    send(&server.client).await.expect("it is sent");
    let expected = concat!("millpond-rust/", env!("CARGO_PKG_VERSION"));
    assert_eq!(header(&server.requests().await[0], "user-agent"), Some(expected));
}

#[tokio::test]
async fn a_malformed_response_is_an_error() {
    let server = Scripted::start(vec![Line::Answer(200, "", "<html>".to_owned())]).await;
    let error = send(&server.client).await.expect_err("not understood");
    assert!(matches!(&error, Error::Unexpected { status: 200, .. }), "{error:?}");
    assert!(error.may_have_happened());
}

#[tokio::test]
async fn an_unreachable_server_is_distinguished_from_an_unresponsive_one() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("it listens");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    drop(listener);
    let client = Client::builder(&url).retry(RetryPolicy::never()).build().expect("a client");
    let error = client.create_queue(&NewQueue::named("q")).await.expect_err("unreachable");
    assert!(matches!(&error, Error::Unreachable { .. }), "{error:?}");
    assert!(error.to_string().starts_with(&format!("cannot reach {url}: ")), "{error}");
    assert!(!error.may_have_happened());

    let server = Scripted::start(vec![Line::HangUp]).await;
    let client = Client::builder(server.client.url()).retry(RetryPolicy::never()).build().expect("a client");
    let error = send(&client).await.expect_err("unanswered");
    assert!(matches!(&error, Error::Unanswered { .. }) && error.may_have_happened(), "{error:?}");
}
