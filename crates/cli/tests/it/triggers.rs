//! Triggers, deployments and the signing secret on the command line.

use millpond_client::{Client, NewTrigger};
use millpond_test_wait::eventually;
use serde_json::{Value, json};

use crate::mock;
use crate::process::Server;

const TARGET: &str = "http://127.0.0.1:9/queue";

fn server() -> (tempfile::TempDir, Server) {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Server::start(directory.path());
    (directory, server)
}

/// Deploys `count` triggers.
pub(crate) fn deploy(server: &Server, id: &str, count: usize) {
    let client = Client::new(format!("http://{}", server.address)).expect("a client");
    let trigger = |number| NewTrigger::new("orders", format!("g{number}"), TARGET);
    let triggers: Vec<_> = (0..count).map(trigger).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(client.deployments().deploy(id, &triggers, false)).expect("deployed");
}

fn create<'a>(id: &'a str, group: &'a str, more: &[&'a str]) -> Vec<&'a str> {
    [&[id, "--topic", "orders-*", "--group", group, "--target", TARGET], more].concat()
}

#[test]
fn triggers_are_created_listed_shown_and_deleted() {
    let (_directory, server) = server();
    server.run(&["queue", "create", "dead"]).done();
    let policies = [
        "--retry-after",
        "5s",
        "--initial-delay",
        "1h",
        "--max-deliveries",
        "3",
        "--max-concurrency",
        "7",
        "--dead-letter-queue",
        "dead",
        "--visibility-timeout",
        "1m",
    ];
    let checked = [&policies[..], &["--validate-only"]].concat();
    assert_eq!(server.json_one("trigger-create", &create("mail", "mailer", &checked))["trigger_id"], "mail");
    let nothing = server.run(&["trigger", "list"]);
    assert!(nothing.stderr.contains("`millpond trigger create`"), "{nothing:?}");
    let made = server.json_one("trigger-create", &create("mail", "mailer", &policies));
    let told: Vec<&Value> =
        ["retry_after", "initial_delay", "max_deliveries", "max_concurrency", "visibility_timeout"]
            .iter()
            .map(|name| &made[*name])
            .collect();
    assert_eq!(told, [&json!("5s"), &json!("3600s"), &json!(3), &json!(7), &json!("60s")]);
    let told = server.run(&[&["trigger", "create"], &create("audit", "audit", &[])[..]].concat()).done();
    assert_eq!(told, "created trigger audit\n");

    assert_eq!(server.json("trigger-list", &[]).len(), 2);
    let table = server.run(&["trigger", "list"]).done();
    let line = table.lines().nth(2).expect("the second trigger");
    let cells: Vec<&str> = line.split_whitespace().collect();
    assert_eq!(cells[..5], ["mail", "orders-*", "mailer", TARGET, "starting"], "{table}");
    assert_eq!(server.json_one("trigger-show", &["mail"]), made);
    let shown = server.run(&["trigger", "show", "mail"]).done();
    for part in ["starting", "(in 59m", "retry_after", "5s", "/queues/dead"] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    assert_eq!(server.json("trigger-pushes", &["mail"]), [Value::Null; 0]);
    assert_eq!(server.run(&["trigger", "pushes", "mail"]).stdout, "");

    let taken = server.run(&[&["trigger", "create"], &create("mail", "other", &[])[..]].concat());
    assert!(taken.failed(1).contains("(trigger_already_exists)"));
    let overlaps = server.run(&[&["trigger", "create"], &create("other", "mailer", &[])[..]].concat());
    assert!(overlaps.failed(1).contains("(trigger_overlaps)"));
    assert!(server.run(&["trigger", "delete", "mail"]).failed(2).contains("add --yes"));
    assert_eq!(
        server.json_one("trigger-delete", &["mail", "--yes"]),
        json!({ "trigger": "mail", "deleted": true })
    );
    let gone = server.run(&["trigger", "show", "mail"]);
    assert!(gone.failed(1).contains("`millpond trigger list`"));
    server.run(&["trigger", "delete", "mail", "--allow-missing"]).done();
    let drawn = server.run(&["trigger", "create", "--topic", "t", "--group", "g", "--target", TARGET]).done();
    assert!(drawn.starts_with("created trigger trg_"), "{drawn}");
}

#[test]
fn deployments_are_listed_shown_and_removed() {
    let (_directory, server) = server();
    assert_eq!(server.run(&["deployment", "list"]).stderr, "no deployments\n");
    deploy(&server, "dpl_1", 2);
    deploy(&server, "dpl_2", 1);
    assert_eq!(server.json("deployment-list", &[]).len(), 2);
    let table = server.run(&["deployment", "list"]).done();
    let rows: Vec<Vec<&str>> =
        table.lines().skip(1).map(|line| line.split_whitespace().take(3).collect()).collect();
    assert_eq!(
        (rows[0][..2].to_vec(), rows[1].clone()),
        (vec!["dpl_1", "2"], vec!["dpl_2", "yes", "1"]),
        "{table}"
    );
    assert_eq!(server.json_one("deployment-show", &["dpl_1"])["triggers"][1]["trigger_id"], "dpl_1-2");
    let shown = server.run(&["deployment", "show", "dpl_1"]).done();
    assert!(shown.contains("another was deployed later") && shown.contains("dpl_1-2"), "{shown}");
    let trigger = server.run(&["trigger", "show", "dpl_2-1"]).done();
    assert!(trigger.contains("dpl_2 (the current one)"), "{trigger}");

    assert!(server.run(&["deployment", "remove", "dpl_2"]).failed(2).contains("add --yes"));
    assert_eq!(
        server.json_one("deployment-remove", &["dpl_2", "--yes"]),
        json!({ "deployment": "dpl_2", "removed": true })
    );
    assert!(server.run(&["deployment", "show", "dpl_2"]).failed(1).contains("`millpond deployment list`"));
    server.run(&["deployment", "remove", "dpl_2", "--allow-missing"]).done();
    assert_eq!(server.json_one("deployment-show", &["dpl_1"])["current"], true);
}

#[test]
fn a_deployment_that_keeps_failing_is_flagged_with_the_way_to_stop_it() {
    let (_directory, server) = server();
    server.run(&["topic", "create", "orders"]).done();
    let target = mock::serve(|_| (500, "no such column\x1b[2J"));
    let trigger = |group| json!({ "topic": "orders", "group": group, "target": target, "retry_after": "1ms", "max_deliveries": 4 });
    for id in ["dpl_1", "dpl_2"] {
        let body = json!({ "triggers": [trigger("billing"), trigger("audit")] });
        assert_eq!(server.post(&format!("/v1/deployments?deployment_id={id}"), &body).0, 200);
    }
    let events = json!({ "events": [{ "id": "1", "source": "/shop", "type": "paid", "data": 1 }] });
    assert_eq!(server.post("/v1/topics/orders:send?partition=dpl_1", &events).0, 200);
    eventually("both triggers use up their deliveries", || {
        server.get("/v1/deployments/dpl_1").1["pushes"]["failed"] == "8"
    });

    let pushes = &server.json_one("deployment-show", &["dpl_1"])["pushes"];
    assert_eq!((&pushes["retry_depth_max"], &pushes["failing"]), (&json!(4), &json!(true)));
    assert_eq!(server.json("deployment-list", &[])[1]["pushes"]["failing"], false);
    for command in [&["deployment", "list"][..], &["deployment", "show", "dpl_1"]] {
        let ran = server.run(command);
        assert!(
            ran.stderr.starts_with("warning: deployment dpl_1 keeps failing: HTTP 500: no such column"),
            "{ran:?}"
        );
        assert!(ran.stderr.ends_with("stop it with `millpond deployment remove dpl_1`\n"), "{ran:?}");
        assert!(!ran.stdout.contains('\x1b') && !ran.stderr.contains('\x1b'), "{ran:?}");
    }
    let labels =
        r#"environment="orgs/default/projects/default/envs/default",deployment="dpl_1",trigger="dpl_1-2""#;
    assert_eq!(server.metric(&format!(r#"millpond_pushes_total{{{labels},outcome="failed"}}"#)), 4.0);
    assert_eq!(server.metric(&format!("millpond_push_retry_depth{{{labels}}}")), 4.0);
    assert_eq!(server.metric(&format!("millpond_trigger_failing{{{labels}}}")), 1.0);

    server.run(&["deployment", "remove", "dpl_1", "--yes"]).done();
    assert!(!server.run(&["deployment", "list"]).done().contains("failing"));
}

/// Pushes one message of the topic `id` to an endpoint that returns 200 and never acks. Returns the message's ID.
fn push_without_ack(server: &Server, id: &str, lease: &str) -> String {
    server.run(&["topic", "create", id]).done();
    let target = mock::serve(|_| (200, ""));
    let body = json!({ "topic": id, "group": "g", "target": target, "max_deliveries": 1, "visibility_timeout": lease });
    assert_eq!(server.post(&format!("/v1/triggers?trigger_id={id}"), &body).0, 200);
    server.run(&["send", "--topic", id, "1"]).done().trim_end().to_owned()
}

#[test]
fn why_reports_an_endpoint_that_returns_200_without_an_ack() {
    let (_directory, server) = server();
    let expired = push_without_ack(&server, "expired", "1s");
    let held = push_without_ack(&server, "held", "1h");
    let why = |topic, id: &[&str]| server.run(&[&["why", "--topic", topic, "--group", "g"], id].concat());
    eventually("the push has ended", || why("held", &[]).stdout.contains("1 message is still leased"));
    // On a slow machine, the short lease can expire before the endpoint responds.
    eventually("a lease has expired after its push", || {
        let text = why("expired", &[]).stdout;
        if text.contains("before the worker responded") {
            server.run(&["group", "replay", "g", "--topic", "expired", "--yes"]).done();
        }
        text.contains("dead-lettered") && text.contains("HTTP 200")
    });
    for (topic, id) in [("held", held.as_str()), ("expired", &expired)] {
        for text in [why(topic, &[]).done(), why(topic, &[id]).done()] {
            let report = format!("HTTP 200 from trigger {topic}, whose handler did not ack the message");
            assert!(text.contains(&report) && text.contains("have the endpoint ack each message"), "{text}");
            assert!(!text.contains("wait for the workers"), "{text}");
        }
    }
    assert!(!why("expired", &[]).done().contains("still leased"));
}

#[test]
fn why_reports_a_trigger_on_the_name_of_a_queue() {
    let (_directory, server) = server();
    let why = |queue| server.run(&["why", queue]).done();
    for (queue, topic) in [("receipts", "receipts"), ("orders-eu", "orders-*")] {
        server.run(&["job-queue", "create", queue]).done();
        server
            .run(&["trigger", "create", queue, "--topic", topic, "--group", "g", "--target", TARGET])
            .done();
    }
    assert!(why("receipts").contains("Trigger receipts has no effect on this queue"));
    assert!(!why("orders-eu").contains("Trigger"));
    server.run(&["job", "send", "orders-eu"]).done();
    assert!(why("orders-eu").contains("Trigger orders-eu has no effect on this queue"));
    server.run(&["job-queue", "create", "source", "--set", "dead_letter=orders-eu"]).done();
    let doomed = server.run(&["job", "send", "source", "--set", "retry_limit=0"]).done();
    server.run(&["job", "fail", "source", doomed.trim()]).done();
    assert!(!why("orders-eu").contains("Trigger"));
}

#[test]
fn the_secret_is_printed_and_replaced() {
    let (_directory, server) = server();
    let first = server.run(&["signing-secret", "show"]).done();
    assert!(first.starts_with("whsec_") && first.lines().count() == 1, "{first}");
    assert_eq!(server.json_one("signing-secret-show", &[])["secret"], first.trim_end());
    assert!(server.run(&["signing-secret", "rotate"]).failed(2).contains("add --yes"));
    let rotated = server.run(&["signing-secret", "rotate", "--grace", "1h", "--yes"]);
    assert!(rotated.stderr.contains("signed with the previous secret until"), "{rotated:?}");
    assert_ne!(rotated.stdout, first);
    let answer = server.json_one("signing-secret-rotate", &["--grace", "0s", "--yes"]);
    assert_eq!(answer["previous_until"], Value::Null);
    let long = server.run(&["signing-secret", "rotate", "--grace", "31d", "--yes"]);
    assert!(long.failed(1).contains("(invalid_field)"));
}

#[test]
fn invalid_batch_settings_are_refused_by_name() {
    let (_directory, server) = server();
    for (flags, expected) in [
        (&["--max-batch-size", "101"][..], "max_batch_size is 101"),
        (&["--max-batch-size", "10", "--max-batch-timeout", "21s"], "max_batch_timeout is"),
        (&["--max-batch-size", "10", "--max-concurrency", "9"], "at least max_batch_size (10)"),
    ] {
        let error = server.run(&[&["trigger", "create"][..], &create("t", "g", flags)].concat()).failed(1);
        assert!(error.contains(expected), "{error}");
    }
    let body = json!({ "topic": "t", "group": "g", "target": TARGET, "max_batch_timeout": "1s" });
    assert_eq!(server.post("/v1/triggers", &body).1["field"], "max_batch_timeout");
    assert_eq!(server.json("trigger-list", &[]).len(), 0);
}
