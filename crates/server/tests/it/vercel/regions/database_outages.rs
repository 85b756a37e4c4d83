//! Sends that their region fails to commit while it can still be reached.

use millpond_test_wait::eventually_async;

use super::{Options, Pair, Proxy, TOPIC};
use crate::access::ADMIN;
use crate::gate::Outage;
use crate::harness::HOME;
use crate::vercel::{batches, error, sent};

/// Keeps `iad1` from noticing the outage, after which it would no longer wait for a response from `fra1`.
fn unnoticed() -> Options {
    Options { proxy: Proxy::SeemsReady, ..Options::default() }
}

/// Starts an outage at each commit of a send in turn, once before that commit is stored and once after.
async fn assert_stored_once_through_outages(path: &str, body: &[u8], payloads: &[&[u8]]) {
    for is_stored in [false, true] {
        for commits in 0.. {
            let pair = Pair::start(Options { knows_neighbour: true, ..Options::default() }).await;
            assert_eq!(pair.receive(&[]).await, []);
            let outage = Outage::After { commits, is_stored };
            pair.home_disk.set_outage(HOME, Some(outage));
            let reply = pair.post_home(ADMIN, path, body.to_vec()).await;
            let has_started = pair.home_disk.is_down(HOME);
            pair.home_disk.set_outage(HOME, None);
            let text = reply.json().to_string();
            assert!(reply.status.is_success() && !text.contains("failed"), "{path}, {outage:?}: {text}");
            eventually_async("nothing is held", async || {
                pair.pass(1);
                pair.listed().await["deferred_count"] == 0
            })
            .await;
            assert!(pair.payloads().await == payloads, "{path}, {outage:?}");
            assert!(commits > 0 || text.contains("deferred"), "{path}, {outage:?}: {text}");
            if !has_started {
                break;
            }
        }
    }
}

#[tokio::test]
async fn a_send_that_its_own_region_fails_to_commit_is_deferred_and_stored_once() {
    assert_stored_once_through_outages("/api/v3/topic/orders", b"small", &[b"small"]).await;
}

#[tokio::test]
async fn a_large_send_that_its_own_region_fails_to_commit_is_deferred_and_stored_once() {
    let large = vec![b'z'; 300_000];
    assert_stored_once_through_outages(TOPIC, &large, &[&large]).await;
}

#[tokio::test]
async fn a_batch_that_its_own_region_fails_to_commit_is_deferred_and_stored_once() {
    let (small, large) = (b"small", vec![b'z'; 300_000]);
    let batch = batches::body(&[(&[], small), (&[], &large)]);
    assert_stored_once_through_outages("/r/dev1/api/v3/topic/orders/batch", &batch, &[small, &large]).await;
}

#[tokio::test]
async fn a_send_that_no_neighbour_defers_fails_with_the_cause() {
    let refused = "cannot defer the send";
    for (never_defers, proxy, cause) in
        [(false, Proxy::Up, refused), (false, Proxy::Down, refused), (true, Proxy::Up, "unknown")]
    {
        let pair = Pair::start(Options { knows_neighbour: true, never_defers, ..Options::default() }).await;
        let [_, key] = pair.key(HOME, "events:publish", never_defers).await;
        sent(&pair.post_home(&key, TOPIC, b"1".to_vec()).await);
        pair.set(proxy);
        pair.home_disk.set_outage(HOME, Some(Outage::After { commits: 0, is_stored: false }));
        let (status, text) = error(&pair.passing_time(pair.post_home(&key, TOPIC, b"2".to_vec())).await);
        assert!(status == 500 && text.contains(cause), "{text}");
        assert_eq!(pair.listed().await["deferred_count"], 0);
    }
}

#[tokio::test]
async fn a_send_that_cannot_be_deferred_waits_for_a_short_outage_and_is_no_duplicate() {
    for is_direct in [false, true] {
        let pair = Pair::start(Options { knows_neighbour: true, ..unnoticed() }).await;
        let [_, key] = pair.key(HOME, "events:publish", false).await;
        assert_eq!(pair.receive(&[]).await, []);
        pair.home_disk.set_outage(HOME, Some(Outage::Brief));
        let send = async {
            if is_direct {
                pair.post_home(&key, TOPIC, b"1".to_vec()).await
            } else {
                pair.post(&key, TOPIC, &[], "1").await
            }
        };
        let id = sent(&send.await);
        let found = pair.receive(&[]).await;
        assert_eq!(found.iter().map(|message| &message.id).collect::<Vec<_>>(), [&id]);
    }
}

#[tokio::test]
async fn a_partly_stored_batch_that_cannot_be_deferred_keeps_its_results() {
    let pair = Pair::start(unnoticed()).await;
    let [_, key] = pair.key(HOME, "events:publish", false).await;
    sent(&pair.post(&key, TOPIC, &[], "0").await);
    pair.home_disk.set_outage(HOME, Some(Outage::After { commits: 1, is_stored: false }));
    let (path, body) = (format!("{TOPIC}/batch"), batches::body(&[(&[], b"1"), (&[], b"2")]));
    let results = pair.passing_time(pair.post(&key, &path, &[batches::CONTENT_TYPE], body)).await.ok();
    assert_eq!([0, 1].map(|at| results["results"][at]["status"].clone()), ["sent", "failed"]);
}

#[tokio::test]
async fn a_partly_held_batch_reports_the_parts_that_its_region_stored() {
    let pair = Pair::start(Options { deferred_bytes: Some(1_500), ..unnoticed() }).await;
    sent(&pair.post(ADMIN, TOPIC, &[], "0").await);
    pair.home_disk.set_outage(HOME, Some(Outage::After { commits: 1, is_stored: false }));
    let (path, body) = (format!("{TOPIC}/batch"), batches::body(&[(&[], b"1"), (&[], &[b'2'; 2_000])]));
    let results = pair.passing_time(pair.post(ADMIN, &path, &[batches::CONTENT_TYPE], body)).await.ok();
    assert_eq!([0, 1].map(|at| results["results"][at]["status"].clone()), ["sent", "failed"]);
}

#[tokio::test]
async fn a_batch_reports_both_its_stored_and_its_held_parts() {
    let pair = Pair::start(Options { deferred_bytes: Some(1_500), ..unnoticed() }).await;
    sent(&pair.post(ADMIN, TOPIC, &[], "0").await);
    pair.home_disk.set_outage(HOME, Some(Outage::After { commits: 1, is_stored: false }));
    // A chunked part is stored after the parts before it.
    let body = batches::body(&[(&[], b"1"), (&[], b"2"), (&[], &vec![b'3'; 300_000])]);
    let (path, headers) = (format!("{TOPIC}/batch"), [batches::CONTENT_TYPE, ("accept-encoding", "gzip")]);
    let reply = pair.passing_time(pair.post(ADMIN, &path, &headers, body)).await;
    assert_eq!(reply.header("content-encoding"), "");
    let results = reply.ok();
    assert_eq!([0, 1, 2].map(|at| results["results"][at]["status"].clone()), ["sent", "deferred", "failed"]);
}

#[tokio::test]
async fn a_send_that_a_stopping_neighbour_cannot_hold_waits_for_a_short_outage() {
    let pair = Pair::start(unnoticed()).await;
    sent(&pair.post(ADMIN, TOPIC, &[], "0").await);
    pair.iad1.engine.shut_down().await;
    pair.home_disk.set_outage(HOME, Some(Outage::Brief));
    sent(&pair.post(ADMIN, TOPIC, &[], "1").await);
}

#[tokio::test]
async fn a_send_whose_response_is_cut_off_is_deferred_and_stored_once() {
    let pair = Pair::with(Proxy::CutsOff).await;
    assert_eq!(pair.post(ADMIN, TOPIC, &[], "1").await.json()["deferred"], true);
    pair.set(Proxy::Up);
    eventually_async("nothing is held", async || {
        pair.pass(1);
        pair.listed().await["deferred_count"] == 0
    })
    .await;
    assert_eq!(pair.payloads().await, [b"1"]);
}

#[tokio::test]
async fn a_part_that_may_be_stored_is_not_reported_as_refused() {
    for has_outage in [false, true] {
        let pair = Pair::start(Options { deferred_bytes: Some(1_500), ..unnoticed() }).await;
        sent(&pair.post(ADMIN, TOPIC, &[], "0").await);
        pair.set(Proxy::CutsOff);
        pair.home_disk.set_outage(HOME, has_outage.then_some(Outage::After { commits: 1, is_stored: false }));
        let body = batches::body(&[(&[], &[b'1'; 2_000]), (&[], b"2")]);
        let path = format!("{TOPIC}/batch");
        let reply = pair.passing_time(pair.post(ADMIN, &path, &[batches::CONTENT_TYPE], body)).await.ok();
        let (stored, held) = (&reply["results"][0], &reply["results"][1]);
        assert!(stored["statusCode"] == 500 && held["status"] == "deferred", "{reply}");
        assert!(stored["error"].to_string().contains("may have been stored"), "{reply}");
    }
}

#[tokio::test]
async fn a_send_that_may_be_stored_is_not_reported_as_refused() {
    let pair = Pair::start(Options { deferred_bytes: Some(1_500), ..unnoticed() }).await;
    pair.set(Proxy::CutsOff);
    let (status, text) = error(&pair.post(ADMIN, TOPIC, &[], vec![b'1'; 2_000]).await);
    assert!(status == 500 && text.contains("may have been stored"), "{text}");
    assert!(text.contains("--max-deferred-bytes"), "{text}");
    pair.set(Proxy::Up);
    assert_eq!(pair.payloads().await.len(), 1);
}
