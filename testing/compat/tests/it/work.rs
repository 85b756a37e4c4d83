//! Continues the work that a release left in its fixtures. Reads alone would not notice a lost index, lock or timer.

mod batches;
mod calls;
mod controls;
mod failures;
mod jobs;
mod journals;
mod keys;
mod limits;
mod ordering;
mod redo;
mod regions;
mod run;
mod streams;
mod timers;

use millpond_test_wait::eventually;
use serde_json::{Value, json};

use crate::Release;
use crate::contents::{Opening, assert_contains};
use crate::server::Server;

pub(crate) use batches::assert_a_sender_fills_batches;
pub(crate) use controls::assert_sql_writes_apply;
pub(crate) use jobs::assert_intake_applies;
pub(crate) use ordering::assert_sql_sends_are_debounced;
pub(crate) use redo::{assert_logged_commits_are_missing, assert_logged_commits_continue};

pub(crate) fn assert_continues(server: &Server, opening: Opening) {
    queued_jobs_are_counted_by_group(server);
    jobs::assert_continue(server, opening);
    events_are_deduplicated_and_routed(server);
    dead_letters_replay(server);
    batches_continue(server, opening);
    if server.release >= Release::V0_3 {
        controls::assert_continue(server, opening);
        a_shared_app_continues(server);
    }
    if server.release >= Release::V0_4 {
        journals::assert_continue(server, opening);
        batches::assert_continue(server);
        ordering::groups_keep_their_turns(server);
    }
    alerts_are_raised_once(server);
    if server.release >= Release::V0_5 {
        failures::assert_continue(server);
        calls::assert_continue(server);
        streams::assert_continue(server, opening);
        limits::assert_continue(server);
    }
    if opening.keeps_keys() {
        keys::assert_authenticate(server);
        if server.release >= Release::V0_5 {
            keys::assert_roles_stay_narrow(server);
        }
    }
    timers::assert_fire(server, opening);
}

fn queued_jobs_are_counted_by_group(server: &Server) {
    // A restore or an import queues the active job again.
    let unfinished = |group: &Value| {
        json!([
            group["id"],
            group["queued_count"].as_u64().unwrap() + group["active_count"].as_u64().unwrap()
        ])
    };
    eventually("the groups have their counts", || {
        let listed = server.get("jobQueues/active/groups");
        listed["groups"]
            .as_array()
            .unwrap()
            .iter()
            .map(unfinished)
            .eq([json!(["acme", 2]), json!(["zenith", 1])])
    });
}

fn event(id: &str, kind: &str) -> Value {
    json!({"events": [{"id": id, "source": "/checkout", "type": kind, "data": {"id": id}}]})
}

fn events_are_deduplicated_and_routed(server: &Server) {
    let changed = event("paid-1", "order.refunded").to_string();
    let (_, refusal) = server.call_as("admin_key", "POST", "/v1/topics/default:publish", &[], &changed);
    assert_contains(&refusal.parse().unwrap(), &json!({"code": "event_conflict"}));
    for (id, kind) in [("paid-1", "order.paid"), ("viewed-2", "order.viewed"), ("paid-2", "order.paid.late")]
    {
        server.post("topics/default:publish", &event(id, kind));
    }
    let routed = server.post("queues/receipts:lease", &json!({"max_messages": 10}));
    assert_contains(&routed["messages"], &json!([{"event": {"id": "paid-1"}}, {"event": {"id": "paid-2"}}]));
}

fn dead_letters_replay(server: &Server) {
    let couriers = json!({"group": "couriers"});
    assert_eq!(server.lease("topics/parcels", &couriers)["event"]["id"], "next");
    server.post("topics/parcels/groups/couriers:replay", &json!({}));
    assert_eq!(server.lease("topics/parcels", &couriers)["event"]["id"], "lost");
    server.post("queues/mail:replay", &json!({}));
    assert_eq!(server.lease("queues/mail", &json!({}))["event"]["id"], "dead");
}

fn batches_continue(server: &Server, opening: Opening) {
    let lease = |queue| {
        eventually("the queue has a batch", || {
            let leased = server.post(&format!("app/queues/{queue}:lease"), &json!({"version": 2}));
            leased["batch"].is_object().then_some(leased)
        })
    };
    let retried = json!({"batch": {"batch": 2}, "messages": [{"text": "page 2", "attempts": 2}]});
    assert_contains(&lease("pages"), &retried);

    let open = &server.expected["batch"];
    if opening.keeps_leases() {
        let settlement = json!({"lease_generation": open["lease_generation"], "outcome": "ok"});
        let ended = server.post(&format!("app/queues/images/batches/{}:settle", open["batch"]), &settlement);
        assert_contains(&ended, &json!({"outcome": "ok", "acked": 1}));
    } else {
        assert_contains(&lease("images")["messages"], &json!([{"bytes": "AAEC/w==", "attempts": 1}]));
    }

    assert_eq!(server.get("app")["operations"]["daily_max"], 5_000);
    let deployed = server.post("app:deploy", &json!({"name": "crawler", "bundle": "export default {}"}));
    // The shared app has two of the numbers.
    let next = if server.release >= Release::V0_3 { 6 } else { 4 };
    assert_contains(&deployed, &json!({"version": next, "previous_version": 2}));
}

fn a_shared_app_continues(server: &Server) {
    let leased = server.post("app/queues/letters:lease", &json!({"version": 4}));
    assert_contains(&leased["messages"], &json!([{"text": "dear Ada"}]));
    let rival = json!({"name": "rival", "bundle": "export default {}", "consumers": [{"queue": "letters"}]});
    let (status, refusal) = server.call_as("admin_key", "POST", "/v1/apps:deploy", &[], &rival.to_string());
    assert!(status != 200 && refusal.contains("mailer"), "{refusal}");
    server.post("apps:rollback", &json!({"version": 5}));
    let apps = json!([{"name": "crawler", "version": 6}, {"name": "mailer", "version": 5, "shared": true}]);
    assert_contains(&server.get("apps")["apps"], &apps);
}

/// The release has already raised the day's alert for `crowded`.
fn alerts_are_raised_once(server: &Server) {
    for queue in ["crowded", "quiet"] {
        server.post(&format!("queues/{queue}:send"), &event("more", "order"));
    }
    // Backlogs are checked after a delay.
    server.advance_to(60);
    let alerts = eventually("the rule raises an alert", || {
        Some(server.get("alerts")["alerts"].take()).filter(|alerts| alerts[0]["subject"] == "quiet")
    });
    assert_contains(&alerts, &json!([{"kind": "backlog"}, {"subject": "crowded"}]));
    assert_eq!(alerts[0]["deliveries"][0]["attempts"], 0, "the stored webhook was called");
}
