//! The jobs or messages of the tenants `a`, `b` and `c`, which arrive ten seconds apart.
//!
//! They have one, at least four, and two items, so a count shows whose items a call has changed.

use std::sync::Arc;
use std::time::Duration;

use axum::http::Method;
use millpond_runtime::{Engine, EngineSettings};
use millpond_server::{CONNECTIONS, RUNTIME_CACHE_BYTES_MIN};
use millpond_test_stores::new_store;
use serde_json::{Value, json};

use crate::harness::{ManualClock, Server, event, leases};

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Items {
    QueuedJobs,
    FailedJobs,
    /// The copies of jobs that failed in another queue.
    DeadJobs,
    DeadMessages,
    GroupFailures,
}

impl Items {
    pub(super) fn are_jobs(self) -> bool {
        !matches!(self, Self::DeadMessages | Self::GroupFailures)
    }
}

/// The items of the tenant `b`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    pub(super) count: usize,
    /// The size of each job's step result, or of each message's payload.
    pub(super) bytes: usize,
}

pub(super) struct Scene {
    pub(super) server: Server,
    items: Items,
    size: Size,
    /// The flow of `a`'s job.
    flow: Value,
    /// The batch of `b`'s jobs.
    pub(super) batch: String,
}

pub(super) fn number(count: &Value) -> usize {
    count.to_string().trim_matches('"').parse().expect("a count")
}

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

impl Scene {
    pub(super) async fn new(items: Items, size: Size) -> Self {
        let clock = Arc::new(ManualClock::default());
        let engine =
            Engine::start_with_clock(EngineSettings::default(), Arc::new(new_store()), clock.clone());
        let server =
            Server::made(engine, CONNECTIONS, |app| app.with_runtime_cache(RUNTIME_CACHE_BYTES_MIN)).await;
        let mut scene = Self { server, items, size, flow: Value::Null, batch: String::new() };
        scene.create_resources().await;
        for tenant in ["a", "b", "c"] {
            let bytes = if tenant == "b" { size.bytes } else { 0 };
            let per_request = if bytes > 0 {
                4
            } else if items.are_jobs() {
                1_000
            } else {
                100
            };
            let total = scene.count_of(tenant);
            for sent in (0..total).step_by(per_request) {
                let part = Size { count: per_request.min(total - sent), bytes };
                if items.are_jobs() {
                    scene.add_jobs(tenant, part).await;
                } else {
                    scene.add_messages(tenant, part).await;
                }
            }
            clock.advance(Duration::from_secs(10));
        }
        scene
    }

    pub(super) async fn post(&self, path: &str, body: Value) -> Value {
        self.server.post(&format!("/v1/{path}"), body).await.ok()
    }

    async fn create_resources(&mut self) {
        self.post("jobQueues?queue_id=other", json!({})).await;
        // Its final job stays queued, so a call that ignores the queue changes one job too many.
        let created = self.post("jobBatches", json!({ "final_job": { "queue": "other" } })).await;
        self.batch = created["batch"]["id"].as_str().expect("an ID").to_owned();
        let once = json!({ "spec": { "max_deliveries": 1 } });
        self.post("topics?topic_id=t", json!({})).await;
        self.post("topics/t/groups?group_id=g", once.clone()).await;
        if self.items.are_jobs() {
            self.post("jobQueues?queue_id=q", json!({})).await;
            self.post("jobQueues?queue_id=source", json!({ "dead_letter": "q" })).await;
        } else {
            self.post("queues?queue_id=q", once).await;
        }
    }

    async fn add_jobs(&mut self, tenant: &str, size: Size) {
        let queue = if self.items == Items::DeadJobs { "source" } else { "q" };
        let mut job = json!({
            "data": { "tenant": format!("tenant-{tenant}") }, "group": { "id": tenant }, "singleton_key": tenant,
        });
        let sent = match tenant {
            "a" => {
                job["queue"] = json!(queue);
                job["ref"] = json!("only");
                self.flow = self.post("jobs:flow", json!({ "jobs": [job] })).await["flow_id"].take();
                self.post("jobs:find", json!({ "flow_id": self.flow })).await["jobs"].take()
            }
            "b" => {
                job["queue"] = json!(queue);
                let path = format!("jobBatches/{}:add", self.batch);
                self.post(&path, json!({ "jobs": vec![job; size.count] })).await["results"].take()
            }
            _ => {
                let path = format!("jobQueues/{queue}:send");
                self.post(&path, json!({ "jobs": vec![job; size.count] })).await["results"].take()
            }
        };
        let jobs: Vec<_> = list(&sent).iter().map(|job| json!({ "id": job["id"] })).collect();
        if size.bytes > 0 {
            self.store_steps(queue, size).await;
            self.post(&format!("jobQueues/{queue}:release"), json!({ "jobs": jobs, "delay": "1h" })).await;
        }
        if self.items != Items::QueuedJobs {
            let failure = json!({ "jobs": jobs, "output": tenant, "terminal": true });
            self.post(&format!("jobQueues/{queue}:fail"), failure).await;
        }
    }

    async fn store_steps(&self, queue: &str, size: Size) {
        let fetch = json!({ "max_jobs": size.count, "ignore_groups": ["a"] });
        let fetched = self.post(&format!("jobQueues/{queue}:fetch"), fetch).await;
        let result = "x".repeat(size.bytes);
        for job in list(&fetched["jobs"]) {
            let (id, lease) = (&job["id"], &job["lease_generation"]);
            let step =
                format!(r#"{{"id": {id}, "lease_generation": {lease}, "name": "s", "result": "{result}"}}"#);
            let (path, headers) =
                (format!("/v1/jobQueues/{queue}:step"), [("content-type", "application/json")]);
            self.server.call(Method::POST, &path, &headers, format!(r#"{{"steps": [{step}]}}"#)).await.ok();
        }
    }

    async fn add_messages(&self, tenant: &str, size: Size) {
        let is_group = self.items == Items::GroupFailures;
        let path = if is_group { "topics/t" } else { "queues/q" };
        let in_group = |mut body: Value| {
            if is_group {
                body["group"] = json!("g");
            }
            body
        };
        let mut event = event(tenant);
        event["data"] = json!("x".repeat(size.bytes));
        self.post(&format!("{path}:send"), json!({ "events": vec![event; size.count] })).await;
        let leased =
            self.post(&format!("{path}:lease"), in_group(json!({ "max_messages": size.count }))).await;
        let mut nack = in_group(leases(list(&leased["messages"])));
        nack["error"] = json!(tenant);
        self.post(&format!("{path}:nack"), nack).await;
    }

    /// Returns the number of items with which these tenants began.
    pub(super) fn count_of(&self, tenants: &str) -> usize {
        let counts = [('a', 1), ('b', self.size.count), ('c', 2)];
        counts.iter().filter(|(tenant, _)| tenants.contains(*tenant)).map(|(_, count)| count).sum()
    }

    fn resource(&self) -> &'static str {
        if self.items == Items::GroupFailures { "/v1/topics/t/groups/g" } else { "/v1/queues/q" }
    }

    /// Returns the number of items that no call has changed.
    pub(super) async fn unchanged(&self) -> usize {
        let status = self.server.get(self.resource()).await.ok()["status"].take();
        match self.items {
            Items::QueuedJobs | Items::DeadJobs => {
                number(&status["ready_count"]) + number(&status["delayed_count"])
            }
            _ => number(&status["dead_letter_count"]),
        }
    }

    /// Returns a tenant's group in the list of failures.
    async fn failures_of(&self, tenant: &str) -> Value {
        let failures = self.server.get(&format!("{}/failures?limit=2", self.resource())).await.ok();
        list(&failures["groups"]).iter().find(|group| group["error"] == tenant).expect("a group").clone()
    }

    /// Returns a value for a filter, and the tenants that it selects.
    pub(super) async fn example(&self, filter: &str) -> (Value, &'static str) {
        let time = |seconds: i64| json!(millpond_api::time::render((1_700_000_000 + seconds) * 1_000));
        match (filter, self.items) {
            ("data", _) => (json!({ "tenant": "tenant-b" }), "b"),
            ("text", _) => (json!("tenant-b"), "b"),
            ("group_id" | "singleton_key", _) => (json!("b"), "b"),
            ("batch_id", _) => (json!(self.batch), "b"),
            ("flow_id", _) => (self.flow.clone(), "a"),
            ("ids", _) => (json!([self.post("jobQueues/q:find", json!({})).await["jobs"][0]["id"]]), "a"),
            ("message_ids", _) => (json!([self.failures_of("a").await["messages"][0]["message_id"]]), "a"),
            ("error_id", _) => (self.failures_of("b").await["error_id"].take(), "b"),
            ("finished_after" | "finished_before", Items::QueuedJobs) => (time(15), ""),
            ("created_after" | "finished_after" | "start_time", _) => (time(5), "bc"),
            ("created_before" | "finished_before" | "end_time", _) => (time(15), "ab"),
            ("exclude_copies", Items::DeadJobs) => (json!(true), ""),
            ("exclude_copies" | "exclude_children" | "roots_only", _) => (json!(true), "abc"),
            ("task" | "dedup_key", _) => (json!("other"), ""),
            ("queue", _) => (json!("source"), ""),
            ("source_queue", _) => (json!("other"), ""),
            ("states", Items::QueuedJobs) => (json!(["active"]), ""),
            ("states", _) => (json!(["cancelled"]), ""),
            ("steps", _) => (json!([{ "queue": "source", "cancel_all": true }]), ""),
            ("target", _) => (json!("waiting"), ""),
            ("waiting_for", _) => (json!(["call"]), ""),
            _ => panic!("the filter {filter} needs an example"),
        }
    }
}
