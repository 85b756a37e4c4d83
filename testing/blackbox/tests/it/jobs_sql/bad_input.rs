//! Invalid calls raise an error that names the value, and write nothing.

use serde_json::{Value, json};

use super::{ID, World, assert_fields};

#[track_caller]
fn assert_refused(world: &mut World, call: &str, expected: &str) {
    let error = world.sql.error(&format!("select millpond.{call}"));
    let (state, message) = expected.split_at(5);
    assert!(error.starts_with(state) && error.contains(message.trim()), "{call}: {error}");
}

#[test]
fn invalid_fields_are_refused_by_every_function_that_sends() {
    let mut world = World::new();
    world.client.create_queue("plain", json!({})).expect("the queue is created");
    world.post("jobQueues/q:subscribe", &json!({"event": "e"}));
    for (job, expected) in [
        (json!({"startAfter": 1}), "22023 no option 'startAfter'"),
        (json!({"id": "7"}), "22023 id is \"7\""),
        (json!({"priority": 1.5}), "22023 priority is 1.5"),
        (json!({"delay": 1, "start_at": "2030-01-01T00:00:00Z"}), "22023 delay and start_at"),
        (json!({"start_at": "infinity"}), "22023 start_at"),
        (json!({"singleton_key": "a\u{1}"}), "22023 U+0001"),
        (json!({"singleton_key": "a\u{10FFFF}"}), "22023 U+10FFFF"),
        (json!({"singleton_key": []}), "22023 singleton_key is []"),
        (json!({"throttle": 1.5}), "22023 whole seconds"),
        (json!({"debounce": true}), "22023 requires option throttle"),
        (json!({"debounce": "yes", "throttle": 1}), "22023 debounce is \"yes\""),
        (json!({"group": "g"}), "22023 group is \"g\""),
        (json!({"group": {"tier": "t"}}), "22023 group is"),
        (json!({"group": {"id": "g", "size": 1}}), "22023 group is"),
        (json!({"retry_delay": "soon"}), "22023 retry_delay is \"soon\""),
        (json!({"expire_in": "15 days"}), "22023 1 to 1209600 seconds"),
        (json!({"dead_letter": "q"}), "22023 another queue"),
        (json!({"dead_letter": "plain"}), "22023 dead_letter queue 'plain' is not a job queue"),
        (json!({"dead_letter": "missing"}), "42704 no dead_letter queue 'missing'"),
    ] {
        assert_refused(&mut world, &format!("send_job('q', '1', '{job}')"), expected);
        assert_refused(&mut world, &format!("send_jobs('q', '[{{}}, {job}]')"), expected);
        assert_refused(&mut world, &format!("publish_job('e', '{job}')"), expected);
        let flow = format!(r#"jsonb_build_array('{job}'::jsonb || '{{"ref": "a", "queue": "q"}}')"#);
        assert_refused(&mut world, &format!("send_flow({flow})"), expected);
    }
    assert_eq!(world.status("q")["total_count"], 0);
}

#[test]
fn invalid_arguments_are_refused() {
    let mut world = World::new();
    world.client.create_queue("plain", json!({})).expect("the queue is created");
    world.create("fifo", &json!({"policy": "key_strict_fifo"}));
    for (call, expected) in [
        ("send_job('missing', '1')", "42704 no queue 'missing'"),
        ("send_job(null, '1')", "42704 no queue NULL"),
        ("send_job('plain', '1')", "22023 'plain' is not a job queue"),
        ("send_job('fifo', '1')", "22023 singleton_key is required"),
        ("send_job('q', '1', null)", "22023 JSON object"),
        ("send_job('q', '1', '{\"data\": 2}')", "22023 no option 'data'"),
        ("send_job('q', to_jsonb(repeat('x', 4194303)))", "22023 data has 4194305 bytes"),
        ("send_job('q', (repeat('[', 62) || repeat(']', 62))::jsonb)", "22023 data is nested"),
        ("send_job('q', '1e400')", "22023 data has a number"),
        ("send_jobs('q', null)", "22023 JSON array"),
        ("send_jobs('q', '[{}, 7]')", "22023 jobs[1]: the job is 7"),
        ("send_jobs('q', '[{}]', '{\"priority\": 1}')", "22023 no option 'priority'"),
        ("send_jobs('q', to_jsonb(array_fill('{}'::jsonb, '{1001}')))", "22023 1001 items"),
        (
            "send_jobs('q', to_jsonb(array_fill(jsonb_build_object('data', repeat('x', 4000000)), '{5}')))",
            "22023 16777216",
        ),
        ("publish_job(null, '{}')", "22023 event has 0 bytes"),
        ("publish_job('e', null)", "22023 the job is null"),
        ("cancel_job('q', null)", "22023 id is null"),
        ("cancel_job('plain', '@')", "22023 not a job queue"),
        ("complete_job('q', '@')", "22023 lease_generation or retry_count is required"),
        ("complete_job('q', '@', null, '{\"terminal\": true}')", "22023 no option 'terminal'"),
        (
            "complete_job('q', '@', to_jsonb(repeat('x', 1048575)), '{\"retry_count\": 0}')",
            "22023 output has 1048577",
        ),
        ("fail_job('q', '@', '1e400', '{\"retry_count\": 0}')", "22023 output has a number"),
        ("fail_job('q', '@', null, '{\"retry_count\": 0, \"terminal\": 1}')", "22023 terminal is 1"),
        ("touch_job('q', '@', '{\"lease_generation\": -1}')", "22023 lease_generation is -1"),
        ("delete_job('missing', '@', '{\"retry_count\": 0}')", "42704 no queue 'missing'"),
    ] {
        assert_refused(&mut world, &call.replace('@', ID), expected);
    }
    let largest = world.sql.value("select millpond.send_job('q', to_jsonb(repeat('x', 4194302)))");
    assert_fields(&world.job("q", &largest), &json!({"state": "created"}));
    assert_eq!(world.status("q")["total_count"], 1);
}

#[test]
fn invalid_flows_are_refused() {
    let mut world = World::new();
    let job = |name: &str, parents: &[&str]| json!({"ref": name, "queue": "q", "depends_on": parents});
    let with_id = |name: &str| json!({"ref": name, "queue": "q", "id": ID});
    for (flow, expected) in [
        (json!([]), "22023 1 to 1000"),
        (json!([7]), "22023 jobs[0]: ref is required"),
        (json!([{"ref": "a"}]), "22023 jobs[0]: queue is required"),
        (json!([{"ref": "a", "queue": "missing"}]), "42704 jobs[0]: there is no queue 'missing'"),
        (json!([{"ref": "a", "queue": "q", "depends_on": "b"}]), "22023 array of refs"),
        (json!([job("a", &[]), job("a", &[])]), "22023 jobs[1]: ref 'a' is used twice"),
        (json!([job("a", &[]), job("b", &["c"])]), "22023 jobs[1]: depends_on has 'c'"),
        (json!([job("a", &["a"])]), "22023 cycle through ref 'a'"),
        (json!([job("a", &[]), job("b", &["b", "a"]), job("c", &["b"])]), "22023 cycle through ref 'b'"),
        (json!([job("a", &["c"]), job("b", &["a"]), job("c", &["b"])]), "22023 cycle through"),
        (json!([job("a", &[]), job("b", &vec!["a"; 10_001])]), "22023 10001 refs"),
        (json!([with_id("a"), with_id("b")]), "22023 is used twice in one queue"),
    ] {
        assert_refused(&mut world, &format!("send_flow('{flow}')"), expected);
    }
    assert_eq!(world.status("q")["total_count"], 0);
}

/// A command that the server cannot decode would stop the environment, and one that it rejects would be lost.
#[test]
fn any_value_of_any_field_is_refused_or_becomes_a_job() {
    let mut world = World::new();
    let values = r#"[null, true, false, 0, 1, -1, 1.0, 1e3, 0.0004, 1e30, 3155760000, "", "1", " 1 ", "NaN", "1e2", "0s", "1s",
        "-1s", "999999999999s", "1 day", "epoch", "\\", [], [1], ["id"], {}, {"id": 1}, {"id": {}}, {"id": "g", "tier": null}]"#;
    let calls = format!(
        "select format('select millpond.send_job(''q'', %L, %L)', value, jsonb_build_object(field, value)) \
         from unnest(millpond.job_fields()) field, jsonb_array_elements('{values}') value"
    );
    let mut accepted = 0;
    for call in world.sql.run(&calls) {
        match world.sql.0.batch_execute(&call) {
            Ok(()) => accepted += 1,
            Err(error) => {
                let state = error.code().map(postgres::error::SqlState::code);
                assert!(matches!(state, Some("22023" | "42704")), "{call}: {error:?}");
            }
        }
    }
    world.applied();
    assert!(accepted > 100, "{accepted} calls were accepted");
    let sent = world.sql.json("select total_sent from millpond.stats where queue = 'q'");
    assert_eq!(sent, Value::from(accepted));
}
