//! Completions, failures, heartbeats and deletions, with their fences and claims.

use millpond_test_wait::eventually;
use serde_json::{Value, json};

use super::{ID, Session, World, assert_fields, text};

const FUNCTIONS: [&str; 4] = ["complete_job", "fail_job", "touch_job", "delete_job"];

/// Returns a call for a job of `q`.
fn call(function: &str, job: &Value, options: &Value) -> String {
    format!("select millpond.{function}('q', '{}', options => '{options}')", text(&job["id"]))
}

/// Returns a call that is fenced by the job's lease.
fn fenced(function: &str, job: &Value) -> String {
    call(function, job, &json!({"lease_generation": job["lease_generation"]}))
}

fn active(world: &mut World, job: &Value) -> (Value, String) {
    let id = world.send("q", job);
    (world.fetch("q"), id)
}

#[test]
fn a_completion_applies_once_and_only_on_commit() {
    let mut world = World::new();
    let (job, id) = active(&mut world, &json!({}));
    let complete = fenced("complete_job", &job).replace("options =>", r#"'{"sent": true}',"#);
    assert_eq!(world.sql.run(&format!("begin; {complete}; rollback")), ["t"]);
    assert_eq!(world.job("q", &id)["state"], "active");
    let touch = fenced("touch_job", &job);
    assert_eq!(world.sql.run(&format!("begin; {complete}; {complete}; {touch}; commit")), ["t", "f", "f"]);
    assert_fields(&world.job("q", &id), &json!({"state": "completed", "output": {"sent": true}}));
    assert_eq!(world.sql.value(&complete), "f");
    eventually("the claim is removed", || world.sql.value("select count(*) from millpond.settlement") == "0");
}

#[test]
fn a_failure_is_retried_unless_it_is_terminal() {
    let mut world = World::new();
    let (job, id) = active(&mut world, &json!({"retry_limit": 5}));
    assert_eq!(world.sql.value(&fenced("fail_job", &job).replace("options =>", r#"'"boom"',"#)), "t");
    assert_fields(&world.job("q", &id), &json!({"state": "retry", "output": "boom"}));
    let job = world.fetch("q");
    assert_eq!(world.sql.value(&call("fail_job", &job, &json!({"retry_count": 1, "terminal": true}))), "t");
    assert_fields(&world.job("q", &id), &json!({"state": "failed", "retry_count": 1}));
}

#[test]
fn an_active_job_is_touched_and_deleted() {
    let mut world = World::new();
    let (job, id) = active(&mut world, &json!({"heartbeat": "600s"}));
    let lease_until = format!("select lease_until from millpond.jobs where id = '{id}'");
    let before = world.sql.value(&lease_until);
    eventually("a heartbeat extends the lease", || {
        assert_eq!(world.sql.value(&fenced("touch_job", &job)), "t");
        world.applied();
        world.sql.value(&lease_until) > before
    });
    assert_eq!(world.sql.value(&fenced("delete_job", &job)), "t");
    assert_eq!(world.status("q")["total_count"], 0);
}

#[test]
fn a_fence_of_another_attempt_changes_nothing() {
    let mut world = World::new();
    let (first, id) = active(&mut world, &json!({}));
    world.post("jobQueues/q:fail", &json!({"jobs": [{"id": id}]}));
    let second = world.fetch("q");
    let queued = json!({"id": world.send("q", &json!({}))});
    for function in FUNCTIONS {
        for stale in [
            fenced(function, &first),
            call(function, &second, &json!({"retry_count": 0})),
            call(function, &second, &json!({"retry_count": 2})),
            call(
                function,
                &second,
                &json!({"retry_count": 0, "lease_generation": second["lease_generation"]}),
            ),
            call(function, &queued, &json!({"retry_count": 0})),
            call(function, &json!({"id": ID}), &json!({"retry_count": 0})),
        ] {
            assert_eq!(world.sql.value(&stale), "f", "{stale}");
        }
    }
    assert_fields(&world.job("q", &id), &json!({"state": "active", "retry_count": 1}));
}

#[test]
fn ending_a_lease_requires_settled_by_sql() {
    let mut world = World::new();
    let id = world.send("q", &json!({}));
    let job = world.post("jobQueues/q:fetch", &json!({}))["jobs"][0].take();
    for function in ["complete_job", "fail_job", "delete_job"] {
        assert!(world.sql.error(&fenced(function, &job)).starts_with("MP012"), "{function}");
    }
    assert_eq!(world.sql.value(&fenced("touch_job", &job)), "t");
    world.sql.run("select millpond.allow_sql_settle('q')");
    world.applied();
    assert_eq!(world.sql.value(&fenced("complete_job", &job)), "t");
    assert_eq!(world.job("q", &id)["state"], "completed");
}

/// Returns a job and an open transaction that has completed it. The job's lease has passed its deadline.
fn held_past_expiry(world: &mut World) -> (String, Session) {
    let mut holder = Session::of(&world.cluster, "postgres");
    let id = world.send("q", &json!({"expire_in": "2s", "retry_limit": 1_000}));
    // On a slow machine the lease can expire before the call, and the next attempt is used.
    eventually("a transaction holds the lease", || {
        let complete = fenced("complete_job", &world.fetch("q"));
        holder.value(&format!("rollback; begin; {complete}")) == "t"
    });
    world.client.pass(4);
    assert_eq!(world.post("jobQueues/q:fetch", &json!({}))["jobs"], json!([]));
    (id, holder)
}

#[test]
fn a_transaction_keeps_its_lease_past_expiry_and_completes_the_job() {
    let mut world = World::new();
    let (id, mut holder) = held_past_expiry(&mut world);
    for verb in ["cancel", "fail", "delete", "release"] {
        let affected = world.post(&format!("jobQueues/q:{verb}"), &json!({"jobs": [{"id": id}]}));
        assert_eq!(affected["ids"], json!([]), "{verb}");
    }
    world.sql.run(&format!("select millpond.cancel_job('q', '{id}')"));
    assert_eq!(world.job("q", &id)["state"], "active");
    holder.run("commit");
    assert_eq!(world.job("q", &id)["state"], "completed");
}

#[test]
fn a_job_is_redelivered_after_its_holder_rolls_back() {
    let mut world = World::new();
    let (id, mut holder) = held_past_expiry(&mut world);
    let held = world.job("q", &id);
    holder.run("rollback");
    let next = world.fetch("q");
    assert_eq!(next["retry_count"].as_u64(), held["retry_count"].as_u64().map(|count| count + 1));
    assert_eq!(holder.value(&fenced("complete_job", &held)), "f");
}

#[test]
fn an_expired_lease_is_not_completed_while_the_server_is_down() {
    let mut world = World::new();
    let (job, _) = active(&mut world, &json!({"expire_in": "2s"}));
    world.while_stopped(|cluster| {
        let mut sql = Session::of(cluster, "postgres");
        eventually("the lease expires", || {
            sql.value("select (lease_until > now()) is not true from millpond.jobs") == "t"
        });
        assert_eq!(sql.value(&fenced("complete_job", &job)), "f");
    });
}

#[test]
fn a_lease_from_before_a_restore_is_not_completed() {
    let mut world = World::new();
    let (job, _) = active(&mut world, &json!({}));
    let complete = fenced("complete_job", &job);
    // A server that opens a restored copy commits this bound before it revokes the leases.
    let void = format!("update millpond.head set leases_void_below = {} + 1", text(&job["lease_generation"]));
    assert_eq!(world.sql.run(&format!("begin; {void}; {complete}; rollback")), ["f"]);
    assert_eq!(world.sql.value(&complete), "t");
}

#[test]
fn a_snapshot_cannot_settle_a_lease_that_began_or_was_lost_after_it() {
    const BEGIN: &str = "begin isolation level repeatable read; select 1";
    let mut world = World::new();
    let id = world.send("q", &json!({}));
    world.sql.run(BEGIN);
    let job = world.fetch("q");
    assert!(world.sql.error(&fenced("complete_job", &job)).starts_with("MP011"));
    world.sql.run(&format!("rollback; {BEGIN}"));
    world.post("jobQueues/q:fail", &json!({"jobs": [{"id": id}]}));
    let next = world.fetch("q");
    assert!(world.sql.error(&fenced("complete_job", &job)).starts_with("40001"));
    world.sql.run(&format!("rollback; {BEGIN}"));
    assert_eq!(world.sql.value(&fenced("complete_job", &job)), "f");
    assert_eq!(world.sql.run(&format!("{}; commit", fenced("complete_job", &next))), ["t"]);
    assert_eq!(world.job("q", &id)["state"], "completed");
}
