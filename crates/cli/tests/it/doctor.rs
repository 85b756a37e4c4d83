//! `millpond doctor` finds each problem, names its remedy, and changes nothing.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use millpond_test_postgres::{Bouncer, Cluster, delayed};
use millpond_test_wait::eventually;
use serde_json::Value;

use crate::process::{Ran, Server, millpond, run};
use crate::{mock, schema};

struct Report(Value);

impl Report {
    /// Runs the command, and checks what holds for every report.
    fn of(arguments: &[&str]) -> Self {
        let ran = Ran::of(run(millpond().args(["doctor", "--json"]).args(arguments)));
        assert!(ran.stderr.is_empty() && !ran.stdout.contains("swordfish"), "{ran:?}");
        let report = Self(schema::check("doctor", &ran.stdout).remove(0));
        let has_error = report.findings().any(|finding| finding["status"] == "error");
        assert_eq!((ran.code, report.0["status"] == "error"), (Some(has_error.into()), has_error), "{ran:?}");
        assert!(report.findings().all(|finding| finding["remedy"].is_null() == (finding["status"] == "ok")));
        report
    }

    fn of_database(url: &str) -> Self {
        Self::of(&["--database-url", url])
    }

    fn of_directory(path: &Path) -> Self {
        Self::of(&["--data-dir", path.to_str().unwrap()])
    }

    fn findings(&self) -> impl Iterator<Item = &Value> {
        self.0["findings"].as_array().unwrap().iter()
    }

    fn has(&self, check: &str, status: &str, text: &str) -> bool {
        self.findings()
            .any(|own| own["check"] == check && own["status"] == status && own.to_string().contains(text))
    }

    #[track_caller]
    fn shows(&self, check: &str, status: &str, text: &str) -> &Self {
        assert!(self.has(check, status, text), "no {status} of {check} with {text:?} in {:#}", self.0);
        self
    }
}

fn sql(cluster: &Cluster, text: &str) -> Vec<Vec<Option<String>>> {
    cluster.sql("postgres", text).unwrap()
}

fn url_of(role: &str, port: u16) -> String {
    format!("postgres://{role}:swordfish@127.0.0.1:{port}/postgres")
}

#[test]
fn a_healthy_database_passes_and_a_late_owner_is_named() {
    let cluster = Cluster::start().unwrap();
    let url = url_of("postgres", cluster.port());
    let report = Report::of_database(&url);
    for check in
        "clock connections database durability owner pg_boss pooler privileges schema vacuum".split(' ')
    {
        report.shows(check, "ok", "");
    }
    assert!(sql(&cluster, "select 1 from pg_namespace where nspname = 'millpond'").is_empty());

    let server =
        Server::start_by(millpond().args(["serve", "--listen", "127.0.0.1:0", "--database-url", &url]));
    eventually("the server is registered", || {
        !sql(&cluster, "select 1 from millpond.relay_server").is_empty()
    });
    sql(
        &cluster,
        "select millpond.create_pg_boss_views('pgboss', 'orgs/default/projects/default/envs/default')",
    );
    eventually("the owner is found", || Report::of_database(&url).has("connections", "ok", "needs 3"));
    server.signal(libc::SIGSTOP);
    eventually("the owner is late", || Report::of_database(&url).has("owner", "warning", "CPU time"));
    drop(server);

    let late = "insert into millpond.relay_server (id, name, process, version, migrations, role, public_key, term, \
                is_serving, is_late) values (md5('')::uuid, 'web', '', '', 0, 'attached', '', 0, true, true); \
                update millpond.server set id = md5('')::uuid, name = 'web', process = ''";
    sql(&cluster, late);
    Report::of_database(&url).shows("owner", "warning", "web keeps being stalled").shows("pg_boss", "ok", "");
    sql(
        &cluster,
        "alter table millpond.relay_server drop is_late; delete from millpond.migration where number > 14",
    );
    sql(&cluster, "update millpond.server set seen_at = now() - interval '1 minute'");
    Report::of_database(&url)
        .shows("owner", "warning", "web has not renewed")
        .shows("schema", "warning", "back up");
    sql(
        &cluster,
        "insert into millpond.migration (number, name) values (9999, 'later'); create role app login",
    );
    Report::of_database(&url).shows("schema", "error", "upgrade");
    Report::of_database(&url_of("app", cluster.port()))
        .shows("privileges", "error", "belongs to role postgres")
        .shows("owner", "skipped", "permission denied");
    sql(&cluster, "truncate millpond.migration");
    Report::of_database(&url).shows("schema", "error", "drop schema");
}

#[test]
fn one_run_reports_every_problem_of_a_database() {
    let off = ["fsync", "full_page_writes", "synchronous_commit", "autovacuum"].map(|name| (name, "off"));
    let cluster = Cluster::start_with(&[&off[..], &[("max_prepared_transactions", "1")]].concat()).unwrap();
    for name in ["pgboss", "pgboss_old"] {
        let tables = "create table job () create table version ()";
        sql(&cluster, &format!("create schema {name} {tables}; create type {name}.job_state as enum ()"));
    }
    sql(
        &cluster,
        "create role app login connection limit 5; alter function clock_timestamp rename to real_time",
    );
    let shift_clock = |by: &str| {
        let function = "pg_catalog.clock_timestamp() returns timestamptz";
        sql(&cluster, &format!("create or replace function {function} return real_time() + interval '{by}'"));
    };
    shift_clock("10 minutes");
    sql(&cluster, "begin; select pg_current_xact_id(); prepare transaction 'forgotten'");
    let next_transaction = || sql(&cluster, "select pg_snapshot_xmax(pg_current_snapshot())");
    let before = next_transaction();

    Report::of_database(&url_of("app", delayed(cluster.port(), Duration::from_millis(3)).unwrap()))
        .shows("privileges", "error", "grant create on database postgres to app")
        .shows("connections", "error", "5 free under the connection limit of the role")
        .shows("round_trip", "warning", "region")
        .shows("clock", "warning", "ahead of")
        .shows("durability", "warning", "set fsync = on")
        .shows("durability", "warning", "set full_page_writes = on")
        .shows("durability", "warning", "set synchronous_commit = on")
        .shows("vacuum", "warning", "set autovacuum = on")
        .shows("vacuum", "warning", "rollback prepared 'forgotten'")
        .shows("pg_boss", "warning", "--schema pgboss --replace-tables")
        .shows("pg_boss", "warning", "drop schema pgboss_old cascade");
    let url = cluster.url("postgres");
    assert_eq!(Report::of_database(&url).0["status"], "warning");
    assert_eq!(next_transaction(), before, "nothing was written");

    shift_clock("-2 hours");
    sql(&cluster, "alter database postgres set default_transaction_read_only = on");
    Report::of(&["--database-url", &url, "--max-database-connections", "500"])
        .shows("clock", "error", "behind")
        .shows("database", "error", "read-only")
        .shows("connections", "error", "raise max_connections, lower --max-database-connections");
}

#[test]
fn a_transaction_of_another_role_is_aged_by_those_that_followed_it() {
    let cluster = Cluster::start_with(&[("synchronous_commit", "off")]).unwrap();
    sql(&cluster, "create role app login");
    let url = url_of("app", cluster.port());
    let sleeping = "from pg_stat_activity where wait_event = 'PgSleep'";
    std::thread::scope(|scope| {
        scope.spawn(|| cluster.sql("postgres", "select pg_current_xact_id(), pg_sleep(120)"));
        let pid =
            eventually("it is open", || sql(&cluster, &format!("select pid {sleeping}")).pop()?.remove(0));
        let young = Report::of_database(&url);
        sql(
            &cluster,
            "do $$ begin for i in 1..10000 loop perform pg_current_xact_id(); commit; end loop; end $$",
        );
        let (old, remedy) = (Report::of_database(&url), format!("select pg_terminate_backend({pid})"));
        sql(&cluster, &remedy);
        young.shows("vacuum", "skipped", "pg_read_all_stats");
        old.shows("vacuum", "warning", &remedy);
    });
}

#[test]
fn a_transaction_pooler_is_left_unchanged_and_a_small_session_pool_is_measured() {
    let cluster = Cluster::start().unwrap();
    let shared =
        Bouncer::to(cluster.port(), &[("pool_mode", "transaction"), ("default_pool_size", "1")]).unwrap();
    let url = shared.url("postgres");
    let leftovers = || {
        let query = "select name from pg_settings where source = 'session' and name <> 'application_name' \
                     union all select name from pg_prepared_statements union all select 'end'";
        Ran::of(run(Command::new("psql").args(["-XAtc", query, &url]))).stdout
    };
    let before = leftovers();
    assert!(before.contains("end"), "psql ran");
    let report = Report::of_database(&url);
    report.shows("pooler", "error", "direct address");
    assert!(report.findings().all(|finding| finding["status"] != "skipped"), "{:#}", report.0);
    assert_eq!(leftovers(), before);

    let small = Bouncer::to(cluster.port(), &[("default_pool_size", "4")]).unwrap();
    Report::of_database(&small.url("postgres")).shows("pooler", "ok", "").shows(
        "connections",
        "error",
        "pool size",
    );
}

#[test]
fn a_directory_is_judged_as_a_server_would_and_left_unchanged() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("new/data");
    Report::of_directory(&data).shows("directory", "ok", "creates it").shows("privileges", "ok", "");
    assert!(!root.path().join("new").exists());
    for name in ["backups", "environments", "lineage", "lost+found"] {
        fs::create_dir_all(data.join(name)).unwrap();
    }
    fs::write(data.join(".DS_Store"), "").unwrap();
    Report::of_directory(&data).shows("directory", "ok", "no data yet");
    let server = Server::start(&data);
    Report::of_directory(&data).shows("directory", "ok", "a Millpond data directory");
    drop(server);
    let files = || {
        let entries = walkdir::WalkDir::new(&data).sort_by_file_name().into_iter().flatten();
        entries
            .map(|entry| (entry.metadata().unwrap().modified().unwrap(), entry.into_path()))
            .collect::<Vec<_>>()
    };
    let before = files();
    Report::of_directory(&data);
    assert_eq!(files(), before);

    let format = data.join("format");
    fs::remove_file(&format).unwrap();
    Report::of_directory(&data).shows("directory", "ok", "restored");
    drop(Server::start(&data));
    fs::write(&format, "layout 9").unwrap();
    for (path, text) in [(root.path(), "contains new"), (&data, "layout 9"), (&format, "cannot be read")] {
        Report::of_directory(path).shows("directory", "error", text);
        Ran::of(run(millpond().args(["serve", "--listen", "127.0.0.1:0", "--data-dir"]).arg(path))).failed(1);
    }
}

#[test]
fn a_server_is_examined_through_its_api() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let text = server.run(&["doctor"]).done();
    assert!(
        text.contains("can read its store") && text.contains("what to do: ") && text.contains(": 0 errors"),
        "{text}"
    );
    let text = server.run(&["doctor", "--data-dir", directory.path().to_str().unwrap()]).done();
    assert!(text.contains("a Millpond data directory"), "an option overrides a variable: {text}");

    const LATE: &str = r#"{"environment": "e", "owner_id": "1", "synchronous_standbys": 0, "paused": true,
        "required_synchronous_standbys": 1, "servers": [{"server_id": "1", "process": "web", "url": "relay:1",
        "version": "1", "state": "overdue", "open_environments": 1, "start_time": "2026-01-01T00:00:00Z",
        "heartbeat_time": "2026-01-01T00:00:00Z"}]}"#;
    Report::of(&["--server", &mock::serve(|_| (200, LATE))])
        .shows("owner", "warning", "the owner web is running late")
        .shows("server", "warning", "without --paused")
        .shows("durability", "error", "--require-sync");
    Report::of(&["--server", &mock::serve(|_| (404, ""))]).shows("server", "error", "correct the URL");
}

#[test]
fn a_region_that_is_down_is_reported() {
    const REGIONS: &str = r#"{"servers": [], "environment": "e", "required_synchronous_standbys": 0, "regions": [
        {"id": "iad1", "state": "local", "defers": false}, {"id": "sin1", "state": "up", "defers": false},
        {"id": "fra1", "state": "down", "defers": true, "deferred_count": 2, "error": "connection refused"},
        {"id": "gru1", "state": "up", "defers": true, "error": "the key is invalid"}]}"#;
    Report::of(&["--server", &mock::serve(|_| (200, REGIONS))])
        .shows("region", "warning", "fra1 is down, with 2 deferred sends waiting: connection refused")
        .shows("region", "warning", "gru1 is up: the key is invalid")
        .shows("region", "ok", "sin1 is up");
}

#[test]
fn a_silent_server_or_database_is_reported_after_one_timeout() {
    // The kernel accepts its connections, and nothing reads them.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();
    let url = format!("{}?connect_timeout=1", url_of("app", address.port()));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            Report::of_database(&url).shows("database", "error", "the database is running").0.clone()
        });
        Report::of(&["--server", &format!("http://{address}")]).shows("server", "error", "start the server");
    });
}

#[test]
fn wrong_arguments_are_refused_without_printing_a_password() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("postgres://app:swordfish@localhost/shop?host={}", directory.path().display());
    Report::of_database(&url).shows("database", "error", "check the address");
    let http = mock::serve(|_| (404, "")).replace("//", "//app:swordfish@");
    for (arguments, named) in [
        (&[url.as_str()][..], "no option"),
        (&["--server", &url], "--server must be"),
        (&["--server", &http], "without credentials"),
        (&["--data-dir", &url], "expected a path"),
        (&["--database-url", ""], "is empty"),
        (&["--database-url", &url, "--data-dir", "a"], "--data-dir cannot be used"),
        (&["--database-url", &url, "--ca-file", "a"], "--ca-file cannot be used"),
        (&["--database-url", &url, "--max-database-connections", "5"], "at least 6"),
        (&["--data-dir", "a", "--max-database-connections", "6"], "cannot be used with --data-dir"),
    ] {
        let refused = Ran::of(run(millpond().arg("doctor").args(arguments))).failed(2);
        assert!(refused.contains(named) && !refused.contains("swordfish"), "{refused}");
    }
}
