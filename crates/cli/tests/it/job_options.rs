//! Every field of the API's job and job queue inputs reaches the Rust client and the command line.

use std::fmt::Debug;

use millpond_client::jobs::{JobChanges, JobQueueUpdate, NewJob, NewJobQueue};
use serde_json::json;

use crate::jobs::{QUEUE, send, server, show};
use crate::process::{Ran, millpond, run};

/// Checks the fields of an OpenAPI component, which is generated from the tables of `millpond-api`.
fn assert_covered<T: Debug + Default>(component: &str, command: [&str; 2]) {
    let document = millpond_server::openapi::document();
    let schema = document.pointer(&format!("/components/schemas/{component}")).expect("a component");
    let fields = schema.pointer("/anyOf/0").unwrap_or(schema)["properties"].as_object().expect("an object");
    assert!(fields.contains_key("retry_limit"), "{schema}");
    // A round trip through JSON would prove nothing, because `NewJob` passes unknown fields on.
    let declared = format!("{:?}", T::default());
    let help = Ran::of(run(millpond().args(command).arg("-h"))).done();
    // The SDKs' tasks set these two themselves, so they are not options.
    for field in fields.keys().filter(|field| !["declared_options", "send_id"].contains(&field.as_str())) {
        assert!(declared.contains(&format!(" {field}: ")), "{field} is missing from {declared}");
        let flag = format!("--{}", field.replace("annotations", "annotation").replace('_', "-"));
        let names = [flag, format!("[{}]", field.to_uppercase())];
        if !help
            .lines()
            .filter_map(|line| line.split_whitespace().next())
            .any(|word| names.contains(&word.to_owned()))
        {
            // Without a queue, the command stops at its arguments.
            let error = Ran::of(run(millpond().args(command).args(["--set", &format!("{field}=1")]))).stderr;
            assert!(
                help.contains(field) && !error.contains("is not a job option"),
                "{command:?} lacks {field}"
            );
        }
    }
}

#[test]
fn no_field_is_missing_from_the_client_or_the_command_line() {
    assert_covered::<NewJob>("JobSendInput/properties/jobs/items", ["job", "send"]);
    assert_covered::<JobChanges>("JobUpdateInput/properties/job", ["job", "update"]);
    assert_covered::<NewJobQueue>("JobQueueInput", ["job-queue", "create"]);
    assert_covered::<JobQueueUpdate>("JobQueueUpdateInput", ["job-queue", "update"]);
}

#[test]
fn options_are_set_shown_and_cleared() {
    let (_directory, server) = server(&[]);
    server.json_one("job-queue-create", &["done"]);
    let set = [QUEUE, "--set=retry_factor_permille=1500", "--set=on_complete=done", "--set=rerun_lost=true"];
    let unset = ["--unset=retry_factor_permille", "--unset=on_complete", "--set=rerun_lost=false"];
    let job = show(&server, &send(&server, &set[1..]));
    let queue = server.json_one("job-queue-update", &[&set[..], &["--annotation=a=b"]].concat());
    let schedule = server.json_one("schedule-set", &[&set[..], &["0 0 29 2 *"]].concat());
    let cleared = show(&server, &send(&server, &unset));
    for (field, value) in
        [("retry_factor_permille", json!(1500)), ("on_complete", json!("done")), ("rerun_lost", json!(true))]
    {
        assert_eq!([&job[field], &queue["spec"][field], &schedule["job"][field]], [&value; 3], "{field}");
        assert!(cleared[field].is_null(), "{cleared}");
    }
    assert_eq!(queue["spec"]["annotations"], json!({ "a": "b" }));
}

#[test]
fn a_debounced_send_succeeds_and_stands_for_the_job_that_it_replaced() {
    let (_directory, server) = server(&[]);
    let debounce = ["--singleton-key=k", "--debounce-delay=1h", "--debounce-delay-max=2h"];
    let run = |words: &[&str], input| server.feed(&[words, &debounce].concat(), input);
    let id = send(&server, &debounce);
    assert_eq!(run(&["send", QUEUE, "--file", "-"], "1\n2\n").done(), format!("{id}\n{id}\n"));
    assert_eq!(server.json_one("job-list", &[QUEUE])["data"], 2);
    assert_eq!(server.json_one("job-send", &[&[QUEUE][..], &debounce].concat())["reason"], "debounced");
    let error = run(&["job", "send", QUEUE, "--wait", "--wait-timeout=0s"], "").failed(1);
    assert!(error.contains(&format!("job {id} has not completed")), "{error}");
    server.json_one("job-queue-subscribe", &[QUEUE, "saved"]);
    assert_eq!(run(&["job", "publish", "saved"], "").done(), format!("{QUEUE} {id}\n"));
    assert_eq!(run(&["job", "send", QUEUE, "--delay=1s"], "").code, Some(2));
}
