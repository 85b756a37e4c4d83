//! A flipped bit in a stored step, signal, output or chunk never reaches a worker or a viewer, and `millpond check` names
//! its job.

use std::collections::BTreeSet;

use millpond_blackbox::client::Client;
use millpond_blackbox::random::{self, Random};
use millpond_test_wait::eventually;
use serde_json::{Value, json};

use super::{Tables, get, on_both_stores, post, problems, problems_after_import};
use crate::files::open_database;

/// The number of jobs for each part.
const JOBS_PER_PART: usize = 6;
/// Each fills a page of its stream.
const CHUNKS: usize = 3;

/// What is damaged in a job.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Part {
    Nothing,
    /// Nothing, and its entries look as if they were stored before they had checksums.
    Unchecked,
    Input,
    StepRow,
    StepResult,
    SignalRow,
    SignalData,
    ChildOutcome,
    Output,
    Chunk(usize),
}

impl Part {
    const ALL: [Self; 12] = [
        Self::Nothing,
        Self::Unchecked,
        Self::Input,
        Self::StepRow,
        Self::StepResult,
        Self::SignalRow,
        Self::SignalData,
        Self::ChildOutcome,
        Self::Output,
        Self::Chunk(0),
        Self::Chunk(1),
        Self::Chunk(2),
    ];

    /// Returns a text that only its entry has, in the job with this number.
    fn marker(self, job: usize) -> String {
        format!("<{job}:{self:?}>")
    }

    fn is_in_journal(self) -> bool {
        matches!(self, Self::Input | Self::StepRow | Self::StepResult | Self::SignalRow | Self::SignalData)
    }
}

impl Tables<'_> {
    /// Returns the key and the text of every job entry.
    fn entries(&self) -> Vec<(String, String)> {
        let select = "select key, value from record where key like 'job/%'";
        match self {
            Self::Sqlite(directory) => {
                let database = open_database(directory);
                let mut select = database.prepare(select).unwrap();
                select.query_map([], |row| row.try_into()).unwrap().map(Result::unwrap).collect()
            }
            Self::Postgres(cluster) => {
                let mut session =
                    postgres::Client::connect(&cluster.url("postgres"), postgres::NoTls).unwrap();
                let rows = session.query(&select.replace("record", "millpond.record"), &[]).unwrap();
                rows.iter().map(|row| (row.get(0), row.get(1))).collect()
            }
        }
    }

    /// Returns a text with one flipped bit. SQL cannot store what is not UTF-8 or has a zero byte in PostgreSQL.
    fn flipped(&self, text: &str, random: &mut Random) -> Vec<u8> {
        loop {
            let bit = usize::try_from(random.number() % (text.len() as u64 * 8)).unwrap();
            let mut bytes = text.as_bytes().to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            if matches!(self, Self::Sqlite(_)) || (1..128).contains(&bytes[bit / 8]) {
                return bytes;
            }
        }
    }

    fn update_statement(&self, key: &str, value: &[u8]) -> String {
        let hex: String = value.iter().map(|byte| format!("{byte:02x}")).collect();
        let value = match self {
            Self::Sqlite(_) => format!("cast(x'{hex}' as text)"),
            Self::Postgres(_) => format!("convert_from(decode('{hex}', 'hex'), 'utf8')"),
        };
        format!("update record set value = {value} where key = '{key}';")
    }
}

fn chunk(job: usize, number: usize) -> String {
    Part::Chunk(number).marker(job) + &"x".repeat(5_000)
}

fn fetch(client: &mut Client, queue: &str) -> Value {
    let path = format!("/v1/jobQueues/{queue}:fetch");
    let fetched = client.call("POST", &path, &[("millpond-steps", "2")], Some(&json!({}))).unwrap();
    json!({ "id": fetched["jobs"][0]["id"], "lease_generation": fetched["jobs"][0]["lease_generation"] })
}

fn with(lease: &Value, mut fields: Value) -> Value {
    fields.as_object_mut().unwrap().extend(lease.as_object().unwrap().clone());
    fields
}

/// Stores a job with every part, and returns its lease. It stays active unless its output is to be damaged.
fn store_job(client: &mut Client, number: usize, part: Part) -> Value {
    let marker = |part: Part| part.marker(number);
    post(client, "jobQueues/q:send", &json!({ "jobs": [{}] }));
    let lease = fetch(client, "q");
    let path = format!("jobQueues/q/jobs/{}", lease["id"].as_str().unwrap());
    let steps = [
        json!({ "kind": "input", "name": "input", "replay": marker(Part::Input) }),
        json!({ "kind": "run", "name": marker(Part::StepRow), "result": marker(Part::StepResult) }),
    ];
    post(client, "jobQueues/q:step", &json!({ "steps": steps.map(|step| with(&lease, step)) }));
    let signal = json!({ "name": marker(Part::SignalRow), "data": marker(Part::SignalData) });
    post(client, &format!("{path}:signal"), &signal);
    let chunks: Vec<_> = (0..CHUNKS).map(|index| json!({ "data": chunk(number, index) })).collect();
    post(client, "jobQueues/q:report", &with(&lease, json!({ "number": 1, "chunks": chunks })));
    let children = [json!({ "queue": "children" }), json!({ "queue": "children" })];
    let call = json!({ "lease_generation": lease["lease_generation"], "name": "parts", "total": 2, "jobs": children });
    post(client, &format!("{path}:call"), &call);
    for output in [marker(Part::ChildOutcome), "other".to_owned()] {
        let child = with(&fetch(client, "children"), json!({ "output": output }));
        post(client, "jobQueues/children:complete", &json!({ "jobs": [child] }));
    }
    if part == Part::Output {
        let target = with(&lease, json!({ "output": marker(Part::Output) }));
        post(client, "jobQueues/q:complete", &json!({ "jobs": [target] }));
    }
    lease
}

fn damage(tables: &Tables<'_>, parts: &[Part]) {
    let mut random = Random::new(random::seed());
    let mut entries = tables.entries();
    // Leaves out the children's own outputs.
    entries.retain(|(key, text)| !(key.contains("/output/") && text.contains("ChildOutcome")));
    let mut sql = String::new();
    for (number, part) in parts.iter().enumerate() {
        let holding = |marker: String| entries.iter().filter(move |(_, text)| text.contains(&marker));
        match part {
            Part::Nothing => {}
            Part::Unchecked => {
                for (key, text) in holding(format!("<{number}:")) {
                    let (entry, _checksum) = text.rsplit_once(',').unwrap();
                    sql += &tables.update_statement(key, format!("{entry}]}}").as_bytes());
                }
            }
            _ => {
                let found: Vec<_> = holding(part.marker(number)).collect();
                let [(key, text)] = found[..] else { panic!("{part:?} is in {found:?}") };
                sql += &tables.update_statement(key, &tables.flipped(text, &mut random));
            }
        }
    }
    tables.execute(&format!("begin; {sql} commit"));
}

/// Returns the data of a job's chunks, with null for a gap, and its result event if it has ended.
fn follow(client: &mut Client, id: &Value) -> (Vec<Value>, Option<Value>) {
    let (mut chunks, mut result, mut after) = (Vec::new(), None, Value::Null);
    loop {
        let request = json!({ "jobs": [{ "queue": "q", "id": id, "after": after }], "wait": "0s" });
        let response = post(client, "jobs:follow", &request);
        let events = response["jobs"][0]["events"].as_array().cloned().unwrap_or_default();
        let Some(last) = events.last() else { return (chunks, result) };
        after = last["id"].clone();
        for event in events {
            match event["type"].as_str().unwrap() {
                "chunk" | "gap" => chunks.push(event["data"].clone()),
                "discard" => panic!("chunks are discarded: {event}"),
                "result" => result = Some(event),
                _ => {}
            }
        }
    }
}

fn check_viewer(client: &mut Client, number: usize, part: Part, lease: &Value) {
    let intact = |index| (part != Part::Chunk(index)).then(|| chunk(number, index));
    let expected: Vec<_> = (0..CHUNKS).map(|index| json!(intact(index))).collect();
    let (chunks, result) = follow(client, &lease["id"]);
    assert_eq!(chunks, expected, "{part:?}");
    if part == Part::Output {
        let job = get(client, &format!("jobQueues/q/jobs/{}", lease["id"].as_str().unwrap()));
        for shown in [job, result.unwrap()] {
            let expected = json!(["completed", null, "the stored output is damaged"]);
            assert_eq!(json!([shown["state"], shown["output"], shown["output_error"]]), expected);
        }
    }
}

fn check_worker(client: &mut Client, number: usize, part: Part, lease: &Value) {
    let marker = |part: Part| part.marker(number);
    let path = format!("jobQueues/q/jobs/{}", lease["id"].as_str().unwrap());
    let mut read = |rest: &str| client.call("GET", &format!("/v1/{path}/{rest}"), &[], None);
    let steps = read("steps");
    let refusal = if part.is_in_journal() {
        steps.unwrap_err()
    } else {
        let steps = steps.unwrap();
        let values = json!([steps["input"], steps["steps"][0]["result"], steps["steps"][1]["result"]]);
        assert_eq!(values, json!([Part::Input, Part::StepResult, Part::SignalData].map(marker)));
        let children = read("steps/2/children");
        if part != Part::ChildOutcome {
            assert_eq!(children.unwrap()["children"][0]["output"], marker(Part::ChildOutcome));
            return assert_ne!(get(client, &path)["state"], "failed");
        }
        children.unwrap_err()
    };
    assert_eq!(refusal.code(), "storage_corrupt", "{part:?}");
    let failed =
        eventually("the job fails", || Some(get(client, &path)).filter(|job| job["state"] == "failed"));
    assert_eq!(failed["output"]["message"], "the job's stored data is damaged");
    post(client, "jobQueues/q:retry", &json!({ "jobs": [{ "id": lease["id"], "discard_steps": true }] }));
    assert_eq!(fetch(client, "q")["id"], lease["id"], "it can start over");
    let left = get(client, &format!("{path}/steps"))["steps"].as_array().unwrap().len();
    assert_eq!(left, usize::from(!matches!(part, Part::SignalRow | Part::SignalData)), "intact signals stay");
}

#[test]
fn no_worker_or_viewer_gets_a_step_signal_output_or_chunk_with_a_flipped_bit() {
    on_both_stores(|launch, tables| {
        let parts = Part::ALL.repeat(JOBS_PER_PART);
        let server = launch.start();
        let mut client = server.client();
        post(&mut client, "jobQueues?queue_id=q", &json!({ "expire_in": "3600s" }));
        post(&mut client, "jobQueues?queue_id=children", &json!({}));
        let store = |(number, part): (usize, &Part)| store_job(&mut client, number, *part);
        let leases: Vec<_> = parts.iter().enumerate().map(store).collect();
        server.stop();
        assert_eq!(problems(launch), Vec::<Value>::new());

        damage(tables, &parts);
        let is_damaged = |(part, _): &(&Part, &Value)| !matches!(part, Part::Nothing | Part::Unchecked);
        let damaged: BTreeSet<_> =
            parts.iter().zip(&leases).filter(is_damaged).map(|(_, lease)| lease["id"].as_str()).collect();
        let named = problems(launch);
        assert_eq!(named.iter().map(|problem| problem["job_id"].as_str()).collect::<BTreeSet<_>>(), damaged);
        assert_eq!(problems_after_import(launch), named);

        let server = launch.start();
        let mut client = server.client();
        for (number, (part, lease)) in parts.iter().zip(&leases).enumerate() {
            check_viewer(&mut client, number, *part, lease);
            check_worker(&mut client, number, *part, lease);
        }
        assert!(server.stop().log.contains("stored data of a job is damaged"));
    });
}

#[test]
fn a_stream_goes_on_after_its_last_page_is_damaged() {
    on_both_stores(|launch, tables| {
        let server = launch.start();
        let mut client = server.client();
        post(&mut client, "jobQueues?queue_id=q", &json!({ "expire_in": "3600s" }));
        post(&mut client, "jobQueues/q:send", &json!({ "jobs": [{}] }));
        let lease = fetch(&mut client, "q");
        let emit = |client: &mut Client, number: u32, data: &str| {
            let report = json!({ "number": number, "chunks": [{ "data": data }] });
            post(client, "jobQueues/q:report", &with(&lease, report));
        };
        emit(&mut client, 1, &Part::Chunk(0).marker(0));
        server.stop();
        damage(tables, &[Part::Chunk(0)]);

        let server = launch.start();
        let mut client = server.client();
        assert_eq!(follow(&mut client, &lease["id"]).0, [Value::Null]);
        emit(&mut client, 2, "later");
        assert_eq!(follow(&mut client, &lease["id"]).0, [Value::Null, json!("later")]);
    });
}

#[test]
fn a_viewer_gets_a_gap_where_damage_keeps_chunks_from_being_discarded() {
    on_both_stores(|launch, tables| {
        let server = launch.start();
        let mut client = server.client();
        post(&mut client, "jobQueues?queue_id=q", &json!({}));
        post(&mut client, "jobQueues/q:send", &json!({ "jobs": [{}] }));
        let lease = fetch(&mut client, "q");
        let report = json!({ "number": 1, "chunks": [{ "data": "first run" }] });
        post(&mut client, "jobQueues/q:report", &with(&lease, report));
        post(&mut client, "jobQueues/q:release", &json!({ "jobs": [lease] }));
        server.stop();
        tables.execute("update record set value = '' where key like '%/sources'");

        let server = launch.start();
        let mut client = server.client();
        let lease = fetch(&mut client, "q");
        assert_eq!(follow(&mut client, &lease["id"]).0, [json!("first run"), Value::Null]);
    });
}

#[test]
fn a_caller_fails_if_damage_would_keep_it_waiting_for_a_deleted_queue() {
    on_both_stores(|launch, tables| {
        let server = launch.start();
        let mut client = server.client();
        for queue in ["q", "children"] {
            post(&mut client, &format!("jobQueues?queue_id={queue}"), &json!({}));
        }
        post(&mut client, "jobQueues/q:send", &json!({ "jobs": [{}] }));
        let lease = fetch(&mut client, "q");
        let path = format!("jobQueues/q/jobs/{}", lease["id"].as_str().unwrap());
        let generation = &lease["lease_generation"];
        let call = json!({ "lease_generation": generation, "name": "part", "total": 1, "jobs": [{ "queue": "children" }] });
        post(&mut client, &format!("{path}:call"), &call);
        post(
            &mut client,
            "jobQueues/q:release",
            &json!({ "jobs": [with(&lease, json!({ "wait_for": [0] }))] }),
        );
        server.stop();
        tables.execute("update record set value = '' where key like '%/outcome/%'");

        let server = launch.start();
        let mut client = server.client();
        client.call("DELETE", "/v1/jobQueues/children", &[], None).unwrap();
        eventually("the caller fails", || get(&mut client, &path)["state"] == "failed");
    });
}

#[test]
fn looking_at_a_damaged_job_leaves_it_queued() {
    on_both_stores(|launch, tables| {
        let server = launch.start();
        let mut client = server.client();
        for queue in ["q", "children"] {
            post(&mut client, &format!("jobQueues?queue_id={queue}"), &json!({}));
        }
        let lease = store_job(&mut client, 0, Part::StepRow);
        post(&mut client, "jobQueues/q:release", &json!({ "jobs": [lease] }));
        server.stop();
        damage(tables, &[Part::StepRow]);

        let server = launch.start();
        let mut client = server.client();
        let path = format!("jobQueues/q/jobs/{}", lease["id"].as_str().unwrap());
        let steps = client.call("GET", &format!("/v1/{path}/steps"), &[], None);
        assert_eq!(steps.unwrap_err().code(), "storage_corrupt");
        post(&mut client, "jobs:supervise", &json!({}));
        assert_eq!(get(&mut client, &path)["state"], "created");
    });
}
