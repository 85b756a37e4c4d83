//! Data in PostgreSQL: exports, imports, and the error from an attempted backup.

use std::path::Path;

use millpond_test_postgres::Cluster;
use serde_json::Value;

use crate::process::{Ran, Server, millpond, run};
use crate::schema;

/// Runs an offline command.
fn local(arguments: &[&str]) -> Ran {
    Ran::of(run(millpond().args(arguments)))
}

fn local_json(command: &str, arguments: &[&str]) -> Value {
    let words: Vec<&str> = [&[command], arguments, &["--json"]].concat();
    schema::check(command, &local(&words).done()).remove(0)
}

fn stop(server: Server) {
    server.signal(libc::SIGTERM);
    let (status, log) = server.ended();
    assert!(status.success(), "{log}");
}

#[test]
fn an_environment_moves_from_a_directory_to_a_database_and_back() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name).to_str().expect("utf-8").to_owned();
    let server = Server::start(Path::new(&path("data")));
    server.run(&["queue", "create", "mail"]).done();
    server.run(&["send", "mail", "[1]"]).done();
    server.run(&["send", "mail", "[2]"]).done();
    stop(server);

    let url = cluster.url("postgres");
    let there = ["--database-url", url.as_str(), "--database-schema", "moved"];
    let out = local_json("export", &["--data-dir", &path("data"), "--to", &path("one")]);
    local_json("import", &[&["--from", &path("one")], &there[..]].concat());
    let refused = local(&[&["import", "--from", &path("one")], &there[..]].concat()).failed(1);
    assert!(refused.contains("is not empty"), "{refused}");

    let server = Server::start_by(millpond().args(["serve", "--listen", "127.0.0.1:0"]).args(there));
    let leased = server.json("lease", &["mail", "--max", "2", "--wait", "20s", "--min", "2"]);
    assert_eq!(leased.len(), 2, "{leased:?}");
    assert_eq!(server.json("servers", &[])[0]["servers"][0]["state"], "active");
    assert!(server.run(&["servers"]).done().contains("synchronous database standbys: 0 (sends require 0)"));
    // An export can read while the server runs. An import needs the ownership lease.
    local_json("export", &[&["--to", &path("two")], &there[..]].concat());
    let refused = local(&[&["import", "--from", &path("one")], &there[..]].concat()).failed(1);
    assert!(refused.contains("another server") && refused.contains("schema moved"), "{refused}");
    assert!(refused.ends_with("what to do: stop the server first, then run this again\n"), "{refused}");
    let refused = server.run(&["backup"]).failed(1);
    let why = "millpond: cannot create a backup: the data is in PostgreSQL, whose own backups hold it\n  what to do: back up";
    assert!(refused.starts_with(why) && refused.contains("`pg_dump`"), "{refused}");
    stop(server);

    let back = local_json("import", &["--from", &path("two"), "--data-dir", &path("back")]);
    assert_eq!(back["rows"], out["rows"]);
    let server = Server::start(Path::new(&path("back")));
    let leased = server.json("lease", &["mail", "--max", "2", "--wait", "20s", "--min", "2"]);
    assert_eq!(leased.len(), 2, "{leased:?}");
}

#[test]
fn a_schema_that_cannot_be_exported_comes_with_advice() {
    let cluster =
        Cluster::start_with(&[("max_prepared_transactions", "1")]).expect("PostgreSQL is installed");
    let url = cluster.url("postgres");
    let server =
        Server::start_by(millpond().args(["serve", "--listen", "127.0.0.1:0", "--database-url", &url]));
    server.run(&["queue", "create", "mail"]).done();
    stop(server);
    let other_version = "use the version that last served this schema";
    for (sql, advice) in [
        ("select millpond.send('mail', '1')", "run `millpond serve` on it"),
        ("insert into millpond.migration (number, name) values (9999, 'later')", other_version),
        ("delete from millpond.migration where number > 1", other_version),
        // A prepared transaction keeps its locks after its connection has closed.
        (
            "begin; lock table millpond.migration; prepare transaction 'open'",
            "an open transaction holds a lock",
        ),
    ] {
        cluster.sql("postgres", sql).expect("it runs");
        let refused = local(&["export", "--to", "-", "--database-url", &url]).failed(1);
        assert!(refused.contains(&format!("what to do: {advice}")), "{sql}: {refused}");
    }
}

#[test]
fn exactly_one_data_location_is_required_and_no_password_is_printed() {
    let secret = "postgres://user:swordfish@127.0.0.1:1/data";
    let refused = local(&["export", "--to", "-"]).failed(2);
    assert!(refused.contains("neither a directory nor a database"), "{refused}");
    let both = ["import", "--from", "/dev/null", "--data-dir", "none", "--database-url", secret];
    assert!(local(&both).failed(2).contains("both a directory and a database"));
    for command in [["export", "--to", "-"], ["import", "--from", "/dev/null"]] {
        let refused = local(&[&command[..], &["--database-url", secret]].concat()).failed(1);
        assert!(refused.contains("schema millpond of the database: connecting"), "{refused}");
        assert!(!refused.contains("swordfish"), "{refused}");
    }
}

#[test]
fn the_shell_finds_the_views_of_the_schema_and_creates_tables_elsewhere() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let url = cluster.url("postgres");
    let there = ["--database-url", url.as_str(), "--database-schema", "runlot_queue"];
    let server = Server::start_by(millpond().args(["serve", "--listen", "127.0.0.1:0"]).args(there));
    server.run(&["queue", "create", "mail"]).done();
    server.run(&["send", "mail", "[1]"]).done();
    stop(server);

    let query = |sql| local(&[&["pg", "shell"][..], &there, &["--", "-XAtc", sql]].concat());
    assert_eq!(query("select queue, data, current_schema() from messages").done(), "mail|[1]|public\n");
    assert_eq!(query("select nothing").code, Some(1));
    assert!(local(&["pg", "shell"]).failed(2).contains("pass --database-url"));
    let without_psql = Ran::of(run(millpond().args(["pg", "shell"]).args(there).env("PATH", "/nowhere")));
    assert!(without_psql.failed(1).contains("postgresql-client"));
}
