//! Alerts on the command line.

use serde_json::json;

use crate::mock;
use crate::process::Server;

#[test]
fn a_rule_replaces_only_the_one_for_its_target() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Server::start(directory.path());
    server.run(&["queue", "create", "mail"]).done();
    assert!(server.run(&["alert", "watch", "--backlog", "1000"]).done().contains("off; add a recipient"));
    server.run(&["alert", "watch", "--queue", "mail", "--backlog", "5"]).done();
    assert_eq!(
        server.json_one("alert-watch", &["--queue", "mail", "--retry-depth", "3"])["rules"],
        json!([{"backlog": 1000}, {"queue": "mail", "retry_depth": 3}])
    );
    assert!(server.run(&["alert", "unwatch", "--trigger", "mail"]).failed(1).contains("it does not exist"));
    assert_eq!(server.json_one("alert-unwatch", &[])["rules"], json!([{"queue": "mail", "retry_depth": 3}]));
    assert!(server.run(&["alert", "show"]).done().ends_with("queue mail: retry depth 3\n"));

    assert_eq!(
        server.json_one("alert-watch", &["--breaker", "--failed-jobs", "10", "--no-worker", "5m"])["rules"]
            [1],
        json!({"breaker": true, "failed_jobs": 10, "no_worker": "300s"})
    );
    assert!(server.run(&["alert", "show"]).done().contains("open breaker, failed jobs 10, no worker for 5"));
}

#[test]
fn a_test_alert_reports_its_first_attempt() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Server::start(directory.path());
    assert!(server.run(&["alert", "test"]).failed(1).contains("`millpond alert set --email"));
    assert!(server.run(&["alert", "set", "--email", "ops@example.com"]).failed(1).contains("--smtp-url"));

    let webhook = mock::serve(|request| (if request.starts_with("POST /up ") { 200 } else { 503 }, ""));
    let (up, down) = (format!("{webhook}/up"), format!("{webhook}/down"));
    assert_eq!(server.json_one("alert-set", &["--webhook", &up])["webhook_url"], up);
    assert_eq!(server.json_one("alert-set", &["--no-email"])["webhook_url"], up);
    assert_eq!(server.json_one("alert-test", &["--wait", "2m"])["deliveries"][0]["state"], "sent");

    server.run(&["alert", "set", "--webhook", &down]).done();
    let ran = server.run(&["alert", "test", "--wait", "2m"]);
    assert!(ran.stdout.starts_with("webhook: retrying: ") && ran.stdout.contains("503"), "{ran:?}");
    assert!(ran.failed(1).contains("1 retrying"));
    assert_eq!(server.json_one("alert-list", &["--limit", "1"])["deliveries"][0]["state"], "pending");
    assert!(server.run(&["alert", "list"]).done().contains(" 1 sent "));

    server.run(&["alert", "set", "--no-webhook"]).done();
    assert_eq!(server.json_one("alert-show", &[]), json!({"emails": [], "rules": []}));
}
