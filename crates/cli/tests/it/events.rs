//! Publishing and subscriptions from the command line.

use serde_json::json;

use crate::process::{Server, millpond, run};

#[test]
fn a_published_event_reaches_the_queue_of_its_subscription() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Server::start(directory.path());
    server.run(&["queue", "create", "mail"]).done();
    server.json_one(
        "subscription-create",
        &["receipts", "--queue", "mail", "--type", "order.*,refund", "--source", "/shop"],
    );
    let updated = server.json_one("subscription-update", &["receipts", "--source", ""]);
    assert_eq!(
        (&updated["spec"]["types"], &updated["spec"]["sources"]),
        (&json!(["order.*", "refund"]), &json!([]))
    );
    assert_eq!(server.json_one("subscription-show", &["receipts"]), updated);
    assert_eq!(server.json("subscription-list", &[]), [updated]);

    let paid = server.json_one("publish", &["[1.50]", "--type", "order.paid", "--id", "7"]);
    let uid = paid["uid"].as_str().expect("a UID");
    assert_eq!(
        server.feed(&["publish", "-", "--type", "order.paid", "--id", "7"], "[ 1.50 ]\n").done().trim(),
        uid
    );
    assert!(
        server
            .run(&["publish", "2", "--type", "order.paid", "--id", "7"])
            .failed(1)
            .contains("event_conflict")
    );
    server.run(&["publish", "hello", "--type", "user.made"]).done();
    assert!(server.run(&["event", "show", uid, "--json"]).done().contains("[1.50]"));
    assert_eq!(server.json_one("event-show", &[uid]), paid);
    assert_eq!(server.json("event-list", &[]).len(), 2);
    assert_eq!(server.json("event-list", &["--topic", "default", "--filter", r#"type = "order.*""#]), [paid]);
    assert_eq!(server.json_one("peek", &["mail"])["event"]["id"], "7");
    server.run(&["subscription", "update", "receipts", "--paused", "true"]).done();
    assert!(server.run(&["why", "mail"]).done().contains("subscription receipts is paused"));
    server.json_one("subscription-delete", &["receipts", "--yes"]);
    server.run(&["subscription", "show", "receipts"]).failed(1);
}

#[test]
fn subscriptions_and_event_identities_survive_export_and_import() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Server::start(&directory.path().join("old"));
    server.run(&["queue", "create", "mail"]).done();
    let subscription = server.json_one("subscription-create", &["all", "--queue", "mail"]);
    let first = server.json_one("publish", &["--type", "t", "--id", "1"]);
    drop(server);
    for command in ["export --data-dir old --to all.jsonl", "import --from all.jsonl --data-dir new"] {
        let output = run(millpond().args(command.split(' ')).current_dir(&directory));
        assert!(output.status.success(), "{output:?}");
    }
    let server = Server::start(&directory.path().join("new"));
    assert_eq!(server.json_one("subscription-show", &["all"]), subscription);
    assert_eq!(server.json_one("publish", &["--type", "t", "--id", "1"]), first);
    server.json_one("publish", &["--type", "t", "--id", "2"]);
    assert_eq!(server.json("peek", &["mail"]).len(), 2);
}
