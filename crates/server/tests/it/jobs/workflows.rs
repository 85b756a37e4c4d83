//! The jobs of workflows.

mod bad_input;
mod declarations;
mod departures;
mod failures;
mod limits;
mod named_steps;
mod refused_signals;
mod repairs;
mod samples;
mod versions;
mod warnings;

use serde_json::{Value, json};

use super::calls::with;
use super::steps::fenced;
use super::{Jobs, field};

fn checkout(version: u32) -> Value {
    json!({ "name": "checkout", "version": version })
}

pub(super) fn success(name: &str, order: u32) -> Value {
    json!({ "name": name, "result": "done", "order": order })
}

/// Returns the last try of a step, which the handler has not received.
pub(super) fn final_failure(name: &str) -> Value {
    json!({ "name": name, "error": "declined", "final": true, "exhausted": true, "order": 0, "replay": "thrown" })
}

fn receipt(name: &str, number: u32, order: u32) -> Value {
    json!({ "name": name, "number": number, "order": order })
}

impl Jobs {
    /// Fetches a job as a worker with this version of the workflow.
    pub(super) async fn fetch_version(&self, version: u32) -> Value {
        let fetch = json!({ "workflows": [checkout(version)], "include_metadata": true });
        self.post_as_current("/v1/jobQueues/q:fetch", fetch).await["jobs"][0].clone()
    }

    /// Stores a step as version 1 of the workflow.
    pub(super) async fn write(&self, job: &Value, step: Value) -> Value {
        self.store_step(job, with(step, "workflow", checkout(1))).await
    }

    /// Fails a job as a run that has departed, and returns whether the server has released it.
    pub(super) async fn depart(&self, job: &Value) -> bool {
        let target = fenced(job, json!({ "departed": true, "output": { "message": "no step pay" } }));
        let response = self.call("fail", json!({ "jobs": [target] })).await.ok();
        assert_eq!(response["ids"], json!([job["id"]]));
        response["refunded_ids"] == response["ids"]
    }

    async fn fail_for_good(&self, job: &Value) {
        self.call("fail", json!({ "jobs": [fenced(job, json!({}))], "terminal": true })).await.ok();
    }

    /// Returns one field of each of a job's steps.
    async fn of_steps(&self, job: &Value, name: &str) -> Value {
        field(&self.journal(&job["id"]).await["steps"], name)
    }
}
