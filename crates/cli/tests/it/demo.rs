//! `millpond demo`: its workload, its history and its cleanup.

use std::path::Path;
use std::process::Stdio;
use std::time::SystemTime;

use millpond_test_wait::eventually;
use serde_json::{Value, json};

use crate::process::{Ran, Server, millpond, run};

fn is_empty(directory: &Path) -> bool {
    std::fs::read_dir(directory).expect("it exists").next().is_none()
}

fn get(server: &Server, path: &str) -> Value {
    let (status, body) = server.get(&format!("/v1/{path}"));
    assert_eq!(status, 200, "{path}: {body}");
    body
}

fn length(list: &Value) -> usize {
    list.as_array().expect("a list").len()
}

fn assert_every_feature_has_work(server: &Server) {
    for (resource, reason) in [
        ("queues/exports", "no_consumer"),
        ("queues/newsletters", "paused"),
        ("queues/webhooks-dead", "no_consumer"),
    ] {
        assert_eq!(get(server, &format!("{resource}:why"))["why"]["reason"], reason, "{resource}");
    }
    assert_eq!(get(server, "queues/login-codes:why")["losses"][0]["kind"], "expired");
    for resource in
        ["queues/webhooks-dead", "queues/reports", "queues/ai-summaries", "topics/orders/groups/billing"]
    {
        assert!(get(server, &format!("{resource}/failures"))["groups"][0]["error"].is_string(), "{resource}");
    }
    assert_ne!(get(server, "topics/orders/groups/analytics")["status"]["ready_count"], "0");
    assert_ne!(get(server, "jobQueues/imports")["status"]["blocked_count"], 0);
    assert_eq!(server.json("job-queue-blocked-keys", &["ledger"]).len(), 1);
    assert_eq!(server.json("schedule-list", &[]).len(), 2);
    assert_eq!(length(&get(server, "workers")["workers"]), 11);
    assert_eq!(get(server, "jobQueues/listings")["spec"]["fair"], true);
    let batches = get(server, "jobBatches")["batches"].take();
    assert_eq!(batches[length(&batches) - 1]["state"], "finished", "{batches}");
    let video = server.json("job-list", &["videos", "--order", "last_finished"]).remove(0);
    assert_eq!(video["progress"]["done"], video["data"]["frames"]);
    assert!(length(&get(server, "app/batches")["batches"]) >= 10);
    assert!(length(&get(server, "queues/receipts/statistics")["samples"]) >= 10);
    eventually("the old deployment fails and the current one acks", || {
        let pushes = |id| get(server, &format!("deployments/{id}"))["pushes"].take();
        pushes("dpl_v41")["failing"] == true && pushes("dpl_v42")["succeeded"] != "0"
    });
}

/// Checks the first four products, approves one and retries another. Returns their jobs' IDs.
fn act_on_products(server: &Server) -> [String; 4] {
    let jobs = server.json("job-list", &["add-product"]);
    let ids = [0, 1, 2, 3].map(|index| jobs[index]["id"].as_str().expect("an ID").to_owned());
    assert_eq!([&jobs[0]["state"], &jobs[1]["state"]], ["completed", "failed"]);
    assert_eq!(server.json("job-list", &["notify-seller"])[0]["source"]["id"], ids[1]);
    assert_eq!(jobs[2]["waiting_for"]["name"], "approval");
    assert_eq!(server.json_one("why", &["add-product", &ids[3]])["held_by"][1]["queue"], "check-license");
    assert_eq!(get(server, "overview?urgent_first=true")["items"][0]["id"], "check-license");
    server.json_one("job-retry", &["add-product", &ids[1]]);
    server.json_one("job-signal", &["add-product", &ids[2], "approval"]);
    ids
}

#[test]
fn it_starts_with_a_history_of_failures_that_can_be_retried_and_leaves_no_data() {
    let temporary = tempfile::tempdir().expect("a directory");
    let mut command = millpond();
    command.arg("demo").env("TMPDIR", temporary.path());
    // The settings of a real server must not apply.
    command
        .env("MILLPOND_DATA_DIR", temporary.path().join("real"))
        .env("MILLPOND_ADMIN_KEY", "0123456789abcdef");
    let server = Server::start_by(&mut command);
    let products = act_on_products(&server);
    assert_every_feature_has_work(&server);

    let before = SystemTime::now();
    let failures = get(&server, "queues/emails/failures");
    let time = humantime::parse_rfc3339(failures["time"].as_str().expect("a time")).expect("RFC 3339");
    assert!(time + std::time::Duration::from_secs(1) >= before, "the clock has caught up");
    assert_eq!(length(&failures["groups"]), 3, "{failures}");
    let group = &failures["groups"][0];
    assert!(group["last_error"].as_str().is_some_and(|error| error.contains("\n    at ")), "{group}");
    let (status, _) =
        server.post("/v1/queues/emails/failures:retry", &json!({ "error_id": group["error_id"] }));
    assert_eq!(status, 200);
    let why =
        format!("queues/emails/messages/{}:why", group["messages"][0]["message_id"].as_str().expect("an ID"));
    eventually("the retried message is acked", || {
        matches!(get(&server, &why)["reason"].as_str(), Some("gone" | "settled"))
    });

    eventually("the retried tree has completed, and the approved product is published", || {
        let steps = |id| get(&server, &format!("jobQueues/add-product/jobs/{id}/steps"))["steps"].take();
        steps(&products[1])[1]["state"] == "completed" && steps(&products[2]).to_string().contains("publish")
    });

    assert!(!is_empty(temporary.path()));
    let dashboard = format!("dashboard at http://{}/\n", server.address);
    server.signal(libc::SIGINT);
    let (status, stderr) = server.ended();
    assert!(status.success() && stderr.contains(&dashboard), "{stderr}");
    assert!(products.iter().all(|id| stderr.contains(id)), "{stderr}");
    assert!(is_empty(temporary.path()));
}

#[test]
fn closing_the_terminal_during_startup_leaves_no_data() {
    let temporary = tempfile::tempdir().expect("a directory");
    let mut command = millpond();
    command.arg("demo").env("TMPDIR", temporary.path()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = command.spawn().expect("the binary runs");
    eventually("the data directory exists", || !is_empty(temporary.path()));
    let id = rustix::process::Pid::from_child(&child);
    rustix::process::kill_process(id, rustix::process::Signal::HUP).expect("it can be signalled");
    assert!(child.wait().expect("it ends").success());
    assert!(is_empty(temporary.path()));
}

#[test]
fn it_listens_only_on_loopback() {
    for address in ["0.0.0.0:0", "8401"] {
        let ran = Ran::of(run(millpond().args(["demo", "--listen", address])));
        assert_eq!(ran.code, Some(2));
        assert!(
            ran.stderr.contains(address) && ran.stderr.contains("expected a loopback address"),
            "{ran:?}"
        );
    }
}
