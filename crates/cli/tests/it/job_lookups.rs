//! Finding a job by its ID alone, and following one to the job that has replaced it.

use std::process::Stdio;

use crate::jobs::{QUEUE, fetch, send, server, show};
use crate::process::Ran;

#[test]
fn a_job_is_shown_by_its_id_alone_unless_several_queues_have_it() {
    let (_directory, server) = server(&[]);
    let id = "0199c0de-0000-7000-8000-00000000000a";
    assert!(server.run(&["job", "show", id]).failed(1).contains("no job queue has it"));
    send(&server, &["7", "--id", id]);
    fetch(&server, &[]);
    server.run(&["job", "fail", QUEUE, id, "--output", "broken"]).done();
    for spelling in [id.to_owned(), id.replace('-', "").to_uppercase()] {
        assert_eq!(server.json_one("job-show", &[&spelling]), show(&server, id));
    }
    assert!(server.run(&["job", "show", "my-queue"]).failed(2).contains("job show QUEUE JOB"));

    server.run(&["job-queue", "create", "other"]).done();
    server.run(&["job", "send", "other", "--id", id]).done();
    let error = server.run(&["job", "show", id]).failed(1);
    assert!(error.contains(&format!("{QUEUE}, other")), "{error}");
    assert_eq!(server.run(&["job", "show", QUEUE, "--data", id]).done(), "7");
}

#[test]
fn a_superseded_job_names_its_replacement_and_a_wait_follows_it() {
    let (_directory, server) = server(&[]);
    let debounce = ["--singleton-key", "k", "--debounce-delay", "1ms"];
    let mut command = server.command(&["job", "send", QUEUE, "--wait", "--wait-timeout", "2m"]);
    let waiting = command.args(debounce).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lease = fetch(&server, &["--wait", "20s"]);
    for _ in 0..2 {
        let newer = send(&server, &debounce);
        server.run(&["job", "fail", QUEUE, &lease]).done();
        let text = server.run(&["job", "show", lease.split_once('@').unwrap().0]).done();
        assert!(text.lines().any(|line| line.starts_with("replaced by") && line.ends_with(&newer)), "{text}");
        lease = fetch(&server, &["--wait", "20s"]);
    }
    server.run(&["job", "complete", QUEUE, &lease, "--output", "3"]).done();
    assert_eq!(Ran::of(waiting.wait_with_output().unwrap()).done(), "3\n");
}

#[test]
fn why_explains_a_job_or_message_by_its_id_alone() {
    let (_directory, server) = server(&[]);
    let id = send(&server, &[]);
    let explained = server.json_one("why", &[QUEUE, &id]);
    let message = explained["message_id"].as_str().expect("an ID");
    for spelling in [&id, &id.replace('-', ""), message] {
        assert_eq!(server.json_one("why", &[spelling]), explained);
    }

    server.run(&["job-queue", "create", "other"]).done();
    server.run(&["job", "send", "other", "--id", &id]).done();
    assert!(server.run(&["why", &id]).failed(1).contains("`millpond why QUEUE JOB`"));
    server.run(&["job-queue", "create", &id]).done();
    assert_eq!(server.json_one("why", &[&id])["reason"], "empty");

    server.run(&["job", "delete", QUEUE, &id, "--yes"]).done();
    assert!(server.run(&["why", message]).failed(1).contains(&format!("`millpond why QUEUE {message}`")));
    server.run(&["topic", "create", "news"]).done();
    let published = server.run(&["send", "--topic", "news", "1"]).done();
    let error = server.run(&["why", published.trim()]).failed(1);
    assert!(error.contains("`millpond why --topic news --group GROUP msg_"), "{error}");
    let error = server.run(&["why", &id, "--environment", "orgs/a/projects/b/envs/c"]).failed(1);
    assert!(error.contains(&format!("cannot diagnose {id}")), "{error}");
}
