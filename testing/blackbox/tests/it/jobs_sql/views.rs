//! The views agree with the HTTP API.

use serde_json::{Value, json};

use super::{World, assert_fields, text};

fn row(world: &mut World, view: &str, condition: &str) -> Value {
    world.sql.json(&format!("select to_json(v) from millpond.{view} v where {condition}"))
}

#[test]
fn jobs_and_their_counts_are_shown_in_every_state() {
    let mut world = World::new();
    world.create("dead", &json!({}));
    for (verb, retry_limit) in [("complete", 0), ("fail", 0), ("fail", 1), ("cancel", 0), ("touch", 0)] {
        let job = json!({"data": [verb], "retry_limit": retry_limit, "retry_delay": "3600s", "dead_letter": "dead"});
        let id = world.send("q", &job);
        world.fetch("q");
        let mut body = json!({"jobs": [{"id": id}]});
        if matches!(verb, "complete" | "fail") {
            body["output"] = json!(verb);
        }
        world.post(&format!("jobQueues/q:{verb}"), &body);
    }
    let child = json!({"ref": "b", "queue": "q", "depends_on": ["a"], "priority": 4, "singleton_key": "k"});
    world.post("jobs:flow", &json!({"jobs": [{"ref": "a", "queue": "q"}, child]}));

    let states = world.sql.run("select state from millpond.jobs where queue = 'q' order by message_id");
    assert_eq!(states, ["completed", "failed", "retry", "cancelled", "active", "created", "created"]);
    for id in world.sql.run("select id from millpond.jobs where queue = 'q'") {
        let (job, shown) = (world.job("q", &id), row(&mut world, "jobs", &format!("id = '{id}'")));
        let same = "message_id state priority data output singleton_key retry_count retry_limit dead_letter blocking \
                    pending_dependencies";
        same.split(' ').for_each(|field| assert_eq!(shown[field], job[field], "{field} of {shown}"));
        let times = [("created_at", "create_time"), ("start_at", "start_at"), ("keep_until", "keep_until")];
        for (column, field) in
            times.into_iter().chain([("started_at", "start_time"), ("finished_at", "finish_time")])
        {
            let time = job[field].to_string().replace('"', "'");
            let sql =
                format!("select {column} is not distinct from {time} from millpond.jobs where id = '{id}'");
            assert_eq!(world.sql.value(&sql), "t", "{column} of {shown}");
        }
    }
    let failed = row(&mut world, "jobs", "state = 'failed'")["id"].take();
    let source = json!({"source_queue": "q", "source_id": failed, "root_id": failed, "data": ["fail"]});
    assert_fields(&row(&mut world, "jobs", "queue = 'dead'"), &source);
    let attributes =
        json!({"id": failed, "source": "job", "type": "job", "datacontenttype": "application/json"});
    assert_eq!(row(&mut world, "dead_letters", "queue = 'q'")["attributes"], attributes);
    assert_eq!(row(&mut world, "messages", "queue = 'dead'")["attributes"], attributes);

    let (status, shown) = (world.status("q"), row(&mut world, "job_queues", "queue = 'q'"));
    for count in "queued deferred blocked ready active completed cancelled failed total".split(' ') {
        let field = format!("{count}_count");
        assert!(shown[&field].as_u64() > Some(0) && shown[&field] == status[&field], "{field} of {shown}");
    }
}

#[test]
fn queues_and_schedules_show_their_settings_until_the_queue_is_deleted() {
    let mut world = World::new();
    world.client.create_queue("plain", json!({})).expect("the queue is created");
    let spec = json!({"policy": "stately", "retry_limit": 7, "heartbeat": "90s", "dead_letter": "q", "warning_size": 5});
    let uid = world.create("own", &spec)["uid"].take();
    world.post("jobQueues/own:subscribe", &json!({"event": "paid"}));
    let expected = json!({
        "uid": uid, "policy": "stately", "retry_limit": 7, "heartbeat": "00:01:30", "expire_in": "00:15:00",
        "retry_delay_max": null, "dead_letter": "q", "warning_size": 5, "events": ["paid"], "total_count": 0,
    });
    assert_fields(&row(&mut world, "job_queues", "queue <> 'q'"), &expected);

    let schedule =
        json!({"key": "k", "expression": "0 3 29 2 *", "time_zone": "Asia/Tokyo", "missed": "once"});
    let mut body = schedule.clone();
    body["job"] = json!({"data": {"n": 1}});
    let next = text(&world.post("jobQueues/own:schedule", &body)["next_time"]);
    let shown = row(&mut world, "job_schedules", &format!("next_at = '{next}'"));
    assert_fields(&shown, &schedule);
    assert_fields(&shown, &json!({"queue": "own", "data": {"n": 1}, "last_job_id": null}));

    world.send("own", &json!({}));
    world.client.call("DELETE", "/v1/jobQueues/own", &[], None).expect("the queue is deleted");
    for view in ["job_queues", "jobs", "job_schedules"] {
        assert_eq!(
            world.sql.value(&format!("select count(*) from millpond.{view} where queue = 'own'")),
            "0"
        );
    }
}

#[test]
fn samples_have_48_bins_that_are_null_when_empty() {
    let mut world = World::new();
    let id = world.send("q", &json!({}));
    world.send("q", &json!({}));
    world.fetch("q");
    world.post("jobQueues/q:complete", &json!({"jobs": [{"id": id}]}));
    world.post("jobs:supervise", &json!({"sample": true}));
    let samples = world.get("queues/q/statistics")["samples"].take();
    let sample = samples.as_array().expect("samples").iter().find(|sample| sample["completed_delta"] == 1);
    let mut expected = sample.expect("a sample counts the completion").clone();
    let time = text(&expected["time"].take());
    let shown = row(&mut world, "queue_statistics", &format!("queue = 'q' and sampled_at = '{time}'"));
    for field in ["wait_bins", "run_bins"] {
        let bins = expected[field].as_array_mut().expect("bins");
        bins.iter_mut().filter(|count| **count == 0).for_each(|count| *count = Value::Null);
        assert_eq!(bins.iter().filter(|count| **count == 1).count(), 1);
    }
    let same = "wait_bins run_bins queued_count ready_count total_count created_delta completed_delta backlog_warning";
    same.split(' ').for_each(|field| assert_eq!(shown[field], expected[field], "{field} of {shown}"));
}

#[test]
fn escapes_and_large_payloads_survive_the_views() {
    let mut world = World::new();
    let odd = json!(["\0", "\u{1}", "\\u0000", "\\\0", "\u{10FFFF}0"]);
    world.create("odd", &json!({"annotations": {"nul": "a\0", "text": "\\u0000"}}));
    world.post(
        "jobQueues/odd:schedule",
        &json!({"expression": "0 3 29 2 *", "job": {"data": odd}, "annotations": {"a": "\0"}}),
    );
    world.sql.run("set standard_conforming_strings = off");
    for data in [odd.clone(), json!("ü".repeat(500_000))] {
        let id =
            world.send("odd", &json!({"data": data, "singleton_key": "\\u0000", "group": {"id": "\u{2}"}}));
        world.fetch("odd");
        world.post("jobQueues/odd:complete", &json!({"jobs": [{"id": id, "output": data}]}));
        let expected = json!({"data": data, "output": data, "singleton_key": "\\u0000", "group_id": "\u{2}"});
        assert_fields(&row(&mut world, "jobs", &format!("id = '{id}'")), &expected);
    }
    let annotations = json!({"nul": "a\u{10FFFF}0", "text": "\\u0000"});
    assert_eq!(row(&mut world, "job_queues", "queue = 'odd'")["annotations"], annotations);
    assert_eq!(row(&mut world, "job_schedules", "true")["data"], odd);
    let id = world.sql.value("select millpond.send_job('odd', '1')");
    assert_eq!(world.job("odd", &id)["data"], 1);
}

#[test]
fn a_lookup_reads_only_the_ids_of_its_queue_and_one_job() {
    let mut world = World::new();
    world.create("other", &json!({}));
    let jobs = "to_jsonb(array_fill('{}'::jsonb, '{1000}'))";
    let ids = world.sql.run(&format!("select millpond.send_jobs('q', {jobs})"));
    world.sql.run(&format!("select millpond.send_jobs('other', {jobs})"));
    world.applied();
    let lookup = format!("select * from millpond.jobs where queue = 'q' and id = '{}'", ids[500]);
    let plan = world.sql.run(&format!("explain (analyze, costs off) {lookup}"));
    // A job without an output needs no record.
    for (table, runs) in [(" on delivery", "loops=1)"), (" on record", "(never executed)")] {
        assert!(
            plan.iter().filter(|line| line.contains(table)).all(|line| line.ends_with(runs)),
            "{plan:#?}"
        );
    }
    assert!(plan.iter().any(|line| line.ends_with("Rows Removed by Filter: 999")), "{plan:#?}");
}

#[test]
fn an_app_s_messages_and_batches_are_shown_and_sql_sends_pass_its_cap() {
    let mut world = World::new();
    let consumer = json!({"queue": "work", "max_batch_timeout": "0s"});
    world.post("app:deploy", &json!({"name": "shop", "bundle": "code", "consumers": [consumer]}));
    world.client.call("PATCH", "/v1/app", &[], Some(&json!({"daily_operations_max": 1}))).expect("it is set");
    world.post("app/queues/work:send", &json!({"messages": [{"json": 1}]}));
    world.sql.run("select millpond.send('work', '2')");
    world.applied();
    assert_eq!(world.get("app")["operations"]["count"], 2);
    assert_eq!(
        world.sql.run("select data from millpond.messages where queue = 'work' order by 1"),
        ["1", "2"]
    );

    let batch = world.post("app/queues/work:lease", &json!({"version": 1}))["batch"].take();
    assert_eq!(row(&mut world, "batches", "queue = 'work'")["ended_at"], Value::Null);
    let body =
        json!({"lease_generation": batch["lease_generation"], "outcome": "failed", "reason": "it's \u{0}"});
    let batch = world.post("app/queues/work/batches/1:settle", &body);
    let shown = row(&mut world, "batches", "ended_at >= started_at");
    for field in "queue batch version outcome reason delivered acked retried dead".split(' ') {
        assert_eq!(shown[field], batch[field], "{field}");
    }
}
