//! Circuit breakers.

use std::ops::Range;

use serde_json::{Value, json};

use super::steps::{fenced, pick};
use super::{Jobs, field, millis};

fn refused() -> Value {
    json!({ "message": "connection refused" })
}

/// Returns the settings of an SDK's task.
fn task(circuit_breaker: bool) -> Value {
    json!({
        "retry_limit": 3, "retry_delay": "1s", "retry_backoff": true, "retry_delay_max": "1h", "heartbeat": "30s",
        "circuit_breaker": circuit_breaker,
    })
}

/// Returns a queue whose breaker opens after two failures.
async fn guarded(mut spec: Value) -> Jobs {
    spec["circuit_breaker"] = json!({ "failures": 2 });
    Jobs::with(spec).await
}

/// The same with `count` jobs, of which the first two have opened it.
async fn opened(spec: Value, count: u64) -> Jobs {
    let jobs = guarded(spec).await;
    send(&jobs, 0..count, json!({})).await;
    assert_eq!(fail_next(&jobs, 2).await, [false, true]);
    jobs
}

async fn send(jobs: &Jobs, numbers: Range<u64>, mut job: Value) {
    let numbered = numbers.map(|number| {
        job["data"] = json!(number);
        job.clone()
    });
    jobs.call("send", json!({ "jobs": numbered.collect::<Value>() })).await.ok();
}

async fn lease(jobs: &Jobs, count: usize) -> Vec<Value> {
    let fetched = jobs.post_as_current("/v1/jobQueues/q:fetch", json!({ "max_jobs": count })).await;
    fetched["jobs"].as_array().expect("a list").clone()
}

/// Waits for the next probe, and asserts that no other job starts.
async fn probe(jobs: &Jobs) -> Value {
    jobs.pass(30).await;
    let mut leased = lease(jobs, 100).await;
    assert_eq!((leased.len(), lease(jobs, 100).await.len()), (1, 0));
    leased.remove(0)
}

/// Fails a job as its worker, and returns whether that was refunded.
async fn fail(jobs: &Jobs, job: &Value) -> bool {
    let failed =
        jobs.call("fail", json!({ "jobs": [fenced(job, json!({ "output": refused() }))] })).await.ok();
    assert_eq!(failed["ids"], json!([job["id"]]));
    failed["refunded_ids"] == failed["ids"]
}

async fn fail_next(jobs: &Jobs, count: usize) -> Vec<bool> {
    let mut refunds = Vec::new();
    for job in lease(jobs, count).await {
        refunds.push(fail(jobs, &job).await);
    }
    refunds
}

async fn complete(jobs: &Jobs, job: &Value) {
    jobs.end_run("complete", job, json!({})).await;
}

async fn states(jobs: &Jobs) -> Value {
    let status = jobs.status().await;
    status["breakers"].as_array().into_iter().flatten().map(|own| pick(own, "group_id state")).collect()
}

#[derive(Debug, Default)]
struct Run {
    completed: u64,
    failed: u64,
    failed_calls: u64,
    /// The seconds at which the last job completed, and at which the last one ended.
    completed_at: u64,
    ended_at: u64,
}

/// Works through `count` jobs, whose calls take a second. `fails` gets a job's number and the second.
async fn work(spec: Value, count: u64, concurrency: usize, fails: impl Fn(u64, u64) -> bool) -> Run {
    let jobs = Jobs::with(spec).await;
    send(&jobs, 0..count, json!({})).await;
    let mut active = lease(&jobs, concurrency).await;
    let began = jobs.server.engine.now().as_millis();
    let mut run = Run::default();
    while run.completed + run.failed < count {
        let status = if active.is_empty() { jobs.status().await } else { Value::Null };
        let probe_time = status["breakers"][0].get("next_probe_time").map_or(began, millis);
        let seconds = probe_time.abs_diff(began).div_ceil(1_000).saturating_sub(run.ended_at).max(1);
        jobs.pass(seconds).await;
        run.ended_at += seconds;
        assert!(run.ended_at < 4_000, "{run:?} {status}");
        for job in std::mem::take(&mut active) {
            if fails(job["data"].as_u64().expect("a number"), run.ended_at) {
                run.failed_calls += 1;
                run.failed += u64::from(!fail(&jobs, &job).await && job["retry_count"] == 3);
                // The slot is filled before the other calls have failed.
                active.extend(lease(&jobs, 1).await);
            } else {
                complete(&jobs, &job).await;
                run.completed += 1;
                run.completed_at = run.ended_at;
            }
        }
        if active.len() < concurrency {
            active.extend(lease(&jobs, concurrency - active.len()).await);
        }
    }
    let failed = field(&jobs.all("q").await, "state").to_string().matches("failed").count();
    assert_eq!(failed as u64, run.failed);
    run
}

#[tokio::test]
async fn every_job_survives_an_outage_of_ten_minutes() {
    let run = work(task(true), 200, 8, |_, second| second <= 600).await;
    println!("{run:?}");
    assert!(run.completed == 200 && run.failed_calls < 50 && run.ended_at < 670, "{run:?}");
}

#[tokio::test]
async fn jobs_that_always_fail_end_as_failed_and_barely_delay_the_others() {
    let mut spec = task(true);
    // Only this ends those at the tail, where no success tells them from an outage.
    spec["circuit_breaker"] = json!({ "max_open": "2m" });
    for (place, first, stride) in [("head", 0, 1), ("spread", 0, 3), ("tail", 20, 1)] {
        for concurrency in [1, 8] {
            let is_bad = |number, _| (0..10).any(|bad| number == first + bad * stride);
            let run = work(spec.clone(), 30, concurrency, is_bad).await;
            let unguarded = work(task(false), 30, concurrency, is_bad).await;
            let delay = run.completed_at.saturating_sub(unguarded.completed_at);
            println!("{place}, concurrency {concurrency}: {delay} s later, {run:?}");
            assert!(run.failed == 10 && delay < 60, "{place} {concurrency} {run:?}");
        }
    }
}

#[tokio::test]
async fn a_burst_of_jobs_that_always_fail_does_not_take_every_probe() {
    let jobs = opened(json!({}), 50).await;
    for expected in [2, 49, 3, 48] {
        let job = probe(&jobs).await;
        assert_eq!((&job["data"], fail(&jobs, &job).await), (&json!(expected), true));
    }
}

#[tokio::test]
async fn one_tenant_is_held_alone_and_several_hold_the_queue() {
    for fair in [false, true] {
        let jobs = guarded(json!({ "fair": fair, "retry_delay": "1h" })).await;
        let group = |id| json!({ "group": { "id": id } });
        for number in 0..2 {
            send(&jobs, number..number + 1, group("a")).await;
            assert_eq!(fail_next(&jobs, 1).await, [number == 1]);
            send(&jobs, 10..11, group("b")).await;
            complete(&jobs, &jobs.next_job().await).await;
        }
        send(&jobs, 2..5, group("a")).await;
        assert_eq!((states(&jobs).await, jobs.why().await), (json!([["a", "open"]]), json!("breaker_open")));
        assert!(fail(&jobs, &probe(&jobs).await).await);
        for id in ["b", "c"] {
            send(&jobs, 20..21, group(id)).await;
            assert_eq!(fail_next(&jobs, 9).await, [id == "c"]);
        }
        assert_eq!(states(&jobs).await, json!([[null, "open"], ["a", "open"]]));
        send(&jobs, 30..31, group("d")).await;
        let healthy = probe(&jobs).await;
        assert_eq!(healthy["data"], 30);
        complete(&jobs, &healthy).await;
        assert_eq!(states(&jobs).await, json!([[null, "recovering"], ["a", "open"]]));
        jobs.call("closeBreaker", json!({ "group_id": "a" })).await.ok();
        assert_eq!((states(&jobs).await, jobs.fetch().await), (json!([[null, "recovering"]]), json!([3, 4])));
    }
}

#[tokio::test]
async fn why_names_it_for_a_job_that_waits_for_its_retry() {
    let jobs = opened(json!({ "retry_delay": "1h" }), 2).await;
    jobs.assert_explained(&jobs.all("q").await[0]["id"], "the circuit breaker has been open").await;
}

#[tokio::test]
async fn probes_keep_the_order_of_fifo_keys() {
    for group in [Value::Null, json!({ "id": "tenant" })] {
        let jobs = guarded(json!({ "policy": "key_strict_fifo" })).await;
        for first in [0, 10, 20] {
            send(&jobs, first..first + 2, json!({ "singleton_key": first.to_string(), "group": group }))
                .await;
        }
        fail_next(&jobs, 2).await;
        for expected in [20, 0, 10, 20, 0, 10] {
            let job = probe(&jobs).await;
            assert_eq!((&job["data"], fail(&jobs, &job).await), (&json!(expected), true));
        }
        complete(&jobs, &probe(&jobs).await).await;
        jobs.pass(2).await;
        assert_eq!(jobs.fetch().await, json!([0, 10, 21]));
    }
}

#[tokio::test]
async fn a_probe_is_untried_if_possible_and_a_job_without_retries_runs_once() {
    for fair in [false, true] {
        let jobs = opened(json!({ "fair": fair }), 2).await;
        send(&jobs, 2..3, json!({ "retry_limit": 0 })).await;
        send(&jobs, 3..4, json!({})).await;
        for expected in [3, 0, 1] {
            assert_eq!(probe(&jobs).await["data"], expected);
        }
        let once = probe(&jobs).await;
        assert!(!fail(&jobs, &once).await);
        assert_eq!(jobs.get(&once["id"]).await["state"], "failed");
    }
}

#[tokio::test]
async fn the_tries_of_steps_open_it_and_are_refunded() {
    let jobs = guarded(json!({})).await;
    send(&jobs, 0..2, json!({})).await;
    for job in lease(&jobs, 2).await {
        let delay = if job["data"] == 0 { "1h" } else { "0s" };
        let failure = json!({ "name": "call", "error": refused(), "retry": true, "retry_delay": delay });
        assert_eq!(jobs.store_step(&job, failure).await["step"]["state"], "pending");
        jobs.end_run("release", &job, json!({ "wait_for": [0] })).await;
    }
    let last_try = |name, tries| json!({ "name": name, "error": refused(), "tries": tries, "final": true, "exhausted": true, "order": 1 });
    let job = probe(&jobs).await;
    for outcome in ["stored", "found"] {
        let stored = jobs.store_step(&job, last_try("call", 2)).await;
        assert_eq!(stored["outcome"], outcome);
        assert_eq!(
            pick(&stored["step"], "state tries_refunded final order"),
            json!(["pending", 2, null, null])
        );
    }
    jobs.end_run("release", &job, json!({ "wait_for": [0] })).await;
    let job = probe(&jobs).await;
    for (name, state) in [("unrelated", "open"), ("call", "recovering")] {
        jobs.store_step(&job, json!({ "name": name, "result": 1 })).await;
        assert_eq!(states(&jobs).await, json!([[null, state]]));
    }
    jobs.pass(14).await;
    let stored = jobs.store_step(&job, last_try("later", 1)).await;
    assert_eq!(pick(&stored["step"], "state tries_refunded final"), json!(["failed", null, true]));
}

#[tokio::test]
async fn a_probe_that_passes_the_failing_step_ends_the_outage_before_it_completes() {
    for has_own_retries in [false, true] {
        let jobs = guarded(json!({ "retry_delay": "1h" })).await;
        send(&jobs, 0..4, json!({})).await;
        for (job, name) in lease(&jobs, 3).await.into_iter().zip(["call", "call", "other"]) {
            let step = json!({ "name": name, "error": refused(), "retry": has_own_retries });
            jobs.store_step(&job, step).await;
            if has_own_retries {
                jobs.end_run("release", &job, json!({ "wait_for": [0] })).await;
            } else {
                jobs.end_run("fail", &job, json!({ "output": refused(), "failed_step": 0 })).await;
            }
        }
        let job = probe(&jobs).await;
        for (name, occurrence, state) in
            [("other", 1, "open"), ("call", 2, "open"), ("call", 1, "recovering")]
        {
            jobs.store_step(&job, json!({ "name": name, "occurrence": occurrence, "result": 1 })).await;
            assert_eq!(states(&jobs).await, json!([[null, state]]), "{has_own_retries} {name}");
        }
    }
}

#[tokio::test]
async fn a_job_that_is_past_the_failing_step_is_no_success() {
    let jobs = guarded(json!({ "retry_delay": "1h" })).await;
    send(&jobs, 0..6, json!({})).await;
    let mut sleepers = lease(&jobs, 6).await;
    let failing = sleepers.split_off(3);
    for (job, (name, delay)) in sleepers.iter().zip([("call", "1s"), ("call", "60s"), ("other", "60s")]) {
        jobs.store_step(job, json!({ "name": name, "result": 1 })).await;
        jobs.end_run("release", job, json!({ "delay": delay })).await;
    }
    for (index, job) in failing.iter().enumerate() {
        jobs.store_step(job, json!({ "name": "call", "error": refused() })).await;
        jobs.end_run("fail", job, json!({ "output": refused(), "failed_step": 0 })).await;
        if index == 0 {
            jobs.pass(2).await;
            complete(&jobs, &lease(&jobs, 1).await[0]).await;
        }
    }
    assert_eq!(states(&jobs).await, json!([[null, "open"]]));
    jobs.pass(59).await;
    for (sleeper, state) in sleepers[1..].iter().zip(["open", "recovering"]) {
        let job = lease(&jobs, 1).await.remove(0);
        assert_eq!(job["id"], sleeper["id"]);
        complete(&jobs, &job).await;
        assert_eq!(states(&jobs).await, json!([[null, state]]));
    }
}

#[tokio::test]
async fn jobs_that_are_past_the_failing_step_do_not_take_every_probe() {
    let jobs = guarded(json!({ "retry_delay": "1s" })).await;
    send(&jobs, 0..6, json!({})).await;
    for job in lease(&jobs, 6).await {
        if job["data"].as_u64() < Some(4) {
            jobs.store_step(&job, json!({ "name": "call", "result": 1 })).await;
            jobs.end_run("release", &job, json!({ "delay": "1s" })).await;
        } else {
            jobs.store_step(&job, json!({ "name": "call", "error": refused() })).await;
            jobs.end_run("fail", &job, json!({ "output": refused(), "failed_step": 0 })).await;
        }
    }
    let sleeper = probe(&jobs).await;
    assert!(sleeper["data"].as_u64() < Some(4));
    complete(&jobs, &sleeper).await;
    complete(&jobs, &probe(&jobs).await).await;
    assert!(probe(&jobs).await["data"].as_u64() >= Some(4));
}

#[tokio::test]
async fn the_handler_of_a_failure_in_the_same_queue_is_no_success() {
    let jobs = opened(json!({}), 2).await;
    let job = json!({ "data": { "task": "t" }, "on_failure": "q", "on_failure_task": "t.failed" });
    assert!(jobs.settle("cancel", &jobs.send(job).await).await);
    let handler = probe(&jobs).await;
    assert_eq!(handler["data"]["task"], "t.failed");
    complete(&jobs, &handler).await;
    assert_eq!(fail_next(&jobs, 9).await, [true], "the next probe starts at once");
}

#[tokio::test]
async fn an_expired_breaker_closes_after_a_quiet_hour_and_opens_only_for_new_jobs() {
    for group in [Value::Null, json!({ "id": "tenant" })] {
        let jobs = guarded(json!({ "retry_limit": 9 })).await;
        send(&jobs, 0..2, json!({ "group": group })).await;
        assert_eq!(fail_next(&jobs, 2).await, [false, true]);
        jobs.pass(4_000).await;
        assert_eq!(fail_next(&jobs, 2).await, [false, false]);
        jobs.pass(3_599).await;
        assert_eq!(states(&jobs).await, json!([[group["id"], "expired"]]));
        jobs.pass(1).await;
        assert_eq!(states(&jobs).await, json!([]));
        send(&jobs, 2..4, json!({ "group": group })).await;
        assert_eq!(fail_next(&jobs, 4).await, [false, false, false, true]);
    }
}

#[tokio::test]
async fn each_state_survives_a_restart_and_the_recovery_is_gradual() {
    let mut jobs = guarded(json!({})).await;
    send(&jobs, 0..20, json!({})).await;
    let early = lease(&jobs, 3).await;
    for job in &early[..2] {
        fail(&jobs, job).await;
        jobs = jobs.restart(0).await;
    }
    complete(&jobs, &early[2]).await;
    assert_eq!((states(&jobs).await, jobs.fetch().await), (json!([[null, "open"]]), json!([])));
    assert_eq!(jobs.server.get("/v1/demand?queues=q").await.ok()["demand"], 1);
    jobs.assert_explained(&early[0]["id"], "breaker").await;
    complete(&jobs, &probe(&jobs).await).await;
    let jobs = jobs.restart(0).await;
    assert_eq!(fail_next(&jobs, 9).await, [false, false], "another job has succeeded since these failed");
    assert_eq!((jobs.fetch().await, jobs.why().await), (json!([0, 1]), json!("breaker_recovering")));
    jobs.pass(2).await;
    assert_eq!(fail_next(&jobs, 9).await, [true, true], "an untried job reopens it");
    complete(&jobs, &probe(&jobs).await).await;
    assert_eq!(states(&jobs.restart(14).await).await, json!([]));
}

#[tokio::test]
async fn after_max_open_attempts_count_until_a_success() {
    let jobs = opened(json!({}), 4).await.restart(3_560).await;
    assert!(fail(&jobs, &probe(&jobs).await).await);
    jobs.pass(10).await;
    assert_eq!(fail_next(&jobs, 9).await, [false; 4]);
    assert_eq!(states(&jobs).await, json!([[null, "expired"]]));
    complete(&jobs, &jobs.next_job().await).await;
    assert_eq!(states(&jobs).await, json!([]));
}

#[tokio::test]
async fn however_a_probe_ends_the_next_one_follows() {
    for (options, verb, target, state) in [
        (json!({}), None, json!({}), json!("active")),
        (json!({ "expire_in": "5s" }), None, json!({}), json!("retry")),
        (json!({ "heartbeat": "10s" }), None, json!({}), json!("retry")),
        (json!({}), Some("fail"), json!({ "output": "another error", "delay": "40s" }), json!("retry")),
        (json!({}), Some("release"), json!({}), json!("created")),
        (json!({}), Some("release"), json!({ "delay": "1s" }), json!("created")),
        (json!({}), Some("cancel"), json!({}), json!("cancelled")),
        (json!({}), Some("delete"), json!({}), Value::Null),
        (json!({}), Some("fail"), json!({}), json!("failed")),
    ] {
        let jobs = opened(json!({}), 2).await;
        send(&jobs, 2..3, options).await;
        let job = probe(&jobs).await;
        if let Some(verb) = verb {
            let mut body = json!({ "jobs": [fenced(&job, target)] });
            if state == "failed" {
                body["terminal"] = json!(true);
            }
            jobs.call(verb, body).await.ok();
        }
        for expected in [0, 1] {
            assert_eq!(probe(&jobs).await["data"], expected, "{verb:?} {state}");
        }
        assert_eq!(jobs.lookup(&job["id"]).await.json()["state"], state);
        if state == "retry" || state == "created" {
            assert_eq!(pick(&probe(&jobs).await, "data retry_count"), json!([2, 0]));
        }
        assert_eq!(states(&jobs).await, json!([[null, "open"]]));
    }
}

#[tokio::test]
async fn timeouts_open_it_but_lost_workers_operators_and_terminal_or_different_errors_do_not() {
    let jobs = guarded(json!({ "retry_delay": "1h" })).await;
    send(&jobs, 0..8, json!({ "heartbeat": "10s" })).await;
    for error in ["no such user", "no such file"] {
        jobs.end_run("fail", &jobs.next_job().await, json!({ "output": error })).await;
    }
    for job in lease(&jobs, 2).await {
        assert!(jobs.settle("fail", &job["id"]).await);
    }
    for job in lease(&jobs, 2).await {
        jobs.call("fail", json!({ "jobs": [fenced(&job, json!({}))], "terminal": true })).await.ok();
    }
    for expected in [json!([]), json!([[null, "open"]])] {
        lease(&jobs, 2).await;
        jobs.pass(60).await;
        assert_eq!(states(&jobs).await, expected);
        send(&jobs, 8..10, json!({ "expire_in": "5s" })).await;
    }
}

#[tokio::test]
async fn an_outage_that_alternates_between_errors_opens_it() {
    let jobs = guarded(json!({ "retry_delay": "1h" })).await;
    send(&jobs, 0..4, json!({})).await;
    for error in ["socket hang up", "HTTP 502", "HTTP 503", "socket hang up"] {
        jobs.end_run("fail", &jobs.next_job().await, json!({ "output": error })).await;
    }
    assert_eq!(states(&jobs).await, json!([[null, "open"]]));
}

#[tokio::test]
async fn a_hold_stops_probes_and_removing_the_setting_closes_it() {
    let jobs = opened(json!({}), 3).await;
    jobs.call("hold", json!({ "delay": "40s" })).await.ok();
    jobs.pass(30).await;
    assert_eq!(jobs.fetch().await, json!([]));
    let job = probe(&jobs).await;
    fail(&jobs, &job).await;
    assert_eq!(jobs.status().await["breakers"][0]["error"], "connection refused");
    assert!(jobs.settle("delete", &job["id"]).await);
    assert_eq!(jobs.status().await["breakers"][0]["error"], "");
    let changed = jobs.server.patch("/v1/jobQueues/q", json!({ "circuit_breaker": null })).await.ok();
    assert!(!changed["status"].to_string().contains("breaker"), "{changed}");
    assert_eq!(jobs.fetch().await, json!([0, 1]));
}

#[tokio::test]
async fn why_suggests_it_while_different_jobs_fail_alike() {
    let jobs = Jobs::with(json!({ "retry_limit": 9 })).await;
    let suggests =
        async || jobs.server.get("/v1/queues/q:why").await.ok().to_string().contains("circuit breaker");
    send(&jobs, 0..5, json!({})).await;
    for count in [4, 4, 5] {
        fail_next(&jobs, count).await;
        assert_eq!(suggests().await, count == 5);
    }
    complete(&jobs, &jobs.next_job().await).await;
    assert!(!suggests().await);
}

/// Fails a job as a worker that classifies its errors, and returns whether that was refunded.
async fn fail_as(jobs: &Jobs, job: &Value, outage: bool) -> bool {
    let target = fenced(job, json!({ "output": { "message": job["id"] }, "outage": outage }));
    let failed = jobs.call("fail", json!({ "jobs": [target] })).await.ok();
    failed["refunded_ids"] == json!([job["id"]])
}

#[tokio::test]
async fn no_job_fails_in_a_reported_outage_although_every_second_job_returns_early() {
    let jobs = Jobs::with(task(true)).await;
    let (mut calls, mut has_opened) = (0, false);
    for second in 0..400 {
        if second < 60 {
            send(&jobs, second..second + 1, json!({})).await;
        }
        for job in lease(&jobs, 8).await {
            let returns_early = job["data"].as_u64().expect("a number") % 2 == 0;
            if returns_early || second >= 300 {
                complete(&jobs, &job).await;
            } else {
                calls += 1;
                assert!(fail_as(&jobs, &job, true).await, "after {second} s");
            }
        }
        has_opened |= states(&jobs).await == json!([[null, "open"]]);
        jobs.pass(1).await;
    }
    assert_eq!(pick(&jobs.status().await, "completed_count failed_count"), json!([60, 0]));
    assert!(has_opened && calls < 150, "{calls} calls");
}

#[tokio::test]
async fn a_reported_outage_of_one_job_backs_off_and_uses_retries_after_max_open() {
    let jobs = Jobs::with(json!({ "retry_limit": 1, "circuit_breaker": { "max_open": "60s" } })).await;
    jobs.send(json!({})).await;
    let mut refunds = Vec::new();
    for _ in 0..100 {
        for job in lease(&jobs, 1).await {
            refunds.push(fail_as(&jobs, &job, true).await);
        }
        jobs.pass(1).await;
    }
    assert_eq!(refunds, [[true; 7].as_slice(), &[false; 2]].concat());
    assert_eq!(jobs.status().await["failed_count"], 1);
}

#[tokio::test]
async fn a_short_delay_does_not_replace_the_backoff_of_a_reported_outage() {
    let jobs = Jobs::with(task(true)).await;
    jobs.send(json!({})).await;
    let target = fenced(&lease(&jobs, 1).await[0], json!({ "outage": true, "delay": "0s" }));
    jobs.call("fail", json!({ "jobs": [target] })).await.ok();
    assert!(lease(&jobs, 1).await.is_empty());
    jobs.pass(1).await;
    assert_eq!(lease(&jobs, 1).await.len(), 1);
}

#[tokio::test]
async fn errors_that_are_no_outage_never_open_it_and_use_retries_while_it_is_open() {
    let jobs = guarded(json!({ "retry_limit": 1 })).await;
    send(&jobs, 0..10, json!({})).await;
    for _ in 0..2 {
        for job in lease(&jobs, 10).await {
            let step = json!({ "name": "sync", "error": "not found", "final": true, "exhausted": true, "outage": false });
            assert_eq!(jobs.store_step(&job, step).await["step"]["final"], true);
            assert!(!fail_as(&jobs, &job, false).await);
        }
    }
    assert_eq!((states(&jobs).await, jobs.status().await["failed_count"].take()), (json!([]), json!(10)));

    let jobs = opened(json!({}), 4).await;
    assert!(!fail_as(&jobs, &probe(&jobs).await, false).await);
    assert_eq!(lease(&jobs, 10).await.len(), 1, "such a probe says nothing, so the next starts at once");
}

#[tokio::test]
async fn a_reported_outage_uses_no_try_of_a_step() {
    let jobs = Jobs::with(task(true)).await;
    let step = json!({ "name": "sync", "error": "down", "final": true, "exhausted": true, "outage": true });
    let stored = jobs.store_step(&jobs.started_job().await, step).await;
    assert_eq!(pick(&stored["step"], "state tries_refunded"), json!(["pending", 1]));
}
