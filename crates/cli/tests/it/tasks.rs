//! `millpond task`, `millpond dev -- COMMAND`, and `--data-dir` for client commands.

use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::json;

use crate::jobs::{QUEUE, server};
use crate::process::{Ran, Server, binary, millpond, run};

fn declare(server: &Server) {
    let queues = json!([
        { "queue": QUEUE, "tasks": { "shop.receipt": { "retry_limit": 0 } } },
        { "queue": "resize", "options": {} },
    ]);
    assert_eq!(server.post("/v1/jobs:declare", &json!({ "mode": "apply", "queues": queues })).0, 200);
}

/// Returns a command that runs in a directory, and keeps its sockets there.
fn within(directory: &Path, arguments: &[&str]) -> Command {
    let mut command = millpond();
    command.args(arguments).current_dir(directory).env("MILLPOND_SOCKET_DIR", directory.join("sockets"));
    command
}

fn ran(directory: &Path, arguments: &[&str]) -> Ran {
    Ran::of(run(&mut within(directory, arguments)))
}

#[test]
fn a_task_is_listed_shown_and_run_by_its_name() {
    let (_directory, server) = server(&[]);
    declare(&server);
    for (input, args, kwargs) in [
        (&[r#"{"order": 7}"#][..], json!([]), json!({ "order": 7 })),
        (&["[7, 8]"], json!([7, 8]), json!({})),
        (&["ada"], json!(["ada"]), json!({})),
        (&[], json!([]), json!({})),
    ] {
        let sent = server.json_one("task-run", &[&["shop.receipt"], input].concat());
        let job = server.json_one("job-show", &[sent["id"].as_str().expect("an ID")]);
        assert_eq!(job["data"], json!({ "task": "shop.receipt", "args": args, "kwargs": kwargs }));
    }
    let id = server.run(&["task", "run", "resize", "[1]"]).done();
    assert_eq!(server.json_one("job-list", &["--task", "resize"])["data"], json!([1]));

    let ready: Vec<_> =
        server.json("task-list", &[]).iter().map(|task| task["counts"]["ready"]["count"].clone()).collect();
    assert_eq!(ready, [1, 4]);
    assert_eq!(server.json_one("task-show", &["shop.receipt"])["options"], json!({ "retry_limit": 0 }));
    assert!(server.run(&["task", "show", "shop.receipt"]).done().contains("4 ready, 0 active, 0 failed"));
    assert!(server.run(&["task", "run", "receipt"]).failed(1).contains("did you mean shop.receipt?"));

    let list = server.run(&["job", "list"]).done();
    assert!(
        list.contains("shop.receipt  ready") && list.lines().all(|line| line.chars().count() <= 120),
        "{list}"
    );
    assert!(server.run(&["job", "steps", id.trim()]).stderr.contains("has no steps"));
    for verb in ["fail", "cancel", "resume"] {
        server.run(&["job", verb, id.trim()]).done();
    }
    server.run(&["job", "fail", id.trim(), "--terminal"]).done();
    server.run(&["job", "retry", id.trim()]).done();
}

#[test]
fn a_run_that_waits_says_why_its_job_is_held_back() {
    let (_directory, server) = server(&[]);
    declare(&server);
    let mut command = server.command(&["task", "run", "resize", "1", "--wait"]);
    let mut run = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it runs");
    let mut lines = BufReader::new(run.stderr.take().expect("it is piped")).lines().map_while(Result::ok);
    let (_, fetched) = server.post("/v1/jobQueues/resize:fetch", &json!({ "wait": "20s" }));
    let (id, lease) = (&fetched["jobs"][0]["id"], &fetched["jobs"][0]["lease_generation"]);
    let held =
        json!({ "id": id, "lease_generation": lease, "delay": "1h", "report": { "logs": ["no width"] } });
    assert_eq!(server.post("/v1/jobQueues/resize:release", &json!({ "jobs": [held] })).0, 200);
    assert!(lines.any(|line| line.contains("no width")));
    server.run(&["job", "cancel", id.as_str().expect("an ID")]).done();
    assert_eq!(run.wait().expect("it ends").code(), Some(4));
}

#[test]
fn help_leads_with_tasks_and_has_the_rest_on_request() {
    let help = |arguments: &[&str]| Ran::of(run(millpond().args(arguments))).done();
    let (short, all) = (help(&["--help"]), help(&["help", "--all"]));
    assert!(short.find("\n  task ") < short.find("\n  serve ") && short.contains("\n  dev "), "{short}");
    assert!(
        !short.contains("\n  topic ") && all.contains("\n  topic ") && all.contains("\n  task "),
        "{all}"
    );
}

#[test]
fn dev_shares_one_store_and_ends_with_its_command() {
    let directory = tempfile::tempdir().expect("a directory");
    let directory = directory.path();
    for command in [&["task", "list"][..], &["dashboard", "--listen", "127.0.0.1:0"]] {
        let refusal = ran(directory, &[command, &["--data-dir", "data"]].concat()).failed(1);
        assert!(refusal.contains("not a data directory") && !directory.join("data").exists(), "{refusal}");
    }
    let script =
        format!("test -z \"$MILLPOND_URL\" && {} job-queue create own --data-dir data && exit 7", binary());
    let dev = ["dev", "--listen", "127.0.0.1:0", "--", "sh", "-c"];
    assert_eq!(ran(directory, &[&dev[..], &[&script]].concat()).code, Some(7));
    assert!(ran(directory, &["job-queue", "list", "--data-dir", "data"]).done().contains("own"));
    ran(directory, &["check", "--data-dir", "data"]).done();

    let dashboard = Server::start_by(&mut within(
        directory,
        &["dashboard", "--listen", "127.0.0.1:0", "--data-dir", "data"],
    ));
    assert_eq!(dashboard.get("/v1/jobQueues/own").0, 200);
    let elsewhere =
        run(within(directory, &[&dev[..], &["true"]].concat()).env("MILLPOND_URL", "http://127.0.0.1:1"));
    assert!(Ran::of(elsewhere).failed(2).contains("MILLPOND_URL"));
    assert!(ran(directory, &["dev", "--", "data"]).failed(2).contains("npx millpond dev"));
}

#[test]
fn an_open_dashboard_does_not_take_the_directory_of_an_application_that_has_stopped() {
    let directory = tempfile::tempdir().expect("a directory");
    let directory = directory.path();
    let arguments = ["dev", "--listen", "127.0.0.1:0", "--", "sh", "-c", "echo begun; cat"];
    let dev = within(directory, &arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut dev = dev.expect("it runs");
    let mut output = BufReader::new(dev.stdout.take().expect("it is piped")).lines();
    assert!(output.any(|line| line.is_ok_and(|line| line == "begun")));
    let arguments = ["dashboard", "--listen", "127.0.0.1:0", "--data-dir", "data"];
    let dashboard = Server::start_by(&mut within(directory, &arguments));
    assert_eq!(dashboard.status_of("/ui/jobs"), 200);
    // This closes its stdin first.
    dev.wait().expect("it ends");
    assert_eq!(dashboard.status_of("/ui/jobs"), 503);
    ran(directory, &["check", "--data-dir", "data"]).done();
}

#[test]
fn dev_leaves_no_process_behind() {
    // The first shell exits at once, and leaves a worker that needs the server while it stops.
    let worker = format!(
        "trap '{} job-queue create last --data-dir data; exit' TERM
        setsid sh -c 'echo begun; exec sleep 600' & sh -c 'echo begun; exec sleep 600' & wait",
        binary()
    );
    for (signal, is_graceful) in [(libc::SIGTERM, true), (libc::SIGHUP, true), (libc::SIGKILL, false)] {
        let directory = tempfile::tempdir().expect("a directory");
        let arguments = ["dev", "--listen", "127.0.0.1:0", "--", "sh", "-c", "sh -c \"$0\" & wait", &worker];
        let mut dev = within(directory.path(), &arguments).stdout(Stdio::piped()).spawn().expect("it runs");
        let mut output = BufReader::new(dev.stdout.take().expect("it is piped"));
        // A signal can be lost in a process that is still between its fork and its exec.
        let begun = output.by_ref().lines().filter(|line| line.as_ref().is_ok_and(|line| line == "begun"));
        assert_eq!(begun.take(2).count(), 2);
        let id = rustix::process::Pid::from_child(&dev);
        let signal = rustix::process::Signal::from_named_raw(signal).expect("a signal");
        rustix::process::kill_process(id, signal).expect("it is running");
        // The pipe reaches its end when every process of the command has ended.
        let mut rest = String::new();
        output.read_to_string(&mut rest).expect("utf-8");
        dev.wait().expect("it ends");
        assert_eq!(rest.contains("last"), is_graceful, "{rest}");
    }
}
