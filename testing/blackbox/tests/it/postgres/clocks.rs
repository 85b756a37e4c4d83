//! Servers use the database's clock, regardless of their own.

use std::process::Command;

use millpond_blackbox::binary;
use millpond_blackbox::server::Server;

use super::{LONG, QUEUE, World, group, number, send, take};

const MOVES: usize = 10;
/// The allowed skew between a server's time and the database's.
const ERROR_MILLIS_MAX: i64 = 1_000;
const NOW: &str = "select millpond.now_millis()";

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
