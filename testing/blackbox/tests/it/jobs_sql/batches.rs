//! Batches that are created and filled in an application's transaction.

use serde_json::{Value, json};

use super::{ID, Session, World, assert_fields};

fn create(batch: &Value) -> String {
    format!("select millpond.create_job_batch('{batch}')")
}

fn add(batch: &str, jobs: &Value, seal: bool) -> String {
    format!("select millpond.add_to_job_batch('{batch}', '{jobs}', '{}')", json!({"seal": seal}))
}

#[test]
fn a_batch_commits_with_its_transaction_and_its_jobs_get_their_declarations() {
    let mut world = World::new();
    let holder = world.send("q", &json!({"dedup_key": "k", "delay": "1h"}));
    let member = json!({"queue": "q", "data": {"args": [], "task": "a"}, "priority": 0});
    for end in ["rollback", "commit"] {
        world.sql.run("begin");
        let id =
            world.sql.value(&create(&json!({"name": end, "final_job": {"queue": "q"}, "jobs": [member]})));
        let refused = json!([{"queue": "q", "id": holder}, {"queue": "q", "id": ID, "dedup_key": "k"}]);
        world.sql.run(&format!("{}; {end}", add(&id, &refused, true)));
    }
    let batches = world.get("jobBatches")["batches"].take();
    assert_fields(&batches[0], &json!({"name": "commit", "state": "running", "on_parent_failure": "run"}));
    assert_eq!(batches[1], Value::Null);
    assert_eq!(world.job("q", ID)["output"]["existing_id"], holder);

    let queue = json!({"queue": "q", "tasks": {"a": {"retry_limit": 0, "priority": 5}}});
    world.post("jobs:declare", &json!({"mode": "apply", "queues": [queue]}));
    let job = world.fetch("q");
    assert_fields(&job, &json!({"retry_limit": 0, "priority": 0}));
    world.post("jobQueues/q:complete", &json!({"jobs": [{"id": job["id"]}]}));
    assert_fields(&world.fetch("q")["batch_counts"], &json!({"total": 1, "completed": 1, "skipped": 2}));
}

#[test]
fn a_call_that_cannot_succeed_raises_an_error() {
    let mut world = World::new();
    let batch = json!({"final_job": {"queue": "q", "id": ID}, "seal": true});
    let id = world.sql.value(&create(&batch));
    world.applied();
    assert_eq!(world.sql.value(&create(&batch)), id);
    for (call, error) in [
        (add(&id, &json!([{"queue": "q"}]), false), "55000 batch"),
        (add(&id, &json!([{"queue": "q", "id": ID, "digest": "a"}]), false), "22023 jobs[0]: digest is"),
        (
            add(&id, &json!([{"queue": "q", "digest": "a".repeat(64)}]), false),
            "22023 jobs[0]: digest requires",
        ),
        (add(ID, &json!([]), true), "42704 there is no batch"),
        (create(&json!({})), "22023 final_job: "),
        (create(&json!({"final_job": {"queue": "q"}, "jobs": [{"queue": "gone"}]})), "42704 jobs[0]: "),
        (
            create(&json!({"final_job": {"queue": "q"}, "jobs": [{"queue": "q", "repeat": 0}]})),
            "22023 jobs[0]: ",
        ),
    ] {
        let raised = world.sql.error(&call);
        assert!(raised.starts_with(error), "{call}: {raised}");
    }
}

#[test]
fn what_is_refused_after_the_commit_is_stored_as_cancelled() {
    let mut world = World::new();
    let taken = world.send("q", &json!({}));
    let refused = world.sql.value(&create(
        &json!({"final_job": {"queue": "q", "id": taken}, "jobs": [{"queue": "q"}], "seal": true}),
    ));
    let batch = world.get(&format!("jobBatches/{refused}"));
    assert_eq!(
        json!([batch["state"], batch["final_job"]["state"], batch["counts"]["cancelled"]]),
        json!(["cancelled", "cancelled", 1])
    );

    let id = world.sql.value(&create(&json!({"final_job": {"queue": "q"}})));
    world.sql.run(&format!("begin; {}", add(&id, &json!([{"queue": "q", "id": ID}]), false)));
    world.post(&format!("jobBatches/{id}:add"), &json!({"seal": true}));
    world.sql.run("commit");
    assert_eq!(world.job("q", ID)["output"]["reason"], "batch_closed");
    assert_fields(&world.get(&format!("jobBatches/{id}"))["counts"], &json!({"total": 0, "skipped": 1}));
}

#[test]
fn an_older_transaction_does_not_overtake_the_creation_of_its_batch() {
    let mut world = World::new().while_stopped(|cluster| {
        let mut older = Session::of(cluster, "postgres");
        older.run("begin; select pg_current_xact_id()");
        let id = Session::of(cluster, "postgres").value(&create(&json!({"final_job": {"queue": "q"}})));
        older.run(&format!("{}; commit", add(&id, &json!([{"queue": "q"}]), true)));
    });
    world.applied();
    assert_eq!(world.get("jobBatches")["batches"][0]["state"], "running");
}

#[test]
fn a_transaction_sees_the_jobs_of_its_batch() {
    let mut world = World::new();
    world.sql.run("begin");
    let id = world.sql.value(&create(&json!({"final_job": {"queue": "q"}, "jobs": [{"queue": "q"}]})));
    world.sql.run(&add(&id, &json!([{"queue": "q"}]), true));
    assert_eq!(world.sql.run("select blocked from millpond.pg_boss_job order by 1"), ["f", "f", "t"]);
}

#[test]
fn a_sealed_batch_can_be_repeated() {
    let mut world = World::new();
    let taken = world.send("q", &json!({}));
    let ids = [1, 2].map(|number| format!("00000000-0000-4000-8000-{number:012}"));
    let batch = |plain: u32, digested: u32| {
        create(&json!({"final_job": {"queue": "q", "id": ID}, "seal": true, "jobs": [
            {"queue": "q", "id": taken},
            {"queue": "q", "id": ids[0], "data": plain},
            {"queue": "q", "id": ids[1], "data": digested, "digest": "aB".repeat(32)},
        ]}))
    };
    let id = world.sql.value(&batch(1, 1));
    world.applied();
    world.post("jobQueues/q:delete", &json!({"jobs": [{"id": taken}]}));
    for (repeat, skipped) in [(batch(1, 2), 1), (batch(2, 3), 2), (batch(2, 4), 2)] {
        assert_eq!(world.sql.value(&repeat), id);
        let counts = world.get(&format!("jobBatches/{id}"))["counts"].take();
        assert_fields(&counts, &json!({"total": 2, "skipped": skipped}));
    }
}
