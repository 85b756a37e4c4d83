//! `job batch`, and the members and final jobs of batches under the other commands.

use serde_json::json;

use crate::jobs::{QUEUE, send, server, show};
use crate::process::{Server, binary};

fn create(server: &Server, arguments: &[&str]) -> String {
    server.json_one("job-batch-create", &[&[QUEUE], arguments].concat())["id"].as_str().unwrap().to_owned()
}

#[test]
fn a_member_adds_to_its_sealed_batch_once_and_the_final_job_gets_the_counts() {
    let (_directory, server) = server(&["--set", "retry_limit=1"]);
    let batch = &create(&server, &["0", "--name", "import"]);
    assert_eq!(server.json_one("job-batch-add", &[batch, QUEUE, "1"])["added_count"], 1);
    assert_eq!(server.json_one("job-batch-seal", &[batch])["state"], "running");
    assert!(server.run(&["job", "batch", "add", batch, QUEUE]).failed(1).contains("invalid_state"));
    let script = r#"case $(cat) in
        0) echo "$MILLPOND_JOB_BATCH_COUNTS" ;;
        1) echo '[2, 2]' | "$0" job batch add "$MILLPOND_JOB_BATCH_ID" "$MILLPOND_QUEUE" --file - --split && exit 9 ;;
    esac"#;
    assert_eq!(
        server.run(&["job", "work", QUEUE, "--drain", "--", "sh", "-c", script, binary()]).code,
        Some(4)
    );

    let status = server.json_one("job-batch-show", &[batch]);
    let final_job = status["final_job"]["id"].as_str().unwrap();
    assert_eq!(show(&server, final_job)["output"], status["counts"]);
    for words in
        [&["job", "show", QUEUE, final_job][..], &["job", "batch", "show", batch], &["job", "batch", "list"]]
    {
        let text = server.run(words).done();
        assert!(text.contains(batch) && text.contains("2 of 3 completed, 1 failed"), "{text}");
    }
    send(&server, &[]);
    assert_eq!(server.json("job-list", &[QUEUE, "--batch", batch]).len(), 3);
    assert_eq!(
        server.json_one("job-list", &["--batch", batch, "--state", "failed"])["output"]["exit_code"],
        9
    );
    assert_eq!(
        server.json_one("job-batch-retry", &[batch]),
        json!({ "retried_count": 1, "skipped_count": 0 })
    );
}

#[test]
fn a_stream_reports_how_much_of_it_was_added() {
    let (_directory, server) = server(&[]);
    let batch = &create(&server, &["--on-parent-failure", "cancel"]);
    let add = ["job", "batch", "add", batch, QUEUE, "--file", "-"];
    let error = server.feed(&add, &("1\n".repeat(1_001) + "x\n")).failed(2);
    assert!(error.contains("line 1002") && error.contains("the first 1000 jobs"), "{error}");
    let error = server.feed(&[&add[..], &["--dedup-key", "k"]].concat(), "1\n2\n3\n").failed(1);
    assert!(error.contains("cannot add 2 jobs") && error.contains("duplicate_key"), "{error}");
    assert!(error.contains("skipped 2 of 3 jobs"), "{error}");
    assert!(server.run(&["job", "batch", "show", batch]).done().contains("1001 pending; 2 more skipped"));
    let status = server.json_one("job-batch-list", &[]);
    assert_eq!(
        json!([status["state"], status["counts"]["total"], status["on_parent_failure"]]),
        json!(["open", 1_001, "cancel"])
    );

    assert!(server.run(&["job", "batch", "cancel", batch]).failed(2).contains("--yes"));
    assert_eq!(server.json_one("job-batch-cancel", &[batch, "--yes"])["state"], "cancelled");
    let error = server.run(&["job", "batch", "show", &send(&server, &[])]).failed(1);
    assert!(error.contains("job batch list"), "{error}");
}
