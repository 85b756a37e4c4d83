//! `:why` of queues, groups and messages, and the overview.

use millpond_rules::Command;
use millpond_rules::queue::CreateQueue;
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::topic::Start;
use millpond_test_wait::eventually_async;
use serde_json::{Value, json};

use super::{G, Q, Scene, each};
use crate::harness::{HOME, refused};

async fn reason(scene: &Scene, reader: &str, id: &str) -> (Value, String) {
    let why = scene.read(&format!("{reader}/messages/{id}:why")).await;
    (why["reason"].clone(), why["sentence"].as_str().expect("a sentence").to_owned())
}

/// Waits for the expiry sweep, and returns the losses.
async fn losses(scene: &Scene, reader: &str) -> Value {
    eventually_async("a loss is reported", || async {
        Some(scene.read(&format!("{reader}:why")).await["losses"].clone())
            .filter(|losses| *losses != json!([]))
    })
    .await
}

#[tokio::test]
async fn an_empty_queue_reports_what_was_moved_dropped_or_purged_for_a_week() {
    let scene = Scene::new().await;
    scene.queue("dead", json!({})).await;
    scene.queue("q", json!({ "max_deliveries": 1, "at_limit": "drop" })).await;
    let ids = scene.send(&["1", "2", "3", "4"]).await;
    scene.fail(Q, "no route").await;
    let change = json!({ "spec": { "dead_letter_queue": "dead" } }).to_string();
    scene.call(axum::http::Method::PATCH, Q, &[("content-type", "application/json")], change).await.ok();
    scene.fail(Q, "timeout").await;
    scene.post(&format!("{Q}:purge"), json!({})).await.ok();

    let why = scene.read(&format!("{Q}:why")).await;
    assert_eq!(why["why"]["reason"], "empty");
    assert_eq!(each(&why["losses"], "kind"), json!(["purged", "moved", "dropped"]));
    assert_eq!(
        (each(&why["losses"], "count"), &why["losses"][1]["queue"]),
        (json!([2, 1, 1]), &json!("dead"))
    );
    assert_eq!(
        (&why["last_failure"]["error"], &why["last_failure"]["in_a_row"]),
        (&json!("timeout"), &json!(2))
    );
    assert!(why["sentence"].as_str().expect("a sentence").contains("was moved to queue dead"), "{why}");

    let (dropped, sentence) = reason(&scene, Q, &ids[0]).await;
    assert!(dropped == "dropped" && sentence.ends_with("last error: no route"), "{sentence}");
    let (moved, sentence) = reason(&scene, Q, &ids[1]).await;
    assert!(moved == "moved" && sentence.contains("moved to queue dead"), "{sentence}");
    let (gone, sentence) = reason(&scene, Q, &ids[2]).await;
    assert!(gone == "gone" && sentence.contains("was purged"), "{sentence}");

    scene.pass(7 * 24 * 3600);
    let why = scene.read(&format!("{Q}:why")).await;
    assert_eq!((&why["notes"], why.get("last_failure")), (&json!([]), None));
}

#[tokio::test]
async fn expiry_counts_against_a_queue_and_only_the_groups_that_lagged() {
    let scene = Scene::new().await;
    scene.queue("q", json!({ "retention": "600s" })).await;
    scene.topic(&[("g", json!({})), ("prompt", json!({}))]).await;
    let (sent, published) = (scene.send(&["1"]).await, scene.publish("", &["1", "2", "3"]).await);
    scene.work(G, "ack", json!({})).await;
    for _ in &published {
        scene.work("/v1/topics/t/groups/prompt", "ack", json!({})).await;
    }
    assert_eq!(reason(&scene, G, &published[0]).await.0, "settled");
    assert_eq!(reason(&scene, G, &published[1]).await.0, "ready");
    scene.pass(601);

    assert_eq!(each(&losses(&scene, Q).await, "kind"), json!(["expired"]));
    assert_eq!(each(&losses(&scene, G).await, "count"), json!([2]));
    assert_eq!(scene.read("/v1/topics/t/groups/prompt:why").await["losses"], json!([]));
    assert_eq!(reason(&scene, Q, &sent[0]).await.0, "expired");
    assert_eq!(reason(&scene, G, &published[2]).await.0, "expired");
}

#[tokio::test]
async fn a_message_is_explained_in_each_state() {
    let scene = Scene::new().await;
    scene.queue("q", json!({ "max_deliveries": 2 })).await;
    let id = &scene.send(&["1"]).await[0];
    let (ready, sentence) = reason(&scene, Q, id).await;
    assert!(ready == "ready" && sentence.contains("no worker has ever polled"), "{sentence}");
    scene.work(Q, "nack", json!({ "delay": "10s", "error": "busy" })).await;
    assert_eq!(reason(&scene, Q, id).await.0, "retrying");
    scene.pass(10);
    scene.lease(json!({})).await;
    assert_eq!(reason(&scene, Q, id).await.0, "leased");
    scene.pass(31);
    scene.lease(json!({})).await;
    let (dead, sentence) = reason(&scene, Q, id).await;
    assert!(
        dead == "dead" && sentence.contains("after 2 attempts; last error: the lease expired"),
        "{sentence}"
    );
    assert_eq!(
        scene.get(&format!("{Q}/messages/nonsense:why")).await.refusal(),
        refused(404, "message_not_found")
    );
}

#[tokio::test]
async fn a_blocked_job_names_its_failed_parent() {
    let scene = Scene::new().await;
    scene.post("/v1/jobQueues?queue_id=j", json!({ "retry_limit": 0 })).await.ok();
    let jobs = json!([{ "ref": "a", "queue": "j" }, { "ref": "b", "queue": "j", "depends_on": ["a"] }]);
    let flow = scene.post("/v1/jobs:flow", json!({ "jobs": jobs })).await.ok();
    let parent = scene.fail_job(json!("no")).await;
    let why =
        scene.read(&format!("/v1/jobQueues/j/jobs/{}:why", flow["ids"]["b"].as_str().expect("an ID"))).await;
    assert_eq!(why["reason"], "blocked");
    assert_eq!(
        why["sentence"],
        format!("the job waits for its parent {parent} in queue j, which is in state failed")
    );
    let unknown = scene.read("/v1/jobQueues/j/jobs/00000000-0000-4000-8000-000000000000:why").await;
    assert_eq!(unknown["reason"], "gone");
}

#[tokio::test]
async fn the_overview_ranks_by_attention_and_filters() {
    let scene = Scene::new().await;
    scene.queue("a-idle", json!({})).await;
    scene.queue("paused", json!({})).await;
    scene.post("/v1/queues/paused:pause", json!({})).await.ok();
    scene.queue("q", json!({ "max_deliveries": 1 })).await;
    scene.send(&["1"]).await;
    scene.fail(Q, "no").await;
    scene.post("/v1/jobQueues?queue_id=j", json!({})).await.ok();
    scene.topic(&[("g", json!({}))]).await;
    scene.publish("", &["1", "2"]).await;

    let all = scene.read("/v1/overview").await;
    assert_eq!(each(&all["items"], "id"), json!(["g", "q", "paused", "a-idle", "j"]));
    assert_eq!(each(&all["items"], "attention"), json!([["stalled"], ["dead_letters"], ["paused"], [], []]));
    assert_eq!(
        (&all["items"][0]["path"], &all["items"][0]["trend"]),
        (&json!("topics/t/groups/g"), &json!([2]))
    );
    assert_eq!((&all["totals"]["attention_count"], &all["totals"]["ready_count"]), (&json!(3), &json!(2)));
    for (query, ids) in [
        ("kind=job_queue", json!(["j"])),
        ("search=IDL", json!(["a-idle"])),
        ("attention=true&offset=1&page_size=1", json!(["q"])),
    ] {
        assert_eq!(each(&scene.read(&format!("/v1/overview?{query}")).await["items"], "id"), ids, "{query}");
    }
    assert_eq!(scene.get("/v1/overview?kind=topic").await.json()["field"], "kind");
}

#[tokio::test]
async fn the_overview_stops_counting_groups_with_many_partitions_and_says_so() {
    let scene = Scene::new().await;
    scene.topic(&[]).await;
    let partitions = (0..350).map(|number| format!("topics/t/partitions/p{number}"));
    let create = |name: String| {
        let (name, start, spec, annotations) =
            (name.into(), Start::Earliest, QueueSpec::topic(), "{}".into());
        scene.engine.submit(
            HOME,
            Command::CreateQueue(CreateQueue { name, start, spec, annotations, validate_only: false }),
        )
    };
    let groups = (0..350).map(|number| format!("topics/t/groups/g{number:03}"));
    futures_util::future::try_join_all(partitions.chain(groups).map(create)).await.expect("they are created");

    let all = scene.read("/v1/overview").await;
    assert!(all["complete"] == false && (1..350).contains(&all["examined_count"].as_u64().expect("a count")));
    let last = scene.read("/v1/overview?search=g349").await;
    assert_eq!((&last["complete"], each(&last["items"], "id")), (&json!(true), json!(["g349"])));
}
