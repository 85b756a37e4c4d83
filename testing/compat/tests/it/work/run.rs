//! Acts as the worker of one job.

use millpond_test_wait::eventually;
use serde_json::{Value, json};

use super::jobs::Queue;
use crate::contents::assert_contains;

/// A run of a job, as its worker sees it.
pub(super) struct Run<'a> {
    queue: &'a Queue<'a>,
    /// The job's `id` and `lease_generation`.
    fence: Value,
}

impl<'a> Run<'a> {
    /// Fetches the next job, which must have this name.
    pub(super) fn fetch(queue: &'a Queue, name: &str) -> Self {
        Self::start(queue, name, || queue.post("fetch", &json!({}))["jobs"][0].clone())
    }

    /// Fetches it as a worker that replays failures and calls.
    pub(super) fn fetch_replaying(queue: &'a Queue, name: &str) -> Self {
        Self::start(queue, name, || queue.fetch_replaying())
    }

    fn start(queue: &'a Queue, name: &str, fetch: impl Fn() -> Value) -> Self {
        let job = eventually(&format!("{name} resumes"), || Some(fetch()).filter(Value::is_object));
        assert_eq!(job["data"]["name"], name);
        Self { queue, fence: json!({"id": job["id"], "lease_generation": job["lease_generation"]}) }
    }

    /// Returns the run whose lease the release granted and noted under this name.
    pub(super) fn held(queue: &'a Queue, name: &str) -> Self {
        Self { queue, fence: queue.0.expected[name]["jobs"][0].clone() }
    }

    fn fenced(&self, mut fields: Value) -> Value {
        fields.as_object_mut().unwrap().extend(self.fence.as_object().unwrap().clone());
        fields
    }

    pub(super) fn step(&self, step: Value) -> Value {
        self.queue.post("step", &json!({"steps": [self.fenced(step)]}))["results"][0].take()
    }

    pub(super) fn approval(&self) -> Value {
        self.step(json!({"kind": "wait", "name": "approval"}))["step"].take()
    }

    pub(super) fn call(&self, mut call: Value) -> Value {
        call["lease_generation"] = self.fence["lease_generation"].clone();
        let id = self.fence["id"].as_str().unwrap();
        self.queue.0.post(&format!("jobQueues/{}/jobs/{id}:call", self.queue.1), &call)
    }

    pub(super) fn report(&self, report: Value) {
        assert_eq!(self.queue.post("report", &self.fenced(report))["ids"], json!([self.fence["id"]]));
    }

    fn settle(self, verb: &str, fields: Value) {
        let settled = self.queue.post(verb, &json!({"jobs": [self.fenced(fields)]}));
        assert_eq!(settled["ids"], json!([self.fence["id"]]));
    }

    pub(super) fn suspend(self, step: &Value) {
        assert_eq!(step["state"], "pending");
        self.settle("release", json!({"wait_for": [step["number"]]}));
    }

    pub(super) fn fail(self, error: &Value) {
        self.settle("fail", json!({"output": error}));
    }

    pub(super) fn complete(self) {
        self.settle("complete", json!({}));
    }

    /// Replays the two steps that the recorder's `begin` stored, stores a third and completes the job.
    pub(super) fn finish(self) {
        let [first, second, third] = [1, 2, 3]
            .map(|occurrence| self.step(json!({"name": "größe", "occurrence": occurrence, "result": "new"})));
        assert_contains(&first, &json!({"outcome": "found", "step": {"result": {"rows": 42}}}));
        assert_eq!(second["outcome"], "found");
        assert_eq!(second["step"].get("result"), None);
        assert_eq!(third["outcome"], "stored");
        self.complete();
    }
}
