//! The SQL functions and views for jobs, against the server on a PostgreSQL of its own.

mod access;
mod bad_input;
mod batches;
mod consistency;
mod limits;
mod options;
mod sending;
mod settling;
mod views;

use millpond_blackbox::client::Client;
use millpond_blackbox::server::{Launch, Server};
use millpond_test_postgres::Cluster;
use millpond_test_wait::eventually;
use postgres::{NoTls, SimpleQueryMessage};
use serde_json::{Value, json};

const ID: &str = "0198c0de-0000-7000-8000-000000000001";

/// A server with the job queue `q`, an HTTP client and a SQL session.
struct World {
    sql: Session,
    client: Client,
    server: Server,
    cluster: Cluster,
}

impl World {
    fn new() -> Self {
        Self::on(Cluster::start().expect("PostgreSQL is installed"))
    }

    fn on(cluster: Cluster) -> Self {
        let server = launch(&cluster).start();
        let mut world =
            Self { sql: Session::of(&cluster, "postgres"), client: server.client(), server, cluster };
        world.create("q", &json!({}));
        world
    }

    /// Stops the server, so that everything `work` commits is waiting when the next one starts.
    fn while_stopped(self, work: impl FnOnce(&Cluster)) -> Self {
        let Self { sql, server, cluster, .. } = self;
        server.stop();
        work(&cluster);
        let server = launch(&cluster).start();
        Self { sql, client: server.client(), server, cluster }
    }

    #[track_caller]
    fn post(&mut self, path: &str, body: &Value) -> Value {
        self.client.call("POST", &format!("/v1/{path}"), &[], Some(body)).expect(path)
    }

    #[track_caller]
    fn put(&mut self, path: &str, body: &Value) -> Value {
        self.client.call("PUT", &format!("/v1/{path}"), &[], Some(body)).expect(path)
    }

    #[track_caller]
    fn get(&mut self, path: &str) -> Value {
        self.client.call("GET", &format!("/v1/{path}"), &[], None).expect(path)
    }

    #[track_caller]
    fn create(&mut self, queue: &str, spec: &Value) -> Value {
        self.post(&format!("jobQueues?queue_id={queue}"), spec)
    }

    /// Sends a job over HTTP and returns its ID.
    #[track_caller]
    fn send(&mut self, queue: &str, job: &Value) -> String {
        text(&self.post(&format!("jobQueues/{queue}:send"), &json!({"jobs": [job]}))["results"][0]["id"])
    }

    /// Waits for a job, and allows SQL settlement on its queue.
    #[track_caller]
    fn fetch(&mut self, queue: &str) -> Value {
        let body = json!({"wait": "20s", "settled_by_sql": true, "include_metadata": true});
        eventually("a job is fetched", || {
            self.post(&format!("jobQueues/{queue}:fetch"), &body)["jobs"].get(0).cloned()
        })
    }

    /// Waits until the server has applied every committed command.
    #[track_caller]
    fn applied(&mut self) {
        eventually("the intake is empty", || self.sql.value("select count(*) from millpond.intake") == "0");
    }

    #[track_caller]
    fn job(&mut self, queue: &str, id: &str) -> Value {
        self.applied();
        self.get(&format!("jobQueues/{queue}/jobs/{id}"))
    }

    #[track_caller]
    fn status(&mut self, queue: &str) -> Value {
        self.applied();
        self.get(&format!("jobQueues/{queue}"))["status"].take()
    }
}

fn launch(cluster: &Cluster) -> Launch {
    Launch::on_database(&cluster.url("postgres"), "millpond")
}

struct Session(postgres::Client);

impl Session {
    fn of(cluster: &Cluster, role: &str) -> Self {
        let url = cluster.url("postgres").replace("://postgres@", &format!("://{role}@"));
        Self(postgres::Client::connect(&url, NoTls).expect("the role can log in"))
    }

    /// Returns the first column of every row, with `null` for NULL.
    #[track_caller]
    fn run(&mut self, sql: &str) -> Vec<String> {
        let first = |message| match message {
            SimpleQueryMessage::Row(row) => Some(row.get(0).unwrap_or("null").to_owned()),
            _ => None,
        };
        self.0.simple_query(sql).expect(sql).into_iter().filter_map(first).collect()
    }

    #[track_caller]
    fn value(&mut self, sql: &str) -> String {
        let [value] = self.run(sql).try_into().expect("one row");
        value
    }

    #[track_caller]
    fn json(&mut self, sql: &str) -> Value {
        serde_json::from_str(&self.value(sql)).expect("the value is JSON")
    }

    /// Returns the SQLSTATE and the message of a statement that must fail.
    #[track_caller]
    fn error(&mut self, sql: &str) -> String {
        let error = self.0.batch_execute(sql).expect_err(sql);
        let error = error.as_db_error().expect("the database raised it");
        format!("{} {}", error.code().code(), error.message())
    }
}

fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

/// Asserts that `actual` has every field of `expected`. Null stands for a missing field too.
#[track_caller]
fn assert_fields(actual: &Value, expected: &Value) {
    for (field, value) in expected.as_object().expect("an object") {
        assert_eq!(actual[field], *value, "{field} of {actual}");
    }
}
