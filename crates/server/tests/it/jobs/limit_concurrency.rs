//! The concurrency of named limits.

use millpond_test_wait::eventually_async;
use serde_json::{Value, json};

use super::workers::worker;
use super::{Jobs, assert_refused, field};

/// Returns a server whose queues `q` and `r` share the limit `model`, with these settings.
async fn sharing(settings: Value) -> Jobs {
    let jobs = Jobs::sharing(json!({}), false).await;
    jobs.put_model(settings).await.ok();
    jobs
}

fn in_group(data: u32, group: &str) -> Value {
    json!({ "data": data, "group": { "id": group } })
}

/// Returns the limits under which one job of a group fills the group.
fn limits_of_one() -> [Value; 2] {
    [json!({ "concurrency": 1 }), json!({ "group_concurrency": 1 })]
}

async fn concurrencies(jobs: &Jobs) -> Value {
    let limit = jobs.model().await;
    json!([limit["concurrency"], limit["group_concurrency"]])
}

#[tokio::test]
async fn queues_share_the_places_of_a_limit_and_of_each_group_across_a_restart() {
    let jobs = sharing(json!({ "concurrency": 4, "group_concurrency": 1 })).await;
    assert_eq!(jobs.start_in_r(&[in_group(0, "a")]).await, json!([0]));
    let of_a = jobs.send(in_group(1, "a")).await;
    assert_eq!(jobs.fetch().await, json!([]));
    jobs.assert_held_back(&of_a, "limit_full", "the limit model of 1 at a time for group a has 1 active")
        .await;

    let jobs = jobs.restart(1).await;
    let mut last = Value::Null;
    for job in [in_group(2, "b"), json!({ "data": 3 }), json!({ "data": 4 }), json!({ "data": 5 })] {
        last = jobs.send(job).await;
    }
    assert_eq!(jobs.fetch().await, json!([2, 3, 4]));
    jobs.assert_held_back(&last, "limit_full", "the limit model of 4 at a time has 4 active").await;
    let expected = json!({
        "name": "model", "max": 1_000_000_000_000_u64, "per": "1s", "per_group": false, "count_resumes": true,
        "concurrency": 4, "group_concurrency": 1, "active": 4, "queues": ["q", "r"], "used": 0,
    });
    assert_eq!(jobs.model().await, expected);
}

#[tokio::test]
async fn every_end_of_an_attempt_gives_its_place_to_the_queue_that_has_waited() {
    let ways =
        ["complete", "fail", "release", "cancel", "delete", "purge", "time out", "detach", "delete queue"];
    for (settings, way) in limits_of_one().iter().flat_map(|settings| ways.map(|way| (settings, way))) {
        let jobs = sharing(settings.clone()).await;
        let id = jobs.send(json!({ "data": 1, "group": { "id": "a" }, "expire_in": "2s" })).await;
        assert_eq!(jobs.fetch().await, json!([1]));
        assert_eq!(jobs.start_in_r(&[in_group(2, "a")]).await, json!([]));
        let end = async {
            match way {
                "purge" => _ = jobs.call("purge", json!({ "states": ["active"] })).await.ok(),
                "time out" => jobs.pass(3).await,
                "detach" => _ = jobs.operate(json!({ "limit": null })).await,
                "delete queue" => _ = jobs.server.delete("/v1/jobQueues/q?force=true").await.ok(),
                verb => assert!(jobs.settle(verb, &id).await),
            }
        };
        let (fetched, ()) = tokio::join!(jobs.call_on("r", "fetch", json!({ "wait": "20s" })), end);
        assert_eq!(field(&fetched.ok()["jobs"], "data"), json!([2]), "{settings}, {way}");
    }
}

#[tokio::test]
async fn a_queue_that_frees_a_place_does_not_take_it_from_one_that_waits() {
    for settings in limits_of_one() {
        let jobs = sharing(settings).await;
        let first = jobs.send(in_group(1, "a")).await;
        jobs.send(in_group(2, "a")).await;
        assert_eq!(jobs.start_in_r(&[]).await, json!([]));
        assert_eq!(field(&jobs.call("fetch", json!({})).await.ok()["jobs"], "data"), json!([1]));
        assert_eq!(jobs.start_in_r(&[in_group(3, "a")]).await, json!([]));
        assert!(jobs.settle("complete", &first).await);
        let refused = jobs.call("fetch", json!({ "include_limit_delay": true })).await.ok();
        assert_eq!(refused, json!({ "jobs": [], "limit_delay": "0.250s" }));
        assert_eq!(jobs.start_in_r(&[]).await, json!([3]));
    }
}

#[tokio::test]
async fn an_aborted_handler_keeps_its_place_until_it_stops_or_the_server_restarts() {
    for (settings, restarts) in limits_of_one().iter().flat_map(|own| [(own, false), (own, true)]) {
        let mut jobs = sharing(settings.clone()).await;
        let id = jobs.send(in_group(1, "a")).await;
        jobs.renew(&json!(0), json!([])).await;
        jobs.fetch_as(1, 1, 1).await.ok();
        assert_eq!(jobs.start_in_r(&[in_group(2, "a")]).await, json!([]));
        assert!(jobs.settle("cancel", &id).await);
        let number = jobs.renew(&json!(0), json!([])).await[0]["number"].take();
        jobs.renew(&number, json!([id])).await;
        assert_eq!(jobs.start_in_r(&[]).await, json!([]));
        assert_eq!(jobs.model().await["active"], 1);
        if restarts {
            jobs = jobs.restart(1).await;
        } else {
            jobs.renew(&number, json!([])).await;
        }
        assert_eq!(jobs.start_in_r(&[]).await, json!([2]), "{settings}, {restarts}");
    }
}

#[tokio::test]
async fn a_job_that_waits_for_the_rate_keeps_its_groups_place_only_from_others_that_need_the_rate() {
    let settings = json!({ "max": 1, "per": "100s", "count_resumes": false, "group_concurrency": 1 });
    let jobs = sharing(settings).await;
    let first = jobs.send(in_group(1, "a")).await;
    assert_eq!(jobs.fetch().await, json!([1]));
    assert!(jobs.settle("complete", &first).await);
    jobs.send(in_group(2, "a")).await;
    assert_eq!(jobs.fetch().await, json!([]));
    let free = json!({ "data": 3, "group": { "id": "a" }, "cost": 0 });
    assert_eq!(jobs.start_in_r(&[free]).await, json!([3]));
    let active = json!({ "states": ["active"] });
    jobs.call_on("r", "purge", active).await.ok();

    assert_eq!(jobs.start_in_r(&[in_group(4, "a")]).await, json!([]));
    let refused = jobs.call_on("r", "fetch", json!({ "include_limit_delay": true })).await.ok();
    assert!(refused["limit_delay"].as_str().is_some_and(|delay| delay.starts_with("10")), "{refused}");
}

#[tokio::test]
async fn the_jobs_of_many_groups_that_are_freed_at_once_start_after_a_restart() {
    const GROUPS: u32 = 300;
    let jobs = sharing(json!({ "group_concurrency": 1 })).await;
    let each =
        json!({ "jobs": (0..GROUPS).map(|group| in_group(group, &group.to_string())).collect::<Vec<_>>() });
    let fetch_all = async |jobs: &Jobs, queue| {
        let fetched = jobs.call_on(queue, "fetch", json!({ "max_jobs": GROUPS })).await.ok();
        fetched["jobs"].as_array().expect("a list").len()
    };
    for (queue, started) in [("q", GROUPS as usize), ("r", 0)] {
        jobs.call_on(queue, "send", each.clone()).await.ok();
        assert_eq!(fetch_all(&jobs, queue).await, started);
    }
    jobs.call("purge", json!({ "states": ["active"] })).await.ok();
    let jobs = jobs.restart(1).await;
    let mut started = 0;
    eventually_async("every group starts a job", async || {
        started += fetch_all(&jobs, "r").await;
        (started == GROUPS as usize).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_retry_that_becomes_due_uses_the_place_that_a_later_job_of_its_group_has_claimed() {
    let jobs = sharing(json!({ "group_concurrency": 1 })).await;
    let retried = jobs.send(json!({ "data": 1, "group": { "id": "a" }, "retry_delay": "1s" })).await;
    let second = jobs.send(in_group(2, "a")).await;
    jobs.send(in_group(3, "a")).await;
    assert_eq!(jobs.fetch().await, json!([1]));
    assert!(jobs.settle("fail", &retried).await);
    assert_eq!(jobs.fetch().await, json!([2]));
    jobs.pass(2).await;
    assert_eq!(jobs.fetch().await, json!([]));
    jobs.send(in_group(4, "b")).await;
    assert!(jobs.settle("complete", &second).await);
    assert_eq!(field(&jobs.call("fetch", json!({})).await.ok()["jobs"], "data"), json!([1]));
}

#[tokio::test]
async fn a_queue_that_is_busy_with_jobs_ahead_leaves_a_groups_place_to_others() {
    for priority in [0, 1] {
        let jobs = sharing(json!({ "group_concurrency": 1 })).await;
        let first = jobs.send(in_group(1, "a")).await;
        jobs.send(json!({ "data": 4, "priority": priority, "delay": "1s" })).await;
        assert_eq!(jobs.fetch().await, json!([1]));
        jobs.send(in_group(2, "a")).await;
        assert_eq!(jobs.fetch().await, json!([]));
        assert_eq!(jobs.start_in_r(&[in_group(3, "a")]).await, json!([]));
        jobs.pass(2).await;
        assert!(jobs.settle("complete", &first).await);
        assert_eq!(field(&jobs.call("fetch", json!({})).await.ok()["jobs"], "data"), json!([4]));
        assert_eq!(jobs.start_in_r(&[]).await, json!([3]));
    }
}

#[tokio::test]
async fn a_job_that_needs_no_rate_passes_every_queue_that_waits_for_it() {
    let jobs = sharing(json!({ "max": 1, "per": "100s", "group_concurrency": 1 })).await;
    jobs.create("s", json!({ "limit": "model" })).await;
    assert_eq!(jobs.start_in_r(&[json!({ "data": 0 })]).await, json!([0]));
    for queue in ["q", "s"] {
        jobs.call_on(queue, "send", json!({ "jobs": [in_group(1, "a")] })).await.ok();
        assert_eq!(jobs.call_on(queue, "fetch", json!({})).await.ok()["jobs"], json!([]));
    }
    assert_eq!(jobs.start_in_r(&[json!({ "data": 2, "group": { "id": "a" }, "cost": 0 })]).await, json!([2]));
}

#[tokio::test]
async fn a_job_that_has_missed_a_turn_keeps_the_next_while_its_worker_is_connected() {
    for (settings, stays) in limits_of_one().iter().flat_map(|own| [(own, true), (own, false)]) {
        let jobs = sharing(settings.clone()).await;
        assert_eq!(jobs.start_in_r(&[in_group(1, "a")]).await, json!([1]));
        jobs.send(in_group(4, "a")).await;
        let miss_turn = async |data| {
            jobs.renew(&json!(0), json!([])).await;
            assert_eq!(jobs.fetch().await, json!([]));
            jobs.call_on("r", "purge", json!({ "states": ["active"] })).await.ok();
            jobs.pass(2).await;
            jobs.start_in_r(&[in_group(data, "a")]).await
        };
        assert_eq!(miss_turn(2).await, json!([2]));
        assert_eq!(miss_turn(3).await, json!([]));
        if stays {
            assert_eq!(jobs.fetch().await, json!([4]));
        } else {
            jobs.pass(60).await;
            assert_eq!(jobs.start_in_r(&[]).await, json!([3]));
        }
    }
}

/// Lets the jobs of `q` claim places that `r` takes, until they have missed a turn and claimed the next.
async fn miss_a_turn(jobs: &Jobs, groups: &[&str]) {
    let each = |data| groups.iter().map(|group| in_group(data, group)).collect::<Vec<_>>();
    jobs.call("send", json!({ "jobs": each(2) })).await.ok();
    for _ in 0..2 {
        jobs.call_on("r", "purge", json!({ "states": ["active"] })).await.ok();
        jobs.pass(2).await;
        assert_eq!(jobs.start_in_r(&each(1)).await, json!(vec![1; groups.len()]));
        jobs.renew(&json!(0), json!([])).await;
        assert_eq!(jobs.fetch().await, json!([]));
        jobs.pass(2).await;
    }
}

#[tokio::test]
async fn a_busy_worker_keeps_the_turn_of_only_one_job() {
    let jobs = sharing(json!({ "group_concurrency": 1 })).await;
    miss_a_turn(&jobs, &["a", "b", "c"]).await;
    jobs.call_on("r", "purge", json!({ "states": ["active"] })).await.ok();
    assert_eq!(jobs.start_in_r(&[in_group(3, "a"), in_group(4, "b"), in_group(5, "c")]).await, json!([4, 5]));
}

#[tokio::test]
async fn a_kept_turn_takes_only_one_place() {
    let jobs = sharing(json!({ "concurrency": 4 })).await;
    miss_a_turn(&jobs, &["a", "b", "c", "d"]).await;
    jobs.call_on("r", "purge", json!({ "states": ["active"] })).await.ok();
    assert_eq!(jobs.start_in_r(&[3, 4, 5, 6].map(|data| in_group(data, "a"))).await, json!([3, 4, 5]));
}

async fn sharing_with_a_fair_queue(settings: Value) -> Jobs {
    let jobs = Jobs::sharing(json!({ "fair": true, "tier_weights": { "paid": 3 } }), false).await;
    jobs.put_model(settings).await.ok();
    jobs
}

async fn run_one(jobs: &Jobs) -> Value {
    let job = jobs.call("fetch", json!({})).await.ok()["jobs"][0].take();
    assert!(jobs.settle("complete", &job["id"]).await);
    job["data"].clone()
}

#[tokio::test]
async fn a_fair_queue_uses_a_kept_turn_before_the_rest_of_its_round() {
    let jobs = sharing_with_a_fair_queue(json!({ "group_concurrency": 1 })).await;
    miss_a_turn(&jobs, &["a"]).await;
    let others = ["x", "y", "z"].repeat(4).into_iter().map(|group| in_group(3, group));
    jobs.call("send", json!({ "jobs": others.collect::<Vec<_>>() })).await.ok();
    jobs.call_on("r", "purge", json!({ "states": ["active"] })).await.ok();
    assert_eq!(jobs.start_in_r(&[in_group(1, "a")]).await, json!([]));
    assert_eq!(run_one(&jobs).await, json!(2));
    assert_eq!(jobs.start_in_r(&[]).await, json!([1]));
}

#[tokio::test]
async fn a_group_that_waits_for_its_place_keeps_the_rest_of_its_turn_across_a_restart() {
    let jobs = sharing_with_a_fair_queue(json!({ "group_concurrency": 1 })).await;
    let paid = [1, 2, 3, 4].map(|data| json!({ "data": data, "group": { "id": "a", "tier": "paid" } }));
    let others = [(5, "x"), (6, "y"), (7, "z")].map(|(data, group)| in_group(data, group));
    jobs.call("send", json!({ "jobs": paid.into_iter().chain(others).collect::<Vec<_>>() })).await.ok();
    let started = jobs.call("fetch", json!({ "max_jobs": 2 })).await.ok()["jobs"].take();
    assert_eq!(field(&started, "data"), json!([1, 5]));

    let jobs = jobs.restart(1).await;
    assert!(jobs.settle("complete", &started[0]["id"]).await);
    for data in [2, 3, 6, 7, 4] {
        assert_eq!(run_one(&jobs).await, json!(data));
    }
}

#[tokio::test]
async fn a_busy_worker_keeps_the_turn_of_the_job_that_its_fair_queue_serves_first() {
    let jobs = sharing_with_a_fair_queue(json!({ "concurrency": 2, "group_concurrency": 1 })).await;
    // The oldest job of `q` is in group b, which has had its turn.
    let sent = [(0, "b"), (3, "b"), (2, "a")].map(|(data, group)| in_group(data, group));
    jobs.call("send", json!({ "jobs": sent })).await.ok();
    assert_eq!(run_one(&jobs).await, json!(0));
    assert_eq!(jobs.start_in_r(&[in_group(1, "a")]).await, json!([1]));
    assert_eq!(jobs.start_in_r(&[in_group(1, "b")]).await, json!([1]));
    let mut started = Vec::new();
    for _ in 0..8 {
        jobs.renew(&json!(0), json!([])).await;
        for job in jobs.call("fetch", json!({})).await.ok()["jobs"].as_array().unwrap() {
            assert!(jobs.settle("complete", &job["id"]).await);
            started.push(job["data"].clone());
        }
        jobs.pass(2).await;
        jobs.call_on("r", "purge", json!({ "states": ["active"] })).await.ok();
        jobs.start_in_r(&[json!({ "data": 1 }), json!({ "data": 1 })]).await;
    }
    assert_eq!(json!(started), json!([2, 3]));
}

#[tokio::test]
async fn a_worker_with_other_filters_uses_or_ends_a_kept_turn() {
    for can_run_it in [true, false] {
        let jobs = sharing(json!({ "concurrency": 1 })).await;
        miss_a_turn(&jobs, &["a"]).await;
        assert_eq!(jobs.start_in_r(&[in_group(3, "a")]).await, json!([]));
        jobs.call_on("r", "purge", json!({ "states": ["active"] })).await.ok();
        if can_run_it {
            let fetched = jobs.call("fetch", json!({ "min_priority": -1 })).await.ok();
            assert_eq!(field(&fetched["jobs"], "data"), json!([2]));
            continue;
        }
        let queues = json!([{ "queue": "q", "max_jobs": 0, "min_priority": 1 }]);
        let watch = json!({ "worker": worker(1), "number": 2, "queues": queues });
        jobs.server.post("/v1/workers:watch", watch).await.ok();
        jobs.pass(2).await;
        assert_eq!(jobs.start_in_r(&[]).await, json!([3]));
    }
}

#[tokio::test]
async fn a_kept_turn_ends_when_the_worker_prefers_another_job() {
    let jobs = sharing(json!({ "max": 1, "per": "3s", "per_group": true })).await;
    miss_a_turn(&jobs, &["a"]).await;
    jobs.renew(&json!(0), json!([])).await;
    jobs.pass(2).await;
    assert_eq!(jobs.start_in_r(&[in_group(3, "a")]).await, json!([]));
    jobs.send(json!({ "data": 4, "priority": 1 })).await;
    assert_eq!(field(&jobs.call("fetch", json!({})).await.ok()["jobs"], "data"), json!([4]));
    jobs.renew(&json!(0), json!([])).await;
    jobs.pass(2).await;
    assert_eq!(jobs.start_in_r(&[]).await, json!([3]));
}

#[tokio::test]
async fn demand_shares_the_free_places_among_the_queues() {
    let jobs = sharing(json!({ "concurrency": 4, "group_concurrency": 2 })).await;
    assert_eq!(jobs.start_in_r(&[in_group(0, "a")]).await, json!([0]));
    let waiting = [in_group(1, "a"), in_group(2, "a"), in_group(3, "a")];
    jobs.call("send", json!({ "jobs": waiting })).await.ok();
    jobs.call_on("r", "send", json!({ "jobs": [{}, {}, {}] })).await.ok();
    for (queues, demand) in [("q", 1), ("r", 4), ("q,r", 4)] {
        assert_eq!(
            jobs.server.get(&format!("/v1/demand?queues={queues}")).await.ok()["demand"],
            demand,
            "{queues}"
        );
    }
}

#[tokio::test]
async fn an_omitted_concurrency_stays_and_null_clears_it() {
    let jobs = sharing(json!({ "concurrency": 4, "group_concurrency": 2 })).await;
    assert_eq!(jobs.put_model(json!({ "max": 5, "per": "1s" })).await.ok()["max"], 5);
    assert_eq!(concurrencies(&jobs).await, json!([4, 2]));
    let declare = async |mut limit: Value| {
        limit["name"] = json!("model");
        let queues = json!([{ "queue": "task", "options": { "limit": "model" } }]);
        let body = json!({ "mode": "apply", "limits": [limit], "queues": queues });
        let declared = jobs.server.post("/v1/jobs:declare", body).await.ok();
        assert!(!declared.to_string().contains("overridden"), "{declared}");
        concurrencies(&jobs).await
    };
    assert_eq!(declare(json!({ "max": 6, "per": "1s" })).await, json!([4, 2]));
    assert_eq!(declare(json!({ "concurrency": 3, "group_concurrency": null })).await, json!([3, null]));
    assert_eq!(declare(json!({ "max": 7, "per": "1s" })).await, json!([3, null]));
    assert_eq!(declare(json!({ "max": 7, "per": "1s", "concurrency": null })).await, json!([null, null]));
}

#[tokio::test]
async fn a_limit_needs_a_whole_rate_or_a_concurrency() {
    let jobs = sharing(json!({ "concurrency": 4 })).await;
    for (settings, field) in [
        (json!({}), "max"),
        (json!({ "concurrency": null }), "max"),
        (json!({ "concurrency": 1, "max": 5 }), "per"),
        (json!({ "concurrency": 1, "per_group": true }), "max"),
        (json!({ "concurrency": 0 }), "concurrency"),
        (json!({ "group_concurrency": 1_000_001 }), "group_concurrency"),
    ] {
        assert_refused(&jobs.put_model(settings).await, field);
    }
    let body = json!({ "mode": "apply", "limits": [{ "name": "model" }], "queues": [] });
    assert_refused(&jobs.server.post("/v1/jobs:declare", body).await, "limits[0].max");
    assert_eq!(concurrencies(&jobs).await, json!([4, null]));
}
