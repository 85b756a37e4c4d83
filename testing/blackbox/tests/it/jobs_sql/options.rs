//! The options of jobs and job queues in the functions and views.

use serde_json::{Value, json};

use super::{World, assert_fields};

/// The fields that the views show under other names.
const COLUMNS: [(&str, &str); 11] = [
    ("circuit_breaker", "circuit_breaker_failures"),
    ("debounce", "throttled_at"),
    ("debounce_delay", "start_at"),
    ("debounce_delay_max", "start_at"),
    ("dedup_window", "dedup_until"),
    ("delay", "start_at"),
    ("group", "group_id"),
    ("group_rate_limit", "group_rate_limit_max"),
    ("limit", "limit_name"),
    ("rate_limit", "rate_limit_max"),
    ("throttle", "throttled_at"),
];

#[test]
fn every_option_of_the_http_api_is_in_sql() {
    let mut world = World::new();
    let document = world.client.call("GET", "/openapi.json", &[], None).expect("it is served");
    let schemas = &document["components"]["schemas"];
    let accepted = world.sql.run("select unnest(millpond.job_fields() || 'data'::text)");
    let job = &schemas["JobSendInput"]["properties"]["jobs"]["items"];
    for (view, input) in [("jobs", job), ("job_queues", &schemas["JobQueueInput"])] {
        for field in input["properties"].as_object().expect("it has fields").keys() {
            // A transaction is never repeated, and `declared_options` has its own test.
            if matches!(&**field, "declared_options" | "send_id") {
                continue;
            }
            let column = COLUMNS.iter().find(|(own, _)| own == field).map_or(&**field, |(_, column)| column);
            world.sql.run(&format!("select {column} from millpond.{view}"));
            assert!(view != "jobs" || accepted.contains(field), "send_job does not accept {field}");
        }
    }
}

#[test]
fn every_option_that_a_queue_passes_on_is_stored() {
    let mut world = World::new();
    world.create("other", &json!({}));
    let options = json!({
        "dead_letter": "other", "delete_after": "61s", "expire_in": "62s", "heartbeat": "13s", "on_complete": "other",
        "rerun_lost": true, "retention": "64s", "retry_backoff": true, "retry_delay": "5s", "retry_delay_max": "66s",
        "retry_factor_permille": 1_500, "retry_limit": 7, "on_failure": "other", "on_failure_task": "clean_up",
        "cost": 1_000_000_000_000_u64, "delete_failed_after": "67s",
    });
    let names = |object: &Value| object.as_object().expect("an object").keys().cloned().collect::<Vec<_>>();
    let document = world.client.call("GET", "/openapi.json", &[], None).expect("it is served");
    let schemas = &document["components"]["schemas"];
    let mut inherited = names(&schemas["JobQueueInput"]["properties"]);
    inherited.retain(|name| {
        schemas["JobSendInput"]["properties"]["jobs"]["items"]["properties"][name].is_object()
    });
    assert_eq!(names(&options), inherited, "give each option a value that is not its default");

    let mut queue = world.create("own", &options);
    let mut schedule =
        world.post("jobQueues/q:schedule", &json!({"expression": "0 0 29 2 *", "job": options}));
    let (inheriting, over_http) = (world.send("own", &json!({})), world.send("q", &options));
    let from_sql = world.sql.value(&format!("select millpond.send_job('q', '1', '{options}')"));
    for (place, shown) in [
        ("queue", queue["spec"].take()),
        ("schedule", schedule["job"].take()),
        ("inheriting job", world.job("own", &inheriting)),
        ("job sent over HTTP", world.job("q", &over_http)),
        ("job sent from SQL", world.job("q", &from_sql)),
    ] {
        for name in &inherited {
            assert_eq!(shown[name], options[name], "{name} of the {place}");
        }
    }
}

#[test]
fn a_child_that_sql_cancels_ends_its_call_and_the_view_shows_its_failure_task() {
    let mut world = World::new();
    let parent = world.send("q", &json!({}));
    let lease = world.fetch("q")["lease_generation"].clone();
    let child = json!({"queue": "q", "data": {"task": "a"}, "on_failure": "q", "on_failure_task": "b"});
    let call = json!({"lease_generation": lease, "name": "part", "total": 1, "jobs": [child]});
    let path = format!("jobQueues/q/jobs/{parent}:call");
    world.post(&path, &call);
    world.sql.run(&format!(
        "select millpond.cancel_job(caller_queue, id) from millpond.jobs where caller_id = '{parent}'"
    ));

    assert_eq!(world.fetch("q")["source"]["reason"], "cancelled");
    assert_eq!(world.post(&path, &call)["step"]["result"]["state"], "cancelled");
    assert_eq!(world.sql.value("select task from millpond.jobs where source_id is not null"), "b");
    world.sql.run(r#"select millpond.send_job('q', '1', '{"on_failure": "q", "on_failure_task": "b"}')"#);
    assert_eq!(world.fetch("q")["on_failure"], "q");
}

#[test]
fn the_view_shows_the_limits_of_a_queue() {
    let mut world = World::new();
    let (whole, group) = (json!({"max": 5, "per": "1s"}), json!({"max": 2, "per": "60s"}));
    world.create("l", &json!({"concurrency_max": 3, "rate_limit": whole, "group_rate_limit": group}));
    world.post("jobQueues/l:hold", &json!({"delay": "1h"}));
    let columns =
        "concurrency_max, rate_limit_max, rate_limit_per, group_rate_limit_max, group_rate_limit_per";
    let row =
        world.sql.value(&format!("select ({columns}) from millpond.job_queues where held_until > now()"));
    assert_eq!(row, "(3,5,00:00:01,2,00:01:00)");
}

#[test]
fn a_job_is_deduplicated_reported_on_and_retried_later() {
    let mut world = World::new();
    let send = r#"select millpond.send_job('q', '1', '{"dedup_key": "k", "dedup_window": "1 hour"}')"#;
    let (id, duplicate) = (world.sql.value(send), world.sql.value(send));
    assert_fields(
        &world.job("q", &duplicate)["output"],
        &json!({"reason": "duplicate_key", "existing_id": id}),
    );
    let error = world.sql.error(&send.replace(r#""dedup_key": "k", "#, ""));
    assert_eq!(error, "22023 option dedup_window requires option dedup_key");

    let lease = world.fetch("q")["lease_generation"].take();
    let report = json!({"id": id, "lease_generation": lease, "progress": 40, "logs": ["\0\u{10ffff}"]});
    world.post("jobQueues/q:report", &report);
    let fail = |terminal| {
        let options = json!({"lease_generation": lease, "delay": "2 days", "terminal": terminal});
        format!("select millpond.fail_job('q', '{id}', null, '{options}')")
    };
    assert_eq!(world.sql.error(&fail(true)), "22023 options delay and terminal cannot be combined");
    assert_eq!(world.sql.value(&fail(false)), "t");
    world.applied();
    let columns = "state, dedup_key, dedup_until - created_at, progress, start_at > now() + '1 day'";
    let row = world.sql.value(&format!("select ({columns}) from millpond.jobs where id = '{id}'"));
    assert_eq!(row, "(retry,k,01:00:00,40,t)");
}

#[test]
fn a_flow_keeps_its_refs_choices_and_trace_contexts() {
    let mut world = World::new();
    // The view of pg-boss searches a job's row for this field name.
    let context = json!({"traceparent": "00-aa-bb-01", "retrying": ""});
    let flow = |choice: &str, context: &Value| {
        let child = json!({"ref": "b", "queue": "q", "depends_on": ["a"], "on_parent_failure": choice, "trace_context": context});
        format!("select millpond.send_flow('{}') ->> 'a'", json!([{"ref": "a", "queue": "q"}, child]))
    };
    for (choice, context, error) in [
        ("skip", &context, "on_parent_failure is \"skip\": it has to be block, cancel or run"),
        ("run", &json!({"a": 1}), "option trace_context.a is 1: it has to be a string"),
        (
            "run",
            &json!({"a": "x".repeat(8_192)}),
            "option trace_context has 1 entries of 8193 bytes: at most 16 entries of 8192 bytes",
        ),
    ] {
        assert_eq!(world.sql.error(&flow(choice, context)), format!("22023 jobs[1]: {error}"));
    }
    let parent = world.sql.value(&flow("run", &context));
    world.sql.run(&format!("select millpond.cancel_job('q', '{parent}')"));
    world.applied();
    let has_context = format!("trace_context = '{context}'");
    let row = format!(
        "select (ref, on_parent_failure, pending_dependencies) from millpond.jobs where {has_context}"
    );
    assert_eq!(world.sql.value(&row), "(b,run,0)");
    assert_eq!(world.sql.value("select count(distinct flow_id) from millpond.jobs"), "1");
    assert_eq!(
        world.sql.value(&format!("select state from millpond.pg_boss_job where {has_context}")),
        "created"
    );
    assert_eq!(world.fetch("q")["trace_context"], context);
}

#[test]
fn a_debounced_send_replaces_the_waiting_job() {
    let mut world = World::new();
    world.create("short", &json!({"policy": "short"}));
    let options = json!({"singleton_key": "k", "debounce_delay": "1 hour", "debounce_delay_max": "2 hours"});
    let send = |queue| {
        format!("select millpond.send_job('{queue}', to_jsonb(n), '{options}') from generate_series(1, 3) n")
    };
    assert!(world.sql.error(&send("short")).contains("debounce_delay is not allowed in the short queue"));
    assert!(world.sql.error(&send("q").replace("2 hours", "1s")).contains("debounce_delay_max"));
    let ids = world.sql.run(&send("q"));
    assert_fields(&world.job("q", &ids[0]), &json!({"state": "created", "data": 3}));
    assert_fields(&world.job("q", &ids[2])["output"], &json!({"reason": "debounced", "existing_id": ids[0]}));
    let older = json!({"jobs": [{"id": ids[1]}]});
    let resumed = world.client.call("POST", "/v1/jobQueues/q:resume", &[], Some(&older));
    assert_eq!(resumed.expect_err("its payload is older").code(), "job_conflict");
}

#[test]
fn a_completion_from_sql_releases_a_final_job() {
    let mut world = World::new();
    let body = json!({"final_job": {"queue": "q"}, "jobs": [{"queue": "q"}], "seal": true});
    let batch = world.post("jobBatches", &body)["batch"]["id"].take();
    assert_eq!(world.sql.value("select distinct batch_id from millpond.jobs"), batch);
    let member = world.fetch("q");
    let (id, fence) =
        (member["id"].as_str().expect("an ID"), json!({"lease_generation": member["lease_generation"]}));
    world.sql.run(&format!("select millpond.complete_job('q', '{id}', null, '{fence}')"));
    assert_eq!(world.fetch("q")["batch_counts"]["completed"], 1);
}

#[test]
fn a_retry_updates_each_option_that_sql_marks_as_declared_and_no_other() {
    let mut world = World::new();
    for queue in ["a", "b"] {
        world.create(queue, &json!({}));
    }
    let options = |number: u64, queue: &str| {
        let span = format!("{}s", 100 + number);
        json!({
            "priority": number, "retry_delay": span, "retry_backoff": number == 1, "retry_delay_max": span, "expire_in": span,
            "retention": span, "delete_after": span, "heartbeat": span, "dead_letter": queue, "on_complete": queue,
            "retry_factor_permille": 1_000 + number, "rerun_lost": number == 1, "on_failure": queue, "on_failure_task": queue,
            "cost": number,
        })
    };
    let (sent, today) = (options(1, "a"), options(2, "b"));
    world.post("jobs:declare", &json!({"mode": "apply", "queues": [{"queue": "q", "options": today}]}));
    let names = sent.as_object().expect("an object").keys();
    for declared in names.clone() {
        let mut job = sent.clone();
        job["declared_options"] = json!([declared]);
        let id = world.sql.value(&format!("select millpond.send_job('q', '1', '{job}')"));
        world.post("jobQueues/q:fail", &json!({"jobs": [{"id": id}], "terminal": true}));
        world.post("jobQueues/q:retry", &json!({"jobs": [{"id": id}]}));
        let shown = world.job("q", &id);
        for name in names.clone() {
            let expected = if name == declared { &today } else { &sent };
            // A response omits `rerun_lost` when it is false.
            let value = shown.get(name).cloned().unwrap_or(json!(false));
            assert_eq!(value, expected[name], "{name}, with {declared} declared");
        }
    }
}
