//! No option is ignored silently.

use serde_json::json;

use crate::jobs;
use crate::process::Ran;

/// Runs each line, and asserts its outcome together with the option that it has to name.
fn run_each(lines: &[(&str, &str)], is_expected: impl Fn(&Ran, &str) -> bool) {
    let (directory, server) = jobs::server(&[]);
    for (line, option) in lines {
        let mut command = server.command(&line.split(' ').collect::<Vec<_>>());
        let ran = Ran::of(crate::process::run(command.current_dir(directory.path())));
        assert!(is_expected(&ran, option), "{line}: {ran:?}");
    }
}

#[test]
fn an_option_that_has_no_effect_gets_a_warning() {
    let lines = [
        ("backup --data-dir a --to b --server unix:none", "--server"),
        ("bench --own --server-pid 1 --directory missing/a", "--server-pid"),
        ("bench --server unix:none --directory a", "--directory"),
        ("bench --server unix:none latency --backlog 200", "--backlog"),
        ("config print --database-schema a", "--database-schema"),
        ("config print --database-url postgres:///a --backup-dir a", "--backup-dir"),
        ("environment list --environment a", "--environment"),
        ("export --data-dir a --to b --database-schema a", "--database-schema"),
        ("job-queue update q --set heartbeat=10s --unset heartbeat", "--unset"),
        ("key create --scope admin --parent a --environment b", "--environment"),
        ("lease q --group g", "--group"),
        ("lease q --group g --partition p", "--partition"),
        ("lease q --max 2 --min 2", "--min"),
        ("lease q --wait 1s --max-wait 1s", "--max-wait"),
        ("message show q m --json --lease-generation 1", "--lease-generation"),
        ("queue update q --label a=1 --unlabel a", "--unlabel"),
        ("queue update q --set backoff.max=1s --unset backoff", "--unset"),
        ("stats q --group g", "--group"),
        ("why q --group g", "--group"),
        ("work q --exec true --drain --group g", "--group"),
        ("work q --exec true --drain --group g --partition p", "--partition"),
    ];
    run_each(&lines, |ran, option| {
        ran.stderr.lines().any(|line| line.starts_with("warning: ") && line.contains(option))
    });
}

#[test]
fn an_empty_etag_and_conflicting_options_are_refused() {
    let lines = [
        ("group delete g --topic t --yes --etag=", "--etag"),
        ("job send q 1 --split", "--split"),
        ("job update q id --no-group --tier a", "--tier"),
        ("queue delete q --yes --etag=", "--etag"),
        ("queue update q --set delay=1s --etag=", "--etag"),
        ("send q --data-file a --split", "--split"),
        ("send q [1] --split --content-type text/csv", "--split"),
        ("topic delete t --yes --etag=", "--etag"),
    ];
    run_each(&lines, |ran, option| ran.code == Some(2) && ran.stderr.contains(option));
}

#[test]
fn the_content_type_applies_to_every_kind_of_input() {
    let (_directory, server) = jobs::server(&[]);
    server.run(&["queue", "create", "q"]).done();
    for (arguments, stdin, content_type, data) in [
        (&["a,b"][..], "", "text/csv", json!("a,b")),
        (&["1"], "", "text/plain", json!("1")),
        (&["[1]"], "", "application/vnd.shop+json", json!([1])),
        (&["-"], "a,b\r\n", "text/csv", json!("a,b")),
        (&["--file", "-"], "{}\n", "application/ld+json", json!({})),
        (&["--events", r#"{"data": "<a/>"}"#], "", "application/xml", json!("<a/>")),
    ] {
        server.feed(&[&["send", "q", "--content-type", content_type], arguments].concat(), stdin).done();
        let event = &server.json_one("lease", &["q"])["event"];
        assert_eq!((&event["data_content_type"], &event["data"]), (&json!(content_type), &data));
    }
    let stderr = server.run(&["send", "q", "a,b", "--content-type", "application/json"]).failed(2);
    assert!(stderr.contains("it is not JSON"), "{stderr}");
}

#[test]
fn a_stale_lease_generation_is_reported_for_a_small_payload() {
    let (_directory, server) = jobs::server(&[]);
    server.run(&["queue", "create", "q"]).done();
    let id = server.run(&["send", "q", "7"]).done();
    let lease = &server.json_one("lease", &["q"])["lease"];
    let show = |generation| {
        server.run(&["message", "show", "q", id.trim(), "--data", "--lease-generation", generation])
    };
    assert_eq!(show(lease["lease_generation"].as_str().unwrap()).done(), "7");
    assert!(show("999").failed(1).contains("lease_stale"));
}
