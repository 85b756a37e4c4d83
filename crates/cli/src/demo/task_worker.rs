//! Runs the shop's [workflows](super::tasks) as an SDK's worker does, one step of each job at a time.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use http::Method;
use serde_json::{Value, json};

use super::api::Api;
use super::process::Process;
use super::tasks::{self, Action, Step, WORKED};

const SLOTS: u64 = 10;

pub(super) struct TaskWorker {
    processes: [Process; WORKED.len()],
    /// The queues that may have ready jobs.
    due: BTreeSet<&'static str>,
    running: Vec<Run>,
}

struct Run {
    queue: &'static str,
    job: Value,
    /// The steps that have not completed.
    steps: VecDeque<Step>,
}

impl TaskWorker {
    pub(super) fn new() -> Self {
        let processes = WORKED.map(|queue| Process::with_workflow(tasks::workflow(queue)));
        Self { processes, due: BTreeSet::new(), running: Vec::new() }
    }

    pub(super) fn is_busy(&self) -> bool {
        !self.due.is_empty() || !self.running.is_empty()
    }

    /// Makes its next turn fetch from every queue.
    pub(super) fn poll(&mut self) {
        self.due.extend(WORKED);
    }

    /// Ends the current step of each job, which has taken `elapsed`, and fetches more. Returns the first error.
    pub(super) async fn work(&mut self, api: &Api, elapsed: Duration) -> anyhow::Result<()> {
        let mut results = Vec::new();
        for mut run in std::mem::take(&mut self.running) {
            match run.advance(api, elapsed).await {
                Ok(true) => self.running.push(run),
                // Its children or its caller may be ready now.
                Ok(false) => self.poll(),
                Err(error) => results.push(Err(error)),
            }
        }
        for (queue, process) in WORKED.into_iter().zip(&mut self.processes) {
            if self.due.remove(queue) {
                results.push(fetch(api, queue, process).await.map(|runs| self.running.extend(runs)));
            }
        }
        results.into_iter().collect()
    }
}

async fn fetch(api: &Api, queue: &'static str, process: &mut Process) -> anyhow::Result<Vec<Run>> {
    let mut runs = Vec::new();
    for job in process.fetch(api, queue, SLOTS, SLOTS).await?.as_array().into_iter().flatten() {
        let mut run = Run { queue, steps: tasks::handler(job).into(), job: job.clone() };
        if job["step_count"].is_number() {
            let journal = api.call(Method::GET, &format!("/v1/{}/steps", run.path()), None).await?;
            for stored in journal["steps"].as_array().into_iter().flatten() {
                run.steps.retain(|step| stored["name"] != step.name || stored["state"] != "completed");
            }
        }
        runs.push(run);
    }
    Ok(runs)
}

impl Run {
    fn path(&self) -> String {
        format!("jobQueues/{}/jobs/{}", self.queue, self.job["id"].as_str().unwrap_or_default())
    }

    fn fenced(&self, mut fields: Value) -> Value {
        fields["id"] = self.job["id"].clone();
        fields["lease_generation"] = self.job["lease_generation"].clone();
        json!([fields])
    }

    async fn post(&self, api: &Api, verb: &str, body: Value) -> anyhow::Result<Value> {
        api.post(&format!("jobQueues/{}:{verb}", self.queue), body).await
    }

    /// Goes on to the next step that takes time. Returns whether the job is still active.
    async fn advance(&mut self, api: &Api, elapsed: Duration) -> anyhow::Result<bool> {
        let mut output = Value::Null;
        while let Some(step) = self.steps.pop_front() {
            let stored = self.store(api, &step, elapsed).await?;
            if stored["state"] != "completed" {
                self.stop_at(api, &step, &stored).await?;
                return Ok(false);
            }
            if self
                .steps
                .front()
                .is_some_and(|next| matches!(next.action, Action::Return(_) | Action::Throw(_)))
            {
                return Ok(true);
            }
            if let Action::Return(result) = step.action {
                output = result;
            }
        }
        self.post(api, "complete", json!({ "jobs": self.fenced(json!({})), "output": output })).await?;
        Ok(false)
    }

    /// Returns the stored step, or null if the job has lost its lease.
    async fn store(
        &self,
        api: &Api,
        Step { name, action }: &Step,
        elapsed: Duration,
    ) -> anyhow::Result<Value> {
        let took = format!("{}ms", elapsed.as_millis());
        let workflow = tasks::workflow(self.queue);
        let mut step = match action {
            Action::Return(result) => json!({ "name": name, "duration": took, "result": result }),
            Action::Throw(error) => json!({
                "name": name, "duration": took, "error": error, "final": true, "exhausted": true, "order": 0
            }),
            Action::Pause { kind, duration } => {
                json!({ "name": name, "kind": kind, "duration": duration, "order": 0 })
            }
            Action::Call(jobs) => {
                let lease = &self.job["lease_generation"];
                let call = json!({
                    "lease_generation": lease, "name": name, "total": jobs.len(), "jobs": jobs, "workflow": workflow
                });
                return Ok(api.post(&format!("{}:call", self.path()), call).await?["step"].take());
            }
        };
        step["workflow"] = workflow;
        Ok(self.post(api, "step", json!({ "steps": self.fenced(step) })).await?["results"][0]["step"].take())
    }

    /// Suspends the job if the step is pending, and otherwise fails it for good.
    async fn stop_at(&self, api: &Api, step: &Step, stored: &Value) -> anyhow::Result<()> {
        let error = match (stored["state"].as_str(), &step.action) {
            (None, _) => return Ok(()),
            (Some("pending"), _) => {
                let jobs = self.fenced(json!({ "wait_for": [stored["number"]] }));
                return self.post(api, "release", json!({ "jobs": jobs })).await.map(drop);
            }
            (_, Action::Throw(error)) => error.clone(),
            (Some("failed"), _) => {
                json!({ "name": "CallError", "message": format!("call {:?} failed", step.name) })
            }
            _ => json!({ "name": "TimeoutError", "message": format!("{:?} timed out", step.name) }),
        };
        let jobs = self.fenced(json!({}));
        self.post(api, "fail", json!({ "jobs": jobs, "output": error, "terminal": true })).await.map(drop)
    }
}
