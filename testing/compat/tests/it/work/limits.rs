//! Works the queues of `fixtures/record/limits.sh`.

use millpond_test_wait::eventually;
use serde_json::json;

use super::jobs::Queue;
use super::run::Run;
use crate::contents::assert_contains;
use crate::server::Server;

pub(super) fn assert_continue(server: &Server) {
    limits_count_earlier_costs(server);
    breakers_stay_open_until_a_success(server);
    a_breaker_counts_an_earlier_failure(server);
    a_new_declaration_spares_chosen_values(server);
}

fn limits_count_earlier_costs(server: &Server) {
    for (queue, job) in [("translate", "fits"), ("per-tenant", "zenith-1"), ("group-on-hold", "free")] {
        Queue(server, queue).assert_completes(&[job]);
    }
    assert_eq!(server.get("limits/model")["used"], 90);
}

fn breakers_stay_open_until_a_success(server: &Server) {
    let [outage, group_outage] = ["outage", "group-outage"].map(|name| Queue(server, name));
    let probes = outage.post("fetch", &json!({"max_jobs": 10}))["jobs"].take();
    assert_contains(&probes, &json!([{}]));
    let probe = probes[0]["data"]["name"].as_str().unwrap();
    outage.assert_fetches(&[]);
    outage.act("complete", probe);
    assert_eq!(server.get("jobQueues/outage")["status"]["breakers"][0]["state"], "recovering");

    let fetched = group_outage.post("fetch", &json!({"max_jobs": 10}))["jobs"].take();
    assert_contains(&fetched, &json!([{}, {}, {}]));
    for name in ["zenith-1", "zenith-2"] {
        group_outage.act("complete", name);
    }
    group_outage.post("closeBreaker", &json!({"group_id": "acme"}));
    assert_contains(&group_outage.post("fetch", &json!({"max_jobs": 10}))["jobs"], &json!([{}]));
}

/// The breaker compares errors by a fingerprint, so that is a stored format.
fn a_breaker_counts_an_earlier_failure(server: &Server) {
    let faltering = Queue(server, "faltering");
    Run::fetch(&faltering, "second").fail(&faltering.job("first")["output"]);
    assert_eq!(server.get("jobQueues/faltering")["status"]["breakers"][0]["state"], "open");
}

pub(super) fn assert_a_breaker_has_alerted(server: &Server) {
    eventually("the stored rule raises an alert", || {
        let alerts = server.get("alerts")["alerts"].take();
        alerts[0]["kind"] == "breaker_open" && alerts[0]["subject"] == "faltering"
    });
}

fn a_new_declaration_spares_chosen_values(server: &Server) {
    let billing = Queue(server, "billing");
    let declaration = json!({
        "mode": "apply",
        "limits": [{"name": "declared", "max": 50, "per": "60s"}],
        "queues": [{"queue": "billing", "options": {"concurrency_max": 4, "limit": "declared"},
            "tasks": {"charge": {"retry_limit": 9, "priority": 3}}}],
    });
    server.post("jobs:declare", &declaration);
    billing.await_job("inherits", &json!({"retry_limit": 9, "priority": 3}));
    assert_eq!(billing.job("chooses")["retry_limit"], 1);
    assert_eq!(server.get("limits/declared")["max"], 40);
    billing.assert_fetches(&["inherits"]);
    server.call("PATCH", "/v1/jobQueues/billing", &[], r#"{"reset": ["concurrency_max"]}"#);
    billing.assert_fetches(&["chooses"]);
}

/// The jobs that wait for a window or a hold, by queue.
const WAITING: [(&str, &[&str]); 4] = [
    ("translate", &["waits"]),
    ("per-tenant", &["acme-2", "held-1"]),
    ("limit-on-hold", &["held"]),
    ("group-on-hold", &["held"]),
];

pub(super) fn assert_windows_last(server: &Server) {
    for (queue, _) in WAITING {
        Queue(server, queue).assert_fetches(&[]);
    }
}

pub(super) fn assert_windows_have_ended(server: &Server) {
    for (queue, jobs) in WAITING {
        Queue(server, queue).assert_completes(jobs);
    }
}
