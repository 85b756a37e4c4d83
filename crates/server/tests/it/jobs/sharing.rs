//! Jobs that do the work of others which a key, a policy or a throttle has refused.

use serde_json::{Value, json};

use super::steps::pick;
use super::{Jobs, field};

/// Returns a server whose queue `q` has this policy, and which has the queue `parents`.
async fn with_policy(policy: &str) -> Jobs {
    let jobs = Jobs::with(json!({ "policy": policy, "retry_limit": 0 })).await;
    jobs.create("parents", json!({ "retry_limit": 0 })).await;
    jobs
}

/// Suspends a new job of `parents` for a call of one child in `q`. Returns the parent and the ID of the job that it awaits.
async fn call(jobs: &Jobs, mut child: Value) -> (Value, Value) {
    jobs.call_on("parents", "send", json!({ "jobs": [{}] })).await.ok();
    let parent = jobs.take("parents").await;
    child["queue"] = json!("q");
    let id = jobs.await_call(&parent, json!({ "jobs": [child] })).await;
    (parent, id)
}

fn debounced(data: &str) -> Value {
    json!({ "singleton_key": "k", "debounce_delay": "10s", "data": data })
}

#[tokio::test]
async fn a_child_runs_on_after_any_send_was_refused_in_its_favour() {
    let id = "019b5780-7c00-7000-8000-000000000001";
    let keyed = json!({ "singleton_key": "k" });
    for (policy, job, way) in [
        ("standard", json!({ "dedup_key": "k" }), "send"),
        ("standard", json!({ "id": id }), "send"),
        ("standard", json!({ "singleton_key": "k", "throttle": "1h" }), "send"),
        ("exclusive", keyed.clone(), "send"),
        ("exclusive", keyed.clone(), "batch"),
        ("exclusive", keyed.clone(), "schedule"),
        ("standard", keyed.clone(), "upsert"),
        ("exclusive", keyed.clone(), "call"),
        ("standard", json!({ "id": id, "singleton_key": "k" }), "debounced call"),
    ] {
        let jobs = with_policy(policy).await;
        let (parent, child) = call(&jobs, job.clone()).await;
        let mut cancelled = vec![json!({ "id": parent["id"] })];
        match way {
            "send" => assert_eq!(jobs.try_send(job.clone()).await["existing_id"], child),
            "batch" => {
                let member = json!({ "queue": "q", "singleton_key": "k" });
                jobs.batch(json!({ "final_job": { "queue": "parents" }, "jobs": [member] })).await;
            }
            "schedule" => {
                jobs.call("schedule", json!({ "expression": "* * * * *", "job": job })).await.ok();
                jobs.pass(60).await;
            }
            "upsert" => _ = jobs.call("update", json!({ "singleton_key": "k", "upsert": true })).await.ok(),
            "call" => cancelled.push(json!({ "id": call(&jobs, job.clone()).await.0["id"] })),
            _ => {
                let mut duplicate = debounced("call");
                duplicate["id"] = json!(id);
                cancelled.push(json!({ "id": call(&jobs, duplicate).await.0["id"] }));
            }
        }
        let jobs = jobs.restart(0).await;
        jobs.call_on("parents", "cancel", json!({ "jobs": cancelled })).await.ok();
        jobs.pass(0).await;
        let expected = if way.ends_with("call") { "cancelled" } else { "created" };
        assert_eq!(jobs.get(&child).await["state"], expected, "{way} of {job}");
    }
}

#[tokio::test]
async fn a_child_that_a_sender_got_between_two_runs_of_its_parent_runs_on() {
    let job = json!({ "singleton_key": "k" });
    for way in ["send", "upsert", "none"] {
        let jobs = with_policy("exclusive").await;
        let (parent, child) = call(&jobs, job.clone()).await;
        let of_parent = json!({ "jobs": [{ "id": parent["id"] }] });
        jobs.call_on("parents", "cancel", of_parent.clone()).await.ok();
        jobs.pass(0).await;
        assert!(jobs.settle("resume", &child).await);
        match way {
            "send" => assert_eq!(jobs.try_send(job.clone()).await["existing_id"], child),
            "upsert" => _ = jobs.call("update", json!({ "singleton_key": "k", "upsert": true })).await.ok(),
            _ => {}
        }
        jobs.call_on("parents", "resume", of_parent.clone()).await.ok();
        let again = json!({ "jobs": [{ "queue": "q", "singleton_key": "k" }] });
        assert_eq!(jobs.await_call(&jobs.take("parents").await, again).await, child);
        jobs.call_on("parents", "cancel", of_parent).await.ok();
        jobs.pass(0).await;
        let expected = if way == "none" { "cancelled" } else { "created" };
        assert_eq!(jobs.get(&child).await["state"], expected, "{way}");
    }
}

#[tokio::test]
async fn a_debounced_child_runs_on_after_it_is_moved_to_another_queue() {
    let jobs = with_policy("standard").await;
    jobs.create("other", json!({})).await;
    let (parent, child) = call(&jobs, debounced("call")).await;
    assert_eq!(jobs.try_send(debounced("sender")).await["existing_id"], child);
    let moved = jobs.call("redrive", json!({ "destination": "other" })).await.ok();
    assert_eq!(moved["redriven_count"], 1);
    jobs.call_on("parents", "cancel", json!({ "jobs": [{ "id": parent["id"] }] })).await.ok();
    jobs.pass(0).await;
    assert_eq!(pick(&jobs.all("other").await[0], "state data"), json!(["created", "sender"]));
}

#[tokio::test]
async fn a_debounced_child_runs_on_after_its_dead_letter_is_redriven_to_another_queue() {
    for (child, expected) in [(debounced("call"), "created"), (json!({ "singleton_key": "k" }), "cancelled")]
    {
        let jobs = with_policy("standard").await;
        jobs.create("other", json!({})).await;
        jobs.create("dead", json!({})).await;
        jobs.apply(json!({ "options": { "dead_letter": "dead" } })).await;
        let (parent, _) = call(&jobs, child.clone()).await;
        jobs.pass(10).await;
        jobs.finish_next("fail", "no").await;
        let of_parent = json!({ "jobs": [{ "id": parent["id"] }] });
        jobs.call_on("parents", "fail", of_parent.clone()).await.ok();
        let moved = jobs.call_on("dead", "redrive", json!({ "destination": "other" })).await.ok();
        assert_eq!(moved["redriven_count"], 1);

        jobs.call_on("parents", "retry", of_parent.clone()).await.ok();
        let mut again = child.clone();
        again["queue"] = json!("q");
        let awaited = jobs.await_call(&jobs.take("parents").await, json!({ "jobs": [again] })).await;
        jobs.call_on("parents", "cancel", of_parent).await.ok();
        jobs.pass(0).await;
        assert_eq!(pick(&jobs.all("other").await[0], "id state"), json!([awaited, expected]), "{child}");
    }
}

#[tokio::test]
async fn a_child_runs_on_after_a_change_of_policy_gave_it_the_work_of_a_sender() {
    let keyed = json!({ "singleton_key": "k" });
    for (later, expected) in [("send", "created"), ("debounced call", "created"), ("call", "cancelled")] {
        let jobs = with_policy("standard").await;
        let (parent, child) = call(&jobs, keyed.clone()).await;
        let mut parents = vec![json!({ "id": parent["id"] })];
        match later {
            "send" => _ = jobs.send(keyed.clone()).await,
            "call" => parents.push(json!({ "id": call(&jobs, keyed.clone()).await.0["id"] })),
            _ => parents.push(json!({ "id": call(&jobs, debounced("call")).await.0["id"] })),
        }
        jobs.apply(json!({ "options": { "policy": "exclusive" } })).await;
        jobs.call_on("parents", "cancel", json!({ "jobs": parents })).await.ok();
        jobs.pass(0).await;
        assert_eq!(jobs.get(&child).await["state"], expected, "{later}");
    }
}

#[tokio::test]
async fn a_child_runs_on_after_a_released_debounced_child_has_given_way_to_it() {
    let jobs = with_policy("standard").await;
    let (first_parent, first) = call(&jobs, debounced("call")).await;
    assert_eq!(jobs.try_send(debounced("sender")).await["existing_id"], first);
    jobs.apply(json!({ "options": { "policy": "stately" } })).await;
    jobs.pass(10).await;
    let running = jobs.next_job().await;
    let in_retry = jobs.send(json!({ "singleton_key": "k", "retry_limit": 1, "retry_delay": "1h" })).await;
    assert!(jobs.settle("fail", &in_retry).await);
    let (second_parent, second) = call(&jobs, json!({ "singleton_key": "k" })).await;

    jobs.end_run("release", &running, json!({})).await;
    assert_eq!(jobs.get(&first).await["output"]["existing_id"], second);
    let parents = json!({ "jobs": [{ "id": first_parent["id"] }, { "id": second_parent["id"] }] });
    jobs.call_on("parents", "cancel", parents).await.ok();
    jobs.pass(0).await;
    assert_eq!(jobs.get(&second).await["state"], "created");
}

#[tokio::test]
async fn a_child_runs_on_for_a_deleted_call_unless_that_was_cancelled() {
    let keyed = json!({ "queue": "q", "singleton_key": "k" });
    for (detached, ends, expected) in [
        (true, &["cancel", "delete"][..], "created"),
        (true, &["delete"], "created"),
        (false, &["complete", "delete"], "created"),
        (false, &["cancel", "delete"], "cancelled"),
        (false, &["delete"], "cancelled"),
    ] {
        let jobs = with_policy("exclusive").await;
        let (parent, child) = call(&jobs, keyed.clone()).await;
        jobs.call_on("parents", "send", json!({ "jobs": [{}] })).await.ok();
        let other = jobs.take("parents").await;
        jobs.start_call(&other, json!({ "jobs": [keyed], "detached": detached })).await.ok();
        for verb in ends {
            jobs.call_on("parents", verb, json!({ "jobs": [{ "id": other["id"] }] })).await.ok();
            jobs.pass(1).await;
        }
        let jobs = jobs.restart(1).await;
        jobs.call_on("parents", "cancel", json!({ "jobs": [{ "id": parent["id"] }] })).await.ok();
        jobs.pass(0).await;
        assert_eq!(jobs.get(&child).await["state"], expected, "detached: {detached}, {ends:?}");
    }
}

#[tokio::test]
async fn a_shared_child_is_cancelled_with_its_last_call_after_the_first_was_deleted() {
    let keyed = json!({ "singleton_key": "k" });
    for (ends, expected) in [
        (&["cancel", "delete"][..], "cancelled"),
        (&["delete"], "cancelled"),
        (&["complete", "delete"], "created"),
    ] {
        let jobs = with_policy("exclusive").await;
        jobs.call_on("parents", "send", json!({ "jobs": [{}] })).await.ok();
        let creator = jobs.take("parents").await;
        jobs.start_call(&creator, json!({ "jobs": [{ "queue": "q", "singleton_key": "k" }] })).await.ok();
        let (sharer, child) = call(&jobs, keyed.clone()).await;
        for verb in ends {
            jobs.call_on("parents", verb, json!({ "jobs": [{ "id": creator["id"] }] })).await.ok();
            jobs.pass(1).await;
        }
        let jobs = jobs.restart(1).await;
        assert_eq!(jobs.get(&child).await["state"], "created", "{ends:?}");
        jobs.call_on("parents", "cancel", json!({ "jobs": [{ "id": sharer["id"] }] })).await.ok();
        jobs.pass(0).await;
        assert_eq!(jobs.get(&child).await["state"], expected, "{ends:?}");
    }
}

#[tokio::test]
async fn a_child_that_a_sender_got_runs_on_after_its_parent_has_retried_it() {
    let job = json!({ "queue": "q", "singleton_key": "k" });
    let jobs = with_policy("exclusive").await;
    let (parent, child) = call(&jobs, job.clone()).await;
    assert_eq!(jobs.try_send(json!({ "singleton_key": "k" })).await["existing_id"], child);
    jobs.finish_next("fail", "no").await;
    let of_parent = json!({ "jobs": [{ "id": parent["id"] }] });
    jobs.call_on("parents", "fail", of_parent.clone()).await.ok();
    jobs.call_on("parents", "retry", of_parent.clone()).await.ok();
    assert_eq!(jobs.await_call(&jobs.take("parents").await, json!({ "jobs": [job] })).await, child);
    jobs.call_on("parents", "cancel", of_parent).await.ok();
    jobs.pass(0).await;
    assert_eq!(jobs.get(&child).await["state"], "retry");
}

#[tokio::test]
async fn a_redriven_child_runs_on_after_a_sender_got_its_first_id() {
    let job = json!({ "queue": "q", "id": "019b5780-7c00-7000-8000-000000000001" });
    let jobs = with_policy("standard").await;
    jobs.create("dead", json!({})).await;
    jobs.apply(json!({ "options": { "dead_letter": "dead" } })).await;
    let (parent, child) = call(&jobs, job.clone()).await;
    jobs.finish_next("fail", "no").await;
    let of_parent = json!({ "jobs": [{ "id": parent["id"] }] });
    jobs.call_on("parents", "fail", of_parent.clone()).await.ok();
    jobs.call_on("dead", "redrive", json!({})).await.ok();
    jobs.call_on("parents", "retry", of_parent.clone()).await.ok();
    let heir = jobs.await_call(&jobs.take("parents").await, json!({ "jobs": [job] })).await;
    assert_ne!(heir, child);

    assert_eq!(jobs.try_send(json!({ "id": child })).await["existing_id"], child);
    jobs.call_on("parents", "cancel", of_parent).await.ok();
    jobs.pass(0).await;
    assert_eq!(jobs.get(&heir).await["state"], "created");
}

#[tokio::test]
async fn a_child_without_a_key_keeps_its_own_input_through_a_change_of_policy() {
    for policy in ["exclusive", "short", "stately"] {
        let jobs = with_policy("standard").await;
        let north = jobs.send(json!({ "data": "north" })).await;
        let (parent, south) = call(&jobs, json!({ "data": "south" })).await;
        jobs.apply(json!({ "options": { "policy": policy } })).await;
        assert_eq!(jobs.finish_next("complete", "for north").await["id"], north, "{policy}");
        assert_eq!(jobs.finish_next("complete", "for south").await["id"], south, "{policy}");
        assert_eq!(jobs.outcomes(&parent).await[0]["output"], "for south", "{policy}");
    }
}

#[tokio::test]
async fn a_call_shares_a_job_without_a_key_only_for_the_same_input_or_a_throttle() {
    for policy in ["exclusive", "short", "stately"] {
        let jobs = with_policy(policy).await;
        let north = jobs.send(json!({ "data": "north" })).await;
        assert_eq!(call(&jobs, json!({ "data": "north" })).await.1, north, "{policy}");
        let (parent, south) = call(&jobs, json!({ "data": "south" })).await;
        assert_ne!(south, north, "{policy}");

        let jobs = jobs.restart(0).await;
        let first = jobs.next_job().await;
        assert_eq!(first["data"], "north", "{policy}");
        if policy != "short" {
            assert_eq!(jobs.fetch().await, json!([]), "{policy} runs one at a time");
        }
        jobs.end_run("complete", &first, json!({ "output": "for north" })).await;
        assert_eq!(jobs.finish_next("complete", "for south").await["id"], south, "{policy}");
        assert_eq!(pick(&jobs.outcomes(&parent).await[0], "output existing"), json!(["for south", null]));
    }
    let jobs = with_policy("standard").await;
    let throttled = jobs.send(json!({ "data": "north", "throttle": "1h" })).await;
    assert_eq!(call(&jobs, json!({ "data": "south", "throttle": "1h" })).await.1, throttled);
}

#[tokio::test]
async fn no_later_job_takes_the_empty_key_from_a_child_that_waits_for_it() {
    let jobs = with_policy("exclusive").await;
    let north = jobs.send(json!({ "data": "north" })).await;
    let (_, south) = call(&jobs, json!({ "data": "south" })).await;
    jobs.finish_next("fail", "no").await;
    assert_eq!(jobs.try_send(json!({ "data": "east" })).await["existing_id"], south);
    assert_eq!(jobs.call("retry", json!({ "jobs": [{ "id": north }] })).await.json()["code"], "job_conflict");
    let (_, west) = call(&jobs, json!({ "data": "west" })).await;
    for child in [south, west] {
        assert_eq!(jobs.finish_next("complete", 0).await["id"], child);
    }
    assert_eq!(jobs.try_send(json!({ "data": "east" })).await["created"], true);
}

#[tokio::test]
async fn a_child_does_not_wait_for_a_job_that_is_blocked_on_its_parent() {
    let cases =
        [("exclusive", "exclusive"), ("short", "short"), ("stately", "exclusive"), ("standard", "exclusive")];
    for (policy, later_policy) in cases {
        for data in ["child", "final"] {
            let jobs = with_policy(policy).await;
            jobs.batch(json!({ "jobs": [{ "queue": "parents" }], "seal": true })).await;
            let member = jobs.take("parents").await;
            let child = jobs.await_call(&member, json!({ "jobs": [{ "queue": "q", "data": data }] })).await;
            jobs.apply(json!({ "options": { "policy": later_policy } })).await;
            let jobs = jobs.restart(0).await;
            assert_eq!(jobs.try_send(json!({})).await["created"], false, "{policy}, {data}");

            assert_eq!(jobs.finish_next("complete", 0).await["id"], child, "{policy}, {data}");
            assert_eq!(jobs.try_send(json!({})).await["created"], false, "{policy}, {data}");
            let member = jobs.take("parents").await;
            jobs.call_on("parents", "complete", json!({ "jobs": [{ "id": member["id"] }] })).await.ok();
            assert_eq!(jobs.finish_next("complete", 0).await["data"], "final", "{policy}, {data}");
            assert_eq!(jobs.try_send(json!({})).await["created"], true, "{policy}, {data}");
        }
    }
}

#[tokio::test]
async fn a_child_that_is_queued_again_by_hand_passes_a_blocked_job() {
    for policy in ["exclusive", "short", "stately"] {
        for way in ["retry", "resume", "repair", "redrive"] {
            let jobs = with_policy(policy).await;
            jobs.create("dead", json!({})).await;
            jobs.apply(json!({ "options": { "dead_letter": "dead" } })).await;
            let (parent, child) = call(&jobs, json!({ "data": "child" })).await;
            if way == "resume" {
                assert!(jobs.settle("cancel", &child).await);
            } else {
                jobs.finish_next("fail", "no").await;
            }
            let of_parent = json!({ "jobs": [{ "id": parent["id"] }] });
            jobs.call_on("parents", "fail", of_parent.clone()).await.ok();
            jobs.batch(json!({ "jobs": [{ "queue": "parents", "delay": "1h" }], "seal": true })).await;

            match way {
                "redrive" => _ = jobs.call_on("dead", "redrive", json!({})).await.ok(),
                "repair" => {
                    let path = format!("/v1/jobQueues/q/jobs/{}:repair", child.as_str().expect("an ID"));
                    jobs.server.post(&path, json!({ "data": "child" })).await.ok();
                }
                verb => assert!(jobs.settle(verb, &child).await, "{policy}, {way}"),
            }
            let jobs = jobs.restart(0).await;
            assert_eq!(jobs.try_send(json!({})).await["created"], false, "{policy}, {way}");
            assert_eq!(jobs.finish_next("complete", "done").await["data"], "child", "{policy}, {way}");
            assert_eq!(jobs.try_send(json!({})).await["created"], false, "{policy}, {way}");

            jobs.call_on("parents", "retry", of_parent).await.ok();
            let again = json!({ "jobs": [{ "queue": "q", "data": "child" }] });
            let parent = jobs.take("parents").await;
            jobs.start_call(&parent, again).await.ok();
            assert_eq!(jobs.outcomes(&parent).await[0]["output"], "done", "{policy}, {way}");
        }
    }
}

#[tokio::test]
async fn a_blocked_job_refuses_the_retry_of_a_job_that_no_call_sent() {
    let jobs = with_policy("exclusive").await;
    let id = jobs.send(json!({})).await;
    jobs.finish_next("fail", "no").await;
    jobs.batch(json!({ "jobs": [{ "queue": "parents" }], "seal": true })).await;
    assert_eq!(jobs.call("retry", json!({ "jobs": [{ "id": id }] })).await.json()["code"], "job_conflict");
}

#[tokio::test]
async fn a_final_job_does_not_keep_the_empty_key_from_its_member_after_a_change_of_policy() {
    let id = "019b5780-7c00-7000-8000-000000000001";
    for policy in ["exclusive", "short", "stately"] {
        let jobs = with_policy("standard").await;
        jobs.batch(json!({ "jobs": [{ "queue": "q", "id": id, "data": "member" }], "seal": true })).await;
        let (parent, _) = call(&jobs, json!({ "id": id })).await;
        jobs.apply(json!({ "options": { "policy": policy } })).await;
        assert_eq!(jobs.finish_next("complete", "for the member").await["id"], id, "{policy}");
        assert_eq!(jobs.finish_next("complete", 0).await["data"], "final", "{policy}");
        assert_eq!(jobs.outcomes(&parent).await[0]["output"], "for the member", "{policy}");
    }
}

#[tokio::test]
async fn a_child_that_waited_before_a_change_of_policy_refuses_no_later_job() {
    let jobs = with_policy("exclusive").await;
    jobs.send(json!({ "data": "north" })).await;
    call(&jobs, json!({ "data": "south" })).await;
    jobs.apply(json!({ "options": { "policy": "standard" } })).await;
    for _ in 0..2 {
        jobs.finish_next("complete", 0).await;
    }
    jobs.apply(json!({ "options": { "policy": "exclusive" } })).await;
    assert_eq!(jobs.try_send(json!({ "data": "east" })).await["created"], true);
}

#[tokio::test]
async fn a_child_keeps_its_own_input_when_it_is_retried_or_released_beside_another_job() {
    let jobs = with_policy("exclusive").await;
    let (parent, child) = call(&jobs, json!({ "data": "south" })).await;
    jobs.finish_next("fail", "no").await;
    jobs.send(json!({ "data": "north" })).await;
    let target = json!({ "jobs": [{ "id": parent["id"] }] });
    jobs.call_on("parents", "fail", target.clone()).await.ok();
    jobs.call_on("parents", "retry", target).await.ok();
    let again = json!({ "jobs": [{ "queue": "q", "data": "south" }] });
    assert_eq!(jobs.await_call(&jobs.take("parents").await, again).await, child);
    assert_eq!(jobs.finish_next("complete", 0).await["data"], "north");
    assert_eq!(jobs.next_job().await["id"], child);

    let jobs = with_policy("stately").await;
    let in_retry = jobs.send(json!({ "data": "west", "retry_limit": 1, "retry_delay": "1h" })).await;
    assert_eq!(jobs.finish_next("fail", "no").await["id"], in_retry);
    let (_, child) = call(&jobs, json!({ "data": "south" })).await;
    let running = jobs.next_job().await;
    jobs.send(json!({ "data": "north" })).await;
    jobs.end_run("release", &running, json!({})).await;
    assert_eq!(jobs.next_job().await["id"], child);
}

#[tokio::test]
async fn a_job_cannot_call_another_that_would_wait_for_its_empty_key() {
    let jobs = with_policy("exclusive").await;
    let parent = jobs.started_job().await;
    let refused = jobs.start_call(&parent, json!({ "jobs": [{ "queue": "q", "data": 1 }] })).await.ok();
    assert_eq!(refused["outcome"], "refused");
    assert_eq!(field(&jobs.all("q").await, "id"), json!([parent["id"]]));
}

#[tokio::test]
async fn each_task_of_a_standard_queue_has_its_own_throttle() {
    let throttled = |task: &str| json!({ "data": { "task": task }, "throttle": "1d" });
    for (policy, has_own) in [("standard", true), ("singleton", false)] {
        let jobs = Jobs::with(json!({ "policy": policy })).await;
        let first = jobs.send(throttled("a")).await;
        assert_eq!(jobs.try_send(throttled("b")).await["existing_id"], first, "without tasks");
        jobs.apply(json!({ "tasks": { "a": {}, "b": {} } })).await;
        let second = jobs.try_send(throttled("b")).await;
        assert_eq!(second["created"], has_own, "{policy}");
        let jobs = jobs.restart(0).await;
        assert_eq!(jobs.try_send(throttled("a")).await["existing_id"], first, "{policy}");
        let holder = if has_own { &second["id"] } else { &first };
        assert_eq!(jobs.try_send(throttled("b")).await["existing_id"], *holder, "{policy}");
    }
}
