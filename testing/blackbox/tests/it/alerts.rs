//! Alerts from the real binary reach a real SMTP server and a webhook.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use millpond_blackbox::server::{Launch, Server};
use millpond_test_wait::eventually;
use serde_json::{Value, json};

use crate::python;

/// Text that would add a recipient or end the message if it were not kept as text.
const REASON: &str = "Größe\r\nBcc: other@example.com\r\n.\r\nend";

fn call(server: &Server, method: &str, path: &str, body: Option<Value>) -> Value {
    server.client().call(method, &format!("/v1/{path}"), &[], body.as_ref()).expect(path)
}

fn fail_three_batches(server: &Server) {
    let consumer = json!({ "queue": "q", "max_batch_timeout": "0s", "retry_delay": "0s" });
    let post = |path: &str, body| call(server, "POST", path, Some(body));
    post("app:deploy", json!({ "name": "shop", "bundle": "code", "consumers": [consumer] }));
    post("app/queues/q:send", json!({ "messages": [{ "json": 1 }] }));
    for _ in 0..3 {
        let batch = post("app/queues/q:lease", json!({ "version": 1 }))["batch"].take();
        let body =
            json!({ "lease_generation": batch["lease_generation"], "outcome": "failed", "reason": REASON });
        post(&format!("app/queues/q/batches/{}:settle", batch["batch"]), body);
    }
}

fn all_deliveries(server: &Server, wanted: impl Fn(&Value) -> bool) -> bool {
    let alerts = call(server, "GET", "alerts", None);
    alerts["alerts"][0]["deliveries"].as_array().expect("an alert is stored").iter().all(wanted)
}

#[test]
fn an_alert_survives_receivers_that_are_down_and_a_killed_server() {
    let project = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join("alerts");
    let mut receivers = Command::new(python::install(&project, "alerts"));
    receivers.arg(project.join("receivers.py")).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut receivers = receivers.spawn().expect("Python runs");
    let lines = BufReader::new(receivers.stdout.take().expect("it is piped")).lines();
    let mut lines = lines.map(|line| line.expect("a line").parse::<Value>().expect("JSON"));
    let ports = lines.next().expect("the receivers start");

    let directory = tempfile::tempdir().expect("a directory is created");
    let launch = Launch::of(directory.path())
        .argument(&format!("--smtp-url=smtp://127.0.0.1:{}", ports["smtp"]))
        .argument("--mail-from=queues@example.com");
    let server = launch.start();
    let settings = json!({ "emails": ["ops@example.com"], "webhook_url": format!("http://127.0.0.1:{}/", ports["http"]) });
    call(&server, "PATCH", "alertSettings", Some(settings));
    fail_three_batches(&server);
    eventually("both deliveries fail", || all_deliveries(&server, |own| own["error"].is_string()));
    let secret = call(&server, "GET", "signing-secret", None)["secret"].take();
    server.kill();

    let mut input = receivers.stdin.take().expect("it is piped");
    writeln!(input, "{}", secret.as_str().expect("a secret")).expect("the receivers come up");
    let server = launch.start();
    eventually("both deliveries succeed", || all_deliveries(&server, |own| own["state"] == "sent"));
    server.stop();
    drop(input);
    let (hooks, mails): (Vec<_>, Vec<_>) = lines.partition(|line| line["webhook"].is_object());
    receivers.wait().expect("the receivers stop");

    let ([hook], [mail]) = (&hooks[..], &mails[..]) else { panic!("{hooks:?} {mails:?}") };
    assert_eq!((&hook["verified"], &hook["webhook"]["type"]), (&json!(true), &json!("queue_failed")));
    assert_eq!((&mail["to"], &mail["headers"]["bcc"]), (&json!(["ops@example.com"]), &Value::Null));
    assert_eq!(mail["headers"]["subject"], "[Millpond] queue_failed q");
    assert!(mail["body"].as_str().expect("text").contains(REASON), "{mail}");
}

#[test]
fn mail_recipients_need_an_smtp_server() {
    let directory = tempfile::tempdir().expect("a directory is created");
    let server = Launch::of(directory.path()).start();
    let body = json!({ "emails": ["ops@example.com"] });
    let refusal =
        server.client().call("PATCH", "/v1/alertSettings", &[], Some(&body)).expect_err("it is refused");
    assert!(format!("{refusal:?}").contains("--smtp-url"), "{refusal:?}");
    server.stop();
}
