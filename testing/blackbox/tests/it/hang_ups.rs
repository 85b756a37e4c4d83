//! Long polls disconnect at random while messages arrive. Every counted delivery must correspond to a
//! complete response, and a lease granted to a disconnected poll must be undone.
//!
//! A client that half-closes can still read, so it knows whether each response was written in full, and its
//! count must equal the server's exactly. A client that closes its socket cannot know. Its count may differ
//! by the responses in flight, but no message may become a dead letter.
//!
//! Responses are read in any order and sorted by lease generation at the end. The delivery count of an undone
//! lease is reused by the next lease.

use std::collections::{BTreeMap, HashMap};

use millpond_blackbox::client::{Client, Counts, Delivery, deliveries, event};
use millpond_blackbox::http::{Connection, Request, Response};
use millpond_blackbox::random::{Random, seed};
use millpond_blackbox::server::{Launch, Server};
use serde_json::json;

const QUEUE: &str = "work";
/// The number of concurrent long polls.
const WAITING: usize = 300;
const MAX_DELIVERIES: u64 = 5;
/// The maximum nacks per message in a run.
const NACKS_MAX: u64 = 4;
/// The maximum number of closed polls that may have had a response in flight.
const IN_FLIGHT_MAX: u64 = 30;
/// Enough maximum-size events to overflow the socket buffers of a client that does not read.
const LARGE_EVENTS: usize = 30;
const LARGE_EVENT_BYTES: usize = 250_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum HangUp {
    /// Half-closes the socket and reads any response.
    StopSending,
    /// Closes the socket.
    Close,
}

#[test]
fn only_a_complete_response_counts_as_a_delivery() {
    let outcome = run(HangUp::StopSending);
    assert_eq!((outcome.unexplained, outcome.undone), (0, 0), "{outcome:?}");
}

#[test]
fn polls_that_close_their_sockets_cause_no_dead_letters() {
    let outcome = run(HangUp::Close);
    assert!(outcome.unexplained <= IN_FLIGHT_MAX, "{outcome:?}");
}

#[test]
fn a_truncated_response_does_not_count_as_a_delivery() {
    let directory = tempfile::tempdir().expect("a directory can be made");
    let server = Launch::of(directory.path()).start();
    let mut client = server.client();
    let spec = json!({"visibility_timeout": "3600s", "max_deliveries": MAX_DELIVERIES});
    client.create_queue(QUEUE, spec).expect("the queue is made");
    let data = "x".repeat(LARGE_EVENT_BYTES);
    for number in 0..LARGE_EVENTS {
        client.send(QUEUE, &[event(&number.to_string(), &data)], None).expect("it is sent");
    }
    // One more than the delivery limit.
    for _ in 0..=MAX_DELIVERIES {
        let poll = ask(&server, LARGE_EVENTS);
        poll.wait_for_response().expect("it begins");
    }
    let mut taken = 0;
    while taken < LARGE_EVENTS {
        let deliveries = client.lease(QUEUE, 100, 20).expect("an answer");
        assert!(!deliveries.is_empty(), "only {taken} came back: {:?}", client.counts(QUEUE));
        assert!(deliveries.iter().all(|delivery| delivery.delivery_count == 1));
        taken += deliveries.len();
    }
}

/// The totals of a run.
#[derive(Default, Debug)]
struct Outcome {
    sent: u64,
    /// Messages received, including redeliveries.
    answered: u64,
    hung_up: u64,
    /// Polls that received a response despite disconnecting.
    answered_late: u64,
    /// Deliveries that the server counted but no client received.
    unexplained: u64,
    /// Deliveries that a client received in full but the server undid.
    undone: u64,
}

fn run(how: HangUp) -> Outcome {
    let seed = seed();
    eprintln!("MILLPOND_SEED={seed}");
    let directory = tempfile::tempdir().expect("a directory can be made");
    let server = Launch::of(directory.path()).start();
    let mut client = server.client();
    // Every response that was in flight when a socket closed could be for the same message.
    let max_deliveries = NACKS_MAX + 1 + if how == HangUp::Close { IN_FLIGHT_MAX } else { 0 };
    let spec = json!({"visibility_timeout": "5s", "max_deliveries": max_deliveries});
    client.create_queue(QUEUE, spec).expect("the queue is made");
    let mut crowd = Crowd {
        how,
        server: &server,
        client,
        random: Random::new(seed),
        sender: Connection::open(server.address()).expect("it connects"),
        polls: Vec::new(),
        seen: HashMap::new(),
        outcome: Outcome::default(),
    };
    let polls = millpond_test_wait::short_or_full(2_500, 10_000);
    for number in 0..polls {
        crowd.step(number);
    }
    crowd.drain();
    eprintln!("{how:?}: {:?}", crowd.outcome);
    let counts = crowd.client.counts(QUEUE).expect("counts");
    assert_eq!(counts, Counts::default(), "MILLPOND_SEED={seed}: {:?}", crowd.outcome);
    assert!(crowd.outcome.hung_up > polls / 2 && crowd.outcome.sent > polls / 10, "{:?}", crowd.outcome);
    let outcome = std::mem::take(&mut crowd.outcome);
    drop(crowd);
    server.stop();
    outcome
}

/// Many clients in one thread.
struct Crowd<'a> {
    how: HangUp,
    server: &'a Server,
    client: Client,
    random: Random,
    sender: Connection,
    /// The waiting polls, oldest first.
    polls: Vec<Connection>,
    /// The generation and delivery count of each received delivery, by message.
    seen: HashMap<String, BTreeMap<u64, u64>>,
    outcome: Outcome,
}

impl Crowd<'_> {
    /// Starts another poll, and at random sends a message and disconnects one or two polls.
    fn step(&mut self, number: u64) {
        self.polls.push(ask(self.server, 2));
        if self.random.chance(25) {
            self.send(&number.to_string());
        }
        while self.polls.len() > WAITING || self.random.chance(35) && !self.polls.is_empty() {
            let chosen = self.random.below(self.polls.len() as u64);
            let poll = self.polls.remove(chosen as usize);
            self.hang_up(poll);
        }
        for _ in 0..2.min(self.polls.len()) {
            let chosen = self.random.below(self.polls.len() as u64) as usize;
            if self.polls[chosen].has_response().expect("the server responds") {
                let mut poll = self.polls.remove(chosen);
                let response = poll.receive().expect("a whole answer");
                self.take(&response, true);
            }
        }
    }

    /// Sends a message. The oldest poll, which is about to receive it, disconnects half the time.
    fn send(&mut self, id: &str) {
        let body = json!({"events": [event(id, id)]}).to_string();
        let headers = [("content-type", "application/json")];
        let target = format!("/v1/queues/{QUEUE}:send");
        let request = Request { method: "POST", target: &target, headers: &headers, body: body.as_bytes() };
        self.sender.send(&request).expect("it is sent");
        if !self.polls.is_empty() && self.random.chance(50) {
            let poll = self.polls.remove(0);
            self.hang_up(poll);
        }
        assert_eq!(self.sender.receive().expect("an answer").status, 200);
        self.outcome.sent += 1;
    }

    fn hang_up(&mut self, mut poll: Connection) {
        self.outcome.hung_up += 1;
        let response = match self.how {
            HangUp::StopSending => poll.hang_up(),
            HangUp::Close => match poll.has_response().expect("the server responds") {
                true => Some(poll.receive().expect("a whole answer")),
                false => None,
            },
        };
        if let Some(response) = response {
            self.outcome.answered_late += 1;
            self.take(&response, false);
        }
    }

    /// Counts the messages in a response. Half of the disconnected polls nack theirs, to cause redeliveries.
    fn take(&mut self, response: &Response, stays: bool) {
        let body = serde_json::from_slice(&response.body).expect("JSON");
        assert_eq!(response.status, 200, "{body}");
        let (mut acked, mut nacked) = (Vec::new(), Vec::new());
        for delivery in deliveries(&body) {
            self.note(&delivery);
            let often = delivery.delivery_count > NACKS_MAX;
            let give_back = !stays && !often && self.random.chance(50);
            if give_back { &mut nacked } else { &mut acked }.push(delivery.lease);
        }
        // A message with a stale lease is redelivered and counted then.
        if !acked.is_empty() {
            self.client.ack(QUEUE, &acked).expect("an answer");
        }
        if !nacked.is_empty() {
            self.client.nack(QUEUE, &nacked).expect("an answer");
        }
    }

    fn note(&mut self, delivery: &Delivery) {
        self.outcome.answered += 1;
        let leases = self.seen.entry(delivery.lease.message_id.clone()).or_default();
        let before = leases.insert(delivery.lease.generation, delivery.delivery_count);
        assert_eq!(before, None, "{delivery:?} was granted twice");
    }

    /// Disconnects the remaining polls and drains the queue.
    fn drain(&mut self) {
        for poll in std::mem::take(&mut self.polls) {
            self.hang_up(poll);
        }
        loop {
            let left = self.client.lease(QUEUE, 100, 6).expect("an answer");
            if left.is_empty() {
                break;
            }
            for delivery in &left {
                self.note(delivery);
            }
            let leases: Vec<_> = left.into_iter().map(|delivery| delivery.lease).collect();
            assert!(self.client.ack(QUEUE, &leases).expect("an answer").is_empty());
        }
        assert_eq!(self.seen.len() as u64, self.outcome.sent, "each message was in an answer");
        for leases in self.seen.values() {
            let mut counted = 0;
            for count in leases.values() {
                self.outcome.unexplained += count.saturating_sub(counted + 1);
                self.outcome.undone += (counted + 1).saturating_sub(*count);
                counted = *count;
            }
        }
    }
}

/// Opens a connection with a waiting long poll.
fn ask(server: &Server, max_messages: usize) -> Connection {
    let mut poll = Connection::open(server.address()).expect("it connects");
    let headers = [("content-type", "application/json")];
    let body = json!({"max_messages": max_messages, "wait": "20s"}).to_string();
    let target = format!("/v1/queues/{QUEUE}:lease");
    let request = Request { method: "POST", target: &target, headers: &headers, body: body.as_bytes() };
    poll.send(&request).expect("it is sent");
    poll
}
