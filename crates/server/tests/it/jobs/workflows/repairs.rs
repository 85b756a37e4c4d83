//! Retries from a step, and with a new payload.

use axum::http::Method;
use serde_json::{Value, json};

use super::{checkout, final_failure, receipt, success};
use crate::harness::Reply;
use crate::jobs::calls::{children, with};
use crate::jobs::steps::{approval, fenced, path, pick};
use crate::jobs::{Jobs, assert_refused, field};

impl Jobs {
    async fn repair(&self, job: &Value, body: Value) -> Reply {
        self.server.post(&path(&job["id"], ":repair"), body).await
    }

    /// Fetches as a worker that continues repaired jobs.
    async fn fetch_repaired(&self) -> Value {
        let headers = [("content-type", "application/json"), ("millpond-steps", "3")];
        let body = json!({ "workflows": [checkout(1)] }).to_string();
        self.server.call(Method::POST, "/v1/jobQueues/q:fetch", &headers, body).await.ok()["jobs"][0].clone()
    }

    /// Returns a job that has charged, stored an address beside a mail, printed a label and failed to ship.
    async fn failed_order(&self) -> Value {
        self.send(json!({ "data": "old", "singleton_key": "k", "group": { "id": "g" }, "priority": 3 }))
            .await;
        let job = self.fetch_version(1).await;
        self.write(&job, success("charge", 1)).await;
        self.write(&job, success("address", 2)).await;
        self.write(&job, with(success("mail", 3), "started_after", 1)).await;
        self.write(&job, success("label", 4)).await;
        self.write(&job, with(final_failure("ship"), "started_after", 4)).await;
        self.fail_for_good(&job).await;
        job
    }
}

#[tokio::test]
async fn a_retry_from_a_step_discards_what_started_after_it_once_that_is_listed() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.failed_order().await;
    let before = [jobs.get(&job["id"]).await, jobs.journal(&job["id"]).await];
    let plan = jobs.repair(&job, json!({ "from_step": "address", "validate_only": true })).await.ok();
    assert_eq!(field(&plan["discarded"], "name"), json!(["address", "label", "ship"]));
    assert_eq!(field(&plan["discarded"], "must_be_listed"), json!([false, true, false]));
    let refusal = jobs.repair(&job, json!({ "from_step": "address" })).await.json();
    assert_eq!(pick(&refusal, "status code reason"), json!([409, "invalid_state", "steps_not_listed"]));
    assert!(refusal["detail"].as_str().expect("text").contains(r#": "label";"#), "{refusal}");
    assert_eq!([jobs.get(&job["id"]).await, jobs.journal(&job["id"]).await], before);

    assert_eq!(jobs.repair(&job, json!({ "from_step": "address", "discard": ["label"] })).await.ok(), plan);
    let jobs = jobs.restart(1).await;
    let journal = jobs.journal(&job["id"]).await;
    assert_eq!(field(&journal["steps"], "name"), json!(["charge", "mail"]));
    assert_eq!(field(&journal["key_generations"], "name"), json!(["address", "label"]));
    assert_eq!(jobs.fetch_version(1).await, json!(null), "an older worker would use the old keys");
    assert_eq!(jobs.why().await, "workers_outdated");

    let again = jobs.fetch_repaired().await;
    assert_eq!(pick(&again, "step_count repaired step_scope"), json!([2, true, job["step_scope"]]));
    assert_eq!(
        pick(&jobs.write(&again, success("address", 4)).await["step"], "number tries"),
        json!([1, null])
    );
    jobs.write(&again, with(final_failure("label"), "started_after", 4)).await;
    jobs.fail_for_good(&again).await;
    jobs.repair(&job, json!({ "from_step_number": 1 })).await.ok();
    assert_eq!(field(&jobs.journal(&job["id"]).await["key_generations"], "generation"), json!([2, 1]));
    let repairs = jobs.get(&job["id"]).await["repairs"].take();
    assert_eq!(pick(&repairs[0], "from_step discarded_count input_changed"), json!(["address", 3, false]));
    assert_eq!(repairs[1]["discarded_count"], 2);
}

#[tokio::test]
async fn a_new_payload_keeps_completed_steps_and_gives_the_others_new_keys() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.failed_order().await;
    let repaired = jobs.repair(&job, json!({ "data": { "task": "new" } })).await.ok();
    assert_eq!(field(&repaired["discarded"], "name"), json!(["ship"]));
    let jobs = jobs.restart(1).await;
    let stored = jobs.get(&job["id"]).await;
    let kept = "singleton_key group priority workflow";
    assert_eq!(pick(&stored, kept), json!(["k", { "id": "g" }, 3, checkout(1)]));
    assert_eq!(stored["attempts"].as_array().map(Vec::len), Some(1));
    assert_eq!(pick(&stored["repairs"][0], "from_step input_changed"), json!([null, true]));
    let again = jobs.fetch_repaired().await;
    assert_eq!(pick(&again, "data step_count"), json!([{ "task": "new" }, 4]));
    assert_ne!(again["step_scope"], job["step_scope"]);
}

#[tokio::test]
async fn any_worker_gets_a_corrected_job_without_steps_and_its_dead_letter_is_withdrawn() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("dead", json!({})).await;
    let id = jobs.send(json!({ "data": 0, "dead_letter": "dead" })).await;
    for round in 1..=12 {
        let job = jobs.next_job().await;
        assert_eq!(pick(&job, "data has_input"), json!([round - 1, null]));
        jobs.store_step(&job, json!({ "kind": "input", "name": "input", "replay": "parsed" })).await;
        if round % 2 == 0 {
            jobs.fail_for_good(&job).await;
        } else {
            assert!(jobs.settle("cancel", &id).await);
        }
        jobs.repair(&job, json!({ "data": round })).await.ok();
        assert_eq!(jobs.all("dead").await, json!([]));
    }
    assert_eq!(jobs.get(&id).await["repairs"].as_array().map(Vec::len), Some(10));
}

#[tokio::test]
async fn a_discarded_call_sends_new_children_and_a_kept_one_is_marked() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    let job = jobs.started_job().await;
    jobs.start_call(&job, with(children(1), "name", "kept")).await.ok();
    jobs.finish_next("complete", "done").await;
    jobs.store_step(&job, receipt("kept", 0, 1)).await;
    jobs.start_call(&job, with(children(2), "started_after", 1)).await.ok();
    jobs.finish_next("fail", "after a charge").await;
    let running = jobs.next_job().await;
    assert!(jobs.settle("cancel", &job["id"]).await);
    assert_eq!(jobs.repair(&job, json!({ "data": 1 })).await.json()["reason"], "steps_not_listed");
    jobs.repair(&job, json!({ "data": 1, "discard": ["parts"] })).await.ok();
    jobs.pass(0).await;
    assert_eq!(jobs.get(&running["id"]).await["state"], "cancelled");
    assert_eq!(jobs.of_steps(&job, "input_changed").await, json!([true]));
    assert_eq!(field(&jobs.outcomes(&job).await, "output"), json!(["done"]));

    let again = jobs.fetch_repaired().await;
    let call = jobs.start_call(&again, children(3)).await.ok()["step"].take();
    assert_eq!(json!([call["number"], call["call"]["total"], call["call"]["completed"]]), json!([1, 3, 0]));
}

#[tokio::test]
async fn a_discarded_wait_needs_a_new_signal_unless_the_handler_never_got_its_own() {
    for is_received in [true, false] {
        let jobs = Jobs::with(json!({})).await;
        let job = jobs.started_job().await;
        let wait = with(approval(), "order", 0);
        // With this many, the wait is found through the index.
        for order in 1..=20 {
            jobs.write(&job, success(&format!("row {order}"), order)).await;
            if order == 1 {
                jobs.write(&job, with(wait.clone(), "started_after", 1)).await;
            }
        }
        jobs.signal(&job["id"], "yes").await.ok();
        if is_received {
            jobs.write(&job, receipt("approval", 1, 21)).await;
        }
        jobs.fail_for_good(&job).await;
        let rows = (2..=20).map(|order| format!("row {order}"));
        let discard: Vec<_> = rows.chain(["approval".to_owned()]).collect();
        jobs.repair(&job, json!({ "from_step": "row 1", "discard": discard })).await.ok();
        let again = jobs.fetch_repaired().await;
        let state = jobs.write(&again, wait).await["step"]["state"].take();
        assert_eq!(state, if is_received { "pending" } else { "completed" });
        assert_eq!(
            jobs.signal(&job["id"], "yes").await.ok()["created"],
            false,
            "a duplicate is no new signal"
        );
        jobs.signal(&job["id"], "new").await.ok();
        assert_eq!(
            pick(&jobs.journal(&job["id"]).await["steps"][0], "name result"),
            json!(["approval", if is_received { "new" } else { "yes" }])
        );
    }
}

#[tokio::test]
async fn a_job_that_was_cancelled_in_a_wait_runs_at_once_but_one_that_was_deferred_keeps_its_time() {
    let jobs = Jobs::with(json!({})).await;
    for body in [json!({ "from_step": "approval" }), json!({ "data": 1 })] {
        let job = jobs.started_job().await;
        jobs.suspend(&job, approval()).await;
        assert!(jobs.settle("cancel", &job["id"]).await);
        jobs.repair(&job, body).await.ok();
        assert_eq!(jobs.fetch_repaired().await["id"], job["id"]);
    }
    let id = jobs.send(json!({ "delay": "1h" })).await;
    assert!(jobs.settle("cancel", &id).await);
    jobs.repair(&json!({ "id": id }), json!({ "data": 1 })).await.ok();
    assert_eq!(jobs.fetch_repaired().await, json!(null));
}

#[tokio::test]
async fn a_corrected_copy_loses_the_parsed_input_of_its_source() {
    let jobs = Jobs::with(json!({})).await;
    for queue in ["dead", "undo"] {
        jobs.create(queue, json!({})).await;
    }
    jobs.send(json!({ "dead_letter": "dead", "on_failure": "undo" })).await;
    let job = jobs.next_job().await;
    jobs.store_step(&job, json!({ "kind": "input", "name": "input", "replay": "parsed" })).await;
    jobs.fail_for_good(&job).await;
    for queue in ["dead", "undo"] {
        let id = jobs.all(queue).await[0]["id"].take();
        jobs.call_on(queue, "cancel", json!({ "jobs": [{ "id": id }] })).await.ok();
        let copy = format!("/v1/jobQueues/{queue}/jobs/{}", id.as_str().expect("an ID"));
        jobs.server.post(&format!("{copy}:repair"), json!({ "data": "new" })).await.ok();
        assert_eq!(jobs.server.get(&format!("{copy}/steps")).await.ok().get("source_input"), None);
    }
    jobs.call_on("dead", "redrive", json!({})).await.ok();
    assert_eq!(pick(&jobs.next_job().await, "data has_input"), json!(["new", null]));
}

#[tokio::test]
async fn a_chunk_that_followed_a_discarded_outcome_leaves_the_stream_although_a_later_one_stays() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    jobs.write(&job, success("address", 1)).await;
    let chunks = json!([{ "data": "start", "after": 0 }, { "data": "to the bad address", "after": 1 }]);
    jobs.call("report", fenced(&job, json!({ "number": 1, "chunks": chunks }))).await.ok();
    jobs.write(&job, with(success("mail", 2), "started_after", 0)).await;
    jobs.fail_for_good(&job).await;
    jobs.repair(&job, json!({ "from_step": "address" })).await.ok();
    let follow = json!({ "jobs": [{ "queue": "q", "id": job["id"] }] });
    let events = jobs.server.post("/v1/jobs:follow", follow).await.ok()["jobs"][0]["events"].take();
    let of_type = |name| events.as_array().expect("events").iter().rfind(move |event| event["type"] == name);
    let last = of_type("chunk").expect("a chunk");
    let is_discarded = of_type("discard").is_some_and(|event| event["sources"] == json!([last["source"]]));
    assert!(is_discarded || last["data"] == "start", "{events}");
}

#[tokio::test]
async fn discarded_steps_do_not_count_towards_the_limit() {
    let jobs = Jobs::with(json!({})).await;
    jobs.send(json!({})).await;
    for round in 0..2 {
        let job = jobs.fetch_repaired().await;
        for first in (1..600).step_by(100) {
            let step = |order| fenced(&job, success(&format!("{round}-{order}"), order));
            let steps: Value = (first..first + 100).map(step).collect();
            assert_eq!(
                jobs.call("step", json!({ "steps": steps })).await.ok()["results"][99]["outcome"],
                "stored"
            );
        }
        jobs.fail_for_good(&job).await;
        let discard: Value = (1..=600).map(|order| format!("{round}-{order}")).collect();
        jobs.repair(&job, json!({ "from_step": format!("{round}-1"), "discard": discard })).await.ok();
    }
}

#[tokio::test]
async fn a_retry_from_the_winner_of_a_race_restarts_its_losers_and_no_earlier_ones() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    let sleep = |name, after| json!({ "kind": "sleep", "name": name, "duration": "1h", "order": 0, "started_after": after });
    let cancel = |name, number| json!({ "name": name, "number": number, "cancel": true });
    for (after, winner, loser) in [(0, "first", "old limit"), (1, "second", "limit")] {
        jobs.write(&job, sleep(loser, after)).await;
        jobs.write(&job, success(winner, after + 1)).await;
        jobs.write(&job, cancel(loser, 2 * after)).await;
        jobs.pass(1).await;
    }
    jobs.write(&job, sleep("never cancelled", 1)).await;
    jobs.write(&job, with(with(sleep("received later", 1), "duration", "0s"), "order", 3)).await;
    jobs.fail_for_good(&job).await;
    let repaired = jobs.repair(&job, json!({ "from_step": "second" })).await.ok();
    assert_eq!(
        field(&repaired["discarded"], "name"),
        json!(["limit", "second", "never cancelled", "received later"])
    );
}

#[tokio::test]
async fn a_new_payload_drops_a_listed_step_but_not_the_earlier_uses_of_a_name_that_must_be_listed() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    for (order, name, occurrence) in [(1, "vat", 1), (2, "charge", 1), (3, "address", 1), (4, "charge", 2)] {
        jobs.store_step(&job, with(success(name, order), "occurrence", occurrence)).await;
    }
    jobs.fail_for_good(&job).await;
    let body = json!({ "from_step": "address", "data": 1, "discard": ["charge", "vat"] });
    assert_eq!(field(&jobs.repair(&job, body).await.ok()["discarded"], "number"), json!([0, 2, 3]));
}

#[tokio::test]
async fn steps_of_released_workers_count_as_started_just_before_their_outcomes() {
    for orders in [json!([null, null, null]), json!([1, 2, 3])] {
        let jobs = Jobs::with(json!({})).await;
        let job = jobs.started_job().await;
        for (index, name) in ["a", "b", "c"].into_iter().enumerate() {
            jobs.store_step(&job, json!({ "name": name, "order": orders[index] })).await;
        }
        jobs.fail_for_good(&job).await;
        let repaired = jobs.repair(&job, json!({ "from_step": "b", "discard": ["c"] })).await.ok();
        assert_eq!(field(&repaired["discarded"], "name"), json!(["b", "c"]));
    }
}

#[tokio::test]
async fn a_tasks_failed_step_does_not_run_again_with_the_key_of_its_completed_repeat() {
    for remedy in
        [json!({ "from_step_number": 1 }), json!({ "from_step_number": 0, "data": 1, "discard": ["pay"] })]
    {
        let jobs = Jobs::with(json!({})).await;
        let job = jobs.started_job().await;
        jobs.store_step(&job, json!({ "name": "pay", "error": "declined", "order": 1 })).await;
        jobs.store_step(&job, json!({ "name": "pay", "occurrence": 2, "order": 2 })).await;
        jobs.fail_for_good(&job).await;
        let refusal = jobs.repair(&job, json!({ "from_step_number": 0, "discard": ["pay"] })).await;
        assert_refused(&refusal, "from_step");
        jobs.repair(&job, remedy).await.ok();
    }
}

#[tokio::test]
async fn a_refused_repair_names_its_reason_and_changes_nothing() {
    let jobs = Jobs::with(json!({})).await;
    let declaration = json!({ "mode": "apply", "queues": [{ "queue": "q", "tasks": { "a": {}, "b": {} } }] });
    jobs.server.post("/v1/jobs:declare", declaration).await.ok();
    jobs.send(json!({ "data": { "task": "a" } })).await;
    let job = jobs.next_job().await;
    jobs.store_step(&job, success("first", 1)).await;
    for occurrence in [1, 2] {
        jobs.store_step(&job, with(success("pay", occurrence + 1), "occurrence", occurrence)).await;
    }
    let running = jobs.repair(&job, json!({ "from_step": "first" })).await.json();
    assert_eq!(running["code"], "invalid_state");
    assert!(running["detail"].as_str().expect("text").contains("its state is active"), "{running}");
    jobs.fail_for_good(&job).await;
    let before = [jobs.all("q").await, jobs.journal(&job["id"]).await];
    for (body, name) in [
        (json!({}), "from_step"),
        (json!({ "from_step": "missing" }), "from_step"),
        (json!({ "from_step": "pay" }), "from_step"),
        (json!({ "from_step_number": 3 }), "from_step_number"),
        (json!({ "from_step": "first", "from_step_number": 0 }), "from_step_number"),
        (json!({ "from_step_number": 2, "discard": ["first"] }), "discard"),
        (json!({ "from_step_number": 2, "data": { "task": "b" } }), "data.task"),
        (json!({ "data": null }), "data.task"),
    ] {
        assert_refused(&jobs.repair(&job, body).await, name);
    }
    assert_eq!([jobs.all("q").await, jobs.journal(&job["id"]).await], before);
    let missing = json!({ "id": "00000000-0000-4000-8000-000000000000" });
    assert_eq!(jobs.repair(&missing, json!({ "data": 1 })).await.json()["code"], "job_not_found");
}

#[tokio::test]
async fn a_redrive_keeps_the_keys_of_a_repair_and_only_its_new_job_can_be_repaired() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("dead", json!({})).await;
    jobs.send(json!({ "dead_letter": "dead" })).await;
    let job = jobs.fetch_version(1).await;
    jobs.write(&job, success("address", 1)).await;
    jobs.fail_for_good(&job).await;
    jobs.repair(&job, json!({ "from_step": "address" })).await.ok();
    jobs.fail_for_good(&jobs.fetch_repaired().await).await;
    jobs.call_on("dead", "redrive", json!({})).await.ok();
    let heir = jobs.fetch_repaired().await;
    assert_eq!(pick(&heir, "repaired step_count step_scope"), json!([true, null, job["step_scope"]]));
    assert_eq!(jobs.journal(&heir["id"]).await["key_generations"][0]["generation"], 1);
    let refusal = jobs.repair(&job, json!({ "data": 1 })).await.json();
    let heir_id = heir["id"].as_str().expect("an ID");
    assert!(refusal["detail"].as_str().expect("text").ends_with(heir_id), "{refusal}");
}

#[tokio::test]
async fn an_optional_step_starts_where_the_run_that_receives_it_has_called_it() {
    let following = receipt("approval", 2, 4);
    let parallel = with(following.clone(), "started_after", 0);
    for (received, discarded) in [(following, json!(["book", "approval"])), (parallel, json!(["book"]))] {
        let jobs = Jobs::with(json!({})).await;
        jobs.send(json!({})).await;
        let job = jobs.fetch_version(1).await;
        jobs.write(&job, final_failure("book")).await;
        jobs.write(&job, receipt("book", 0, 1)).await;
        jobs.write(&job, success("log", 2)).await;
        let wait =
            json!({ "kind": "wait", "name": "approval", "duration": "1h", "order": 0, "started_after": 2 });
        jobs.write(&job, wait).await;
        jobs.server.post(&path(&job["id"], ":signal"), json!({ "name": "approval" })).await.ok();
        jobs.fail_for_good(&job).await;

        jobs.call("retry", json!({ "jobs": [{ "id": job["id"], "steps": ["book"] }] })).await.ok();
        let again = jobs.fetch_version(1).await;
        jobs.write(&again, with(success("book", 3), "started_after", 0)).await;
        jobs.write(&again, received).await;
        jobs.fail_for_good(&again).await;
        let plan = jobs.repair(&job, json!({ "from_step": "book", "validate_only": true })).await.ok();
        assert_eq!(field(&plan["discarded"], "name"), discarded);
    }
}
