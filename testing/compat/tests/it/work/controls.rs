//! Works what 0.3.0 added to the fixtures: the jobs of `fixtures/record/controls.sh`, and writes to pg-boss's views.

use millpond_test_postgres::Cluster;
use serde_json::{Value, json};

use super::jobs::Queue;
use super::timers::advance_to;
use crate::contents::{Opening, assert_contains};
use crate::server::Server;

pub(super) fn assert_continue(server: &Server, opening: Opening) {
    limits_count_earlier_starts(server);
    keys_refuse_duplicates(server);
    logs_continue(server);
    children_follow_their_choice(server);
    if opening.keeps_leases() {
        fetches_can_be_abandoned(server);
    }
}

fn limits_count_earlier_starts(server: &Server) {
    for (name, job) in [("limited", "second"), ("group-limited", "zenith-1"), ("capped", "first")] {
        let queue = Queue(server, name);
        queue.assert_fetches(&[job]);
        queue.act("complete", job);
    }
    Queue(server, "capped").assert_fetches(&["second"]);
}

fn is_free(queue: &Queue, key: &str) -> bool {
    queue.post("send", &json!({"jobs": [{"dedup_key": key}]}))["results"][0]["created"] == true
}

fn keys_refuse_duplicates(server: &Server) {
    let unique = Queue(server, "unique");
    unique.assert_refuses(&json!({"dedup_key": "ключ"}), "duplicate_key", "waiting");
    unique.assert_fetches(&["waiting"]);
    unique.act("complete", "waiting");
    assert!(is_free(&unique, "ключ"));
    assert!(is_free(&unique, "finished"));
}

fn logs_continue(server: &Server) {
    let reporting = Queue(server, "reporting");
    let job = reporting.post("fetch", &json!({}))["jobs"][0].take();
    assert!(job["trace_context"]["traceparent"].is_string(), "{job}");
    let report =
        json!({"id": job["id"], "lease_generation": job["lease_generation"], "number": 1, "logs": ["again"]});
    reporting.post("report", &report);
    let logs = ["opened", "größe 7", "again"].map(|line| json!({"text": line}));
    assert_contains(
        &server.get(&format!("jobQueues/reporting/jobs/{}", job["id"].as_str().unwrap())),
        &json!({"progress": {"percent": 40}, "logs": logs, "logs_dropped_count": 3}),
    );
}

fn children_follow_their_choice(server: &Server) {
    let [parents, children] = ["parents", "children"].map(|name| Queue(server, name));
    children.assert_fetches(&[]);
    parents.act("fail", "failing");
    children.await_job("cancel", &json!({"state": "cancelled"}));
    children.assert_fetches(&["run"]);
    parents.act("retry", "failing");
    parents.assert_fetches(&["failing"]);
    parents.act("complete", "failing");
    children.assert_fetches(&["block"]);
}

fn fetches_can_be_abandoned(server: &Server) {
    let (staffed, worker) = (Queue(server, "staffed"), &server.expected["worker"]);
    let late = json!({"worker": worker, "fetch_number": 2}).to_string();
    let (_, refusal) = server.call_as("admin_key", "POST", "/v1/jobQueues/staffed:fetch", &[], &late);
    assert_contains(&refusal.parse().unwrap(), &json!({"code": "invalid_state"}));
    staffed.assert_fetches(&[]);
    server.post("workers:abandon", &json!({"worker_id": worker["id"], "fetch_numbers": [1]}));
    staffed.assert_fetches(&["fetched"]);
    assert_eq!(staffed.job("fetched")["retry_count"], 0);
}

/// The windows end an hour after moments in the last few minutes of the recording.
pub(super) fn windows_end(server: &Server) {
    let unique = Queue(server, "unique");
    let waiting: [(_, &[_]); 4] = [
        ("limited", &["third", "fourth"]),
        ("group-limited", &["acme-2"]),
        ("on-hold", &["held"]),
        ("snoozing", &["snoozed"]),
    ];
    advance_to(server, 3_300);
    for (queue, _) in waiting {
        Queue(server, queue).assert_fetches(&[]);
    }
    unique.assert_refuses(&json!({"dedup_key": "windowed"}), "duplicate_key", "windowed");

    advance_to(server, 3_700);
    for (queue, jobs) in waiting {
        Queue(server, queue).assert_fetches(jobs);
    }
    assert!(is_free(&unique, "windowed"));
}

/// Checks the last commands of `intake.sql`, and that the views that the release created still accept writes.
pub(crate) fn assert_sql_writes_apply(server: &Server, cluster: &Cluster) {
    let [unique, boss] = ["intake-unique", "intake-boss"].map(|name| Queue(server, name));
    boss.await_job("cancel", &json!({"state": "cancelled"}));
    assert_eq!(boss.job("delete"), Value::Null);
    boss.assert_fetches(&["promote", "inserted", "keep"]);
    let delete = "set role app; delete from pgboss.job where name = 'intake-boss' and state = 'cancelled'";
    cluster.sql("postgres", delete).unwrap();
    boss.await_job("cancel", &Value::Null);

    assert_eq!(unique.job("original")["trace_context"], json!({"baggage": "team=shop"}));
    assert_contains(
        &unique.job("duplicate"),
        &json!({"state": "cancelled", "output": {"reason": "duplicate_key"}}),
    );
    unique.act("cancel", "parent");
    unique.assert_fetches(&["original", "child"]);
    unique.act("complete", "original");
    assert!(!is_free(&unique, "k"));
}
