//! Sends, flows, publishes and cancellations.

use serde_json::json;

use super::{ID, Session, World, assert_fields, text};

#[test]
fn a_job_exists_only_if_its_transaction_commits() {
    let mut world = World::new();
    world.sql.run("begin; select millpond.send_job('q', '1'); rollback");
    let id = world.sql.value(r#"begin; select millpond.send_job('q', '{"to": "a\"b\\ü"}')"#);
    assert_eq!(world.get("jobQueues/q")["status"]["total_count"], 0);
    world.sql.run("commit");
    assert_fields(&world.fetch("q"), &json!({"id": id, "data": {"to": "a\"b\\ü"}, "retry_limit": 2}));
    assert_eq!(world.status("q")["total_count"], 1);
}

#[test]
fn the_idempotency_key_of_a_step_is_an_id() {
    let mut world = World::new();
    let options = json!({"id": ID.replace('-', "")});
    assert_eq!(world.sql.value(&format!("select millpond.send_job('q', null, '{options}')")), ID);
    assert_eq!(world.fetch("q")["id"], ID);
}

#[test]
fn every_option_reaches_the_job() {
    let mut world = World::new();
    world.create("dead", &json!({}));
    let options = json!({
        "id": ID.to_uppercase(), "priority": -3, "start_at": "2031-02-03T04:05:06Z", "singleton_key": 7, "throttle": 60,
        "debounce": true, "group": {"id": "g", "tier": "t"}, "retry_limit": 2_147_483_647, "retry_delay": "1.5s",
        "retry_backoff": true, "retry_delay_max": "2 minutes", "expire_in": "14 days", "heartbeat": 10,
        "retention": "3155760000s", "delete_after": 0, "dead_letter": "dead",
    });
    assert_eq!(world.sql.value(&format!("select millpond.send_job('q', null, '{options}')")), ID);
    let job = world.job("q", ID);
    let expected = json!({
        "state": "created", "data": null, "priority": -3, "singleton_key": "7", "group": {"id": "g", "tier": "t"},
        "retry_limit": 2_147_483_647, "retry_delay": "1.500s", "retry_backoff": true, "retry_delay_max": "120s",
        "expire_in": "1209600s", "heartbeat": "10s", "retention": "3155760000s", "delete_after": "0s", "dead_letter": "dead",
    });
    assert_fields(&job, &expected);
    assert!(text(&job["start_at"]).starts_with("2031-02-03T04:05:06"), "{job}");
    assert!(job["throttle_time"].is_string(), "{job}");
}

#[test]
fn null_clears_optional_settings_and_keeps_the_others() {
    let mut world = World::new();
    world.create(
        "own",
        &json!({"retry_limit": 9, "heartbeat": "5s", "retry_delay_max": "9s", "dead_letter": "q"}),
    );
    let all_null = "(select jsonb_object_agg(field, null) from unnest(millpond.job_fields()) field)";
    let id = world.sql.value(&format!("select millpond.send_job('own', 'null', {all_null})"));
    let expected = json!({"retry_limit": 9, "heartbeat": null, "retry_delay_max": null, "dead_letter": null});
    assert_fields(&world.job("own", &id), &expected);
}

#[test]
fn a_delay_counts_from_the_call() {
    let mut id = String::new();
    let mut world = World::new().while_stopped(|cluster| {
        let send = r#"select millpond.send_job('q', '1', '{"delay": "1 hour"}')"#;
        id = Session::of(cluster, "postgres").value(send);
    });
    assert_eq!(world.status("q")["deferred_count"], 1);
    let remaining = "start_at - created_at between interval '30 minutes' and interval '3599.999 seconds'";
    assert_eq!(world.sql.value(&format!("select {remaining} from millpond.jobs where id = '{id}'")), "t");
}

#[test]
fn batches_keep_their_order_across_intake_pages() {
    let mut ids = Vec::new();
    let mut world = World::new().while_stopped(|cluster| {
        let mut sql = Session::of(cluster, "postgres");
        let jobs =
            "(select jsonb_agg(jsonb_build_object('data', repeat('x', 600))) from generate_series(1, 1000))";
        (0..3).for_each(|_| ids.extend(sql.run(&format!("select millpond.send_jobs('q', {jobs})"))));
        assert!(sql.run("select millpond.send_jobs('q', '[]')").is_empty());
    });
    assert!(ids.is_sorted() && ids.iter().all(|id| id.as_bytes()[14] == b'7'), "{ids:?}");
    assert_eq!(world.status("q")["ready_count"], 3_000);
    for batch in ids.chunks(1_000) {
        let fetched = world.post("jobQueues/q:fetch", &json!({"max_jobs": 1_000}));
        let fetched: Vec<_> =
            fetched["jobs"].as_array().expect("jobs").iter().map(|job| text(&job["id"])).collect();
        assert_eq!(fetched, batch);
    }
}

#[test]
fn a_refused_job_is_stored_as_cancelled() {
    let mut world = World::new();
    world.create("one", &json!({"policy": "exclusive"}));
    for (queue, options, reason) in
        [("one", "{}", "policy"), ("q", r#"{"throttle": "100 years"}"#, "throttled")]
    {
        let send = format!("select millpond.send_job('{queue}', '1', '{options}')");
        let (first, second) = (world.sql.value(&send), world.sql.value(&send));
        assert_eq!(world.job(queue, &first)["state"], "created");
        let refused = world.job(queue, &second);
        assert_eq!(refused["state"], "cancelled");
        assert_fields(&refused["output"], &json!({"reason": reason, "existing_id": first}));
    }
    for data in [1, 2] {
        world.sql.run(&format!(r#"select millpond.send_job('q', '{data}', '{{"id": "{ID}"}}')"#));
    }
    assert_fields(&world.job("q", ID), &json!({"state": "created", "data": 1}));
}

#[test]
fn a_job_whose_queue_is_deleted_before_the_commit_is_in_the_refused_view() {
    let mut world = World::new();
    let id = world.sql.value("begin; select millpond.send_job('q', '7')");
    world.client.call("DELETE", "/v1/jobQueues/q", &[], None).expect("the queue is deleted");
    world.sql.run("commit");
    world.applied();
    let refused = world
        .sql
        .json("select json_build_array(queue, reason, data, attributes ->> 'id') from millpond.refused");
    assert_eq!(refused, json!(["q", "queue_deleted", "7", id]));
}

#[test]
fn a_flow_releases_a_child_after_its_parents() {
    let mut world = World::new();
    world.create("last", &json!({}));
    let flow = json!([
        {"ref": "join", "queue": "last", "depends_on": ["a", "b", "a"], "data": 3},
        {"ref": "a", "queue": "q", "depends_on": null},
        {"ref": "b", "queue": "q", "depends_on": ["a"]},
    ]);
    let ids = world.sql.json(&format!("select millpond.send_flow('{flow}')"));
    for (parent, pending) in [("a", 2), ("b", 1)] {
        assert_eq!(world.job("last", &text(&ids["join"]))["pending_dependencies"], pending);
        assert_eq!(world.fetch("q")["id"], ids[parent]);
        world.post("jobQueues/q:complete", &json!({"jobs": [{"id": ids[parent]}]}));
    }
    assert_fields(&world.fetch("last"), &json!({"id": ids["join"], "data": 3}));
}

#[test]
fn a_flow_with_a_refused_job_is_cancelled_as_a_whole() {
    let mut world = World::new();
    world.create("one", &json!({"policy": "exclusive"}));
    world.send("one", &json!({}));
    let flow = json!([{"ref": "q", "queue": "q"}, {"ref": "one", "queue": "one", "depends_on": ["q"]}]);
    let ids = world.sql.json(&format!("select millpond.send_flow('{flow}')"));
    for queue in ["q", "one"] {
        assert_eq!(world.job(queue, &text(&ids[queue]))["state"], "cancelled");
    }
}

#[test]
fn a_publish_reaches_each_subscribed_queue() {
    let mut world = World::new();
    for queue in ["a", "b"] {
        world.create(queue, &json!({}));
        world.post(&format!("jobQueues/{queue}:subscribe"), &json!({"event": "paid"}));
    }
    world.sql.run(r#"select millpond.publish_job('paid', '{"data": 7, "priority": 2}'), millpond.publish_job('other', '{}')"#);
    for queue in ["a", "b"] {
        assert_fields(&world.fetch(queue), &json!({"data": 7, "priority": 2}));
    }
    assert_eq!(world.sql.value("select count(*) from millpond.jobs"), "2");
}

#[test]
fn a_cancellation_applies_on_commit() {
    let mut world = World::new();
    let id = world.send("q", &json!({}));
    for (end, state) in [("rollback", "created"), ("commit", "cancelled")] {
        world.sql.run(&format!(
            "begin; select millpond.cancel_job('q', '{id}'), millpond.cancel_job('q', '{ID}'); {end}"
        ));
        assert_eq!(world.job("q", &id)["state"], state);
    }
    let own = world.sql.value("select id from millpond.send_job('q', '1') id, millpond.cancel_job('q', id)");
    assert_eq!(world.job("q", &own)["state"], "cancelled");
}

#[test]
fn a_cancellation_follows_the_send_of_a_transaction_that_began_later() {
    let mut id = String::new();
    let mut world = World::new().while_stopped(|cluster| {
        let (mut early, mut late) = (Session::of(cluster, "postgres"), Session::of(cluster, "postgres"));
        early.run("begin; select pg_current_xact_id()");
        // This fills the first intake page, which then holds the cancellation but not the send.
        late.run("select millpond.send_job('q', to_jsonb(repeat('x', 2000000)))");
        id = late.value("select millpond.send_job('q', '1')");
        early.run(&format!("select millpond.cancel_job('q', '{id}'); commit"));
    });
    assert_eq!(world.job("q", &id)["state"], "cancelled");
}

#[test]
fn the_uid_of_a_job_queue_matches_http_and_is_null_for_anything_else() {
    let mut world = World::new();
    world.client.create_queue("plain", json!({})).expect("the queue is created");
    assert_eq!(world.sql.value("select millpond.job_queue_uid('q')"), world.get("jobQueues/q")["uid"]);
    for arguments in ["'missing'", "'plain'", "null", r#"'q', '{"environment": "orgs/a/projects/b/envs/c"}'"#]
    {
        assert_eq!(world.sql.value(&format!("select millpond.job_queue_uid({arguments})")), "null");
    }
}

#[test]
fn work_pool_options_and_cancellations_commit_with_their_transaction() {
    let mut world = World::new();
    world.create("done", &json!({}));
    let options = r#"'{"on_complete": "done", "rerun_lost": true, "retry_factor_permille": 1500}'"#;
    let send = format!("select millpond.send_job('q', '1', {options})");
    let running = world.sql.value(&send);
    let job = world.fetch("q");
    assert_eq!((&job["rerun_lost"], &job["retry_factor_permille"]), (&json!(true), &json!(1500)));
    world.sql.value(&send);
    world.sql.run("begin; select millpond.cancel_all_jobs('q'); rollback");
    assert_eq!(world.status("q")["queued_count"], 1);

    let stop = format!(r#"select millpond.cancel_job('q', '{running}', '{{"finish_active": true}}')"#);
    world.sql.run(&format!("begin; {stop}; select millpond.cancel_all_jobs('q'); commit"));
    assert_eq!(world.fetch("done")["source"]["state"], "cancelled");
    assert_eq!(world.job("q", &running)["state"], "active");
    world.post("jobQueues/q:fail", &json!({"jobs": [{"id": running}]}));
    assert_eq!(world.status("q")["cancelled_count"], 2);
}
