//! Three servers under load, of which the queue's owner is stopped, killed or frozen in turn.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use millpond_blackbox::binary;
use millpond_blackbox::client::{CallError, Client, Counts, event};
use millpond_blackbox::journal::Pulse;
use millpond_blackbox::server::Server;
use millpond_test_wait::eventually;
use rustix::process::Signal;
use serde_json::json;

use super::group::{DEFAULT, owner, settle};
use super::ledger::assert_retryable;
use super::outages::drain;
use super::{QUEUE, World};

/// Successful calls between two faults.
const CALLS: u64 = 60;

/// Starts three servers and creates the queue.
fn start(world: &World) -> Vec<Server> {
    let servers: Vec<_> = (0..3).map(|_| world.launch.start()).collect();
    settle(&servers);
    servers[0].client().create_queue(QUEUE, json!({"max_deliveries": 100})).expect("the queue is created");
    servers
}

/// Ends the load when it is dropped, so that a failed assertion does not leave the test hanging.
struct Ends<'a>(&'a AtomicBool);

impl Drop for Ends<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[derive(Default)]
struct Load {
    addresses: Mutex<Vec<SocketAddr>>,
    pulse: Pulse,
    is_over: AtomicBool,
    sent: Mutex<BTreeSet<String>>,
    delivered: Mutex<BTreeSet<String>>,
    acked_at: Mutex<BTreeMap<String, Instant>>,
}

impl Load {
    fn direct_to(&self, servers: &[Server]) {
        *self.addresses.lock().expect("no thread panics") = servers.iter().map(Server::address).collect();
    }

    /// Sends and works messages through one position, reconnecting after each error.
    fn run(&self, position: usize) {
        let connect = || Client::new(self.addresses.lock().expect("no thread panics")[position]);
        let mut client = connect();
        for number in (0_u64..).take_while(|_| !self.is_over.load(Ordering::SeqCst)) {
            match self.step(&mut client, format!("{position}-{number}")) {
                Ok(()) => self.pulse.beat(),
                Err(error) => {
                    assert_retryable(&error);
                    client = connect();
                }
            }
        }
    }

    fn step(&self, client: &mut Client, tag: String) -> Result<(), CallError> {
        client.send(QUEUE, &[event(&tag, &tag)], None)?;
        self.sent.lock().expect("no thread panics").insert(tag);
        self.work(client)
    }

    fn work(&self, client: &mut Client) -> Result<(), CallError> {
        let asked_at = Instant::now();
        for delivery in client.lease_with(QUEUE, &json!({"max_messages": 5, "visibility_timeout": "2s"}))? {
            let tag = delivery.event["data"].as_str().expect("the tag").to_owned();
            let acked_at = self.acked_at.lock().expect("no thread panics").get(&tag).copied();
            assert!(acked_at.is_none_or(|at| at > asked_at), "{tag} returned after its ack");
            self.delivered.lock().expect("no thread panics").insert(tag.clone());
            if client.ack(QUEUE, &[delivery.lease])?.is_empty() {
                self.acked_at.lock().expect("no thread panics").insert(tag, Instant::now());
            }
        }
        Ok(())
    }
}

#[test]
fn no_acknowledged_send_is_lost_and_no_acked_message_returns() {
    let world = World::new();
    let (mut servers, load) = (start(&world), Load::default());
    load.direct_to(&servers);
    std::thread::scope(|scope| {
        let (load, _ends) = (&load, Ends(&load.is_over));
        for position in 0..servers.len() {
            scope.spawn(move || load.run(position));
        }
        for signal in [Signal::KILL, Signal::STOP, Signal::TERM].repeat(2) {
            load.pulse.wait_for(CALLS);
            let former = owner(&servers, DEFAULT);
            if signal != Signal::STOP {
                // Another test's server could get the port once it is free.
                load.addresses.lock().expect("no thread panics")[former] =
                    servers[(former + 1) % 3].address();
            }
            servers[former].signal(signal);
            settle([1, 2].map(|step| &servers[(former + step) % 3]));
            load.pulse.wait_for(CALLS);
            if signal == Signal::STOP {
                servers[former].signal(Signal::CONT);
            } else {
                servers[former].wait();
                servers[former] = world.launch.start();
                load.direct_to(&servers);
            }
            settle([1, 2, 0].map(|step| &servers[(former + step) % 3]));
        }
    });
    let mut client = servers[0].client();
    eventually("the queue is empty", || {
        let counts = load.work(&mut client).and_then(|()| client.counts(QUEUE));
        counts.inspect_err(assert_retryable).is_ok_and(|counts| counts == Counts::default())
    });
    let (sent, delivered) = (load.sent.lock().expect("no panic"), load.delivered.lock().expect("no panic"));
    assert_eq!(sent.difference(&delivered).collect::<Vec<_>>(), Vec::<&String>::new());
}

#[test]
fn a_client_sees_no_error_and_sends_nothing_twice_during_a_rolling_restart() {
    let world = World::new();
    let mut servers = start(&world);
    let mut sent = BTreeMap::new();
    for _ in 0..3 {
        let former = owner(&servers, DEFAULT);
        let (url, is_over) =
            (format!("http://{}", servers[(former + 1) % 3].address()), AtomicBool::new(false));
        std::thread::scope(|scope| {
            let _ends = Ends(&is_over);
            scope.spawn(|| {
                loop {
                    let tag = format!("m{}", sent.len());
                    let mut command = Command::new(binary::millpond());
                    let output =
                        command.args(["send", QUEUE, &tag, "--server", &url]).output().expect("it runs");
                    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
                    sent.insert(tag, 1);
                    if is_over.load(Ordering::SeqCst) {
                        break;
                    }
                }
            });
            servers.remove(former).stop();
            servers.insert(former, world.launch.start());
            settle(&servers);
        });
    }
    assert_eq!(drain(&mut servers[0].client()), sent);
}
