//! Costs, named limits and the circuit breaker.

use serde_json::json;

use super::{Session, World, assert_fields, text};

/// Returns a statement for each way to send one job of this cost to the queue `paid`.
fn sends(cost: u64) -> [String; 7] {
    let options = json!({"cost": cost});
    let job = json!({"queue": "paid", "cost": cost});
    let open_batch = json!({"final_job": {"queue": "q"}});
    [
        format!("send_job('paid', '1', '{options}')"),
        format!("send_jobs('paid', '[{options}]')"),
        format!("publish_job('ordered', '{options}')"),
        format!("send_flow('[{}]')", json!({"ref": "a", "queue": "paid", "cost": cost})),
        format!("create_job_batch('{}')", json!({"final_job": job, "seal": true})),
        format!("create_job_batch('{}')", json!({"final_job": {"queue": "q"}, "jobs": [job]})),
        format!("add_to_job_batch(millpond.create_job_batch('{open_batch}'), '[{job}]')"),
    ]
    .map(|call| format!("select millpond.{call}"))
}

#[test]
fn every_send_refuses_a_cost_that_cannot_fit_and_survives_a_lowered_maximum() {
    let mut world = World::new();
    let name = "m".repeat(255);
    let set_max =
        |world: &mut World, max: u64| world.put(&format!("limits/{name}"), &json!({"max": max, "per": "1h"}));
    let fetch = |world: &mut World| {
        world.post("jobQueues/paid:fetch", &json!({"max_jobs": 10}))["jobs"].as_array().expect("jobs").len()
    };
    set_max(&mut world, 10);
    world.create("paid", &json!({"limit": name}));
    world.post("jobQueues/paid:subscribe", &json!({"event": "ordered"}));
    world.sql.run("create role app login; select millpond.grant_send('app')");
    let mut sender = Session::of(&world.cluster, "app");

    let refusal = format!("option cost is 11: it has to be at most 10, the max of the limit '{name}'");
    for send in sends(11) {
        let error = sender.error(&send);
        assert!(error.starts_with("22023 ") && error.ends_with(&refusal), "{send}: {error}");
    }
    for cost in ["-1", "1.5", "true", "1000000000001"] {
        let error = sender.error(&format!(r#"select millpond.send_job('q', '1', '{{"cost": {cost}}}')"#));
        assert_eq!(
            error,
            format!("22023 option cost is {cost}: it has to be an integer from 0 to 1000000000000")
        );
    }
    assert_eq!(world.status("paid")["total_count"], 0);

    sender.run(&format!("begin; {}", sends(10).join("; ")));
    set_max(&mut world, 9);
    sender.run("commit");
    world.applied();
    assert_eq!(
        world.sql.run("select cost from millpond.jobs where queue = 'paid' and state = 'created'"),
        ["10"; 7]
    );
    assert_eq!(fetch(&mut world), 0);
    set_max(&mut world, 69);
    for _ in 0..6 {
        assert_eq!(world.fetch("paid")["cost"], 10);
    }
    assert_eq!(fetch(&mut world), 0);
}

#[test]
fn the_views_show_limits_and_costs() {
    let mut world = World::new();
    world.put("limits/model", &json!({"max": 10, "per": "60s", "per_group": true}));
    world.post("limits/model:hold", &json!({"delay": "1h"}));
    world.create("paid", &json!({"limit": "model", "cost": 4, "circuit_breaker": true}));
    let row = world.sql.value(
        "select (queue, cost, circuit_breaker_failures, circuit_breaker_max_open, max, per, per_group, count_resumes) \
         from millpond.job_queues join millpond.limits l using (environment, limit_name) where l.held_until > now()",
    );
    assert_eq!(row, "(paid,4,5,01:00:00,10,00:01:00,t,t)");

    world.create("free", &json!({"annotations": {"limit": "model"}}));
    world.sql.run(r#"select millpond.send_jobs('paid', '[{}, {"cost": 0}, {"cost": null}]')"#);
    world.sql.run(r#"select millpond.send_job('free', '1', '{"cost": 11}')"#);
    world.applied();
    assert_eq!(world.sql.run("select cost from millpond.jobs order by cost"), ["0", "4", "11", "null"]);
}

#[test]
fn failures_from_sql_open_a_breaker_and_are_refunded() {
    let mut world = World::new();
    world.create("calls", &json!({"circuit_breaker": {"failures": 2}, "retry_limit": 1}));
    world.sql.run("select millpond.send_jobs('calls', '[{}, {}]')");
    let jobs = [world.fetch("calls"), world.fetch("calls")];
    for (job, delay) in jobs.iter().zip(["1 hour", "0s"]) {
        let options = json!({"lease_generation": job["lease_generation"], "delay": delay});
        let id = text(&job["id"]);
        world.sql.run(&format!(
            r#"select millpond.fail_job('calls', '{id}', '{{"message": "down"}}', '{options}')"#
        ));
    }
    assert_fields(&world.status("calls")["breakers"][0], &json!({"state": "open", "error": "down"}));
    assert_fields(&world.fetch("calls"), &json!({"id": jobs[1]["id"], "retry_count": 0}));
}
