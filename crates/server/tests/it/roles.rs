//! A key calls only the operations of its role, and one that is limited to some queues neither reads nor changes another.
//!
//! The operations and their fields come from the OpenAPI document. A new operation fails until it is in `table`, and a
//! new field that names a queue until the server checks it.

mod limits;
mod links;
mod requests;
mod scene;
mod stored;
mod table;
mod workflows;

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::access::ADMIN;
use crate::harness::strings;
use requests::{Operation, operations};
use scene::{ID, SECOND_ID, Scene, assert_denied, assert_filtered, text};
use table::{ELSEWHERE, ON_QUEUES};

const KINDS: [&str; 6] = ["sender", "signal", "cancel", "worker", "viewer", "operator"];

fn key_request(kind: &str, is_limited: bool) -> Value {
    let mut request = match kind {
        "signal" | "cancel" => json!({ "role": "sender", "allow": [kind] }),
        role => json!({ "role": role }),
    };
    request["parent"] = json!("*");
    if is_limited {
        request["queues"] = json!(["own*"]);
        request["limits"] = json!(["own*"]);
    }
    request
}

fn permitted(kind: &str, is_limited: bool) -> BTreeSet<String> {
    let rows = ON_QUEUES.iter().chain(ELSEWHERE.iter().filter(|_| !is_limited));
    let own = rows.filter(|(kinds, _)| kinds.split(' ').any(|own| own == kind));
    own.flat_map(|(_, ids)| ids.split_whitespace()).map(str::to_owned).collect()
}

/// Returns a fault unless the operation accepts or refuses the key as expected.
async fn check_call(scene: &Scene, key: &str, operation: &Operation, is_permitted: bool) -> Option<String> {
    let (line, body) = operation.request(None);
    let reply = scene.0.call(key, &line, body).await;
    let expected: &[u16] = if is_permitted { &[200, 404, 409] } else { &[403] };
    (!expected.contains(&reply.status.as_u16())).then(|| format!("{line}: {}", text(&reply)))
}

/// Returns the ways in which an operation lets a limited key reach another queue.
async fn check_queues(scene: &Scene, key: &str, operation: &Operation) -> Vec<String> {
    let mut faults = Vec::new();
    let (line, body) = operation.request(None);
    let response = text(&scene.0.call(key, &line, body).await);
    if response.contains("alien") {
        faults.push(format!("{line}: {response}"));
    }
    for field in operation.queue_fields() {
        for queue in ["alien", "missing"] {
            let (line, body) = operation.request(Some((&field, queue)));
            let reply = scene.0.call(key, &line, body).await;
            // These report an error for each item.
            let status = if ["jobs.combine", "jobs.follow"].contains(&operation.id) { 200 } else { 403 };
            let refusal = if field.names_limit() {
                format!("whose limits include {queue}")
            } else {
                format!("{queue}; this one is limited to own*")
            };
            if reply.status != status || !text(&reply).contains(&refusal) {
                faults.push(format!("{line} with {queue} in {field:?}: {}", text(&reply)));
            }
        }
    }
    faults
}

async fn alien_state(scene: &Scene) -> [Value; 3] {
    [
        scene.post("jobQueues/alien:find", json!({})).await,
        scene.post("queues/alien-plain:peek", json!({})).await,
        scene.get_as(ADMIN, "jobSchedules?queue=alien").await.ok(),
    ]
}

#[tokio::test]
async fn every_operation_and_every_field_that_names_a_queue_obeys_every_role() {
    let operations = operations();
    let listed: BTreeSet<_> =
        ON_QUEUES.iter().chain(ELSEWHERE).flat_map(|(_, ids)| ids.split_whitespace()).collect();
    let served = operations.iter().map(|operation| operation.id).collect();
    assert_eq!(&listed ^ &served, BTreeSet::new(), "classify these in roles/table.rs");
    assert!(operations.iter().flat_map(Operation::queue_fields).count() > 150);

    let scene = Scene::start().await;
    scene.fill("own", ID).await;
    scene.fill("alien", SECOND_ID).await;
    scene.post("jobQueues?queue_id=own-ordered", json!({ "policy": "key_strict_fifo" })).await;
    let before = alien_state(&scene).await;
    let mut faults = Vec::new();
    for (is_limited, kind) in
        [true, false].into_iter().flat_map(|is_limited| KINDS.map(|kind| (is_limited, kind)))
    {
        let key = scene.0.key(key_request(kind, is_limited)).await;
        let permitted = permitted(kind, is_limited);
        let shown = strings(&scene.get_as(&key, "credential").await.ok()["operations"]);
        assert_eq!(BTreeSet::from_iter(shown), permitted, "{kind}");
        for operation in &operations {
            let is_permitted = permitted.contains(operation.id);
            let mut found = Vec::from_iter(check_call(&scene, &key, operation, is_permitted).await);
            if is_limited && is_permitted {
                found.extend(check_queues(&scene, &key, operation).await);
            }
            faults.extend(found.iter().map(|fault| format!("{kind}: {fault}")));
        }
        if is_limited {
            assert_eq!(alien_state(&scene).await, before, "{kind}");
        }
        assert_eq!(scene.0.bare(&key, "POST /api/v3/topic/own").await.status, 403);
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[tokio::test]
async fn lists_and_totals_cover_exactly_the_queues_of_a_key() {
    let scene = Scene::start().await;
    scene.fill("own", SECOND_ID).await;
    scene.fill("alien", ID).await;
    let key = scene.limited("viewer").await;
    for list in ["jobQueues", "queues", "jobSchedules", "workers", "overview", "jobBatches", "jobFlows"] {
        let reply = scene.get_as(&key, &format!("{list}?page_size=1")).await;
        assert_filtered(&reply);
        assert!(text(&reply).contains("own"), "{list}: {}", text(&reply));
    }
    let found = scene.post_as(&key, "jobs:find", json!({ "include_counts": true })).await.ok();
    assert_eq!(found, scene.post("jobQueues/own:find", json!({ "include_counts": true })).await);
    let totals = scene.get_as(ADMIN, "overview?search=own").await.ok()["totals"].take();
    assert_eq!(scene.get_as(&key, "overview").await.ok().get("totals"), Some(&totals));

    let metrics = text(&scene.0.bare(&key, "GET /metrics").await);
    let series: Vec<_> = metrics.lines().filter(|line| line.contains("{environment=")).collect();
    assert!(!series.is_empty() && series.iter().all(|line| line.contains("queue=\"own")), "{metrics}");
}

#[tokio::test]
async fn a_sender_creates_queues_but_neither_changes_nor_works_them() {
    let scene = Scene::start().await;
    let key = scene.limited("sender").await;
    let declare = |mode, limit| json!({ "mode": mode, "queues": [{ "queue": "own-new", "options": { "retry_limit": limit } }] });
    scene.post_as(&key, "jobs:declare", declare("ensure", 7)).await.ok();
    scene.post_as(&key, "jobs:declare", declare("ensure", 8)).await.ok();
    for mode in ["apply", "renew"] {
        assert_denied(&scene.post_as(&key, "jobs:declare", declare(mode, 9)).await);
    }
    assert_eq!(scene.get_as(&key, "jobQueues/own-new").await.ok()["spec"]["retry_limit"], 7);

    let send = |job| json!({ "queue": "own", "verb": "send", "body": { "jobs": [job] } });
    let fetch = json!({ "queue": "own", "verb": "fetch", "body": {} });
    let calls = json!({ "calls": [fetch, send(json!({ "on_complete": "alien" })), send(json!({}))] });
    let combined = scene.post_as(&key, "jobs:combine", calls).await.ok();
    assert_eq!([0, 1, 2].map(|index| combined["results"][index]["status"].clone()), [403, 403, 200]);
}

#[tokio::test]
async fn a_sender_finds_jobs_only_by_id_and_in_its_queues() {
    let scene = Scene::start().await;
    let key = scene.limited("sender").await;
    for queue in ["own", "alien"] {
        scene.post(&format!("jobQueues/{queue}:send"), json!({ "jobs": [{ "id": ID }, {}] })).await;
    }
    let found = scene.post_as(&key, "jobs:find", json!({ "ids": [ID] })).await.ok();
    assert_eq!(found["jobs"].as_array().map(Vec::len), Some(1));
    assert_eq!(found["jobs"][0]["queue"], "own");
    for search in [json!({}), json!({ "batch_id": ID }), json!({ "ids": [ID], "include_counts": true })] {
        assert_denied(&scene.post_as(&key, "jobs:find", search).await);
    }
}

#[tokio::test]
async fn a_sender_does_not_learn_the_keys_of_other_jobs() {
    let scene = Scene::start().await;
    let key = scene.limited("sender").await;
    scene.post("jobQueues?queue_id=own-fifo", json!({ "policy": "key_strict_fifo" })).await;
    let jobs = [ID, SECOND_ID].map(|id| json!({ "id": id, "singleton_key": "alien" }));
    scene.post("jobQueues/own-fifo:send", json!({ "jobs": jobs })).await;
    for (verb, body) in [("fetch", json!({})), ("fail", json!({ "jobs": [{ "id": ID }], "terminal": true }))]
    {
        scene.post(&format!("jobQueues/own-fifo:{verb}"), body).await;
        scene.post("jobQueues/own-fifo:fetch", json!({})).await;
        assert_filtered(&scene.get_as(&key, "jobQueues/own-fifo").await);
    }
    assert!(text(&scene.get_as(ADMIN, "jobQueues/own-fifo").await).contains("alien"));
}
