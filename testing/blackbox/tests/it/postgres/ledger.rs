//! Exactly-once processing: workers insert a row and complete the message in one transaction, while their
//! connections, the server and the database are killed. Each message must end up with one row, and no worker
//! may attempt a second.
//!
//! `MILLPOND_KILLS` sets the number of kills (default 24), and `MILLPOND_SEED` chooses what is killed and when.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex};
use std::time::{Duration, Instant};

use millpond_blackbox::client::{CallError, Client, Counts, Delivery};
use millpond_blackbox::journal::Pulse;
use millpond_blackbox::random::{Random, seed};
use millpond_blackbox::server::Server;
use millpond_test_postgres::Cluster;
use postgres::NoTls;
use serde_json::json;

use super::{QUEUE, World, complete, number, state};

const WORKERS: u64 = 4;
const KILLS: u64 = 24;
const MESSAGES_PER_KILL: u64 = 40;
const UNIQUE_VIOLATION: &str = "23505";
/// How long the drain may go without a completed message. Its total time grows with the number of kills.
const STALL_MAX: Duration = Duration::from_secs(120);

#[test]
fn every_message_writes_exactly_one_row_despite_kills() {
    let kills = std::env::var("MILLPOND_KILLS").map_or(KILLS, |text| text.parse().expect("a number"));
    let seed = seed();
    eprintln!("MILLPOND_SEED={seed} MILLPOND_KILLS={kills}");
    let (mut world, server) = World::with_queue();
    world.session().batch_execute("create table ledger (message text primary key)").expect("it is made");
    let run = Run::new(world.cluster.url("postgres"), server.address());
    let mut random = Random::new(seed);
    let (server, sent) = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..WORKERS)
            .map(|number| {
                let (own, run) = (random.fork(number), &run);
                scope.spawn(move || run.work(own))
            })
            .collect();
        let killed = run.kill(&mut world, server, &mut random, kills);
        run.drains.store(true, Ordering::SeqCst);
        for worker in workers {
            worker.join().expect("no worker fails");
        }
        killed
    });
    let mut session = world.session();
    let rows = session.query("select message from ledger", &[]).expect("it can be asked");
    let rows: BTreeSet<String> = rows.iter().map(|row| row.get(0)).collect();
    assert_eq!(rows, sent, "MILLPOND_SEED={seed} MILLPOND_KILLS={kills}");
    assert_eq!(number(&mut session, "select count(*) from millpond.intake"), 0);
    assert_eq!(server.client().counts(QUEUE).expect("counts"), Counts::default());
    let (done, cut) = (run.done.load(Ordering::SeqCst), run.cut.load(Ordering::SeqCst));
    eprintln!("{} messages, {done} commits that were answered, {cut} transactions cut", sent.len());
    assert!(cut > 0, "no kill met a transaction");
}

/// State shared by all threads.
struct Run {
    url: String,
    pulse: Pulse,
    /// The server's address, or `None` while it or the database is down.
    place: Mutex<Option<SocketAddr>>,
    moved: Condvar,
    drains: AtomicBool,
    done: AtomicU64,
    cut: AtomicU64,
}

impl Run {
    fn new(url: String, server: SocketAddr) -> Self {
        Self {
            url,
            pulse: Pulse::default(),
            place: Mutex::new(Some(server)),
            moved: Condvar::new(),
            drains: AtomicBool::new(false),
            done: AtomicU64::new(0),
            cut: AtomicU64::new(0),
        }
    }

    fn place_is(&self, place: Option<SocketAddr>) {
        *self.place.lock().expect("no thread panics") = place;
        self.moved.notify_all();
    }

    /// Waits for a running server and returns a client for it.
    fn client(&self) -> Client {
        let place = self.place.lock().expect("no thread panics");
        let place = self.moved.wait_while(place, |place| place.is_none()).expect("no thread panics");
        Client::new(place.expect("it was waited for"))
    }

    /// Alternates sends and kills. Returns the last server and the sent messages.
    fn kill(
        &self,
        world: &mut World,
        mut server: Server,
        random: &mut Random,
        kills: u64,
    ) -> (Server, BTreeSet<String>) {
        let mut sent = BTreeSet::new();
        for _ in 0..kills {
            sent.extend(send_some(&mut world.session()));
            self.pulse.wait_for(1 + random.below(MESSAGES_PER_KILL / 2));
            match random.below(4) {
                0 => {
                    self.place_is(None);
                    server.kill();
                    server = world.launch.start();
                }
                1 => {
                    self.place_is(None);
                    restart(&mut world.cluster, Cluster::kill);
                }
                _ => {
                    let cut = "select pg_terminate_backend(pid) from pg_stat_activity \
                               where application_name = 'worker' order by random() limit 2";
                    world.session().batch_execute(cut).expect("it may");
                }
            }
            self.place_is(Some(server.address()));
        }
        (server, sent)
    }

    fn work(&self, mut random: Random) {
        let mut client = self.client();
        let mut session = None;
        let mut progress = (0, Instant::now());
        loop {
            let options =
                json!({"max_messages": 1 + random.below(4), "visibility_timeout": "1s", "wait": "1s"});
            let deliveries = match client.lease_with(QUEUE, &options) {
                Ok(deliveries) => deliveries,
                Err(error) => {
                    assert_retryable(&error);
                    client = self.client();
                    continue;
                }
            };
            let done = self.done.load(Ordering::SeqCst);
            if done != progress.0 {
                progress = (done, Instant::now());
            }
            if self.drains.load(Ordering::SeqCst) {
                let counts = client.counts(QUEUE);
                if deliveries.is_empty() && counts.as_ref().is_ok_and(|counts| *counts == Counts::default()) {
                    return;
                }
                assert!(progress.1.elapsed() < STALL_MAX, "the queue does not drain: {counts:?}");
            }
            for delivery in &deliveries {
                // A session is discarded after its first failure.
                let taken = session.take().map_or_else(|| self.connect(), Some);
                session = taken.and_then(|own| self.handle(own, delivery, &mut random));
            }
        }
    }

    fn connect(&self) -> Option<postgres::Client> {
        postgres::Client::connect(&format!("{}?application_name=worker", self.url), NoTls).ok()
    }

    /// Inserts the row and completes the message. Returns the session if it is still usable.
    fn handle(
        &self,
        mut session: postgres::Client,
        delivery: &Delivery,
        random: &mut Random,
    ) -> Option<postgres::Client> {
        self.pulse.beat();
        match write_and_complete(&mut session, delivery, random) {
            Ok(true) => {
                self.done.fetch_add(1, Ordering::SeqCst);
                return Some(session);
            }
            // Simulates a worker that dies before it commits.
            Ok(false) => return None,
            Err(error) => match state(&error) {
                UNIQUE_VIOLATION => panic!("{} came again although it is done", delivery.lease.message_id),
                // The lease has expired, or is held by a dead session that the database has not yet noticed.
                "MP010" => return Some(session),
                "" | "57P01" | "57P02" | "57P03" | "08006" => {}
                other => panic!("{other}: {error}"),
            },
        }
        self.cut.fetch_add(1, Ordering::SeqCst);
        None
    }
}

/// Inserts the row and completes the message. Returns `false` if it abandoned the transaction without committing.
fn write_and_complete(
    session: &mut postgres::Client,
    delivery: &Delivery,
    random: &mut Random,
) -> Result<bool, postgres::Error> {
    let mut transaction = session.transaction()?;
    transaction.execute("insert into ledger values ($1)", &[&delivery.lease.message_id])?;
    complete(&mut transaction, delivery)?;
    if random.chance(10) {
        std::mem::forget(transaction);
        return Ok(false);
    }
    transaction.commit().map(|()| true)
}

/// Sends messages from SQL and returns their IDs.
fn send_some(session: &mut postgres::Client) -> Vec<String> {
    let sql = format!(
        "select millpond.send('{QUEUE}', to_jsonb(n)) from generate_series(1, {MESSAGES_PER_KILL}) n"
    );
    session.query(&sql, &[]).expect("it is sent").iter().map(|row| row.get(0)).collect()
}

/// Stops the database with `end` and starts it again.
pub(super) fn restart(cluster: &mut Cluster, end: fn(&mut Cluster) -> anyhow::Result<()>) {
    end(cluster).expect("it runs");
    cluster.run().expect("it can be started again");
}

/// Asserts that an error during an outage is retryable.
pub(super) fn assert_retryable(error: &CallError) {
    if let CallError::Refused { status, code, text } = error {
        let retryable = ["outcome_unknown", "shutting_down", "storage_unavailable"];
        assert!(*status == 503 && retryable.contains(&code.as_str()), "{text}");
    }
}
