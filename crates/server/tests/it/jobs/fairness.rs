//! Fair queues, the turn of a snoozed job, and the list of groups.

use serde_json::{Value, json};

use super::{Jobs, assert_refused, field};

/// Returns a job whose payload, group and tier are a letter. `-` has no group.
fn of(letter: char) -> Value {
    json!({ "data": letter, "group": (letter != '-').then(|| json!({ "id": letter, "tier": letter })) })
}

impl Jobs {
    async fn send_letters(&self, letters: &str) -> Value {
        let jobs: Vec<_> = letters.chars().map(of).collect();
        field(&self.call("send", json!({ "jobs": jobs })).await.ok()["results"], "id")
    }

    async fn start(&self, fetch: Value) -> String {
        let started = field(&self.call("fetch", fetch).await.ok()["jobs"], "data");
        started.as_array().expect("a list").iter().filter_map(Value::as_str).collect()
    }

    pub(super) async fn groups(&self, query: &str) -> Value {
        self.server.get(&format!("/v1/jobQueues/q/groups?{query}")).await.ok()
    }
}

#[tokio::test]
async fn groups_take_turns_by_weight_whatever_the_size_of_a_fetch_and_across_restarts() {
    for size in [1, 2, 12] {
        let mut jobs = Jobs::with(json!({ "fair": true, "tier_weights": { "b": 3 } })).await;
        jobs.send_letters("aaaaabbbb--c").await;
        let mut order = String::new();
        for _ in 0..12 / size {
            order += &jobs.start(json!({ "max_jobs": size })).await;
            jobs = jobs.restart(0).await;
        }
        assert_eq!(order, "abbb-cab-aaa", "{size} at a time");
    }
}

#[tokio::test]
async fn a_newcomer_is_among_the_next_two_behind_any_backlog() {
    let jobs = Jobs::with(json!({ "fair": true })).await;
    for _ in 0..millpond_test_wait::short_or_full(3, 100) {
        jobs.send_letters(&"a".repeat(1_000)).await;
    }
    jobs.send_letters("b").await;
    assert_eq!(jobs.start(json!({ "max_jobs": 3 })).await, "aba");
}

#[tokio::test]
async fn priority_comes_first_and_a_limited_group_holds_up_no_other() {
    let jobs = Jobs::with(json!({ "fair": true })).await;
    let ids = jobs.send_letters("aaabb---").await;
    jobs.call("update", json!({ "id": ids[4], "job": { "priority": 1 } })).await.ok();
    assert_eq!(jobs.start(json!({ "max_jobs": 9, "group_limit": { "default": 1 } })).await, "ba---");
}

#[tokio::test]
async fn a_group_keeps_its_turn_when_its_next_job_is_cancelled_or_changed() {
    let jobs = Jobs::with(json!({ "fair": true })).await;
    let ids = jobs.send_letters("aab").await;
    assert!(jobs.settle("cancel", &ids[0]).await);
    jobs.call("update", json!({ "id": ids[1], "job": { "data": "A" } })).await.ok();
    assert_eq!(jobs.start(json!({ "max_jobs": 9 })).await, "Ab");
}

#[tokio::test]
async fn a_snoozed_job_waits_behind_the_ready_ones_in_any_queue() {
    let policies = ["standard", "short", "singleton", "stately", "exclusive", "key_strict_fifo"];
    for spec in
        policies.map(|policy| json!({ "policy": policy })).into_iter().chain([json!({ "fair": true })])
    {
        for (delay, order) in [(json!("5s"), "bac"), (json!("0s"), "bac"), (Value::Null, "abc")] {
            let keyed = |key: &str| json!({ "data": key, "singleton_key": key });
            let jobs = Jobs::with(spec.clone()).await;
            let id = jobs.send(keyed("a")).await;
            jobs.send(keyed("b")).await;
            assert_eq!(jobs.start(json!({})).await, "a");
            jobs.call("release", json!({ "jobs": [{ "id": id }], "delay": delay })).await.ok();
            jobs.pass(5).await;
            let jobs = jobs.restart(0).await;
            jobs.send(keyed("c")).await;
            assert_eq!(jobs.start(json!({ "max_jobs": 9 })).await, order, "{spec} after {delay}");
        }
    }
}

#[tokio::test]
async fn cancel_all_finds_old_jobs_behind_a_new_group() {
    let jobs = Jobs::with(json!({ "fair": true })).await;
    jobs.send_letters("abbb").await;
    let steps = json!([{ "queue": "q", "cancel_all": true }, { "queue": "q", "send": of('a') }]);
    jobs.server.post("/v1/jobs:commit", json!({ "steps": steps })).await.ok();
    assert_eq!(jobs.start(json!({ "max_jobs": 9, "wait": "20s" })).await, "a");
    assert_eq!(jobs.status().await["cancelled_count"], 4);
}

#[tokio::test]
async fn fairness_needs_the_standard_policy_and_cannot_change() {
    let jobs = Jobs::with(json!({})).await;
    let unsuited = json!({ "fair": true, "policy": "singleton" });
    assert_refused(&jobs.server.post("/v1/jobQueues?queue_id=other", unsuited).await, "fair");
    assert_eq!(jobs.server.get("/v1/jobQueues/other").await.status, 404);
    for (name, value) in [("fair", json!(true)), ("tier_weights", json!({ "paid": 2 }))] {
        assert_refused(&jobs.server.patch("/v1/jobQueues/q", json!({ name: value })).await, name);
    }
}

#[tokio::test]
async fn groups_are_listed_by_backlog_and_why_names_the_largest() {
    let jobs = Jobs::with(json!({})).await;
    jobs.send_letters("acccccccc-").await;
    jobs.pass(7).await;
    jobs.send_letters("b").await;
    jobs.send(json!({ "group": { "id": "b" }, "delay": "1h" })).await;
    assert_eq!(jobs.start(json!({ "max_jobs": 2 })).await, "ac");
    let jobs = jobs.restart(2).await;

    let first = jobs.groups("page_size=2").await;
    let expected = json!([
        { "id": "c", "queued_count": 7, "ready_count": 7, "active_count": 1, "ready_oldest_seconds": 9.0 },
        { "id": "b", "queued_count": 2, "ready_count": 1, "active_count": 0, "ready_oldest_seconds": 2.0 },
    ]);
    assert_eq!(first["groups"], expected);
    let rest =
        jobs.groups(&format!("page_token={}", first["next_page_token"].as_str().expect("a token"))).await;
    assert_eq!(
        rest["groups"],
        json!([{ "id": "a", "queued_count": 0, "ready_count": 0, "active_count": 1 }])
    );
    assert_eq!(
        jobs.server.get("/v1/queues/q:why").await.ok()["notes"],
        json!(["Group c holds 7 of the 10 queued jobs."])
    );
    assert_eq!(
        field(&jobs.call("find", json!({ "group_id": "b" })).await.ok()["jobs"], "data"),
        json!(["b", null])
    );
}

#[tokio::test]
async fn listing_all_groups_reads_each_twice_however_many_pages_there_are() {
    let mut jobs = Jobs::with(json!({})).await;
    let ids: Vec<_> = (0..200).map(|number| format!("{number:03}")).collect();
    let sends: Vec<_> = ids.iter().map(|id| json!({ "group": { "id": id } })).collect();
    jobs.call("send", json!({ "jobs": sends })).await.ok();
    let commands_before = jobs.server.engine.stats().commands;
    let mut pages = vec![jobs.groups("page_size=10").await];
    let after = |page: &Value| {
        format!("page_size=10&page_token={}", page["next_page_token"].as_str().expect("a token"))
    };
    for last in 0..19 {
        pages.push(jobs.groups(&after(&pages[last])).await);
    }
    let groups = pages.iter().flat_map(|page| page["groups"].as_array().expect("a list"));
    assert_eq!(json!(groups.map(|group| &group["id"]).collect::<Vec<_>>()), json!(ids));
    // One command reads all the groups, and one the waits of a page.
    let commands = jobs.server.engine.stats().commands - commands_before;
    assert!(commands < 2 + 20 + 2, "{commands} commands");

    // A token outlasts its ranking, and then gets the current counts.
    jobs.groups(&after(&pages[0])).await;
    jobs.send(json!({ "group": { "id": "020" } })).await;
    jobs.pass(61).await;
    assert_eq!(jobs.groups(&after(&pages[1])).await["groups"][0]["id"], "021");
    jobs = jobs.restart(0).await;
    assert_eq!(jobs.groups(&after(&pages[5])).await["groups"][0]["id"], "060");
}
