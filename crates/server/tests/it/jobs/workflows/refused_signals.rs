//! Signals that a worker's schema refuses.

use serde_json::{Value, json};

use super::{receipt, success};
use crate::jobs::Jobs;
use crate::jobs::steps::pick;

/// A job and its wait.
struct Waiting {
    jobs: Jobs,
    job: Value,
    number: u32,
}

impl Waiting {
    /// Starts a wait of a minute after this many other steps.
    async fn after_steps(number: u32) -> Self {
        let jobs = Jobs::with(json!({})).await;
        let job = jobs.started_job().await;
        for order in 1..=number {
            jobs.write(&job, success(&order.to_string(), order)).await;
        }
        jobs.write(&job, json!({ "kind": "wait", "name": "approval", "duration": "60s", "order": 0 })).await;
        Self { jobs, job, number }
    }

    async fn signal(&self, data: &str) {
        self.jobs.signal(&self.job["id"], data).await.ok();
    }

    /// Refuses or accepts the Nth signal after the wait. Returns the outcome, and the wait's state and result.
    async fn judge(&self, verb: &str, nth: u32) -> Value {
        let mut step = json!({ "kind": "wait", "name": "approval", "number": self.number });
        step[format!("{verb}_signal")] = json!(self.number + nth);
        let result = self.jobs.write(&self.job, step).await;
        json!([result["outcome"], result["step"]["state"], result["step"]["result"]])
    }
}

#[tokio::test]
async fn a_refused_signal_keeps_its_data_and_later_ones_pass_it() {
    // With 14 steps before the wait, it and the first signal are in the journal's index.
    for steps in [0, 14] {
        let waiting = Waiting::after_steps(steps).await;
        waiting.signal("bad").await;
        waiting.signal("worse").await;
        assert_eq!(waiting.judge("refuse", 1).await, json!(["stored", "completed", "worse"]));
        assert_eq!(waiting.judge("refuse", 1).await, json!(["found", "completed", "worse"]));
        assert_eq!(waiting.judge("refuse", 2).await, json!(["stored", "pending", null]));
        let Waiting { jobs, job, number } = waiting;
        jobs.end_run("release", &job, json!({ "wait_for": [number] })).await;
        let jobs = jobs.restart(1).await;
        jobs.assert_explained(&job["id"], "schema has refused the signal \"approval\"").await;
        let refused = jobs.journal(&job["id"]).await["steps"][number as usize + 1].take();
        assert_eq!(pick(&refused, "state refused result"), json!(["pending", true, "bad"]));

        jobs.signal(&job["id"], "good").await.ok();
        let job = jobs.fetch_version(1).await;
        assert_eq!(jobs.write(&job, receipt("approval", number, 99)).await["step"]["result"], "good");
        let next_wait = json!({ "kind": "wait", "name": "approval", "occurrence": 2, "order": 0 });
        assert_eq!(jobs.write(&job, next_wait).await["step"]["state"], "pending");
    }
}

#[tokio::test]
async fn an_accepted_signal_takes_the_place_of_a_later_one_until_the_wait_is_received() {
    let waiting = Waiting::after_steps(0).await;
    waiting.signal("first").await;
    waiting.judge("refuse", 1).await;
    waiting.signal("second").await;
    for outcome in ["stored", "found"] {
        assert_eq!(waiting.judge("accept", 1).await, json!([outcome, "completed", "first"]));
    }
    assert_eq!(waiting.judge("accept", 2).await, json!(["found", "completed", "first"]));
    assert_eq!(waiting.judge("accept", 0).await[0], "refused");
    let Waiting { jobs, job, .. } = &waiting;
    assert_eq!(jobs.results(&job["id"]).await, json!(["first", null, "second"]));
    assert_eq!(jobs.of_steps(job, "refused").await, json!([null, null, null]));
    jobs.write(job, receipt("approval", 0, 1)).await;
    assert_eq!(waiting.judge("refuse", 1).await, json!(["found", "completed", "first"]));
}

#[tokio::test]
async fn a_wait_keeps_its_deadline_and_takes_only_signals_that_came_before_it() {
    let waiting = Waiting::after_steps(0).await;
    waiting.signal("in time").await;
    waiting.jobs.pass(61).await;
    waiting.signal("late").await;
    assert_eq!(waiting.judge("refuse", 1).await, json!(["stored", "timed_out", null]));
    let Waiting { jobs, job, .. } = &waiting;
    jobs.write(job, json!({ "kind": "wait", "name": "approval", "occurrence": 2, "order": 0 })).await;
    jobs.write(job, json!({ "name": "approval", "number": 3, "refuse_signal": 2 })).await;
    assert_eq!(waiting.judge("accept", 2).await, json!(["found", "timed_out", null]));
    assert_eq!(waiting.judge("accept", 1).await, json!(["stored", "completed", "in time"]));
}

#[tokio::test]
async fn a_job_that_starts_over_judges_its_refused_signals_again() {
    let waiting = Waiting::after_steps(0).await;
    waiting.signal("bad").await;
    waiting.judge("refuse", 1).await;
    let Waiting { jobs, job, .. } = waiting;
    jobs.fail_for_good(&job).await;
    jobs.call("retry", json!({ "jobs": [{ "id": job["id"], "discard_steps": true }] })).await.ok();
    assert_eq!(pick(&jobs.first_step(&job).await, "result refused"), json!(["bad", null]));
}
