//! The identity under which the demo fetches jobs, so that it appears among the workers.

use millpond_client::jobs::new_job_id;
use serde_json::{Value, json};

use super::api::Api;

pub(super) struct Process {
    id: String,
    requests: u64,
    workflows: Vec<Value>,
}

impl Process {
    pub(super) fn new() -> Self {
        Self { id: new_job_id(), requests: 0, workflows: Vec::new() }
    }

    pub(super) fn with_workflow(workflow: Value) -> Self {
        Self { workflows: vec![workflow], ..Self::new() }
    }

    /// Renews its watch of a queue, and fetches up to `most` jobs.
    pub(super) async fn fetch(
        &mut self,
        api: &Api,
        queue: &str,
        slots: u64,
        most: u64,
    ) -> anyhow::Result<Value> {
        self.requests += 1;
        let host = format!("{}-worker", queue.replace('~', "-"));
        let worker = json!({ "id": self.id, "host": host, "process_id": std::process::id() });
        let queues =
            json!([{ "queue": queue, "slots": slots, "max_jobs": most, "workflows": self.workflows }]);
        api.post("workers:watch", json!({ "worker": worker, "number": self.requests, "queues": queues }))
            .await?;
        let mut fetch = json!({ "worker": worker, "fetch_number": self.requests, "max_jobs": most });
        fetch["workflows"] = json!(self.workflows);
        Ok(api.post(&format!("jobQueues/{queue}:fetch"), fetch).await?["jobs"].take())
    }
}
