//! Requests see the SQL commands that were committed before them. The server polls for those every 10 ms, so a request
//! that did not wait for them would come first in most rounds.

use millpond_blackbox::client::event;
use millpond_blackbox::http::{Connection, Request};
use serde_json::{Value, json};

use super::{World, text};

const ROUNDS: usize = 10;

#[test]
fn requests_see_earlier_sql_commits() {
    let mut world = World::new();
    world
        .sql
        .run("select millpond.create_pg_boss_views('pgboss', 'orgs/default/projects/default/envs/default')");
    world.create("exclusive", &json!({"policy": "exclusive"}));
    world.create("singleton", &json!({"policy": "singleton"}));
    world.client.create_queue("plain", json!({})).expect("the queue is created");
    for round in 0..ROUNDS {
        let with_ids =
            [1, 2].map(|number| json!({"id": format!("019b0000-0000-7000-800{number}-{round:012}")}));
        a_plain_send_follows_earlier_cancellations_and_sends(&mut world, &with_ids);
        a_plain_send_follows_earlier_cancellations_and_sends(&mut world, &[json!({}), json!({})]);
        a_completion_fetches_no_cancelled_job(&mut world);
        a_fetch_returns_no_deleted_job(&mut world);
        a_completion_passes_no_cancelled_job_to_a_long_poll(&mut world);
        a_deleted_job_refuses_no_send(&mut world);
        a_job_from_sql_refuses_a_send(&mut world);
        a_lease_returns_no_cancelled_message(&mut world);
    }
}

fn cancel(world: &mut World, id: &str) {
    let update = format!("update pgboss.job set state = 'cancelled' where id = '{id}' returning id");
    assert_eq!(world.sql.value(&update), id);
}

fn delete(world: &mut World, id: &str) {
    assert_eq!(world.sql.value(&format!("delete from pgboss.job where id = '{id}' returning id")), id);
}

fn held(job: &Value) -> Value {
    json!([{"id": job["id"], "lease_generation": job["lease_generation"]}])
}

fn try_send(world: &mut World, queue: &str, job: &Value) -> Value {
    world.post(&format!("jobQueues/{queue}:send"), &json!({"jobs": [job]}))["results"][0].take()
}

/// Such a job conflicts with nothing, whether an SDK or the server generates its ID, but it still depends on the intake.
fn a_plain_send_follows_earlier_cancellations_and_sends(world: &mut World, jobs: &[Value; 2]) {
    world.sql.run("select millpond.cancel_all_jobs('q')");
    let spared = world.send("q", &jobs[0]);
    let first = world.sql.value("insert into pgboss.job (name) values ('q') returning id");
    let second = world.send("q", &jobs[1]);
    for id in [spared, first, second] {
        assert_eq!(world.post("jobQueues/q:fetch", &json!({"wait": "20s"}))["jobs"][0]["id"], id);
    }
}

fn a_completion_fetches_no_cancelled_job(world: &mut World) {
    let [first, second] = [(); 2].map(|()| world.send("q", &json!({})));
    let job = world.fetch("q");
    cancel(world, &second);
    let fetched = world.post("jobQueues/q:fetch", &json!({"complete": held(&job)}));
    assert_eq!(fetched, json!({"jobs": [], "completed_ids": [first]}));
}

fn a_fetch_returns_no_deleted_job(world: &mut World) {
    for wait in ["0s", "20s"] {
        let [deleted, kept] = [(); 2].map(|()| world.send("q", &json!({})));
        delete(world, &deleted);
        assert_eq!(world.post("jobQueues/q:fetch", &json!({"wait": wait}))["jobs"][0]["id"], kept);
    }
}

fn a_completion_passes_no_cancelled_job_to_a_long_poll(world: &mut World) {
    let [_, cancelled, kept] = [(); 3].map(|()| world.send("singleton", &json!({})));
    let job = world.fetch("singleton");
    let mut poll = Connection::open(world.server.address()).expect("it connects");
    let (target, headers) = ("/v1/jobQueues/singleton:fetch", [("content-type", "application/json")]);
    let request = Request { method: "POST", target, headers: &headers, body: br#"{"wait": "20s"}"# };
    poll.send(&request).expect("it is sent");
    world.server.wait_until_read(&poll);

    cancel(world, &cancelled);
    world.post("jobQueues/singleton:complete", &json!({"jobs": held(&job)}));
    let polled: Value = serde_json::from_slice(&poll.receive().expect("a response").body).expect("JSON");
    assert_eq!(polled["jobs"][0]["id"], kept);
    world.post("jobQueues/singleton:complete", &json!({"jobs": held(&polled["jobs"][0])}));
}

/// Covers a conflict over the empty key, and one over an ID.
fn a_deleted_job_refuses_no_send(world: &mut World) {
    for (queue, keeps_id) in [("exclusive", false), ("q", true)] {
        let id = world.send(queue, &json!({}));
        delete(world, &id);
        let result = try_send(world, queue, &if keeps_id { json!({"id": id}) } else { json!({}) });
        assert_eq!(result["created"], true, "{result}");
        delete(world, &text(&result["id"]));
    }
}

fn a_job_from_sql_refuses_a_send(world: &mut World) {
    let id = world.sql.value("insert into pgboss.job (name) values ('exclusive') returning id");
    assert_eq!(try_send(world, "exclusive", &json!({}))["existing_id"], id);
    delete(world, &id);
}

fn a_lease_returns_no_cancelled_message(world: &mut World) {
    let ids = world.client.send("plain", &[event("1", "")], None).expect("it is sent");
    world.sql.run(&format!("select millpond.cancel('plain', '{}')", ids[0]));
    assert!(world.client.lease("plain", 1, 0).expect("a response").is_empty());
}
