//! Keys, TLS and environments from the command line.

use std::io::Write as _;
use std::path::Path;
use std::process::Command;

use millpond_test_wait::eventually;
use serde_json::json;

use crate::process::{Ran, Server, millpond, run};

const ADMIN: &str = "the-admin-key-of-tests";

fn serve(data: &Path) -> Command {
    let mut command = millpond();
    command
        .args(["serve", "--listen", "127.0.0.1:0", "--data-dir"])
        .arg(data)
        .env("MILLPOND_ADMIN_KEY", ADMIN);
    command
}

fn start(command: &mut Command) -> Server {
    let mut server = Server::start_by(command);
    server.variables.push(("MILLPOND_API_KEY", ADMIN.to_owned()));
    server
}

fn run_with(server: &Server, key: &str, arguments: &[&str]) -> Ran {
    Ran::of(run(server.command(arguments).env("MILLPOND_API_KEY", key)))
}

fn openssl(directory: &Path, arguments: &str) {
    assert!(run(Command::new("openssl").args(arguments.split(' ')).current_dir(directory)).status.success());
}

/// Writes the self-signed certificate `cert.pem` and its key.
fn create_certificate(directory: &Path) {
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem -subj /CN=test \
                   -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE";
    openssl(directory, request);
}

fn start_with_tls(directory: &Path, certificate: &str) -> Server {
    let mut command = serve(&directory.join("data"));
    start(command.current_dir(directory).args(["--tls-cert", certificate, "--tls-key", "key.pem"]))
}

/// Creates a key, and returns its ID and secret.
fn create_key(server: &Server, scopes: &str) -> [String; 2] {
    let key = server.json_one(
        "key-create",
        &["--scope", scopes, "--ttl", "90d", "--rate-limit", "1000", "--name", "app"],
    );
    ["key_id", "secret"].map(|field| key[field].as_str().expect("a string").to_owned())
}

#[test]
fn a_key_with_a_role_is_created_listed_and_confined() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = start(&mut serve(directory.path()));
    let flags = ["--role", "sender", "--queue", "ocr-*", "--allow", "signal,cancel", "--no-payloads"];
    let key = server.json_one("key-create", &flags);
    let secret = key["secret"].as_str().expect("a secret");
    assert!(server.run(&["key", "list"]).done().contains("sender+signal+cancel on ocr-*, without payloads"));
    let worker = server.json_one("key-create", &["--role=worker", "--queue=a", "--limit=model,ocr-*"]);
    assert!(server.run(&["key", "list"]).done().contains("worker on a and the limits model,ocr-*"));
    assert!(server.run(&["key", "create", "--role=worker", "--limit=model"]).misused().contains("--queue"));
    for (limit, code) in [("model", 0), ("crm", 1)] {
        server.run(&["limit", "set", limit, "1/1s"]).done();
        let shown =
            run_with(&server, worker["secret"].as_str().expect("a secret"), &["limit", "show", limit]);
        assert_eq!(shown.code, Some(code), "{shown:?}");
    }
    server.run(&["job-queue", "create", "ocr-a"]).done();
    let id = run_with(&server, secret, &["job", "send", "ocr-a", "1"]).done().trim().to_owned();
    assert!(run_with(&server, secret, &["job", "show", "ocr-a", &id]).done().contains("$hidden"));
    server.run(&["job", "complete", "ocr-a", &id, "--include-queued", "--output", "3"]).done();
    assert!(run_with(&server, secret, &["job", "follow", &id, "--json"]).done().contains("$hidden"));
    assert!(run_with(&server, secret, &["job", "send", "mail", "1"]).failed(1).contains("ocr-*"));
}

#[test]
fn the_general_commands_need_no_read_scope_to_find_the_kind_of_a_queue() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = start(&mut serve(directory.path()));
    server.run(&["queue", "create", "plain"]).done();
    server.run(&["job-queue", "create", "jobs"]).done();
    let [[_, producer], [_, writer]] =
        ["events:publish", "events:write"].map(|scope| create_key(&server, scope));
    run_with(&server, &producer, &["send", "jobs", "1", "--dedup-key", "k"]).done();
    for (queue, removed) in [("plain", "removed 1 message\n"), ("jobs", "removed 2 jobs\n")] {
        assert!(run_with(&server, &producer, &["send", queue, "1"]).done().starts_with("msg_"));
        for words in [&["queue", "pause", queue][..], &["dead", "retry", queue, "--yes"]] {
            run_with(&server, &writer, words).done();
        }
        assert_eq!(run_with(&server, &writer, &["queue", "purge", queue, "--yes"]).done(), removed);
    }
}

#[test]
fn a_producer_and_a_worker_use_their_own_keys_over_tls() {
    let directory = tempfile::tempdir().expect("a directory");
    create_certificate(directory.path());
    let mut server = start_with_tls(directory.path(), "cert.pem");
    assert!(server.run(&["queue", "list"]).failed(3).contains("--ca-file"));
    server.variables.push(("MILLPOND_CA_FILE", directory.path().join("cert.pem").display().to_string()));

    server.run(&["queue", "create", "mail"]).done();
    let ([id, producer], [_, worker]) =
        (create_key(&server, "events:publish"), create_key(&server, "events:write,events:read"));
    assert!(run_with(&server, "", &["send", "mail", "hello"]).failed(1).contains("MILLPOND_API_KEY"));
    assert!(run_with(&server, &worker, &["send", "mail", "hello"]).failed(1).contains("events:publish"));
    run_with(&server, &producer, &["send", "mail", "hello"]).done();
    let worked = run_with(&server, &worker, &["work", "mail", "--exec", "cat", "--drain"]);
    assert!(worked.code == Some(0) && worked.stdout.contains("hello"), "{worked:?}");
    assert_eq!(server.json_one("key-revoke", &[&id])["state"], "revoked");
    assert!(run_with(&server, &producer, &["send", "mail", "hello"]).failed(1).contains("revoked"));
    assert_eq!(server.json("key-list", &[]).len(), 2);

    server.signal(libc::SIGTERM);
    let (_, log) = server.ended();
    assert!(log.contains(&id) && !log.contains(&producer) && !log.contains(ADMIN), "{log}");
}

#[test]
fn a_wrong_scheme_and_an_expired_certificate_come_with_advice() {
    let directory = tempfile::tempdir().expect("a directory");
    let list = |scheme: &str, server: &Server| {
        server.run(&["queue", "list", "--server", &format!("{scheme}://{}", server.address)]).failed(3)
    };
    let refused = list("https", &start(&mut serve(&directory.path().join("plain"))));
    assert!(refused.contains("what to do: the server does not speak TLS"), "{refused}");

    create_certificate(directory.path());
    openssl(directory.path(), "x509 -in cert.pem -signkey key.pem -days 0 -out expired.pem");
    let server = start_with_tls(directory.path(), "expired.pem");
    let refused = list("http", &server);
    assert!(refused.contains("what to do: use https://"), "{refused}");
    // The certificate is valid during the second in which it was signed.
    eventually("renewal is advised", || {
        list("https", &server).contains("what to do: renew the server's certificate")
    });
}

#[test]
fn a_network_address_is_refused_without_a_key_even_for_existing_data() {
    let directory = tempfile::tempdir().expect("a directory");
    drop(Server::start(directory.path()));
    let mut command = millpond();
    command.args(["serve", "--listen", "0.0.0.0:0", "--data-dir"]).arg(directory.path());
    assert!(Ran::of(run(&mut command)).failed(2).contains("MILLPOND_ADMIN_KEY"));
    assert!(Ran::of(run(command.env("MILLPOND_ADMIN_KEY", ""))).failed(2).contains("0 characters"));
    let mut print = millpond();
    print.args(["config", "print", "--listen", "0.0.0.0:8400"]).env("MILLPOND_ADMIN_KEY", ADMIN);
    assert!(!Ran::of(run(&mut print)).done().contains(ADMIN));
}

#[test]
fn a_restore_brings_back_keys_but_undoes_no_revocation() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name).display().to_string();
    std::fs::create_dir(path("copies")).expect("a directory");
    let server = start(serve(path("data").as_ref()).args(["--backup-dir", &path("copies")]));
    let ([id, revoked], [kept_id, kept]) =
        (create_key(&server, "events:read"), create_key(&server, "events:read"));
    let back_up = || server.json_one("backup", &[])["directory"].as_str().expect("a path").to_owned();
    let backup = back_up();
    server.run(&["key", "revoke", &id]).done();
    std::fs::rename(back_up(), path("later")).expect("it is moved");
    // Returns the warnings, and which of the two keys work.
    let restore = |target: &str, options: &[&str]| {
        let arguments = ["restore", "--yes", "--from", &backup, "--data-dir", &path(target)];
        let restored = Ran::of(run(millpond().args(arguments).args(options)));
        assert_eq!(restored.code, Some(0), "{restored:?}");
        let server = Server::start(path(target).as_ref());
        let works = |key: &str| run_with(&server, key, &["queue", "list"]).code == Some(0);
        assert!(!works(""));
        (restored.stderr.contains(&kept_id), [works(&kept), works(&revoked)])
    };
    assert_eq!(restore("beside", &[]), (false, [true, false]));
    drop(server);
    assert_eq!(restore("data", &[]), (false, [true, false]));

    std::fs::rename(path("data"), path("rescued")).expect("it is moved");
    assert_eq!(restore("named", &["--revocations-from", &path("rescued")]), (false, [true, false]));
    assert_eq!(restore("revoked", &["--revoke-unchecked-keys"]), (true, [false, false]));
    std::fs::rename(path("later"), path("copies/later")).expect("it is moved");
    assert_eq!(restore("sibling", &[]), (true, [true, false]));
    let missing =
        ["restore", "--from", &backup, "--data-dir", &path("none"), "--revocations-from", &path("lost")];
    assert!(Ran::of(run(millpond().args(missing))).failed(1).contains("--revocations-from"));
}

#[test]
fn selecting_the_only_environment_does_not_carry_server_wide_keys() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = start(&mut serve(&directory.path().join("data")));
    let [bound, _] = create_key(&server, "admin");
    server.json_one("key-create", &["--scope", "admin", "--parent", "*"]);
    let only = ["--environment", "orgs/default/projects/default/envs/default"];
    for (case, (in_backup, in_restore, count)) in
        [(&only[..], &[][..], 1), (&[], &only, 1), (&[], &[], 2)].into_iter().enumerate()
    {
        let backup = server.json_one("backup", in_backup)["directory"].as_str().expect("a path").to_owned();
        let target = directory.path().join(case.to_string());
        let restored =
            run(millpond().args(["restore", "--from", &backup, "--data-dir"]).arg(&target).args(in_restore));
        assert!(restored.status.success(), "{restored:?}");
        let keys = start(&mut serve(&target)).json("key-list", &[]);
        assert!(keys.len() == count && keys.iter().any(|key| key["key_id"] == bound), "{case}: {keys:?}");
    }
}

#[test]
fn environments_are_created_listed_and_deleted() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = start(&mut serve(directory.path()));
    let name = "orgs/a/projects/b/envs/c";
    assert_eq!(server.json_one("environment-create", &[name]), json!({ "name": name }));
    assert_eq!(server.json_one("key-create", &["--scope", "admin", "--environment", name])["parent"], name);
    server.run(&["queue", "create", "mail", "--environment", name]).done();
    assert!(server.run(&["environment", "delete", name, "--yes"]).failed(1).contains("force"));
    assert_eq!(server.json("environment-list", &[]).len(), 2);
    server.json_one("environment-delete", &[name, "--force", "--yes"]);
    assert_eq!(server.json("environment-list", &[]).len(), 1);
}

#[test]
fn a_key_for_a_new_environment_is_enough_to_send() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = start(&mut serve(directory.path()));
    let create = || server.run(&["key", "create", "--scope=admin", "--parent=orgs/a/projects/b/envs/c"]);
    let first = create();
    assert!(first.stderr.starts_with("created environment orgs/a/projects/b/envs/c\n"), "{first:?}");
    run_with(&server, first.stdout.trim(), &["job-queue", "create", "mail"]).done();
    let second = create();
    assert!(second.stderr.starts_with("created key_") && second.stderr.lines().count() == 1, "{second:?}");
    run_with(&server, second.stdout.trim(), &["job", "send", "mail"]).done();
    let mistyped =
        server.run(&["key", "create", "--scope=admin", "--parent=orgs/a/projects/b/envs/d", "--json"]);
    assert_eq!(mistyped.stderr, "created environment orgs/a/projects/b/envs/d\n");
}

#[test]
fn why_finds_a_job_by_its_id_with_a_key_for_its_queue() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = start(&mut serve(directory.path()));
    server.run(&["job-queue", "create", "mail"]).done();
    let id = server.run(&["job", "send", "mail"]).done();
    let key = server.run(&["key", "create", "--role=viewer", "--queue=mail"]).stdout;
    assert!(run_with(&server, key.trim(), &["why", id.trim()]).done().contains("mail"));
}

#[test]
fn the_limits_per_client_apply_over_tcp() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = start(serve(&directory.path().join("a")).args(["--unauthenticated-rate-limit", "1"]));
    server.run(&["queue", "create", "mail"]).done();
    eventually("requests without a key are limited", || server.get("/v1/queues").1["code"] == "rate_limited");
    server.run(&["queue", "list"]).done();

    let server = start(serve(&directory.path().join("b")).args(["--max-client-connections", "1"]));
    let first = server.connect();
    let (status, problem) = server.get("/healthz");
    assert_eq!(
        (status, &problem["detail"]),
        (429, &json!("too many connections are open from this address, limit 1"))
    );
    drop(first);
    eventually("a connection is accepted", || server.get("/healthz").0 == 200);
}

/// Sends a request, checks that it succeeds and that the server closes its connection, and returns the response.
fn assert_closed(server: &Server, line: &str, body: String) -> String {
    let mut connection = server.connect();
    let head = format!("host: localhost\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
    write!(connection, "{line} HTTP/1.1\r\n{head}\r\n\r\n{body}").expect("it is sent");
    let response = std::io::read_to_string(connection).expect("the server closes the connection");
    assert!(response.starts_with("HTTP/1.1 200") && response.contains("connection: close"), "{response}");
    response
}

#[test]
fn a_wait_is_declined_for_the_limit_of_the_region_that_forwards_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let region = |name: &str, arguments: &[&str]| {
        let mut command = serve(&directory.path().join(name));
        Server::start_by(command.env_remove("MILLPOND_ADMIN_KEY").args(["--region", name]).args(arguments))
    };
    let fra1 = region("fra1", &[]);
    let peer = format!("--peer-region=fra1=http://{}", fra1.address);
    let iad1 = region("iad1", &[&peer, "--max-client-connections=100"]);
    fra1.run(&["job-queue", "create", "mail"]).done();
    let id = fra1.run(&["job", "send", "mail"]).done();
    let _idle: Vec<_> = (0..75).map(|_| iad1.connect()).collect();
    assert_closed(
        &iad1,
        &format!("GET /r/fra1/v1/jobQueues/mail/jobs/{}?wait=20s", id.trim()),
        String::new(),
    );
}

#[test]
fn a_client_that_is_short_of_connections_gets_no_long_poll() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut command = serve(directory.path());
    let server =
        Server::start_by(command.env_remove("MILLPOND_ADMIN_KEY").args(["--max-client-connections", "100"]));
    server.run(&["job-queue", "create", "mail"]).done();
    let id = server.run(&["job", "send", "mail"]).done();
    let job = server.post("/v1/jobQueues/mail:fetch", &json!({})).1["jobs"][0].take();
    let (id, lease) = (id.trim(), &job["lease_generation"]);
    let wait = json!({ "id": id, "lease_generation": lease, "kind": "wait", "name": "approval" });
    assert_eq!(server.post("/v1/jobQueues/mail:step", &json!({ "steps": [wait] })).0, 200);

    let mut idle: Vec<_> = (0..25).map(|_| server.connect()).collect();
    let read = json!({ "id": id, "lease_generation": lease, "name": "approval", "number": 0 });
    let step_wait = json!({ "steps": [read], "wait": "20s" }).to_string();
    let declined = assert_closed(&server, "POST /v1/jobQueues/mail:step", step_wait);
    assert!(declined.contains(r#""wait_declined":true"#), "{declined}");

    idle.extend((25..75).map(|_| server.connect()));
    let follow = json!({ "jobs": [{ "queue": "mail", "id": id }], "only_results": true, "wait": "20s" });
    assert_closed(&server, "POST /v1/jobs:follow", follow.to_string());
    assert_closed(&server, &format!("GET /v1/jobQueues/mail/jobs/{id}?wait=20s"), String::new());
}

#[test]
fn a_key_is_copied_to_other_regions_and_revoked_in_all() {
    let directory = tempfile::tempdir().expect("a directory");
    let fra1 = start(serve(&directory.path().join("fra1")).args(["--region", "fra1"]));
    let mut command = serve(&directory.path().join("iad1"));
    command.args([
        "--region",
        "iad1",
        "--peer-region",
        &format!("fra1=http://{}", fra1.address),
        "--defer-for",
        "fra1",
    ]);
    assert!(Ran::of(run(&mut command)).failed(2).contains("MILLPOND_REGION_KEY"));
    let iad1 = start(command.env("MILLPOND_REGION_KEY", ADMIN));
    let [id, secret] = create_key(&iad1, "events:read");
    assert_eq!(iad1.json_one("key-copy", &[&id])["region"], "fra1");
    assert_eq!(fra1.json("key-list", &[]), iad1.json("key-list", &[]));
    assert_eq!(run_with(&fra1, &secret, &["queue", "list"]).code, Some(0));
    assert_eq!(iad1.run(&["key", "revoke", &id]).code, Some(0));
    assert!(run_with(&fra1, &secret, &["queue", "list"]).failed(1).contains("revoked"));

    drop(fra1);
    eventually("fra1 is down", || iad1.json_one("servers", &[])["regions"][1]["state"] == "down");
    let repeated = iad1.run(&["key", "revoke", &id]);
    assert!(repeated.code != Some(0) && repeated.stderr.contains("a copy in fra1"), "{repeated:?}");
    let topic = format!("http://{}/r/fra1/api/v3/topic/orders", iad1.address);
    run(Command::new("curl").args(["--oauth2-bearer", ADMIN, "--data", "1", &topic]));
    assert!(iad1.run(&["why"]).done().starts_with("region fra1 is down, with 1 deferred send waiting"));
}
