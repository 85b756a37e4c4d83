//! The task and the status of a job, and the list of tasks.

use millpond_test_wait::eventually_async;
use serde_json::{Value, json};

use super::steps::{approval, fenced, pick};
use super::streams::Viewer;
use super::{Jobs, assert_refused, field};

impl Jobs {
    async fn with_tasks() -> Self {
        let jobs = Self::with(json!({})).await;
        jobs.apply(json!({ "tasks": { "shop.mail": { "retry_limit": 0 }, "shop.bill": {} } })).await;
        jobs
    }

    async fn tasks(&self, query: &str) -> Value {
        self.server.get(&format!("/v1/tasks{query}")).await.ok()
    }

    pub(super) async fn found(&self, filter: Value) -> Value {
        field(&self.server.post("/v1/jobs:find", filter).await.ok()["jobs"], "id")
    }

    async fn first_sample(&self, query: &str) -> Value {
        let read = async || {
            self.server.get(&format!("/v1/queues/q/statistics{query}")).await.ok()["samples"].get(0).cloned()
        };
        eventually_async("a sample is written", read).await
    }
}

fn of(task: &str) -> Value {
    json!({ "data": { "task": task } })
}

fn runs(histogram: &Value) -> u64 {
    histogram.as_array().expect("bins").iter().filter_map(Value::as_u64).sum()
}

#[tokio::test]
async fn only_a_declared_name_is_shown_or_found() {
    let jobs = Jobs::with_tasks().await;
    let (mail, milk) = (jobs.send(of("shop.mail")).await, jobs.send(of("buy milk")).await);
    assert_eq!([&jobs.get(&mail).await["task"], &jobs.get(&milk).await["task"]], ["shop.mail", "q"]);
    for (task, ids) in [("shop.mail", json!([mail])), ("q", json!([milk])), ("buy milk", json!([]))] {
        assert_eq!(jobs.found(json!({ "task": task })).await, ids, "{task}");
    }
    let cancelled = jobs.server.post("/v1/jobs:cancel", json!({ "task": "shop.mail" })).await.ok();
    assert_eq!(
        [&jobs.get(&mail).await["status"], &jobs.get(&milk).await["status"]],
        ["cancelled", "ready"],
        "{cancelled}"
    );
    assert_refused(&jobs.server.post("/v1/jobs:cancel", json!({ "task": null })).await, "task");
    assert_eq!(
        jobs.server.post("/v1/jobs:cancel", json!({ "exclude_children": true })).await.json()["status"],
        400
    );
}

#[tokio::test]
async fn tasks_are_listed_with_their_counts_and_schedules() {
    let jobs = Jobs::with_tasks().await;
    jobs.apply(json!({ "queue": "report", "options": { "retry_limit": 1 }, "workflows": ["report"] })).await;
    jobs.create("undeclared", json!({})).await;
    jobs.call_on("report", "send", json!({ "jobs": [of("shop.mail")] })).await.ok();
    for task in ["shop.mail", "shop.bill", "shop.mail", "buy milk"] {
        jobs.send(of(task)).await;
    }
    let failed = jobs.next_job().await;
    jobs.end_run("fail", &failed, json!({})).await;
    jobs.next_job().await;
    let schedule = json!({ "key": "night", "expression": "0 2 * * *", "job": of("shop.bill") });
    jobs.call("schedule", schedule).await.ok();

    let tasks = jobs.tasks("?include_counts=true").await["tasks"].take();
    assert_eq!(field(&tasks, "name"), json!(["report", "shop.bill", "shop.mail"]));
    assert_eq!(field(&tasks, "named_in_payload"), json!([false, true, true]));
    assert_eq!(field(&tasks, "is_workflow"), json!([true, false, false]));
    assert_eq!(field(&tasks, "options"), json!([{ "retry_limit": 1 }, {}, { "retry_limit": 0 }]));
    assert_eq!(field(&tasks, "schedule_keys"), json!([[], ["night"], []]));
    assert!(tasks[1]["next_run_time"].is_string());
    for (status, counts) in [("ready", [1, 0, 1]), ("active", [0, 1, 0]), ("failed", [0, 0, 1])] {
        let expected = counts.map(|count| json!({ "count": count, "complete": true }));
        assert_eq!(field(&field(&tasks, "counts"), status), json!(expected), "{status}");
    }

    let first = jobs.tasks("?search=SHOP&page_size=1").await;
    let token = first["next_page_token"].as_str().expect("a token").replace(' ', "%20");
    let rest = jobs.tasks(&format!("?search=SHOP&page_token={token}")).await;
    assert_eq!(
        json!([field(&first["tasks"], "name"), field(&rest["tasks"], "name")]),
        json!([["shop.bill"], ["shop.mail"]])
    );
}

#[tokio::test]
async fn a_task_that_the_workers_have_dropped_is_listed_while_it_has_jobs() {
    const WORKER: &str = "00000000-0000-4000-8000-000000000001";
    let jobs = Jobs::with_tasks().await;
    jobs.send(json!({ "data": { "task": "shop.mail" }, "delay": "1h" })).await;
    jobs.declare(Some(WORKER), "apply", json!({ "options": {} })).await.ok();
    let worker = json!({ "id": WORKER, "host": "h", "process_id": 1 });
    let watch = json!({ "worker": worker, "number": 1, "queues": [{ "queue": "q", "slots": 1 }] });
    jobs.server.post("/v1/workers:watch", watch).await.ok();
    let tasks = jobs.tasks("?include_counts=true").await["tasks"].take();
    assert_eq!(
        json!([field(&tasks, "name"), field(&tasks, "worker_count")]),
        json!([["q", "shop.mail"], [1, 0]])
    );
    assert_eq!(field(&jobs.tasks("?name=shop.bill").await["tasks"], "name"), json!(["shop.bill"]));
}

#[tokio::test]
async fn a_job_has_the_same_status_in_a_search_and_in_its_events() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    let mut ids = Vec::new();
    for verb in ["complete", "fail", "cancel"] {
        let job = jobs.started_job().await;
        assert!(jobs.settle(verb, &job["id"]).await);
        ids.push(job["id"].clone());
    }
    for step in [approval(), json!({ "kind": "sleep", "name": "nap", "duration": "60s" })] {
        let job = jobs.started_job().await;
        jobs.suspend(&job, step).await;
        ids.push(job["id"].clone());
    }
    ids.push(jobs.started_job().await["id"].clone());
    let flow =
        json!({ "jobs": [{ "ref": "a", "queue": "q" }, { "ref": "b", "queue": "q", "depends_on": ["a"] }] });
    let flow = jobs.server.post("/v1/jobs:flow", flow).await.ok()["ids"].take();
    ids.extend([flow["a"].clone(), flow["b"].clone()]);

    let expected = ["completed", "failed", "cancelled", "waiting", "deferred", "active", "ready", "blocked"];
    assert_eq!(field(&jobs.all("q").await, "status"), json!(expected));
    let mut viewers: Vec<_> = ids.iter().map(Viewer::of).collect();
    for (viewer, status) in viewers.iter_mut().zip(expected) {
        assert_eq!(pick(&viewer.poll(&jobs, "0s").await["events"][0], "status task"), json!([status, "q"]));
    }
    jobs.end_run("complete", &jobs.next_job().await, json!({})).await;
    assert_eq!(viewers[7].poll(&jobs, "20s").await["events"][0]["status"], "ready");
}

#[tokio::test]
async fn a_failed_child_is_left_to_its_failed_caller_only_if_a_retry_of_that_reaches_it() {
    for (is_handled, listed) in [(false, json!([])), (true, json!([1]))] {
        let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
        jobs.create("parts", json!({ "retry_limit": 0 })).await;
        let root = jobs.started_job().await;
        jobs.await_call(&root, json!({ "jobs": [{ "queue": "parts" }] })).await;
        assert_eq!(jobs.found(json!({ "exclude_children": true })).await, json!([root["id"]]));
        let part = jobs.take("parts").await;
        jobs.call_on("parts", "fail", json!({ "jobs": [fenced(&part, json!({}))] })).await.ok();
        let counts = async || {
            field(&jobs.server.get("/v1/queues/parts/failures?roots_only=true").await.ok()["groups"], "count")
        };
        assert_eq!(counts().await, json!([1]), "its caller may yet handle it");
        let resumed = jobs.next_job().await;
        if is_handled {
            jobs.store_step(&resumed, json!({ "kind": "call", "name": "parts", "number": 0, "order": 1 }))
                .await;
        }
        jobs.end_run("fail", &resumed, json!({})).await;
        assert_eq!(counts().await, listed);
    }
}

#[tokio::test]
async fn statistics_count_every_run_of_each_task() {
    let jobs = Jobs::with_tasks().await;
    jobs.send(of("shop.bill")).await;
    jobs.pass(3).await;
    let job = jobs.next_job().await;
    jobs.pass(3).await;
    jobs.suspend(&job, approval()).await;
    jobs.signal(&job["id"], "yes").await.ok();
    jobs.end_run("complete", &jobs.next_job().await, json!({})).await;
    let done = jobs.get(&job["id"]).await;
    assert_eq!(super::millis(&done["finish_time"]) - super::millis(&done["first_start_time"]), 3_000);
    jobs.send(of("shop.mail")).await;
    jobs.end_run("fail", &jobs.next_job().await, json!({})).await;
    jobs.pass(60).await;

    let bill = jobs.first_sample("?task=shop.bill&percentiles=99").await;
    assert_eq!((pick(&bill, "completed_delta failed_delta"), runs(&bill["run_bins"])), (json!([1, 0]), 2));
    for time in ["wait_seconds", "run_seconds"] {
        assert!(bill["percentiles"][0][time].as_f64() > Some(2.0), "{bill}");
    }
    assert_eq!(
        pick(&jobs.first_sample("?task=shop.mail").await, "completed_delta failed_delta"),
        json!([0, 1])
    );
    assert_eq!(runs(&jobs.first_sample("").await["run_bins"]), 3);
}

#[tokio::test]
async fn running_steps_are_shown_only_while_their_lease_lasts() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    jobs.pass(5).await;
    let report = async |body| jobs.call("report", fenced(&job, body)).await.ok();
    report(json!({ "running_steps": [{ "name": "render", "elapsed": "2s" }] })).await;
    report(json!({ "progress": 1 })).await;
    let shown = jobs.get(&job["id"]).await;
    assert_eq!(pick(&shown["running_steps"][0], "name occurrence"), json!(["render", 1]));
    assert_eq!(
        super::millis(&shown["running_steps"][0]["start_time"]) - super::millis(&shown["start_time"]),
        3_000
    );
    jobs.end_run("release", &job, json!({})).await;
    jobs.next_job().await;
    assert_eq!(jobs.get(&job["id"]).await.get("running_steps"), None);
}

#[tokio::test]
async fn the_copies_of_other_queues_tasks_are_listed_only_with_their_queue() {
    let jobs = Jobs::with(json!({})).await;
    let tasks = json!({ "mail": {} });
    let queues =
        json!([{ "queue": "q", "tasks": tasks }, { "queue": "urgent", "tasks": tasks, "unlisted": true }]);
    jobs.server.post("/v1/jobs:declare", json!({ "mode": "apply", "queues": queues })).await.ok();
    for (query, queue) in [("", "q"), ("?name=mail", "q"), ("?queue=urgent", "urgent")] {
        let listed = jobs.server.get(&format!("/v1/tasks{query}")).await.ok();
        assert_eq!(field(&listed["tasks"], "queue"), json!([queue]), "{query}");
    }
}
