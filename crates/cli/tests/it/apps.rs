//! Apps on the command line: their queues, batches, versions and daily cap.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;

use serde_json::{Value, json};

use crate::process::{Ran, Server, millpond, run};
use crate::{mock, schema};

fn server() -> (tempfile::TempDir, Server) {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Server::start(directory.path());
    (directory, server)
}

fn post(server: &Server, path: &str, body: &Value) -> Value {
    let (status, response) = server.post(path, body);
    assert_eq!(status, 200, "{response}");
    response
}

/// Deploys an app that sends to `queue` and consumes it in batches of two, and returns the version's number.
pub(crate) fn deploy(server: &Server, queue: &str) -> Value {
    let app = json!({
        "name": "crawler",
        "bundle": "export default {}",
        "producers": [{"binding": "JOBS", "queue": queue}],
        "consumers": [{
            "queue": queue, "max_batch_size": 2, "max_batch_timeout": "60s", "max_retries": 0,
            "dead_letter_queue": format!("{queue}-dead"),
        }],
    });
    post(server, "/v1/app:deploy", &app)["version"].take()
}

/// Returns the words of the table row that starts with `first`, separated by single spaces.
fn row(table: &str, first: &str) -> String {
    let mut rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.find(|words| words.first() == Some(&first)).unwrap_or_else(|| panic!("{table}")).join(" ")
}

#[test]
fn a_failed_batch_is_diagnosed_redriven_and_purged() {
    let (_directory, server) = server();
    server.run(&["queue", "create", "mail"]).done();
    assert_eq!(server.run(&["queue"]).done(), server.run(&["queue", "list"]).done());
    assert_eq!(server.json("queue", &[]), server.json("queue-list", &[]));

    let version = deploy(&server, "jobs");
    let send = |messages: Value| post(&server, "/v1/app/queues/jobs:send", &json!({"messages": messages}));
    let why = |queue| server.run(&["why", queue]).done();
    send(json!([{"json": 1}, {"json": 2}, {"json": 3}, {"json": 4}]));
    assert_eq!(row(&server.run(&["queue"]).done(), "jobs"), "jobs 4 0 0 0 none no host running");
    assert!(why("jobs").starts_with("jobs: no host is running the app: start one with `npx millpond host"));
    assert_eq!(server.json("queue-peek", &["jobs", "--limit", "3"]).len(), 3);

    let batch = post(&server, "/v1/app/queues/jobs:lease", &json!({"version": version}))["batch"].take();
    assert!(why("jobs").contains("the limit of concurrent batches (1) is reached"));
    assert!(server.run(&["queue", "batches"]).done().contains(" running "));
    let settle = json!({
        "lease_generation": batch["lease_generation"], "outcome": "failed", "reason": "no\u{1b}[2J route",
    });
    post(&server, &format!("/v1/app/queues/jobs/batches/{}:settle", batch["batch"]), &settle);
    assert!(row(&server.run(&["queue"]).done(), "jobs").starts_with("jobs 2 0 0 2 failed, "));
    let listed: Vec<_> = server.json("queue", &[]).iter().map(|queue| queue["queue"].clone()).collect();
    assert_eq!(listed, ["jobs", "jobs-dead", "mail"], "queues that the app does not declare come last");
    let table = server.run(&["queue", "batches", "jobs"]).done();
    let table = table.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(table.ends_with(" jobs failed 2 0 0 2 no [2J route"), "{table}");
    let name = "orgs/default/projects/default/envs/default/queues/jobs";
    assert_eq!(server.json_one("queue-batches", &[name, "--limit", "1"])["dead"], 2);
    assert!(server.run(&["queue", "batches", "josb"]).failed(1).contains("queue_not_found"));
    assert!(why("jobs").contains(" ago (no [2J route): `millpond queue batches jobs`"));
    assert!(why("jobs-dead").contains("`millpond queue redrive jobs-dead`"));
    assert!(
        server.run(&["queue", "redrive", "jobs", "--yes"]).done().contains("dead letters go to jobs-dead")
    );
    assert_eq!(server.json_one("why", &[name])["app"]["last_batch"]["outcome"], "failed");
    assert_eq!(server.json_one("why", &["mail"]).get("app"), None);

    assert_eq!(server.run(&["queue", "redrive", "jobs-dead", "--yes"]).done(), "moved 2 messages\n");
    assert_eq!(server.run(&["queue", "purge", "jobs", "--yes"]).done(), "removed 4 messages\n");
    send(json!([{"json": 5}]));
    let _waiting =
        server.begin_post("/v1/app/queues/jobs:lease", &json!({"version": version, "wait": "20s"}));
    millpond_test_wait::eventually("the batch is filling", || {
        why("jobs").contains("waiting for the batch to fill: it is delivered at 2 messages or after 1m")
    });
}

#[test]
fn dropped_and_delayed_messages_get_advice_that_works() {
    let (_directory, server) = server();
    let consumer = json!({"queue": "jobs", "max_batch_size": 1, "max_retries": 0});
    let app = json!({"name": "crawler", "bundle": "export default {}", "consumers": [consumer]});
    let version = post(&server, "/v1/app:deploy", &app)["version"].take();
    server.run(&["send", "jobs", "1"]).done();
    let batch = post(&server, "/v1/app/queues/jobs:lease", &json!({"version": version}))["batch"].take();
    let settle = json!({"lease_generation": batch["lease_generation"], "outcome": "failed"});
    post(&server, &format!("/v1/app/queues/jobs/batches/{}:settle", batch["batch"]), &settle);
    let why = server.run(&["why", "jobs"]).done();
    assert!(why.contains("deadLetterQueue") && !why.contains("set at_limit"), "{why}");

    assert_eq!(server.run(&["queue", "peek", "jobs"]).stderr, "no ready messages in jobs\n");
    server.run(&["send", "jobs", "2", "--delay", "1h"]).done();
    assert!(server.run(&["queue", "peek", "jobs"]).stderr.ends_with("list them with --state delayed\n"));
}

#[test]
fn versions_are_listed_and_rolled_back_and_the_cap_is_set() {
    let (directory, server) = server();
    assert!(server.run(&["app", "show"]).done().contains("`npx millpond deploy DIR`"));
    assert!(server.run(&["rollback", "--yes"]).failed(1).contains("no app is deployed"));
    for queue in ["jobs", "pages", "links"] {
        deploy(&server, queue);
    }
    assert!(server.run(&["rollback"]).failed(2).contains("add --yes"));
    let project = directory.path().to_str().expect("utf-8");
    assert_eq!(server.json_one("rollback", &[project, "--yes"])["version"], 2);
    assert_eq!(
        server.run(&["rollback", "--yes"]).done(),
        "Queue producers: env.JOBS → jobs\nQueue consumers: jobs\nrolled back crawler to version 1\n"
    );
    assert!(server.run(&["rollback", "--yes"]).failed(1).contains("no stored version came before"));
    deploy(&server, "images");
    assert_eq!(server.json_one("rollback", &["--yes"])["version"], 1, "it skips the abandoned versions");
    assert!(server.run(&["rollback", "9", "--yes"]).failed(1).contains("`millpond app versions`"));
    server.run(&["rollback", "3", "--yes"]).done();
    let current: Vec<_> = server.json("app-versions", &[]).iter().map(|one| one["current"] == true).collect();
    assert_eq!(current, [false, true, false, false]);

    assert_eq!(server.json_one("app-cap", &["100"])["daily_max"], 100);
    let shown = server.run(&["app", "show"]).done();
    assert!(shown.contains("env.JOBS → links") && shown.contains("0 of 100 today"), "{shown}");
    server.run(&["app", "cap", "none"]).done();
    assert_eq!(server.json_one("app-show", &[])["operations"].get("daily_max"), None);
}

#[test]
fn why_works_when_the_app_cannot_be_read() {
    let url = mock::serve(|request| match request.contains(":why ") {
        true => (200, r#"{"why": {"reason": "empty", "detail": "no messages"}}"#),
        false => (403, r#"{"status": 403, "code": "credential_scope"}"#),
    });
    let printed = Ran::of(run(millpond().args(["why", "jobs", "--json", "--server", &url]))).done();
    assert_eq!(schema::check("why", &printed)[0]["reason"], "empty");
}

#[test]
fn commands_that_need_node_refer_to_the_npm_package() {
    let directory = tempfile::tempdir().expect("a directory");
    let url = mock::serve(|_| (500, ""));
    let refused = |arguments: &[&str]| {
        Ran::of(run(millpond().args(arguments).current_dir(&directory).env("MILLPOND_URL", &url))).failed(2)
    };
    for (project, file, word) in [("app", "runlot.json", "app"), ("my app", "wrangler.toml", "'my app'")] {
        std::fs::create_dir(directory.path().join(project)).expect("created");
        std::fs::write(directory.path().join(project).join(file), "").expect("written");
        assert!(refused(&["deploy", project]).contains(&format!("`npx millpond deploy {word}`")));
    }
    assert!(refused(&["host", "app", "--listen", "127.0.0.1:0"]).contains("`npx millpond host DIR`"));
    assert!(refused(&["dev", "app", "--listen", "127.0.0.1:0"]).contains("`npx millpond dev DIR`"));
}

#[test]
fn commands_reach_an_attached_server_through_its_socket() {
    let directory = tempfile::tempdir().expect("a directory");
    let socket = directory.path().join("run dir/pond.sock");
    let mut serve = millpond();
    serve.args(["serve", "--attached"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = serve.spawn().expect("the binary runs");
    let settings = json!({"socket": socket, "data_dir": directory.path().join("data")});
    writeln!(child.stdin.as_mut().expect("it is piped"), "{settings}").expect("written");
    let mut status = String::new();
    BufReader::new(child.stdout.as_mut().expect("it is piped")).read_line(&mut status).expect("a line");
    assert!(status.contains("listening"), "{status}");

    let url = format!("unix:{}", socket.display());
    let call = |arguments: &[&str]| Ran::of(run(millpond().args(arguments).args(["--url", &url])));
    call(&["queue", "create", "mail"]).done();
    call(&["send", "mail", "1"]).done();
    assert!(row(&call(&["queue"]).done(), "mail").starts_with("mail plain 1 0 0 0"));
    // Waiting closes stdin, which stops the server.
    assert!(child.wait().expect("it exits").success());
    assert!(call(&["queue"]).failed(3).contains(&format!("cannot reach {url}: ")));
}

#[test]
fn a_shared_app_is_listed_rolled_back_and_removed_by_name() {
    let (_directory, server) = server();
    deploy(&server, "jobs");
    for bundle in ["one", "two"] {
        post(
            &server,
            "/v1/apps:deploy",
            &json!({"name": "mailer", "bundle": bundle, "consumers": [{"queue": "mail"}]}),
        );
    }
    let versions = |command, arguments: &[&str]| -> Value {
        server.json(command, arguments).iter().map(|own| own["version"].clone()).collect()
    };
    assert_eq!(versions("app-list", &[]), json!([1, 3]));
    assert_eq!(versions("app-versions", &[]), json!([1]));
    assert_eq!(versions("app-versions", &["--app", "mailer"]), json!([3, 2]));
    assert_eq!(server.json_one("app-show", &["--app", "mailer"])["queues"][0]["queue"], "mail");
    server.run(&["send", "mail", "1"]).done();
    assert_eq!(row(&server.run(&["queue"]).done(), "mail"), "mail 1 0 0 0 none no host running");
    assert!(server.run(&["why", "mail"]).done().contains("where DIR is the project mailer"));

    assert!(server.run(&["rollback", "--yes"]).failed(1).contains("select one with --app: mailer, crawler"));
    assert!(
        server
            .run(&["rollback", "1", "--app", "mailer", "--yes"])
            .failed(1)
            .contains("does not exist in mailer")
    );
    assert_eq!(versions("rollback", &["--app", "mailer", "--yes"]), json!([2]));
    assert_eq!(versions("rollback", &["3", "--yes"]), json!([3]));

    server.run(&["job-queue", "create", "app.crons.mailer"]).done();
    server.run(&["schedule", "set", "app.crons.mailer", "0 0 29 2 *"]).done();
    assert!(server.run(&["app", "remove", "maler", "--yes"]).failed(1).contains("no app is named maler"));
    server.json_one("app-remove", &["mailer", "--yes"]);
    assert_eq!(versions("app-list", &[]), json!([1]));
    assert_eq!((server.json("schedule-list", &[]).len(), server.json("queue-peek", &["mail"]).len()), (0, 1));
}
