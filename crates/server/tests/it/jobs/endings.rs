//! Every way in which a job can end, against everything that depends on a job.

mod calls;
mod clean_up;
mod viewers;
mod workflows;

use serde_json::{Value, json};

use super::steps::{approval, pick, scope};
use super::workers::worker;
use super::{Jobs, field};
use Way::{Cancel, Complete, Delete, DeleteQueue, Expire, Fail, Purge, Redrive, TimeOut};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Way {
    Complete,
    Fail,
    /// Its only attempt times out.
    TimeOut,
    Cancel,
    Delete,
    Purge,
    /// Its retention ends before it starts.
    Expire,
    /// It fails, and its dead letter is redriven.
    Redrive,
    DeleteQueue,
}

/// What each dependent sees.
struct Row {
    way: Way,
    /// The reason for which the handler is aborted.
    handler: Option<&'static str>,
    /// The state or the error that a waiting caller gets.
    caller: &'static str,
    /// The states of the children whose `on_parent_failure` is `block`, `cancel` and `run`.
    children: [&'static str; 3],
    /// The outcome that its schedule shows, if that still exists.
    schedule: Option<&'static str>,
    /// The reason of its queue's `why`, if that still exists.
    why: Option<&'static str>,
    /// The outcome that a call gets.
    call: &'static str,
}

const ORPHANS: [&str; 3] = ["stuck", "cancelled", "ready"];
const GONE: &str = "job_not_found";

#[rustfmt::skip]
const TABLE: [Row; 9] = [
    Row { way: Complete, handler: None, caller: "completed", children: ["ready"; 3], schedule: Some("completed"), why: Some("empty"), call: "completed" },
    Row { way: Fail, handler: Some("failed"), caller: "failed", children: ORPHANS, schedule: Some("failed"), why: Some("all_dead"), call: "failed" },
    Row { way: TimeOut, handler: None, caller: "failed", children: ORPHANS, schedule: Some("failed"), why: Some("all_dead"), call: "failed" },
    Row { way: Cancel, handler: Some("cancelled"), caller: "cancelled", children: ORPHANS, schedule: Some("cancelled"), why: Some("empty"), call: "cancelled" },
    Row { way: Delete, handler: Some("deleted"), caller: GONE, children: ORPHANS, schedule: Some("cancelled"), why: Some("empty"), call: "deleted" },
    Row { way: Purge, handler: Some("deleted"), caller: GONE, children: ORPHANS, schedule: Some("cancelled"), why: Some("empty"), call: "deleted" },
    Row { way: Expire, handler: None, caller: GONE, children: ORPHANS, schedule: Some("cancelled"), why: Some("empty"), call: "expired" },
    Row { way: Redrive, handler: Some("failed"), caller: "failed", children: ["blocked", "cancelled", "ready"], schedule: Some("failed"), why: Some("empty"), call: "failed" },
    Row { way: DeleteQueue, handler: Some("deleted"), caller: GONE, children: ORPHANS, schedule: None, why: None, call: "deleted" },
];

/// The options of a job that any way can end within three seconds.
fn subject(mut job: Value) -> Value {
    for (name, value) in [("retention", "3s"), ("expire_in", "3s"), ("dead_letter", "dead")] {
        job[name] = json!(value);
    }
    job["retry_limit"] = json!(0);
    job
}

impl Jobs {
    /// Creates `q`, and the queues for its dead letters and for the children of its jobs.
    async fn for_endings(spec: Value) -> Self {
        let jobs = Self::with(spec).await;
        for queue in ["dead", "children"] {
            jobs.create(queue, json!({})).await;
        }
        jobs
    }

    /// Sends a watch of worker 1 that does not wait, and returns its cancellations.
    pub(super) async fn renew(&self, after: &Value, stopping: Value) -> Value {
        let queues = json!([{ "queue": "q", "max_jobs": 0, "stopping": stopping }]);
        let body =
            json!({ "worker": worker(1), "number": 1, "queues": queues, "cancellations_after": after });
        self.server.post("/v1/workers:watch", body).await.ok()["cancelled"].take()
    }

    /// Lets worker 1 start the first job, unless that is to expire.
    async fn begin(&self, way: Way) {
        self.renew(&json!(0), json!([])).await;
        if way != Expire {
            assert_eq!(field(&self.fetch_as(1, 1, 1).await.ok()["jobs"], "state"), json!(["active"]));
        }
    }

    /// Ends a job as a client other than its worker.
    async fn end(&self, way: Way, id: &Value) {
        match way {
            Complete => assert!(self.settle("complete", id).await),
            Fail | Redrive => assert!(self.settle("fail", id).await),
            Cancel => assert!(self.settle("cancel", id).await),
            Delete => assert!(self.settle("delete", id).await),
            Purge => _ = self.call("purge", json!({ "states": ["active"] })).await.ok(),
            Expire | TimeOut => self.pass(3).await,
            DeleteQueue => _ = self.server.delete("/v1/jobQueues/q").await.ok(),
        }
        if way == Redrive {
            assert_eq!(self.call_on("dead", "redrive", json!({})).await.ok()["redriven_count"], 1);
        }
    }

    pub(super) async fn overview_of(&self, queue: &str) -> Value {
        self.server.get(&format!("/v1/overview?search={queue}")).await.ok()["items"][0].clone()
    }
}

#[tokio::test]
async fn the_handler_and_a_waiting_caller_hear_of_every_end() {
    for Row { way, handler, caller, .. } in TABLE {
        let jobs = Jobs::for_endings(json!({})).await;
        let id = jobs.send(subject(json!({}))).await;
        jobs.begin(way).await;
        let path = format!("/v1/jobQueues/q/jobs/{}?wait=20s", id.as_str().expect("an ID"));
        let (reply, ()) = tokio::join!(jobs.server.get(&path), jobs.end(way, &id));
        let seen = reply.json()[if reply.status.is_success() { "state" } else { "code" }].take();
        assert_eq!(seen, if way == DeleteQueue { "queue_not_found" } else { caller }, "{way:?}");
        let cancelled = jobs.renew(&json!(0), json!([])).await[0].clone();
        assert_eq!(
            json!([cancelled["id"], cancelled["reason"]]),
            json!([handler.map(|_| id), handler]),
            "{way:?}"
        );
    }
}

#[tokio::test]
async fn children_follow_their_choice_and_a_stuck_one_is_urgent() {
    for Row { way, children, .. } in TABLE {
        let jobs = Jobs::for_endings(json!({})).await;
        let mut flow = vec![subject(json!({ "ref": "parent", "queue": "q" }))];
        flow.extend(["block", "cancel", "run"].map(|choice| {
            json!({ "ref": choice, "queue": "children", "depends_on": ["parent"], "on_parent_failure": choice })
        }));
        let ids = jobs.server.post("/v1/jobs:flow", json!({ "jobs": flow })).await.ok()["ids"].take();
        jobs.begin(way).await;
        jobs.end(way, &ids["parent"]).await;
        jobs.pass(0).await;
        // A queue that no worker has polled is stalled for that reason.
        jobs.call_on("children", "fetch", json!({ "max_jobs": 0 })).await.ok();
        let item = jobs.overview_of("children").await;
        let is_stuck = item["urgent"] == json!(["stalled"]) && item["attention"] == json!(["stalled"]);
        assert_eq!(item["notes"].to_string().contains(ids["block"].as_str().expect("an ID")), is_stuck);
        let found = jobs.all("children").await;
        let seen = [0, 1, 2].map(|n| match (found[n]["state"] == "created", found[n]["blocked"] == true) {
            (true, true) if is_stuck => json!("stuck"),
            (true, true) => json!("blocked"),
            (true, false) => json!("ready"),
            (false, _) => found[n]["state"].clone(),
        });
        assert_eq!(seen, children, "{way:?}");
    }
}

#[tokio::test]
async fn keys_and_limits_pass_to_the_next_job_once_the_handler_has_ended() {
    let (key, group) = (json!({ "singleton_key": "k" }), json!({ "group": { "id": "g" } }));
    let cases = [
        (json!({ "policy": "singleton" }), &key),
        (json!({ "policy": "key_strict_fifo" }), &key),
        (json!({ "concurrency_max": 1 }), &json!({})),
        (json!({}), &group),
    ];
    for Row { way, handler, .. } in TABLE.into_iter().filter(|row| row.way != DeleteQueue) {
        for (spec, job) in &cases {
            let jobs = Jobs::for_endings(spec.clone()).await;
            let (mut first, mut next) = (subject((*job).clone()), (*job).clone());
            (first["data"], first["dedup_key"], next["data"]) =
                (json!("first"), json!("once"), json!("next"));
            let id = jobs.send(first).await;
            jobs.send(next).await;
            jobs.begin(way).await;
            jobs.end(way, &id).await;
            let fetch = async || jobs.fetch_with(json!({ "group_limit": { "default": 1 } })).await;
            if handler.is_some() {
                let number = jobs.renew(&json!(0), json!([])).await[0]["number"].take();
                jobs.renew(&number, json!([id])).await;
                assert_eq!(fetch().await, json!([]), "{way:?} under {spec}");
                jobs.renew(&number, json!([])).await;
            }
            let expected = match (way, spec["policy"] == "key_strict_fifo") {
                (Fail | TimeOut, true) => json!([]),
                (Redrive, true) => json!(["first"]),
                _ => json!(["next"]),
            };
            assert_eq!(fetch().await, expected, "{way:?} under {spec}");
            jobs.send(json!({ "singleton_key": "other", "dedup_key": "once" })).await;
        }
    }
}

#[tokio::test]
async fn a_schedule_and_why_show_every_end() {
    for Row { way, schedule, why, .. } in TABLE {
        let jobs = Jobs::for_endings(json!({})).await;
        jobs.call("schedule", json!({ "expression": "* * * * *", "job": subject(json!({})) })).await.ok();
        jobs.pass(40).await;
        let id = jobs.all("q").await[0]["id"].clone();
        jobs.begin(way).await;
        jobs.end(way, &id).await;
        let schedules = jobs.server.get("/v1/jobSchedules").await.ok();
        assert_eq!(schedules["schedules"][0]["recent"][0]["outcome"], json!(schedule), "{way:?}");
        if way == Redrive {
            let heir = jobs.call("fetch", json!({})).await.ok()["jobs"][0]["id"].take();
            assert!(jobs.settle("complete", &heir).await);
            assert_eq!(jobs.status().await["redriven_count"], 1);
        }
        assert_eq!(jobs.server.get("/v1/queues/q:why").await.json()["why"]["reason"], json!(why), "{way:?}");
        let attention = jobs.overview_of("q").await["attention"].to_string();
        assert_eq!(attention.contains("dead_letters"), why == Some("all_dead"), "{way:?}");
    }
}

#[tokio::test]
async fn a_batch_counts_every_end_of_a_member_and_its_final_job_follows_its_choice() {
    for Row { way, children, .. } in TABLE {
        for (choice, expected) in ["block", "cancel", "run"].into_iter().zip(children) {
            let jobs = Jobs::for_endings(json!({})).await;
            let (last, member) = (json!({ "queue": "children" }), subject(json!({ "queue": "q" })));
            let id = jobs
                .batch(
                    json!({ "final_job": last, "jobs": [member], "seal": true, "on_parent_failure": choice }),
                )
                .await;
            jobs.begin(way).await;
            jobs.end(way, &jobs.all("q").await[0]["id"]).await;
            jobs.pass(0).await;
            let count = match way {
                Complete => "completed",
                Fail | TimeOut => "failed",
                Cancel => "cancelled",
                Delete | DeleteQueue | Expire | Purge => "deleted",
                Redrive => "pending",
            };
            let batch = jobs.get_batch(&id).await.ok();
            assert_eq!(json!([batch["counts"][count], batch["counts"]["total"]]), json!([1, 1]), "{way:?}");
            let is_stuck = jobs.overview_of("children").await["notes"].to_string().contains(&id);
            let seen = match batch["final_job"]["blocked"] == true {
                true if is_stuck => "stuck",
                true => "blocked",
                false if batch["final_job"]["state"] == "cancelled" => "cancelled",
                false => "ready",
            };
            assert_eq!(seen, expected, "{way:?} with {choice}");
        }
    }
}

#[tokio::test]
async fn a_batch_lasts_as_long_as_its_final_job() {
    for Row { way, caller, .. } in TABLE {
        let jobs = Jobs::for_endings(json!({})).await;
        let id = jobs.batch(json!({ "final_job": subject(json!({ "queue": "q" })), "seal": true })).await;
        jobs.begin(way).await;
        jobs.end(way, &jobs.all("q").await[0]["id"]).await;
        let batch = jobs.get_batch(&id).await.json();
        let seen = batch.get("code").unwrap_or(&batch["final_job"]["state"]);
        assert_eq!(seen, if way == Redrive { "created" } else { caller }, "{way:?}");
    }
}

#[tokio::test]
async fn a_group_of_a_fair_queue_is_counted_and_served_after_every_end() {
    for Row { way, .. } in TABLE.into_iter().filter(|row| row.way != DeleteQueue) {
        let jobs = Jobs::for_endings(json!({ "fair": true })).await;
        let id = jobs.send(subject(json!({ "group": { "id": "g" }, "data": 1 }))).await;
        jobs.send(json!({ "group": { "id": "g" }, "data": 2 })).await;
        jobs.begin(way).await;
        jobs.end(way, &id).await;
        let (group, left) =
            (jobs.groups("").await["groups"][0].take(), if way == Redrive { vec![2, 1] } else { vec![2] });
        assert_eq!(json!([group["queued_count"], group["active_count"]]), json!([left.len(), 0]), "{way:?}");
        assert_eq!(jobs.fetch().await, json!(left), "{way:?}");
    }
}

#[tokio::test]
async fn steps_last_as_long_as_their_job_and_only_a_redriven_job_takes_signals_after_its_end() {
    for Row { way, caller, .. } in TABLE {
        let jobs = Jobs::for_endings(json!({})).await;
        let id = jobs.send(subject(json!({}))).await;
        jobs.signal(&id, "early").await.ok();
        jobs.begin(way).await;
        if way != Expire {
            jobs.store_step(&jobs.get(&id).await, json!({ "name": "pay", "result": "paid" })).await;
        }
        jobs.end(way, &id).await;
        let late = jobs.signal(&id, "late").await.json();
        match way {
            DeleteQueue => assert_eq!(late["code"], "queue_not_found"),
            Redrive => {
                assert_eq!(jobs.results(&late["id"]).await, json!(["early", "paid", "late"]));
                assert_eq!(jobs.get(&late["id"]).await["step_scope"], scope(&id));
            }
            _ if caller == GONE => {
                assert_eq!(late["code"], GONE, "{way:?}");
                assert_eq!(jobs.results(&jobs.send(json!({ "id": id })).await).await, json!([]), "{way:?}");
            }
            _ => {
                assert_eq!(late["code"], "invalid_state", "{way:?}");
                assert_eq!(jobs.results(&id).await, json!(["early", "paid"]), "{way:?}");
            }
        }
    }
}

#[tokio::test]
async fn an_error_replay_data_and_the_input_last_as_long_as_their_job() {
    let long = "x".repeat(200);
    for Row { way, caller, .. } in TABLE.into_iter().filter(|row| row.way != DeleteQueue) {
        let jobs = Jobs::for_endings(json!({})).await;
        let id = jobs.send(subject(json!({}))).await;
        let job = jobs.next_job().await;
        jobs.store_step(&job, json!({ "kind": "input", "name": "input", "replay": "parsed" })).await;
        jobs.store_step(&job, json!({ "name": "pay", "error": "declined", "replay": long })).await;
        if way == Expire {
            jobs.end_run("release", &job, json!({})).await;
        }
        jobs.end(way, &id).await;
        let holder = match way {
            Redrive => jobs.next_job().await["id"].take(),
            _ if caller == GONE => jobs.send(json!({ "id": id })).await,
            _ => id,
        };
        let journal = jobs.journal(&holder).await;
        let expected =
            if caller == GONE { json!([null, [null, null]]) } else { json!(["parsed", ["declined", long]]) };
        assert_eq!(
            json!([journal["input"], pick(&journal["steps"][0], "error replay")]),
            expected,
            "{way:?}"
        );
    }
}

#[tokio::test]
async fn a_singleton_key_that_is_kept_between_steps_passes_on_after_every_end() {
    for Row { way, .. } in TABLE.into_iter().filter(|row| row.way != DeleteQueue) {
        let jobs = Jobs::for_endings(json!({ "policy": "singleton" })).await;
        let id = jobs.send(subject(json!({ "singleton_key": "k" }))).await;
        jobs.send(json!({ "singleton_key": "k", "data": "next" })).await;
        jobs.suspend(&jobs.next_job().await, approval()).await;
        assert_eq!(jobs.fetch().await, json!([]), "{way:?}");
        if matches!(way, Complete | Expire | Purge | TimeOut) {
            jobs.signal(&id, "yes").await.ok();
        }
        if matches!(way, Complete | Purge | TimeOut) {
            assert_eq!(jobs.next_job().await["id"], id);
        }
        jobs.end(way, &id).await;
        assert_eq!(jobs.fetch().await, json!(["next"]), "{way:?}");
    }
}
