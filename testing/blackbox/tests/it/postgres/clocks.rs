//! Servers use the database's clock, except for a jump that their own contradicts.

use std::process::Command;

use millpond_blackbox::binary;
use millpond_blackbox::client::{CallError, Called, Client};
use millpond_blackbox::server::Server;
use millpond_test_wait::eventually;
use serde_json::json;

use super::{LONG, QUEUE, World, group, number, send, take, until};

const MOVES: usize = 10;
/// The allowed skew between a server's time and the database's.
const ERROR_MILLIS_MAX: i64 = 1_000;
const NOW: &str = "select millpond.now_millis()";
const STAMP: &str = "select max(stamp) from millpond.head";
const DAY_MILLIS: i64 = 86_400_000;
const REMEDY: &str = "MILLPOND_TRUST_DATABASE_CLOCK=true";

/// Starts a server with a skewed wall clock. Only the library of `faketime` is used, because the command
/// would remain as the parent process.
fn start_off_by(world: &World, offset: &str) -> Server {
    let told = Command::new("faketime").args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"]).output();
    let library = String::from_utf8(told.expect("faketime is installed").stdout).expect("a path");
    let (preload, offset) = (format!("LD_PRELOAD={}", library.trim()), format!("FAKETIME={offset}"));
    let launch = world.launch.clone().program(binary::dynamic());
    launch.run_by(&["env", &preload, &offset, "FAKETIME_DONT_FAKE_MONOTONIC=1"]).start()
}

#[test]
fn leases_expire_by_the_database_clock_across_servers_with_skewed_clocks() {
    let (world, first) = World::with_queue();
    first.stop();
    let mut session = world.session();
    let mut held = Vec::new();
    for offset in ["+30s", "-30s"].into_iter().cycle().take(MOVES) {
        let server = start_off_by(&world, offset);
        let mut client = server.client();
        if !held.is_empty() {
            assert!(client.ack(QUEUE, &held).expect("an answer").is_empty(), "the lease lives on");
        }
        send(&mut client, "one");
        let before = number(&mut session, NOW);
        held = vec![take(&mut client, LONG).lease];
        let between = before - ERROR_MILLIS_MAX..=number(&mut session, NOW) + ERROR_MILLIS_MAX;
        let begun = number(
            &mut session,
            &format!("select due_at - {LONG} * 1000 from millpond.delivery where state = 2"),
        );
        assert!(between.contains(&begun), "{offset}: {begun} is not in {between:?}");
        let log = server.stop().log;
        assert!(log.contains("clock skew detected"), "{log}");
    }
}

#[test]
fn a_lease_keeps_its_deadline_in_a_handover_between_servers_with_skewed_clocks() {
    let world = World::new();
    let mut servers = vec![start_off_by(&world, "+30s"), start_off_by(&world, "-30s")];
    group::settle(&servers);
    let owner = servers.remove(group::owner(&servers, group::DEFAULT));
    let mut client = servers[0].client();
    client.create_queue(QUEUE, serde_json::json!({})).expect("the queue is created");
    send(&mut client, "long");
    let held = take(&mut client, LONG).lease;
    send(&mut client, "short");
    let mut session = world.session();
    let due_at = "select min(due_at) from millpond.delivery where state = 2";
    let before = number(&mut session, NOW);
    take(&mut client, 3);
    let earliest_end = before + 3_000 - ERROR_MILLIS_MAX;
    owner.stop();

    // The new owner expires the short lease. The next lease's timestamp shows when that was by the owner's clock.
    let before = number(&mut session, NOW);
    assert_eq!(take(&mut client, 600).event["data"], "short");
    let after = number(&mut session, NOW);
    assert!(after >= earliest_end, "the lease ended early");
    let stamp = number(&mut session, due_at) - 600_000;
    assert!(
        (before - ERROR_MILLIS_MAX..=after + ERROR_MILLIS_MAX).contains(&stamp),
        "{before} {stamp} {after}"
    );
    assert!(client.ack(QUEUE, &[held]).expect("a response").is_empty(), "the long lease lives on");
}

/// Starts a server with one waiting job, on a database whose clock [`set_database_ahead`] can move while it runs.
fn with_waiting_job() -> (World, Server) {
    let world = World::new();
    let rename = "alter function pg_catalog.clock_timestamp rename to real_clock";
    world.session().batch_execute(rename).expect("this is a superuser");
    set_database_ahead(&world, 0);
    let server = world.launch.start();
    let mut client = server.client();
    client.call("POST", "/v1/jobQueues?queue_id=jobs", &[], Some(&json!({}))).expect("it is created");
    client.call("POST", "/v1/jobQueues/jobs:send", &[], Some(&json!({"jobs": [{}]}))).expect("it is sent");
    (world, server)
}

fn set_database_ahead(world: &World, days: i64) {
    let sql = format!(
        "create or replace function pg_catalog.clock_timestamp() returns timestamptz language sql \
         as $$ select real_clock() + {days} * interval '24 hours' $$"
    );
    world.session().batch_execute(&sql).expect("this is a superuser");
}

fn count_jobs(client: &mut Client) -> Called<usize> {
    let found = client.call("POST", "/v1/jobQueues/jobs:find", &[], Some(&json!({})))?;
    Ok(found["jobs"].as_array().expect("a list").len())
}

#[track_caller]
fn assert_names_the_remedy(server: &Server) {
    let error = count_jobs(&mut server.client()).expect_err("the environment stays closed");
    let CallError::Refused { status: 503, text, .. } = &error else { panic!("{error:?}") };
    assert!(text.contains(REMEDY), "{text}");
}

#[test]
fn a_start_with_a_wrong_database_clock_loses_nothing_and_recovers_when_it_is_corrected() {
    let (world, mut server) = with_waiting_job();
    let mut session = world.session();
    // The second start finds the row that the first wrote by the wrong clock.
    for days in [15, 15, -15] {
        server.stop();
        let stored = number(&mut session, STAMP);
        set_database_ahead(&world, days);
        server = world.launch.start();
        assert_names_the_remedy(&server);
        assert_eq!(number(&mut session, STAMP), stored);
    }
    set_database_ahead(&world, 0);
    let mut client = server.client();
    until(&1, || count_jobs(&mut client));
    let log = server.stop().log;
    assert!(log.contains(REMEDY), "{log}");
}

#[test]
fn a_running_server_ignores_a_jump_of_the_database_clock() {
    let (world, server) = with_waiting_job();
    let (mut client, mut session) = (server.client(), world.session());
    client.create_queue(QUEUE, json!({})).expect("the queue is created");
    let before = number(&mut session, NOW);
    set_database_ahead(&world, 15);
    // The server reads the clock after each renewal, so it has done so before the second.
    let renewed_at = "select (extract(epoch from max(seen_at)) * 1000)::bigint from millpond.server";
    let mut last = before + DAY_MILLIS;
    for _ in 0..2 {
        last = eventually("the lease is renewed", || {
            Some(number(&mut session, renewed_at)).filter(|at| *at > last)
        });
    }

    let delayed = format!(r#"select millpond.send('{QUEUE}', '1', '{{"delay": 1}}')"#);
    session.batch_execute(&delayed).expect("it is sent");
    take(&mut client, LONG);
    let due_at = number(&mut session, "select max(due_at) from millpond.delivery where state = 2");
    assert!(due_at < before + DAY_MILLIS, "the lease includes the jump");
    assert_eq!(count_jobs(&mut client).expect("it serves"), 1);
    let log = server.stop().log;
    assert!(log.contains(REMEDY), "{log}");
}

#[test]
fn a_jump_is_adopted_if_both_clocks_show_it_or_the_operator_accepts_it() {
    let (world, first) = with_waiting_job();
    let mut session = world.session();
    first.stop();
    let stored = number(&mut session, STAMP);
    let trusting = world.launch.clone().argument("--trust-database-clock");
    for days in [2, 4] {
        set_database_ahead(&world, days);
        let server = if days == 2 { start_off_by(&world, "+2d") } else { trusting.start() };
        let mut client = server.client();
        client.create_queue(&format!("after-{days}"), json!({})).expect("the queue is created");
        assert_eq!(count_jobs(&mut client).expect("it serves"), 1);
        assert!(number(&mut session, STAMP) >= stored + days * DAY_MILLIS - ERROR_MILLIS_MAX);
        server.stop();
    }
}

#[test]
fn the_time_is_not_reset_to_a_clock_that_is_contradicted() {
    let (world, server) = with_waiting_job();
    server.stop();
    let stored = number(&mut world.session(), STAMP);
    set_database_ahead(&world, -15);
    let reset = world.launch.offline(&["environment", "reset-clock", group::DEFAULT, "--yes"]);
    let error = String::from_utf8_lossy(&reset.stderr);
    assert!(!reset.status.success() && error.contains("correct the wrong clock"), "{error}");
    assert_eq!(number(&mut world.session(), STAMP), stored);
}
