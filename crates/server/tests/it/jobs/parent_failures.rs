//! A child's choice when a parent does not complete, its parents' outputs, and the list of a flow.

use serde_json::{Value, json};

use super::{Jobs, assert_refused, field};
use crate::harness::Reply;

fn job(name: &str, parents: &[&str], choice: &str) -> Value {
    json!({ "ref": name, "queue": "q", "data": name, "depends_on": parents, "on_parent_failure": choice })
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

impl Jobs {
    async fn flow(&self, jobs: impl Into<Value>) -> Value {
        self.server.post("/v1/jobs:flow", json!({ "jobs": jobs.into() })).await.ok()
    }

    async fn members(&self, flow: &Value) -> Reply {
        self.server.get(&format!("/v1/jobFlows/{}", text(&flow["flow_id"]))).await
    }

    async fn states(&self, flow: &Value) -> Value {
        field(&self.members(flow).await.ok()["jobs"], "state")
    }
}

#[tokio::test]
async fn a_parent_that_does_not_complete_blocks_cancels_or_releases_each_child() {
    for verb in ["fail", "cancel", "delete"] {
        let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
        let children = ["block", "cancel", "run"].map(|choice| job(choice, &["parent"], choice));
        let rest = [job("parent", &[], "block"), job("cleanup", &["cancel"], "run")];
        let ids = jobs.flow([&children[..], &rest].concat()).await["ids"].take();
        let jobs = jobs.restart(0).await;
        assert!(jobs.settle(verb, &ids["parent"]).await);
        assert_eq!(jobs.fetch().await, json!(["run", "cleanup"]), "{verb}");
        let (blocked, cancelled) = (jobs.get(&ids["block"]).await, jobs.get(&ids["cancel"]).await);
        assert_eq!((&blocked["state"], &blocked["blocked"]), (&json!("created"), &json!(true)));
        assert_eq!(
            (&cancelled["state"], &cancelled["output"]["parent"]["id"]),
            (&json!("cancelled"), &ids["parent"])
        );
        assert_eq!(jobs.status().await["blocked_count"], 1);
    }
}

#[tokio::test]
async fn a_parent_counts_only_when_it_has_no_retry_left_and_only_once() {
    let jobs = Jobs::with(json!({ "retry_limit": 1 })).await;
    let all = [
        job("a", &[], "block"),
        job("b", &[], "block"),
        job("c", &["a", "b"], "run"),
        job("d", &["a"], "cancel"),
    ];
    let ids = jobs.flow(all).await["ids"].take();
    let pending = async || jobs.get(&ids["c"]).await["pending_dependencies"].take();
    for expected in [2, 1] {
        jobs.fetch().await;
        assert!(jobs.settle("fail", &ids["a"]).await);
        assert_eq!(pending().await, expected);
    }
    assert!(jobs.settle("retry", &ids["a"]).await && jobs.settle("resume", &ids["d"]).await);
    assert_eq!(jobs.fetch().await, json!(["a"]));
    assert!(jobs.settle("complete", &ids["a"]).await);
    assert_eq!(jobs.fetch().await, json!(["d"]));
    assert!(jobs.settle("complete", &ids["b"]).await);
    assert_eq!(jobs.fetch().await, json!(["c"]));
}

#[tokio::test]
async fn a_cancellation_reaches_the_end_of_the_longest_chain() {
    let jobs = Jobs::with(json!({})).await;
    let links = (1..1_000).map(|own| job(&own.to_string(), &[&(own - 1).to_string()], "cancel"));
    let flow = jobs.flow([job("0", &[], "block")].into_iter().chain(links).collect::<Vec<_>>()).await;
    let jobs = jobs.restart(0).await;
    assert!(jobs.settle("cancel", &flow["ids"]["0"]).await);
    assert_eq!(jobs.states(&flow).await, json!(vec!["cancelled"; 1_000]));
}

#[tokio::test]
async fn a_purge_deletes_a_parent_and_the_child_that_it_cancels() {
    let jobs = Jobs::with(json!({})).await;
    let flow = jobs.flow([job("a", &[], "block"), job("b", &["a"], "cancel"), job("c", &["a"], "run")]).await;
    assert_eq!(jobs.call("purge", json!({ "states": ["created"] })).await.ok()["deleted_count"], 3);
    let status = jobs.status().await;
    assert_eq!((&status["total_count"], &status["blocked_count"]), (&json!(0), &json!(0)));
    assert_eq!(jobs.members(&flow).await.json()["code"], "job_not_found");
}

#[tokio::test]
async fn a_flow_lists_its_jobs_across_queues_and_after_a_redrive() {
    let jobs = Jobs::with(json!({})).await;
    for queue in ["dead", "other"] {
        jobs.create(queue, json!({})).await;
    }
    let parent = json!({ "ref": "a", "queue": "q", "retry_limit": 0, "dead_letter": "dead" });
    let flow = jobs.flow([parent, json!({ "ref": "b", "queue": "other", "depends_on": ["a"] })]).await;
    let child = json!({ "ref": "b", "queue": "other", "id": flow["ids"]["b"], "state": "created", "blocked": true,
        "status": "blocked", "depends_on": ["a"], "on_parent_failure": "block" });
    assert!(jobs.settle("fail", &flow["ids"]["a"]).await);
    let failed = jobs.get(&flow["ids"]["a"]).await;
    assert_eq!((&failed["flow_id"], &failed["ref"]), (&flow["flow_id"], &json!("a")));
    jobs.call_on("dead", "redrive", json!({})).await.ok();
    let listed = jobs.members(&flow).await.ok()["jobs"].take();
    assert_eq!((&listed[0], field(&listed, "ref")), (&child, json!(["b", "a"])));
    assert_eq!(listed[1]["id"], jobs.get(&flow["ids"]["a"]).await["redriven_as"]["id"]);
    jobs.server.delete("/v1/jobQueues/other").await.ok();
    assert_eq!(jobs.states(&flow).await, json!(["created"]));
}

#[tokio::test]
async fn a_child_reads_its_parents_outputs_in_pages() {
    let jobs = Jobs::with(json!({})).await;
    let names: Vec<String> = (0..18).map(|own| format!("p{own:02}")).collect();
    let names: Vec<&str> = names.iter().map(|name| &**name).collect();
    let parents = names.iter().map(|name| job(name, &[], "block"));
    let ids =
        jobs.flow(parents.chain([job("child", &names, "block")]).collect::<Vec<_>>()).await["ids"].take();
    jobs.fetch().await;
    for name in &names {
        let output = [*name, &"x".repeat(1_000_000)];
        jobs.call("complete", json!({ "jobs": [{ "id": ids[name] }], "output": output })).await.ok();
    }
    let path = format!("/v1/jobQueues/q/jobs/{}/parents", text(&ids["child"]));
    let page = async |token: &str| {
        jobs.server.get(&format!("{path}?include_outputs=true&page_token={token}")).await.ok()
    };
    let first = page("").await;
    let second = page(text(&first["next_page_token"])).await;
    let all = [&first, &second].into_iter().flat_map(|page| page["jobs"].as_array().expect("a list"));
    let mut found: Vec<_> = all.map(|own| (text(&own["ref"]), text(&own["output"][0]))).collect();
    found.sort_unstable();
    assert_eq!(found, names.iter().map(|name| (*name, *name)).collect::<Vec<_>>());
    assert_eq!(second["next_page_token"], "");
    assert_eq!(field(&jobs.server.get(&path).await.ok()["jobs"], "output"), json!(vec![Value::Null; 18]));
}

#[tokio::test]
async fn a_choice_must_be_known_and_needs_a_parent() {
    let jobs = Jobs::with(json!({})).await;
    for (choice, field) in [("run", "on_parent_failure"), ("skip", "jobs[0].on_parent_failure")] {
        assert_refused(
            &jobs.server.post("/v1/jobs:flow", json!({ "jobs": [job("a", &[], choice)] })).await,
            field,
        );
    }
}

#[tokio::test]
async fn a_dead_letter_keeps_the_place_of_a_deleted_child() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("dead", json!({})).await;
    let child =
        json!({ "ref": "b", "queue": "q", "depends_on": ["a"], "retry_limit": 0, "dead_letter": "dead" });
    let flow = jobs.flow([job("a", &[], "block"), child]).await;
    jobs.fetch().await;
    jobs.call("complete", json!({ "jobs": [{ "id": flow["ids"]["a"] }], "output": 7 })).await.ok();
    assert!(jobs.settle("fail", &flow["ids"]["b"]).await && jobs.settle("delete", &flow["ids"]["b"]).await);
    jobs.call_on("dead", "redrive", json!({})).await.ok();
    let heir = jobs.members(&flow).await.ok()["jobs"][1].take();
    assert_eq!(
        (&heir["ref"], &heir["depends_on"], &heir["blocked"]),
        (&json!("b"), &json!(["a"]), &json!(false))
    );
    let parents = format!("/v1/jobQueues/q/jobs/{}/parents?include_outputs=true", text(&heir["id"]));
    assert_eq!(field(&jobs.server.get(&parents).await.ok()["jobs"], "output"), json!([7]));
}

#[tokio::test]
async fn a_failed_job_is_urgent_for_as_long_as_a_child_waits_for_it() {
    let urgent = async |jobs: &Jobs| {
        let items = jobs.server.get("/v1/overview").await.ok()["items"].take();
        json!([items[0]["urgent"], items[0]["blocking_job_id"]])
    };
    for (verb, target) in [("retry", "parent"), ("cancel", "child")] {
        let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
        let mut ids = Value::Null;
        for choice in ["cancel", "run", "block"] {
            assert_eq!(urgent(&jobs).await, json!([[], null]), "before {choice}");
            // The child stays blocked by its other parent, whatever it makes of the failure.
            let parents = ["parent", "other"].map(|name| job(name, &[], "block"));
            ids = jobs.flow([&parents[..], &[job("child", &["parent", "other"], choice)]].concat()).await["ids"].take();
            jobs.fetch().await;
            assert!(jobs.settle("fail", &ids["parent"]).await);
        }
        let jobs = jobs.restart(0).await;
        jobs.pass(400).await;
        assert_eq!(urgent(&jobs).await, json!([["stalled"], ids["parent"]]));
        assert!(jobs.settle(verb, &ids[target]).await);
        assert_eq!(urgent(&jobs).await, json!([[], null]), "after {verb}");
    }
}

#[tokio::test]
async fn a_flow_is_urgent_whichever_child_is_blocked_until_its_parent_is_queued_again() {
    for (verb, revival) in [("cancel", "resume"), ("fail", "retry")] {
        let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
        let mut flow = vec![job("parent", &[], "block")];
        flow.extend(
            (0..30).map(|n| job(&n.to_string(), &["parent"], if n < 29 { "cancel" } else { "block" })),
        );
        let parent = jobs.flow(flow).await["ids"]["parent"].take();
        for (verb, urgent) in [(verb, 1), (revival, 0)] {
            jobs.fetch().await;
            assert!(jobs.settle(verb, &parent).await);
            assert_eq!(
                jobs.server.get("/v1/overview").await.ok()["totals"]["urgent_count"],
                urgent,
                "{verb}"
            );
        }
    }
}

#[tokio::test]
async fn deleting_a_queue_spares_the_children_of_its_completed_jobs() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("old", json!({})).await;
    let parents = [json!({ "ref": "done", "queue": "old" }), job("open", &[], "block")];
    let children = ["cancel", "run"].map(|choice| job(choice, &["done", "open"], choice));
    let ids = jobs.flow([parents, children].concat()).await["ids"].take();
    jobs.call_on("old", "complete", json!({ "jobs": [{ "id": ids["done"] }], "include_queued": true }))
        .await
        .ok();
    jobs.server.delete("/v1/jobQueues/old").await.ok();
    jobs.pass(0).await;
    assert_eq!(jobs.fetch().await, json!(["open"]));
    assert!(jobs.settle("complete", &ids["open"]).await);
    assert_eq!(jobs.fetch().await, json!(["cancel", "run"]));
}

#[tokio::test]
async fn a_failed_dead_letter_in_the_place_of_a_parent_is_reported_as_blocking() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    jobs.create("dead", json!({ "retry_limit": 0 })).await;
    let parent = json!({ "ref": "parent", "queue": "q", "dead_letter": "dead" });
    let ids = jobs.flow([parent, job("child", &["parent"], "block")]).await["ids"].take();
    assert!(jobs.settle("fail", &ids["parent"]).await && jobs.settle("delete", &ids["parent"]).await);
    let copy = jobs.all("dead").await[0]["id"].take();
    jobs.call_on("dead", "fail", json!({ "jobs": [{ "id": copy }] })).await.ok();
    assert_eq!(jobs.overview_of("dead").await["blocking_job_id"], copy);
}
