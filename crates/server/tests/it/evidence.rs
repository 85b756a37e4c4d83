//! Evidence of work that was not done: attempts, losses, failures by error, the overview, and groups' dead letters.

mod attempts;
mod failures;
mod groups;
mod why;

use std::sync::Arc;
use std::time::Duration;

use millpond_runtime::{Engine, EngineSettings};
use millpond_test_stores::new_store;
use serde_json::{Value, json};

use crate::harness::{ManualClock, Server, event, strings};

const Q: &str = "/v1/queues/q";
const G: &str = "/v1/topics/t/groups/g";

/// A server whose clock the test moves.
struct Scene {
    server: Server,
    clock: Arc<ManualClock>,
}

impl std::ops::Deref for Scene {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.server
    }
}

impl Scene {
    async fn new() -> Self {
        Self::with(EngineSettings::default()).await
    }

    async fn with(settings: EngineSettings) -> Self {
        let clock = Arc::new(ManualClock::default());
        let engine = Engine::start_with_clock(settings, Arc::new(new_store()), clock.clone());
        Self { server: Server::over(engine).await, clock }
    }

    fn pass(&self, seconds: u64) {
        self.clock.advance(Duration::from_secs(seconds));
        self.engine.nudge();
    }

    async fn queue(&self, id: &str, spec: Value) {
        self.post(&format!("/v1/queues?queue_id={id}"), json!({ "spec": spec })).await.ok();
    }

    async fn topic(&self, groups: &[(&str, Value)]) {
        self.post("/v1/topics?topic_id=t", json!({ "spec": { "retention": "600s" } })).await.ok();
        for (id, spec) in groups {
            self.post(&format!("/v1/topics/t/groups?group_id={id}"), json!({ "spec": spec })).await.ok();
        }
    }

    async fn publish(&self, query: &str, ids: &[&str]) -> Vec<String> {
        let events: Vec<_> = ids.iter().map(|id| event(id)).collect();
        strings(
            &self.post(&format!("/v1/topics/t:send{query}"), json!({ "events": events })).await.ok()["message_ids"],
        )
    }

    /// Leases the next message of a queue or group and settles it.
    async fn work(&self, reader: &str, verb: &str, mut body: Value) {
        let (path, group) =
            reader.split_once("/groups/").map_or((reader, None), |(path, id)| (path, Some(id)));
        let lease = group.map_or_else(|| json!({}), |group| json!({ "group": group }));
        let leased = self.post(&format!("{path}:lease"), lease.clone()).await.ok();
        body["leases"] = json!([leased["messages"][0]["lease"]]);
        body.as_object_mut().expect("an object").extend(lease.as_object().expect("an object").clone());
        assert_eq!(self.post(&format!("{path}:{verb}"), body).await.ok()["stale_leases"], json!([]));
    }

    async fn fail(&self, reader: &str, error: &str) {
        self.work(reader, "nack", json!({ "error": error })).await;
    }

    /// Fetches the next job of the queue `j` and fails it. Returns its ID.
    async fn fail_job(&self, output: Value) -> String {
        let id = self.post("/v1/jobQueues/j:fetch", json!({})).await.ok()["jobs"][0]["id"].clone();
        self.post("/v1/jobQueues/j:fail", json!({ "jobs": [{ "id": id }], "output": output })).await.ok();
        id.as_str().expect("an ID").to_owned()
    }

    async fn read(&self, path: &str) -> Value {
        self.get(path).await.ok()
    }
}

/// Returns one field of each item of a list.
fn each(list: &Value, field: &str) -> Value {
    list.as_array()
        .unwrap_or_else(|| panic!("not a list: {list}"))
        .iter()
        .map(|item| item[field].clone())
        .collect()
}
