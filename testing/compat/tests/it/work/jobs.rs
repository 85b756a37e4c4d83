//! Works the jobs of `fixtures/record/jobs.sh` and `intake.sql`. The payload of each job is its name.

use millpond_test_wait::eventually;
use serde_json::{Value, json};

use crate::contents::{Opening, assert_contains, compare};
use crate::server::Server;

/// A job queue of a fixture.
pub(super) struct Queue<'a>(pub(super) &'a Server, pub(super) &'a str);

impl Queue<'_> {
    pub(super) fn post(&self, verb: &str, body: &Value) -> Value {
        self.0.post(&format!("jobQueues/{}:{verb}", self.1), body)
    }

    /// Returns the first job with this name, or null.
    pub(super) fn job(&self, name: &str) -> Value {
        self.post("find", &json!({"data": {"name": name}}))["jobs"][0].clone()
    }

    /// Returns the path of the first job with this name.
    pub(super) fn path(&self, name: &str) -> String {
        format!("jobQueues/{}/jobs/{}", self.1, self.job(name)["id"].as_str().unwrap())
    }

    /// Returns the next job for a worker that replays failures and calls, or null.
    pub(super) fn fetch_replaying(&self) -> Value {
        let path = format!("/v1/jobQueues/{}:fetch", self.1);
        let fetched: Value = self.0.call("POST", &path, &[("millpond-steps", "2")], "{}").parse().unwrap();
        fetched["jobs"][0].clone()
    }

    /// Waits until a job has these fields.
    pub(super) fn await_job(&self, name: &str, fields: &Value) {
        eventually(&format!("{name} in {} is {fields}", self.1), || {
            compare(&self.job(name), fields, &[]).is_ok()
        });
    }

    /// Asserts which jobs a fetch of all available ones returns.
    #[track_caller]
    pub(super) fn assert_fetches(&self, expected: &[&str]) {
        self.assert_fetches_with(json!({}), expected);
    }

    #[track_caller]
    pub(super) fn assert_fetches_with(&self, mut options: Value, expected: &[&str]) {
        options["max_jobs"] = 100.into();
        let fetched = self.post("fetch", &options);
        let names: Vec<_> =
            fetched["jobs"].as_array().unwrap().iter().map(|job| &job["data"]["name"]).collect();
        assert_eq!(names, expected, "in {}", self.1);
    }

    /// Asserts which jobs are available, and completes them.
    #[track_caller]
    pub(super) fn assert_completes(&self, expected: &[&str]) {
        self.assert_fetches(expected);
        for name in expected {
            self.act("complete", name);
        }
    }

    #[track_caller]
    pub(super) fn act(&self, verb: &str, name: &str) {
        let id = self.job(name)["id"].take();
        assert_eq!(self.post(verb, &json!({"jobs": [{"id": id}]}))["ids"], json!([id]), "{verb} {name}");
    }

    /// Asserts that a job is refused because of the one with this name.
    #[track_caller]
    pub(super) fn assert_refuses(&self, job: &Value, reason: &str, existing: &str) {
        let refusal = json!({"created": false, "reason": reason, "existing_id": self.job(existing)["id"]});
        assert_contains(&self.post("send", &json!({"jobs": [job]}))["results"][0], &refusal);
    }

    #[track_caller]
    fn send(&self, name: &str, key: &str) {
        let sent = self.post("send", &json!({"jobs": [{"data": {"name": name}, "singleton_key": key}]}));
        assert_eq!(sent["results"][0]["created"], true, "{sent}");
    }

    /// Settles with the lease that the release granted, and returns whether it was still held.
    fn settle_held(&self, verb: &str, name: &str) -> bool {
        self.post(verb, &self.0.expected[name])["ids"] != json!([])
    }
}

pub(super) fn assert_continue(server: &Server, opening: Opening) {
    jobs_keep_their_order(server);
    policies_refuse_duplicates(server);
    a_failed_job_blocks_its_key(server);
    if opening.keeps_leases() {
        active_jobs_keep_their_leases(server);
    } else {
        active_jobs_run_again(server);
    }
    parents_release_their_children(server);
    failures_and_publishes_are_routed(server, opening);
    a_task_notifies_its_pool(server);
}

fn jobs_keep_their_order(server: &Server) {
    let states = Queue(server, "states");
    states.assert_refuses(&json!({"id": states.job("plain")["id"]}), "duplicate_id", "plain");
    states.assert_refuses(
        &json!({"singleton_key": "report", "throttle": "31536000s"}),
        "throttled",
        "throttled",
    );
    states.send("new", "new");
    states.assert_fetches(&["high", "retried", "plain", "customized", "throttled", "new", "low"]);
    states.act("resume", "cancelled");
    states.act("retry", "failed");
    states.assert_fetches(&["failed", "cancelled"]);

    states.act("fail", "retried");
    let retried = server.get(&states.path("retried"));
    assert_contains(&retried, &json!({"state": "retry", "retry_count": 2, "attempts": [{}, {}, {}]}));

    let large = Queue(server, "blobs").post("fetch", &json!({}));
    assert!(large["jobs"][0]["data"] == "0123456789".repeat(30_000), "the chunked payload differs");
}

fn policies_refuse_duplicates(server: &Server) {
    let duplicate = json!({"singleton_key": "a"});
    let [short, stately, exclusive] = ["short", "stately", "exclusive"].map(|name| Queue(server, name));
    short.assert_refuses(&duplicate, "policy", "short-1");
    short.assert_fetches(&["short-1"]);
    short.send("short-2", "a");

    stately.assert_refuses(&duplicate, "policy", "stately-2");
    stately.assert_fetches(&["stately-1"]);
    stately.act("complete", "stately-1");
    stately.assert_fetches(&["stately-2"]);

    exclusive.assert_refuses(&duplicate, "policy", "exclusive-1");
    exclusive.assert_fetches(&["exclusive-1"]);
    exclusive.act("complete", "exclusive-1");
    exclusive.send("exclusive-2", "a");
}

fn a_failed_job_blocks_its_key(server: &Server) {
    let fifo = Queue(server, "key_strict_fifo");
    fifo.assert_fetches(&["fifo-other"]);
    fifo.act("retry", "fifo-1");
    for name in ["fifo-1", "fifo-2", "fifo-3"] {
        fifo.assert_fetches(&[name]);
        fifo.act("complete", name);
    }
}

fn active_jobs_keep_their_leases(server: &Server) {
    let [active, singleton] = ["active", "singleton"].map(|name| Queue(server, name));
    let one_per_group = || json!({"group_limit": {"default": 1}});
    active.assert_fetches_with(one_per_group(), &["other-group"]);
    assert!(active.settle_held("complete", "running"));
    assert_eq!(active.job("running")["state"], "completed");
    active.assert_fetches_with(one_per_group(), &["same-group"]);
    assert!(active.settle_held("fail", "stopping"));
    assert_eq!(active.job("stopping")["state"], "cancelled");

    singleton.assert_fetches(&[]);
    assert!(singleton.settle_held("complete", "singleton-1"));
    singleton.assert_fetches(&["singleton-2"]);
}

fn active_jobs_run_again(server: &Server) {
    let [active, singleton] = ["active", "singleton"].map(|name| Queue(server, name));
    assert!(!active.settle_held("complete", "running"));
    for (queue, name) in [(&active, "running"), (&active, "stopping"), (&singleton, "singleton-1")] {
        eventually("the invalid lease ends", || queue.job(name)["state"] != "active");
    }
    assert_eq!(active.job("stopping")["state"], "cancelled");
    active.assert_fetches_with(json!({"group_limit": {"default": 1}}), &["running", "other-group"]);
    singleton.assert_fetches(&["singleton-1"]);
}

fn parents_release_their_children(server: &Server) {
    let [steps, joins] = ["steps", "joins"].map(|name| Queue(server, name));
    steps.assert_fetches(&["left", "right"]);
    steps.act("complete", "left");
    joins.assert_fetches(&[]);
    steps.act("complete", "right");
    joins.assert_fetches(&["child"]);
    joins.act("complete", "child");
    joins.assert_fetches(&["grandchild"]);
}

fn failures_and_publishes_are_routed(server: &Server, opening: Opening) {
    let [fragile, graveyard, notices] = ["fragile", "graveyard", "notices"].map(|name| Queue(server, name));
    // 0.2.0 did not link a failed job to its dead letter. In either order, only the first of these has an effect.
    let failed = json!({"jobs": [{"id": fragile.job("broken")["id"]}]});
    let retries = || fragile.post("retry", &failed)["ids"] != json!([]);
    let redrives = || graveyard.post("redrive", &json!({}))["redriven_count"] == 1;
    assert!(if opening.keeps_leases() { redrives() && !retries() } else { retries() && !redrives() });
    fragile.assert_fetches(&["broken", "doomed"]);
    fragile.act("fail", "doomed");
    graveyard.assert_fetches(&["doomed"]);
    notices.assert_fetches(&["broken", "doomed"]);

    server.post("jobs:publish", &json!({"event": "signup", "job": {"data": {"name": "later"}}}));
    for listener in ["listener-a", "listener-b"] {
        Queue(server, listener).assert_fetches(&["published", "later"]);
    }
}

fn a_task_notifies_its_pool(server: &Server) {
    let [pool, done] = ["pool", "pool~done"].map(|name| Queue(server, name));
    let task = pool.post("fetch", &json!({}))["jobs"][0].take();
    assert_contains(&task["data"], &json!({"function": "double", "args": r#"{"n":21}"#}));
    pool.post("complete", &json!({"jobs": [{"id": task["id"]}]}));
    let notifications = done.post("fetch", &json!({"max_jobs": 10, "include_metadata": true}));
    assert_contains(&notifications["jobs"], &json!([{"source": {"id": task["id"], "state": "completed"}}]));
}

/// Checks the job commands that were committed in SQL while no server ran.
pub(crate) fn assert_intake_applies(server: &Server) {
    let [sent, settled, emptied] =
        ["intake-sent", "intake-settled", "intake-emptied"].map(|name| Queue(server, name));
    emptied.await_job("cancel-all", &json!({"state": "cancelled"}));

    let single = json!({
        "id": "0198c0de-0000-4000-8000-000000000002", "priority": 9, "singleton_key": "k",
        "group": {"id": "acme", "tier": "paid"}, "retry_limit": 8, "retry_delay": "3s", "retry_backoff": true,
        "retry_delay_max": "77s", "expire_in": "61s", "heartbeat": "31s", "retention": "999999s",
        "delete_after": "555s", "dead_letter": "intake-emptied",
    });
    assert_contains(&sent.job("single"), &single);
    sent.assert_fetches(&["single", "batched", "parent", "published"]);
    sent.act("complete", "parent");
    sent.assert_fetches(&["child"]);
    sent.assert_fetches_with(json!({"ignore_start_at": true}), &["deferred"]);

    assert_contains(&settled.job("complete"), &json!({"state": "completed", "output": {"pages": 3}}));
    assert_contains(
        &settled.job("fail"),
        &json!({"state": "failed", "output": {"message": "no such order"}}),
    );
    let touched = settled.job("touch");
    assert_eq!(touched["state"], "active");
    assert!(touched["heartbeat_time"].as_str() > touched["start_time"].as_str(), "{touched}");
    assert_eq!(settled.job("delete"), Value::Null);
    assert_eq!(settled.job("cancel")["state"], "cancelled");
}
