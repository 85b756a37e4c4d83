//! Batches that are created and filled in an application's transaction.

use millpond_test_wait::eventually;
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
            create(&json!({"final_job": {"queue": "q"}, "jobs": [{"queue": "q", "repeat": -1}]})),
            "22023 jobs[0]: option repeat",
        ),
        (add(&id, &json!([{"queue": "q", "id": ID, "repeat": 0}]), false), "22023 jobs[0]: repeat cannot"),
        (create(&json!({"final_job": {"queue": "q", "repeat": 0}})), "22023 final_job: "),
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

fn repeatable() -> Value {
    json!({"final_job": {"queue": "q", "id": ID}, "seal": true, "jobs": [
        {"queue": "q", "repeat": 0},
        {"queue": "q", "repeat": 1},
        {"queue": "q", "repeat": 0, "data": "é", "singleton_key": "s", "group": {"id": "g"}},
        {"queue": "q", "repeat": 1_u64 << 52, "digest": "aB".repeat(32)},
    ]})
}

/// Asserts that `id` is the only batch, and has each job of [`repeatable`] once.
#[track_caller]
fn assert_only_batch(world: &mut World, id: &str) {
    world.applied();
    let batches = world.get("jobBatches")["batches"].take();
    assert_fields(&batches[0], &json!({"id": id, "state": "running"}));
    assert_fields(&batches[0]["counts"], &json!({"total": 4, "skipped": null}));
    assert_eq!(batches[1], Value::Null);
}

#[test]
fn a_sender_repeats_a_batch_that_the_server_has_not_stored() {
    let call = create(&repeatable());
    let mut id = String::new();
    let mut world = World::new();
    world.sql.run("create role app login; select millpond.grant_send('app')");
    let mut world = world.while_stopped(|cluster| {
        let mut sender = Session::of(cluster, "app");
        id = sender.value(&format!("begin isolation level serializable; {call}"));
        assert_eq!(sender.value(&format!("{call}; commit")), id);
        assert_eq!(Session::of(cluster, "app").value(&call), id);
    });
    assert_only_batch(&mut world, &id);
    world.post("jobBatches", &repeatable());
    assert_only_batch(&mut world, &id);
}

#[test]
fn a_concurrent_repeat_waits_for_the_first_transaction() {
    for end in ["commit", "rollback"] {
        let mut id = String::new();
        let mut world = World::new().while_stopped(|cluster| {
            let mut older = Session::of(cluster, "postgres");
            older.run("begin; select pg_current_xact_id()");
            let mut first = Session::of(cluster, "postgres");
            let first_id = first.value(&format!("begin; {}", create(&repeatable())));
            let repeat =
                std::thread::spawn(move || older.value(&format!("{}; commit", create(&repeatable()))));
            eventually("the repeat waits", || {
                first.value("select count(*) from pg_locks where not granted") == "1"
            });
            first.run(end);
            id = repeat.join().expect("the repeat succeeds");
            assert_eq!(id == first_id, end == "commit");
        });
        assert_only_batch(&mut world, &id);
    }
}

#[test]
fn the_id_of_a_deleted_final_job_starts_a_new_batch() {
    let mut world = World::new();
    let call = create(&repeatable());
    let mut id = world.sql.value(&call);
    world.applied();
    world.sql.run("select millpond.create_pg_boss_views('pgboss', name) from millpond.environment");
    world.sql.run("begin");
    // The first deletion is of a stored batch, and the second of one in the intake.
    for _ in 0..2 {
        world.sql.run(&format!("delete from pgboss.job where id = '{ID}'"));
        let next = world.sql.value(&call);
        assert_ne!(next, id);
        assert_eq!(world.sql.value(&call), next);
        id = next;
    }
    world.sql.run("commit");
    assert_only_batch(&mut world, &id);
}

#[test]
fn a_batch_from_an_old_snapshot_does_not_hide_the_first() {
    let call = create(&repeatable());
    World::new().while_stopped(|cluster| {
        let mut first = Session::of(cluster, "postgres");
        let mut late = Session::of(cluster, "postgres");
        late.run("begin isolation level repeatable read; select 1");
        let id = first.value(&call);
        assert_ne!(late.value(&format!("{call}; commit")), id);
        assert_eq!(first.value(&call), id);
    });
}
