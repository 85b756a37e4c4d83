//! Startup failures of the server and their error messages.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Stdio;

use crate::process::{Server, millpond, run};

/// An issuer that is never contacted, since no request has a token.
const OIDC: [&str; 4] = ["--oidc-issuer", "http://127.0.0.1:1", "--oidc-audience", "queues"];

/// Runs `serve` on a directory; it must fail with one line.
fn refused(directory: &Path) -> String {
    let output = run(millpond().args(["serve", "--listen", "127.0.0.1:0", "--data-dir"]).arg(directory));
    let stderr = String::from_utf8(output.stderr).expect("utf-8");
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
    assert!(output.stdout.is_empty());
    stderr
}

#[test]
fn a_second_server_on_the_same_directory_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let first = Server::start(directory.path());
    let stderr = refused(directory.path());
    assert!(stderr.contains("another process serves"), "{stderr}");
    drop(first);
    Server::start(directory.path());
}

#[test]
fn a_foreign_directory_is_refused_and_left_alone() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("thesis.doc"), "").expect("written");
    let stderr = refused(directory.path());
    assert!(stderr.contains("not a Millpond data directory") && stderr.contains("thesis.doc"), "{stderr}");
    assert_eq!(std::fs::read_dir(directory.path()).expect("read").count(), 1);
}

#[test]
fn a_directory_that_cannot_be_created_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("file");
    std::fs::write(&file, "").expect("written");
    let stderr = refused(&file.join("data"));
    assert!(stderr.contains("creating the data directory"), "{stderr}");
}

#[test]
fn a_port_that_is_taken_is_refused() {
    let (first, second) =
        (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
    let server = Server::start(first.path());
    let output =
        run(millpond().args(["serve", "--listen", &server.address, "--data-dir"]).arg(second.path()));
    let stderr = String::from_utf8(output.stderr).expect("utf-8");
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains(&format!("cannot listen on {}", server.address)), "{stderr}");
}

#[test]
fn a_usage_error_has_its_own_exit_code() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    for (arguments, said) in [
        (&["serve", "--listen", "0.0.0.0:8400"][..], "only listens on 127.0.0.1 or [::1]"),
        (&["serve", "--listen", "nowhere"], "expected an address and a port"),
        (&["serve", "--allow-host", "http://x"], "expected a host name"),
        (&["serve", "--default-environment", "x"], "default-environment is x"),
        (&["serve", "--log", "=="], "log is \"==\", expected a level or a filter"),
        (&["serve", "--log-format", "xml"], "possible values: json, text"),
        (&["serve", "--max-connections", "0"], "max-connections is 0, expected 1 to 1000000"),
        (&["serve", "--max-client-connections", "0"], "max-client-connections is 0, expected 1 to 1000000"),
        (&["serve", "--unauthenticated-rate-limit", "0"], "unauthenticated-rate-limit is 0, expected 1 to"),
        (&["serve", "--backup-keep", "0"], "backup-keep is 0, expected 1 to 10000"),
        (&["serve", "--database-url", ""], "--database-url is empty"),
        (&["serve", "--metrics-queues", "20001"], "metrics-queues is 20001, expected 0 to 20000"),
        (&["serve", "--runtime-cache", "1"], "runtime-cache is 1, expected 8388608 to 1073741824"),
        (&["serve", "--runtime-cache", "64MiB"], "invalid value '64MiB' for '--runtime-cache <BYTES>'"),
        (&["serve", "--vercel-region", "iad1"], "vercel-region is \"iad1\", expected REGION=ENVIRONMENT"),
        (&["serve", "--lissten", "127.0.0.1:0"], "unexpected argument"),
        (&["serf"], "unrecognized subcommand"),
        (&[], "Usage"),
    ] {
        let output = run(millpond().args(arguments).env("MILLPOND_DATA_DIR", &data));
        let stderr = String::from_utf8(output.stderr).expect("utf-8");
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {stderr}");
        assert!(stderr.contains(said), "{arguments:?}: {stderr}");
        assert!(!data.exists(), "{arguments:?}");
    }
}

#[test]
fn an_empty_variable_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    for words in [&["serve"][..], &["config", "print"]] {
        for name in ["DATABASE_URL", "DATABASE_SCHEMA", "OIDC_SCOPE_CLAIM", "OIDC_REQUIRE", "PUSH_ALLOW"] {
            let mut command = millpond();
            command.args(words).args(OIDC).args(["--listen", "127.0.0.1:0"]);
            let output = run(command.env("MILLPOND_DATA_DIR", &data).env(format!("MILLPOND_{name}"), ""));
            let stderr = String::from_utf8(output.stderr).expect("utf-8");
            assert_eq!(output.status.code(), Some(2), "{name}: {stderr}");
            assert!(stderr.contains(&format!("MILLPOND_{name} is empty")) && !data.exists(), "{stderr}");
        }
    }
}

#[test]
fn an_oidc_issuer_without_a_required_claim_is_warned_of() {
    for (require, warns) in [(&[][..], true), (&["--oidc-require", "team=Acme, Inc."], false)] {
        let directory = tempfile::tempdir().expect("a directory");
        let mut command = millpond();
        command.args(["serve", "--listen", "127.0.0.1:0", "--data-dir"]).arg(directory.path());
        // An empty filter must not silence the warning.
        let server = Server::start_by(command.args(OIDC).args(require).env("MILLPOND_LOG", ""));
        server.signal(libc::SIGTERM);
        let (_, stderr) = server.ended();
        assert_eq!(stderr.contains("pass --oidc-require"), warns, "{stderr}");
    }
}

#[test]
fn a_database_never_overrides_an_explicit_data_directory() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    let url = "postgres://user:swordfish@127.0.0.1:1/shop";
    for words in [&["serve"][..], &["config", "print"]] {
        let both = || {
            let mut command = millpond();
            command.args(words).arg("--data-dir").arg(&data);
            command
        };
        for (command, advice) in [
            (
                both().env("MILLPOND_DATABASE_URL", url),
                "`unset MILLPOND_DATABASE_URL` to serve the directory",
            ),
            (both().args(["--database-url", url]), "pass only one"),
        ] {
            let output = run(command);
            let stderr = String::from_utf8(output.stderr).expect("utf-8");
            assert_eq!(output.status.code(), Some(2), "{stderr}");
            assert!(stderr.contains("both a directory (--data-dir ") && stderr.contains(advice), "{stderr}");
            assert!(!stderr.contains("swordfish") && !data.exists(), "{stderr}");
        }
    }
    // An empty variable cannot override `--data-dir`. If both variables are set, the database wins, because a
    // machine may set the directory's globally.
    let mut command = millpond();
    command.args(["serve", "--listen", "127.0.0.1:0", "--data-dir"]).arg(&data);
    Server::start_by(command.env("MILLPOND_DATABASE_URL", ""));
    let output =
        run(millpond().arg("serve").env("MILLPOND_DATA_DIR", &data).env("MILLPOND_DATABASE_URL", url));
    let stderr = String::from_utf8(output.stderr).expect("utf-8");
    assert!(
        output.status.code() == Some(1) && stderr.contains("schema millpond of the database"),
        "{stderr}"
    );
}

#[test]
fn a_server_prints_its_data_location() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut command = millpond();
    command.args(["serve", "--listen", "127.0.0.1:0", "--data-dir"]).arg(directory.path());
    let mut child = command.stdout(Stdio::piped()).spawn().expect("the binary runs");
    let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    let said: Vec<String> = lines.take(2).map(|line| line.expect("utf-8")).collect();
    child.kill().expect("it runs");
    child.wait().expect("it ends");
    assert!(said[0].starts_with("listening on http://127.0.0.1:"), "{said:?}");
    assert_eq!(said[1], format!("serving the data in {}", directory.path().display()));
}

#[test]
fn help_and_version_go_to_stdout() {
    for argument in ["--help", "--version"] {
        let output = run(millpond().arg(argument));
        assert_eq!(output.status.code(), Some(0));
        assert!(!output.stdout.is_empty() && output.stderr.is_empty());
    }
}

#[test]
fn an_invalid_rust_log_is_named_in_the_error() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    let output = run(millpond().arg("serve").env("MILLPOND_DATA_DIR", &data).env("RUST_LOG", "=="));
    let stderr = String::from_utf8(output.stderr).expect("utf-8");
    assert_eq!(output.status.code(), Some(2), "{stderr}");
    assert!(stderr.contains("RUST_LOG is \"==\", expected a level or a filter"), "{stderr}");
}
