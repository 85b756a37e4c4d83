//! The long poll for events, and the place in line. The clock stands still, so only an event can end a wait.

use millpond_test_wait::{DEADLINE, eventually_async};
use serde_json::{Value, json};

use super::steps::{fenced, pick};
use super::streams::Viewer;
use super::{Jobs, field, millis};

/// Returns the events with which a change ends a viewer's wait.
async fn woken_by<T>(jobs: &Jobs, viewer: &mut Viewer, change: impl Future<Output = T>) -> Value {
    let later = async {
        jobs.status().await;
        change.await
    };
    tokio::join!(biased; viewer.poll(jobs, "20s"), later).0["events"].clone()
}

async fn position(jobs: &Jobs, id: &Value) -> Value {
    Viewer::of(id).poll(jobs, "0s").await["events"][1].clone()
}

#[tokio::test]
async fn each_change_wakes_a_viewer_and_only_the_latest_snapshot_is_sent() {
    let jobs = Jobs::with(json!({ "retry_delay": "60s" })).await;
    let id = jobs.send(json!({})).await;
    let mut viewer = Viewer::of(&id);
    assert_eq!(field(&viewer.poll(&jobs, "20s").await["events"], "type"), json!(["state", "position"]));
    assert_eq!(field(&woken_by(&jobs, &mut viewer, jobs.fetch()).await, "state"), json!(["active"]));
    let job = jobs.get(&id).await;
    let emit = jobs.emit(&job, 1, json!([{ "data": "a" }]));
    assert_eq!(field(&woken_by(&jobs, &mut viewer, emit).await, "data"), json!(["a"]));
    let report = |progress: u32| jobs.call("report", fenced(&job, json!({ "progress": progress })));
    assert_eq!(field(&woken_by(&jobs, &mut viewer, report(1)).await, "progress"), json!([1]));
    for progress in [2, 1] {
        report(progress).await.ok();
    }
    assert_eq!(viewer.poll(&jobs, "0s").await, json!(null));
    let retry = woken_by(&jobs, &mut viewer, jobs.settle("fail", &id)).await;
    assert_eq!(
        pick(&retry[0], "state attempt start_at"),
        json!(["retry", 2, jobs.get(&id).await["start_at"]])
    );
    assert_eq!(woken_by(&jobs, &mut viewer, jobs.pass(20)).await, json!(null));
    assert_eq!(woken_by(&jobs, &mut viewer, async { jobs.server.shutdown.drain() }).await, json!(null));
}

#[tokio::test]
async fn a_viewer_that_leaves_holds_no_room_in_the_mailbox_and_does_not_block_a_stop() {
    let jobs = Jobs::with(json!({})).await;
    let mut viewer = Viewer::of(&jobs.send(json!({})).await);
    viewer.poll(&jobs, "0s").await;
    tokio::select! {
        biased;
        news = viewer.poll(&jobs, "20s") => panic!("the poll has returned {news}"),
        _ = jobs.status() => {}
    }
    let engine = &jobs.server.engine;
    eventually_async("the mailbox is empty", async || engine.metrics().commands_waiting == 0).await;
    tokio::time::timeout(DEADLINE, engine.shut_down()).await.expect("the engine stops");
}

#[tokio::test]
async fn an_error_concerns_one_job_and_a_cursor_reaches_no_other() {
    let jobs = Jobs::with(json!({})).await;
    let [secret, job] = [jobs.started_job().await, jobs.started_job().await];
    jobs.emit(&secret, 1, json!([{ "data": "same" }, { "data": "secret" }])).await;
    jobs.emit(&job, 1, json!([{ "data": "same" }, { "data": "own" }])).await;
    let foreign = Viewer::of(&secret["id"]).poll(&jobs, "0s").await["events"][1]["id"].take();
    let cases =
        [("none", json!(null)), ("q", json!("x")), ("q", foreign), ("q", json!("0-ffffffff-ffffffff-0-0-0"))];
    let request = cases.map(|(queue, after)| json!({ "queue": queue, "id": job["id"], "after": after }));
    let news = jobs.follow(json!(request), "20s").await;
    assert_eq!(field(&field(&news, "error"), "code"), json!(["job_not_found", "invalid_field", null, null]));
    for index in [2, 3] {
        assert_eq!(news[index]["events"][1]["all"], true);
        assert_eq!(field(&news[index]["events"], "data"), json!([null, null, "same", "own"]));
    }
}

#[tokio::test]
async fn a_viewer_follows_a_supersession_and_a_debounce() {
    let jobs = Jobs::with(json!({})).await;
    let mut debounced = json!({ "singleton_key": "k", "debounce_delay": "0s" });
    let mut viewer = Viewer::of(&jobs.send(debounced.clone()).await);
    let first = jobs.next_job().await;
    jobs.emit(&first, 1, json!([{ "data": "old" }])).await;
    assert_eq!(viewer.text(&jobs).await, json!(["old"]));
    jobs.send(debounced.clone()).await;
    debounced["id"] = json!("00000000-0000-4000-8000-000000000001");
    assert_eq!(jobs.try_send(debounced.clone()).await["reason"], "debounced");
    jobs.end_run("fail", &first, json!({})).await;
    jobs.emit(&jobs.next_job().await, 1, json!([{ "data": "new" }])).await;
    for mut viewer in [viewer, Viewer::of(&debounced["id"])] {
        assert_eq!(viewer.text(&jobs).await, json!(["new"]));
    }
}

#[tokio::test]
async fn an_error_that_names_another_job_does_not_lead_to_it() {
    let jobs = Jobs::with(json!({})).await;
    let [other, job] = [jobs.started_job().await, jobs.started_job().await];
    let output = json!({ "reason": "policy", "existing_id": other["id"] });
    jobs.end_run("fail", &job, json!({ "output": output })).await;
    assert!(jobs.settle("cancel", &job["id"]).await);
    assert_eq!(Viewer::of(&job["id"]).poll(&jobs, "0s").await["events"][0]["state"], "cancelled");
}

#[tokio::test]
async fn a_deleted_successor_is_missing_even_if_its_id_is_reused() {
    let jobs = Jobs::with(json!({})).await;
    let debounced = json!({ "singleton_key": "k", "debounce_delay": "0s" });
    let mut viewer = Viewer::of(&jobs.send(debounced.clone()).await);
    let first = jobs.next_job().await;
    let successor = jobs.send(debounced).await;
    jobs.end_run("fail", &first, json!({})).await;
    assert!(jobs.settle("delete", &successor).await);
    assert_eq!(viewer.poll(&jobs, "0s").await["error"]["code"], "job_not_found");
    jobs.send(json!({ "id": successor })).await;
    assert_eq!(viewer.poll(&jobs, "0s").await["error"]["code"], "job_not_found");
    for verb in ["resume", "cancel"] {
        assert!(jobs.settle(verb, &first["id"]).await);
    }
    assert_eq!(viewer.poll(&jobs, "0s").await["events"][0]["state"], "cancelled");
}

#[tokio::test]
async fn a_merged_send_leads_to_its_own_heir_and_to_no_job_that_reuses_an_id() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    jobs.create("dead", json!({})).await;
    let mut debounced = json!({ "singleton_key": "k", "debounce_delay": "0s", "dead_letter": "dead" });
    let id = jobs.send(debounced.clone()).await;
    debounced["id"] = json!("00000000-0000-4000-8000-000000000001");
    jobs.try_send(debounced.clone()).await;
    let is_found = async || Viewer::of(&debounced["id"]).poll(&jobs, "0s").await["error"].is_null();
    let redrive = async || {
        assert!(jobs.settle("fail", &id).await && jobs.settle("delete", &id).await);
        assert_eq!(jobs.call_on("dead", "redrive", json!({})).await.ok()["redriven_count"], 1);
    };
    redrive().await;
    assert!(is_found().await);
    assert!(jobs.settle("delete", &jobs.next_job().await["id"]).await);
    jobs.send(json!({ "id": id, "dead_letter": "dead" })).await;
    assert!(!is_found().await);
    redrive().await;
    assert!(!is_found().await);
}

#[tokio::test]
async fn a_viewer_follows_an_heir_that_is_superseded_and_deleted() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    jobs.create("dead", json!({})).await;
    let debounced = json!({ "singleton_key": "k", "debounce_delay": "0s", "dead_letter": "dead" });
    let id = jobs.send(debounced.clone()).await;
    assert!(jobs.settle("fail", &id).await);
    jobs.call_on("dead", "redrive", json!({})).await.ok();
    let heir = jobs.get(&id).await["redriven_as"]["id"].take();
    jobs.send(debounced).await;
    jobs.emit(&jobs.next_job().await, 1, json!([{ "data": "last" }])).await;
    for deleted in [&heir, &id] {
        assert!(jobs.settle("delete", deleted).await);
        assert_eq!(Viewer::of(&id).text(&jobs).await, json!(["last"]));
    }
}

#[tokio::test]
async fn a_viewer_follows_a_long_chain_whose_jobs_expire_or_are_deleted() {
    let jobs = Jobs::with(json!({ "delete_after": "60s" })).await;
    let debounced = json!({ "singleton_key": "k", "debounce_delay": "0s" });
    let mut ids = vec![jobs.send(debounced.clone()).await];
    for _ in 0..105 {
        jobs.end_run("fail", &jobs.next_job().await, json!({})).await;
        ids.push(jobs.send(debounced.clone()).await);
    }
    jobs.emit(&jobs.next_job().await, 1, json!([{ "data": "last" }])).await;
    assert!(jobs.settle("delete", &ids[1]).await);
    for (id, seconds) in ids.iter().zip([0, 0, 61]) {
        jobs.pass(seconds).await;
        let mut viewer = Viewer::of(id);
        assert_eq!(pick(&viewer.poll(&jobs, "20s").await, "events done error"), json!([[], null, null]));
        assert_eq!(viewer.text(&jobs).await, json!(["last"]));
    }
}

#[tokio::test]
async fn a_job_that_starts_over_keeps_its_progress_but_withdraws_it_from_viewers() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    let mut viewer = Viewer::of(&job["id"]);
    jobs.end_run("fail", &job, json!({ "report": { "progress": 90 } })).await;
    assert_eq!(viewer.poll(&jobs, "0s").await["events"][0]["progress"], 90);
    let job = jobs.next_job().await;
    jobs.call("report", fenced(&job, json!({ "logs": ["again"] }))).await.ok();
    assert_eq!(viewer.poll(&jobs, "0s").await["events"][1].get("progress"), Some(&json!(null)));
    assert_eq!(field(&Viewer::of(&job["id"]).poll(&jobs, "0s").await["events"], "type"), json!(["state"]));
    assert_eq!(jobs.get(&job["id"]).await["progress"], 90);

    jobs.store_step(&job, json!({ "name": "write", "order": 1 })).await;
    jobs.end_run("fail", &job, json!({ "report": { "progress": 90 } })).await;
    jobs.next_job().await;
    assert_eq!(viewer.poll(&jobs, "0s").await["events"][1]["progress"], 90);
}

#[tokio::test]
async fn a_long_line_is_not_counted_again_for_each_new_job() {
    let jobs = Jobs::with(json!({})).await;
    jobs.call("send", json!({ "jobs": vec![json!({}); 100] })).await.ok();
    position(&jobs, &jobs.send(json!({})).await).await;
    let id = jobs.send(json!({})).await;
    assert_eq!(pick(&position(&jobs, &id).await, "ahead estimated"), json!([101, true]));
    jobs.pass(1).await;
    assert_eq!(pick(&position(&jobs, &id).await, "ahead estimated"), json!([101, null]));
}

#[tokio::test]
async fn a_job_outlasts_its_delete_after_between_two_polls() {
    let jobs = Jobs::with(json!({ "delete_after": "0.001s" })).await;
    let job = jobs.started_job().await;
    let mut viewer = Viewer::of(&job["id"]);
    viewer.poll(&jobs, "0s").await;
    jobs.end_run("complete", &job, json!({})).await;
    jobs.pass(9).await;
    assert_eq!(viewer.poll(&jobs, "0s").await["done"], true);
}

#[tokio::test]
async fn a_stream_outlasts_its_delete_after_for_a_viewer_that_has_yet_to_connect() {
    let jobs = Jobs::with(json!({ "delete_after": "0.001s" })).await;
    let job = jobs.started_job().await;
    jobs.end_run("complete", &job, json!({ "report": { "number": 1, "chunks": [{ "data": "a" }] } })).await;
    jobs.pass(9).await;
    assert_eq!(Viewer::of(&job["id"]).poll(&jobs, "0s").await["events"][0]["data"], "a");
}

#[tokio::test]
async fn the_place_in_line_is_the_order_of_a_fetch() {
    for fair in [false, true] {
        let jobs = Jobs::with(json!({ "fair": fair })).await;
        let mut ids = Vec::new();
        for (group, priority) in [("b", 0), ("b", 0), ("b", 0), ("a", 0), ("a", 0), ("b", 1)] {
            ids.push(
                jobs.send(json!({ "data": ids.len(), "group": { "id": group }, "priority": priority })).await,
            );
        }
        let mut line = [None; 6];
        for (index, id) in ids.iter().enumerate() {
            let position = position(&jobs, id).await;
            assert_eq!(position["estimated"] == true, fair);
            line[position["ahead"].as_u64().expect("a count") as usize] = Some(index);
        }
        assert_eq!(jobs.fetch().await, json!(line));
    }
}

#[tokio::test]
async fn the_place_is_bounded_and_has_a_start_time_while_the_queue_moves() {
    let jobs = Jobs::with(json!({})).await;
    jobs.call("send", json!({ "jobs": vec![json!({}); 1_000] })).await.ok();
    let id = jobs.send(json!({})).await;
    let mut viewer = Viewer::of(&id);
    viewer.poll(&jobs, "0s").await;
    assert_eq!(pick(&viewer.events[1], "ahead capped start_time"), json!([1_000, true, null]));
    jobs.fetch().await;
    let moved = woken_by(&jobs, &mut viewer, jobs.pass(1)).await[0].clone();
    assert_eq!(pick(&moved, "ahead capped"), json!([900, null]));
    assert_eq!(millis(&moved["start_time"]) - millis(&jobs.get(&id).await["create_time"]), 10_010);
    jobs.server.post("/v1/queues/q:pause", json!({})).await.ok();
    jobs.pass(1).await;
    assert_eq!(pick(&position(&jobs, &id).await, "ahead start_time"), json!([900, null]));
}

#[tokio::test]
async fn a_job_has_no_start_time_while_its_group_is_held_or_its_breaker_is_open() {
    let jobs = Jobs::with(json!({ "circuit_breaker": { "failures": 2 } })).await;
    jobs.call("send", json!({ "jobs": [{}, {}] })).await.ok();
    let ids = [jobs.send(json!({ "group": { "id": "a" } })).await, jobs.send(json!({})).await];
    let has_start_times = async || {
        let positions = [position(&jobs, &ids[0]).await, position(&jobs, &ids[1]).await];
        positions.map(|position| position["start_time"].is_string())
    };
    assert_eq!(has_start_times().await, [false, false]);
    let started = [jobs.next_job().await, jobs.next_job().await];
    jobs.pass(1).await;
    assert_eq!(has_start_times().await, [true, true]);
    jobs.call("hold", json!({ "group_id": "a", "delay": "1h" })).await.ok();
    assert_eq!(has_start_times().await, [false, true]);
    for job in &started {
        jobs.end_run("fail", job, json!({ "output": { "message": "connection refused" } })).await;
    }
    assert_eq!(has_start_times().await, [false, false]);
}
