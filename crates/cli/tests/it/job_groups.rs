//! Fair queues, and the groups of a job queue.

use serde_json::json;

use crate::jobs::{QUEUE, server};

#[test]
fn a_fair_queue_serves_its_groups_by_weight_and_lists_them() {
    let (_directory, server) = server(&["--fair", "--tier-weights", "paid=2,free=1"]);
    for (group, tier, count) in [("big", "paid", 5), ("small", "free", 1)] {
        let words = ["job", "send", QUEUE, "--file", "-", "--group", group, "--tier", tier];
        server.feed(&words, &"1\n".repeat(count)).done();
    }
    let started = [(); 3].map(|()| server.json_one("job-fetch", &[QUEUE])["group"]["id"].clone());
    assert_eq!(started, ["big", "big", "small"]);
    let groups = server.json("job-queue-groups", &[QUEUE]);
    let counts =
        groups.iter().map(|group| json!([group["id"], group["queued_count"], group["active_count"]]));
    assert_eq!(counts.collect::<Vec<_>>(), [json!(["big", 3, 2]), json!(["small", 0, 1])]);
    let first = server.run(&["job-queue", "groups", QUEUE, "--max", "1"]);
    assert!(first.stdout.lines().count() == 2 && first.stderr.contains("--max"), "{first:?}");
    assert_eq!(server.json_one("job-list", &["--group", "small"])["state"], "active");
}

#[test]
fn weights_are_shown_replaced_and_cleared() {
    let (_directory, server) = server(&[]);
    server.run(&["queue", "create", "q", "--fair"]).done();
    assert_eq!(server.json_one("job-queue-show", &["q"])["spec"]["fair"], true);
    server.run(&["queue", "update", "q", "--tier-weights", "a=2,b=3"]).done();
    assert!(server.run(&["job-queue", "show", "q"]).done().contains(" a=2,b=3\n"));
    for (weights, stored) in [("c=4", json!({ "c": 4 })), ("none", json!(null))] {
        let queue = server.json_one("job-queue-update", &["q", "--tier-weights", weights]);
        assert_eq!(queue["spec"]["tier_weights"], stored);
    }
    for weights in ["a", "a=x", "a=1,a=2"] {
        assert_eq!(server.run(&["job-queue", "update", "q", "--tier-weights", weights]).code, Some(2));
    }
    for flag in ["--fair", "--tier-weights=a=2"] {
        assert!(server.run(&["job-queue", "update", QUEUE, flag]).failed(1).contains("fair"));
    }
    assert!(
        server.run(&["job-queue", "create", "r", "--fair", "--policy", "short"]).failed(1).contains("fair")
    );
}
