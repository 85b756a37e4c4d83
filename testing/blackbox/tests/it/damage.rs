//! Payloads that are altered on disk are never delivered, on either store, and `millpond check` names them.

mod entries;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Output;

use millpond_blackbox::client::{Client, event};
use millpond_blackbox::http::Request;
use millpond_blackbox::random::{self, Random};
use millpond_blackbox::server::Launch;
use millpond_test_postgres::Cluster;
use millpond_test_wait::eventually;
use serde_json::{Value, json};

use crate::files::{database_file, open_database};

const QUEUE: &str = "work";

/// A stopped server's tables.
enum Tables<'a> {
    Sqlite(&'a Path),
    Postgres(&'a Cluster),
}

impl Tables<'_> {
    /// Flips one bit in the `data` of a table's rows. Each flip is the row's position in key order, and a number that
    /// selects the bit.
    fn flip(&self, table: &str, flips: &[(usize, u64)]) {
        let flipped = |mut data: Vec<u8>, bit: u64| {
            let bit = usize::try_from(bit % (data.len() as u64 * 8)).expect("it fits");
            data[bit / 8] ^= 1 << (bit % 8);
            data
        };
        let order = if table == "chunk" { "sequence, number" } else { "sequence" };
        match self {
            Self::Sqlite(directory) => {
                let database = open_database(directory);
                let mut select =
                    database.prepare(&format!("select rowid, data from {table} order by {order}")).unwrap();
                let rows: Vec<(i64, Vec<u8>)> =
                    select.query_map([], |row| row.try_into()).unwrap().map(Result::unwrap).collect();
                database.execute_batch("begin").unwrap();
                for (position, bit) in flips {
                    let (id, data) = rows[*position].clone();
                    let update = format!("update {table} set data = ?2 where rowid = ?1");
                    database.execute(&update, (id, flipped(data, *bit))).unwrap();
                }
                database.execute_batch("commit").unwrap();
            }
            Self::Postgres(cluster) => {
                let mut session =
                    postgres::Client::connect(&cluster.url("postgres"), postgres::NoTls).unwrap();
                let mut session = session.transaction().unwrap();
                let select = format!("select ctid::text, data from millpond.{table} order by {order}");
                let rows = session.query(&select, &[]).unwrap();
                let update = format!("update millpond.{table} set data = $2 where ctid = $1::text::tid");
                for (position, bit) in flips {
                    let (id, data): (String, _) = (rows[*position].get(0), rows[*position].get(1));
                    assert_eq!(session.execute(&update, &[&id, &flipped(data, *bit)]).unwrap(), 1);
                }
                session.commit().unwrap();
            }
        }
    }

    fn execute(&self, sql: &str) {
        match self {
            Self::Sqlite(directory) => open_database(directory).execute_batch(sql).unwrap(),
            Self::Postgres(cluster) => {
                drop(cluster.sql("postgres", &format!("set search_path = millpond; {sql}")).unwrap())
            }
        }
    }
}

fn on_both_stores(test: impl Fn(&Launch, &Tables<'_>)) {
    let directory = tempfile::tempdir().unwrap();
    test(&Launch::on_files(directory.path()), &Tables::Sqlite(directory.path()));
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    test(&Launch::on_database(&cluster.url("postgres"), "millpond"), &Tables::Postgres(&cluster));
}

/// Runs `millpond check`, and returns the problems that it lists.
fn problems(launch: &Launch) -> Vec<Value> {
    let Output { status, stdout, stderr } = launch.offline(&["check", "--json"]);
    let report: Value =
        serde_json::from_slice(&stdout).unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&stderr)));
    let problems = report["problems"].as_array().unwrap().clone();
    assert_eq!(status.code(), Some(i32::from(!problems.is_empty())));
    problems
}

/// Exports the store into a new data directory, and checks that.
fn problems_after_import(launch: &Launch) -> Vec<Value> {
    let directory = tempfile::tempdir().unwrap();
    let (file, copy) = (directory.path().join("export"), Launch::on_files(&directory.path().join("data")));
    assert!(launch.offline(&["export", "--to", file.to_str().unwrap()]).status.success());
    assert!(copy.offline(&["import", "--from", file.to_str().unwrap()]).status.success());
    problems(&copy)
}

fn post(client: &mut Client, path: &str, body: &Value) -> Value {
    client.call("POST", &format!("/v1/{path}"), &[], Some(body)).expect(path)
}

fn get(client: &mut Client, path: &str) -> Value {
    client.call("GET", &format!("/v1/{path}"), &[], None).expect(path)
}

#[test]
fn none_of_a_thousand_flipped_bits_is_delivered_and_the_other_messages_are() {
    on_both_stores(|launch, tables| {
        let server = launch.start();
        let mut client = server.client();
        client.create_queue(QUEUE, json!({})).unwrap();
        let events: Vec<_> = (0..1_200).map(|n| event(&n.to_string(), &format!("amount={n}"))).collect();
        let ids: Vec<_> =
            events.chunks(100).flat_map(|events| client.send(QUEUE, events, None).unwrap()).collect();
        server.stop();
        assert_eq!(problems(launch), Vec::<Value>::new());

        // Every sixth message stays intact. Half of those look as if they were stored before checksums existed.
        let mut random = Random::new(random::seed());
        let flips: Vec<_> = (0..ids.len()).filter(|n| n % 6 != 0).map(|n| (n, random.number())).collect();
        tables.flip("message", &flips);
        tables.execute("update message set checksum = null where (sequence - (select min(sequence) from message)) % 12 = 0");
        let damaged: BTreeSet<_> = flips.iter().map(|(n, _)| ids[*n].as_str()).collect();
        assert_eq!(damaged.len(), 1_000);
        let named = problems(launch);
        assert_eq!(
            named.iter().map(|problem| problem["message_id"].as_str().unwrap()).collect::<BTreeSet<_>>(),
            damaged
        );
        assert_eq!(problems_after_import(launch), named);

        let server = launch.start();
        let (mut client, mut delivered) = (server.client(), Vec::new());
        eventually("the damaged messages are quarantined", || {
            let leased = client
                .lease_with(QUEUE, &json!({"max_messages": 100, "visibility_timeout": "3600s"}))
                .unwrap();
            delivered.extend(leased.into_iter().map(|delivery| delivery.event["data"].clone()));
            let counts = client.counts(QUEUE).unwrap();
            (counts.ready, counts.dead) == (0, 1_000)
        });
        let metrics =
            client.exchange(&Request { method: "GET", target: "/metrics", headers: &[], body: &[] });
        let metrics = String::from_utf8(metrics.unwrap().body).unwrap();
        let counter =
            metrics.lines().find(|line| line.starts_with("millpond_environment_messages_damaged_total"));
        assert!(counter.is_some_and(|line| line.ends_with(" 1000")), "{counter:?}");
        assert_eq!(
            delivered,
            events.iter().step_by(6).map(|event| event["data"].clone()).collect::<Vec<_>>()
        );
        let shown = get(&mut client, &format!("queues/{QUEUE}/messages/{}", ids[1]));
        assert_eq!(
            (&shown["event"]["type"], &shown["event"]["data"]),
            (&json!("millpond.damaged"), &Value::Null)
        );
        let download = client.call("GET", &format!("/v1/queues/{QUEUE}/messages/{}/data", ids[1]), &[], None);
        assert_eq!(download.unwrap_err().code(), "unsuited_resource");
        let log = server.stop().log;
        assert!(damaged.iter().all(|id| log.contains(id)), "{log}");
    });
}

#[test]
fn a_group_skips_a_damaged_message_and_a_damaged_job_fails() {
    on_both_stores(|launch, tables| {
        let server = launch.start();
        let mut client = server.client();
        post(&mut client, "topics?topic_id=t", &json!({}));
        post(&mut client, "topics/t:send", &json!({"events": [event("1", "bad"), event("2", "good")]}));
        post(&mut client, "jobQueues?queue_id=j", &json!({}));
        let job = "019b5780-7c00-7000-8000-000000000001";
        post(
            &mut client,
            "jobQueues/j:send",
            &json!({"jobs": [{"id": job, "data": "bad"}, {"data": "good"}]}),
        );
        server.stop();
        tables.flip("message", &[(0, 0), (2, 8)]);

        let server = launch.start();
        let mut client = server.client();
        let mut first_of = |path: &str, body: Value, list: &str| {
            eventually("something is delivered", || post(&mut client, path, &body)[list].get(0).cloned())
        };
        assert_eq!(first_of("topics/t:lease", json!({"group": "g"}), "messages")["event"]["data"], "good");
        assert_eq!(first_of("jobQueues/j:fetch", json!({}), "jobs")["data"], "good");
        let failed = get(&mut client, &format!("jobQueues/j/jobs/{job}"));
        assert_eq!((&failed["state"], &failed["data"]), (&json!("failed"), &Value::Null));
        assert_eq!(failed["output"]["message"], "the job's stored data is damaged");
        server.stop();
        let named: Vec<_> =
            problems(launch).iter().map(|problem| json!([problem["queue"], problem["job_id"]])).collect();
        assert_eq!(named, [json!(["topics/t", null]), json!(["j", job])]);
    });
}

#[test]
fn a_damaged_chunk_is_never_downloaded() {
    on_both_stores(|launch, tables| {
        let server = launch.start();
        let mut client = server.client();
        client.create_queue(QUEUE, json!({"max_deliveries": 1, "at_limit": "drop"})).unwrap();
        // One chunk, which is read with its message, and three, which are streamed.
        for bytes in [100 << 10, 600 << 10] {
            let headers = [("ce-specversion", "1.0"), ("ce-id", "1"), ("ce-source", "/"), ("ce-type", "t")];
            let headers = [&headers[..], &[("content-type", "application/octet-stream")]].concat();
            let target = format!("/v1/queues/{QUEUE}:send");
            let request =
                Request { method: "POST", target: &target, headers: &headers, body: &vec![7; bytes] };
            assert_eq!(client.exchange(&request).unwrap().status, 200);
        }
        server.stop();
        tables.flip("chunk", &[(0, 99), (2, 99)]);
        assert_eq!((problems(launch).len(), problems_after_import(launch).len()), (2, 2));

        let server = launch.start();
        let mut client = server.client();
        let lease = eventually("the large message is leased", || client.lease_one(QUEUE, 3_600, 0)).lease;
        let target = format!(
            "/v1/queues/{QUEUE}/messages/{}/data?lease_generation={}",
            lease.message_id, lease.generation
        );
        let download = client.exchange(&Request { method: "GET", target: &target, headers: &[], body: &[] });
        assert!(download.is_err(), "the response is cut short");
        let (id, _stale) = (lease.message_id.clone(), client.nack(QUEUE, &[lease]));
        assert_eq!(client.counts(QUEUE).unwrap().dead, 2, "the nack does not drop it");
        assert!(server.stop().log.contains(&id));
    });
}

#[test]
fn check_names_wrong_counters_and_missing_payloads() {
    on_both_stores(|launch, tables| {
        let server = launch.start();
        server.client().create_queue(QUEUE, json!({})).unwrap();
        let ids = server.client().send(QUEUE, &[event("1", "one")], None).unwrap();
        server.stop();
        tables.execute("update counters set ready = 5; delete from message");
        let missing = json!({"queue": QUEUE, "message_id": ids[0], "problem": "its payload is missing"});
        let counter = json!({"queue": QUEUE, "problem": "the counter ready is 5, but its rows add up to 1"});
        assert_eq!(problems(launch), [missing, counter]);
    });
}

#[test]
fn bytes_changed_in_the_database_file_are_not_delivered() {
    let directory = tempfile::tempdir().unwrap();
    let launch = Launch::on_files(directory.path());
    let server = launch.start();
    server.client().create_queue(QUEUE, json!({})).unwrap();
    let events = [event("1", "amount=1000"), event("marked-id", "b"), event("3", "intact")];
    server.client().send(QUEUE, &events, None).unwrap();
    server.stop();
    let mut bytes = std::fs::read(database_file(directory.path())).unwrap();
    // The second change makes the attributes invalid UTF-8.
    for (text, byte) in [(&b"amount=1"[..], b'9'), (b"marked-id", 0xff)] {
        let at = bytes.windows(text.len()).position(|window| window == text).expect("it is stored");
        bytes[at + text.len() - 1] = byte;
    }
    std::fs::write(database_file(directory.path()), bytes).unwrap();
    let server = launch.start();
    let delivered = server.client().lease(QUEUE, 10, 20).unwrap();
    assert_eq!(delivered.iter().map(|delivery| &delivery.event["data"]).collect::<Vec<_>>(), ["intact"]);
}

#[test]
fn commits_lost_to_a_damaged_write_ahead_log_are_reported() {
    // Two such events are too large for the redo log.
    lose_commits(150_000);
    lose_commits(0);
}

fn lose_commits(padding_bytes: usize) {
    const LAST: &str = "of the last run";
    const REPORT: &str = "acknowledged commits are missing";
    let directory = tempfile::tempdir().unwrap();
    let launch = Launch::on_files(directory.path());
    let send = |text: &str| {
        let data = text.repeat(2) + &"x".repeat(padding_bytes);
        let server = launch.start();
        let mut client = server.client();
        let _exists = client.create_queue(QUEUE, json!({}));
        (0..20).for_each(|n| {
            drop(client.send(QUEUE, &[n, n + 20].map(|id| event(&id.to_string(), &data)), None).unwrap())
        });
        server.kill().log
    };
    send("x");
    assert!(!send(LAST).contains(REPORT), "a kill alone loses nothing");
    // Small sends are in the redo log, and also in the WAL if that has just caught up.
    for extension in ["sqlite-redo", "sqlite-wal"] {
        let path = database_file(directory.path()).with_extension(extension);
        let mut log = std::fs::read(&path).unwrap_or_default();
        if let Some(at) = log.windows(LAST.len()).position(|bytes| bytes == LAST.as_bytes()) {
            log[at] ^= 1;
        }
        std::fs::write(path, log).unwrap();
    }
    let found = problems(&launch);
    assert!(found.len() == 1 && found[0]["problem"].as_str().unwrap().contains("are missing"), "{found:?}");
    let copies = tempfile::tempdir().unwrap();
    for command in ["backup", "export"] {
        let output = launch.offline(&[command, "--to", copies.path().join(command).to_str().unwrap()]);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && stderr.contains("are missing"), "{command}: {stderr}");
    }
    let server = launch.start();
    assert!(server.client().counts(QUEUE).unwrap().ready < 80);
    let scrape = Request { method: "GET", target: "/metrics", headers: &[], body: &[] };
    let page = String::from_utf8(server.client().exchange(&scrape).unwrap().body).unwrap();
    assert!(page.contains("millpond_environment_commits_lost_total{environment="), "{page}");
    let mut doctor = std::process::Command::new(millpond_blackbox::binary::millpond());
    let report =
        doctor.args(["doctor", "--server", &format!("http://{}", server.address())]).output().unwrap();
    assert!(String::from_utf8_lossy(&report.stdout).contains("envs/default has lost"), "{report:?}");
    let log = server.stop().log;
    assert!(log.contains(REPORT) && log.contains("resend"), "{log}");
}
