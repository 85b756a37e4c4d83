//! The options of `serve` for containers, and `millpond health`.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use millpond_test_postgres::Cluster;

use crate::process::{Ran, Server, millpond, run};

const KEY: &str = "0123456789abcdef0123456789abcdef";

/// Returns a command with the variables of the image, and a port that `PORT` replaces.
fn in_image(arguments: &[&str]) -> Command {
    let mut command = millpond();
    command.args(arguments).env("MILLPOND_LISTEN", "127.0.0.1:1").env("MILLPOND_PORT_VARIABLE", "PORT");
    command.env("MILLPOND_WAIT_FOR_DATABASE", "5m").env("MILLPOND_EXPECT_VOLUME", "true").env("PORT", "0");
    command
}

fn health(server_address: &str) -> Command {
    let mut command = in_image(&["health"]);
    command.env("PORT", server_address.rsplit(':').next().expect("a port"));
    command
}

#[test]
fn health_finds_the_server_by_the_port_variable_and_needs_no_key() {
    let directory = tempfile::tempdir().expect("a directory");
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem -subj /CN=other";
    assert!(run(Command::new("openssl").args(request.split(' ')).current_dir(&directory)).status.success());
    for tls in [&[][..], &[("MILLPOND_TLS_CERT", "cert.pem"), ("MILLPOND_TLS_KEY", "key.pem")]] {
        let mut serve = in_image(&["serve"]);
        serve.current_dir(&directory).env("MILLPOND_ADMIN_KEY", KEY).envs(tls.iter().copied());
        let server = Server::start_by(&mut serve);
        assert!(!server.address.ends_with(":1"));
        let mut health = health(&server.address);
        health.envs(tls.iter().copied());
        assert_eq!(Ran::of(run(&mut health)).done(), "ready\n");
        drop(server);
        assert!(Ran::of(run(&mut health)).failed(1).contains("the server is not ready"));
    }
}

#[test]
fn the_port_variable_applies_only_if_it_is_named_and_must_be_a_port() {
    for (command, value) in [("serve", "http"), ("serve", ""), ("health", "65536")] {
        let refusal = Ran::of(run(in_image(&[command]).env("PORT", value))).failed(2);
        assert!(refusal.contains(&format!("PORT is {value:?}, expected a port")), "{refusal}");
    }
    let directory = tempfile::tempdir().expect("a directory");
    Server::start_by(
        millpond().args(["serve", "--listen", "127.0.0.1:0"]).current_dir(&directory).env("PORT", "http"),
    );
}

#[test]
fn a_server_waits_for_its_database_until_it_is_up_stopped_or_out_of_time() {
    let mut cluster = Cluster::start().expect("PostgreSQL is installed");
    cluster.stop().expect("it stops");
    let url = cluster.url("postgres");
    let serve = || in_image(&["serve", "--database-url", &url]);
    let waiting = || {
        let mut child = serve().stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it runs");
        let mut log = BufReader::new(child.stderr.take().expect("it is piped")).lines();
        assert!(log.any(|line| line.is_ok_and(|line| line.contains("waiting for the database"))));
        (child, log)
    };
    let variable = "MILLPOND_WAIT_FOR_DATABASE";
    for ran in [run(serve().env_remove(variable)), run(serve().env(variable, "0.1s"))].map(Ran::of) {
        assert!(ran.code == Some(1) && ran.stderr.contains("millpond: cannot serve"), "{ran:?}");
    }

    let (mut stopped, _log) = waiting();
    assert!(run(Command::new("kill").arg(stopped.id().to_string())).status.success());
    assert!(stopped.wait().expect("it ends").success());

    let (mut server, _log) = waiting();
    cluster.run().expect("it starts");
    let mut line = String::new();
    BufReader::new(server.stdout.take().expect("it is piped")).read_line(&mut line).expect("a line");
    let checked = Ran::of(run(&mut health(line.trim_end())));
    server.kill().and_then(|()| server.wait()).expect("it ends");
    assert_eq!(checked.done(), "ready\n");

    let refused =
        Ran::of(run(&mut in_image(&["serve", "--database-url", &cluster.url("missing")]))).failed(1);
    assert!(refused.contains("does not exist"), "{refused}");
}

#[test]
fn a_server_waits_for_the_long_migration_of_another() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let url = cluster.url("postgres");
    let serve = || in_image(&["serve", "--database-url", &url]);
    std::thread::scope(|scope| {
        // It ends with an error when it is terminated.
        let lock = "do $$ begin create schema millpond; perform pg_sleep(600); end $$";
        let holder = scope.spawn(|| drop(cluster.sql("postgres", lock)));
        let sleeper = "from pg_stat_activity where wait_event = 'PgSleep'";
        let count = |select: &str| {
            cluster.sql("postgres", &format!("select {select} {sleeper}")).expect("it runs").len()
        };
        millpond_test_wait::eventually("the lock is held", || count("pid") == 1);
        let mut server = serve().stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it runs");
        let mut log = BufReader::new(server.stderr.take().expect("it is piped")).lines();
        let mut stopped = serve().spawn().expect("it runs");
        let blocked = "select pid from pg_stat_activity where wait_event_type = 'Lock'";
        millpond_test_wait::eventually("both wait", || {
            cluster.sql("postgres", blocked).expect("it runs").len() == 2
        });
        let was_listening = is_listening(stopped.id());
        run(Command::new("kill").arg(stopped.id().to_string()));
        let status = stopped.wait().expect("it ends");
        let out_of_time = Ran::of(run(serve().env("MILLPOND_WAIT_FOR_DATABASE", "1s")));
        let has_waited = log.any(|line| line.is_ok_and(|line| line.contains("waiting for the database")));
        count("pg_terminate_backend(pid)");
        holder.join().expect("no panic");
        let mut line = String::new();
        BufReader::new(server.stdout.take().expect("it is piped")).read_line(&mut line).expect("a line");
        server.kill().and_then(|()| server.wait()).expect("it ends");
        assert!(has_waited && line.starts_with("listening on"), "{line}");
        assert!(status.success() && !was_listening, "{status}");
        assert!(out_of_time.failed(1).contains("lock timeout"));
    });
}

fn is_listening(pid: u32) -> bool {
    let table = std::fs::read_to_string("/proc/net/tcp").expect("it is readable");
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let listening: Vec<_> =
        rows.filter(|row| row[3] == "0A").map(|row| format!("socket:[{}]", row[9])).collect();
    let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("it runs").flatten();
    let mut targets = descriptors.filter_map(|entry| entry.path().read_link().ok());
    targets.any(|target| listening.contains(&target.display().to_string()))
}
