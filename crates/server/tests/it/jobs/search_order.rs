//! Searches across queues, in either direction, by time and by text.

use serde_json::{Value, json};

use super::{Jobs, assert_refused, field};

impl Jobs {
    async fn search(&self, filter: Value) -> Value {
        self.server.post("/v1/jobs:find", filter).await.ok()
    }

    /// Returns the payloads of all pages.
    async fn search_all(&self, mut filter: Value) -> Value {
        let mut found = Vec::new();
        filter["page_size"] = json!(2);
        while filter["page_token"] != "" {
            let page = self.search(filter.clone()).await;
            found.extend(page["jobs"].as_array().expect("a list").iter().map(|job| job["data"].clone()));
            filter["page_token"] = page["next_page_token"].clone();
        }
        found.into()
    }
}

#[tokio::test]
async fn pages_merge_the_queues_in_each_order() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("r", json!({})).await;
    for (number, queue) in ["q", "r", "r", "q", "r", "q"].into_iter().enumerate() {
        let job = json!({ "data": number, "singleton_key": format!("Key{}", number % 2) });
        jobs.call_on(queue, "send", json!({ "jobs": [job] })).await.ok();
        jobs.pass(10).await;
    }
    let all = jobs.search(json!({})).await["jobs"].take();
    for (number, verb, option) in
        [(4, "complete", "include_queued"), (0, "fail", "terminal"), (2, "complete", "include_queued")]
    {
        let body =
            json!({ "jobs": [{ "id": all[number]["id"] }], option: true, "output": { "message": verb } });
        jobs.call_on(all[number]["queue"].as_str().expect("a name"), verb, body).await.ok();
        jobs.pass(10).await;
    }
    let jobs = jobs.restart(0).await;
    let failed = jobs.search(json!({ "states": ["failed"] })).await["jobs"][0].take();
    assert_eq!(failed["error"], "fail");
    let created = |number: usize| &all[number]["create_time"];
    for (filter, expected) in [
        (json!({}), json!([0, 1, 2, 3, 4, 5])),
        (json!({ "order": "newest" }), json!([5, 4, 3, 2, 1, 0])),
        (json!({ "order": "newest", "queue": "r" }), json!([4, 2, 1])),
        (json!({ "order": "newest", "states": ["ready", "failed"] }), json!([5, 3, 1, 0])),
        (json!({ "order": "newest", "singleton_key": "Key0" }), json!([4, 2, 0])),
        (
            json!({ "order": "newest", "created_after": created(1), "created_before": created(4) }),
            json!([3, 2, 1]),
        ),
        (json!({ "created_after": created(1), "created_before": created(4) }), json!([1, 2, 3])),
        (json!({ "order": "last_finished" }), json!([2, 0, 4])),
        (json!({ "order": "last_finished", "finished_before": failed["finish_time"] }), json!([4])),
        (json!({ "finished_after": failed["finish_time"] }), json!([0, 2])),
        (json!({ "ids": [all[5]["id"], all[1]["id"]] }), json!([1, 5])),
        (json!({ "text": "kEY1" }), json!([1, 3, 5])),
        (json!({ "text": "complete", "data": 4 }), json!([4])),
    ] {
        assert_eq!(jobs.search_all(filter.clone()).await, expected, "{filter}");
    }
    let older = jobs.call("find", json!({ "order": "newest", "after": all[5]["id"] })).await.ok();
    assert_eq!(field(&older["jobs"], "data"), json!([3, 0]));
}

#[tokio::test]
async fn queued_jobs_are_divided_and_counted_by_what_they_wait_for() {
    let jobs = Jobs::with(json!({})).await;
    let flow = json!([
        { "ref": "a", "queue": "q", "data": "active" },
        { "ref": "b", "queue": "q", "data": "ready" },
        { "ref": "c", "queue": "q", "data": "deferred", "delay": "1h" },
        { "ref": "d", "queue": "q", "data": "blocked", "depends_on": ["a"] },
    ]);
    let sent = jobs.server.post("/v1/jobs:flow", json!({ "jobs": flow })).await.ok();
    let worker = json!({ "id": sent["flow_id"], "host": "web", "process_id": 7 });
    jobs.call("fetch", json!({ "worker": worker, "fetch_number": 1 })).await.ok();
    for state in ["active", "ready", "deferred", "blocked"] {
        let page = jobs.call("find", json!({ "states": [state], "include_counts": true })).await.ok();
        assert_eq!(field(&page["jobs"], "data"), json!([state]));
        assert_eq!([&page["counts"][state], &page["counts"]["total"]], [1, 4]);
        assert_eq!(page["jobs"][0]["worker"], json!((state == "active").then_some("web:7")));
    }
}

#[tokio::test]
async fn a_time_or_a_rare_state_is_found_without_examining_the_jobs_before_it() {
    let jobs = Jobs::with(json!({})).await;
    let filler = json!({ "jobs": vec![json!({}); 1_000] });
    jobs.call("send", filler.clone()).await.ok();
    jobs.pass(10).await;
    let id = jobs.send(json!({ "data": "wanted", "delay": "1h" })).await;
    jobs.pass(10).await;
    jobs.call("send", filler).await.ok();
    let jobs = jobs.restart(0).await;
    let from = jobs.get(&id).await["create_time"].take();
    let until = millpond_api::time::render(super::millis(&from) + 1);
    for order in ["oldest", "newest"] {
        for mut filter in
            [json!({ "created_after": from, "created_before": until }), json!({ "states": ["deferred"] })]
        {
            filter["order"] = order.into();
            let page = jobs.search(filter.clone()).await;
            let found =
                json!([field(&page["jobs"], "data"), page["examined_count"], page["next_page_token"]]);
            assert_eq!(found, json!([["wanted"], 1, ""]), "{filter}");
        }
    }
    assert_eq!(jobs.search(json!({ "text": "absent" })).await["examined_count"], 2_001);
}

#[tokio::test]
async fn filters_that_contradict_each_other_are_refused() {
    let jobs = Jobs::with(json!({})).await;
    let (id, _) = (jobs.send(json!({})).await, jobs.send(json!({})).await);
    let token =
        jobs.call("find", json!({ "order": "newest", "page_size": 1 })).await.ok()["next_page_token"].take();
    for (filter, field) in [
        (json!({ "order": "last_finished", "states": ["active"] }), "states"),
        (json!({ "order": "last_finished", "after": id }), "after"),
        (json!({ "order": "last_finished", "page_token": token }), "page_token"),
        (
            json!({ "created_after": "2026-02-01T00:00:00Z", "created_before": "2026-01-01T00:00:00Z" }),
            "created_before",
        ),
    ] {
        assert_refused(&jobs.call("find", filter).await, field);
    }
}

#[tokio::test]
async fn text_is_found_although_its_json_escapes_it() {
    let jobs = Jobs::with(json!({})).await;
    let data = json!({ "a": "\"", "path": "C:\\Müller" });
    jobs.send(json!({ "data": data })).await;
    assert_eq!(jobs.search_all(json!({ "text": "c:\\mÜller" })).await, json!([data]));
}

#[tokio::test]
async fn a_common_key_is_paged_without_examining_other_jobs() {
    let jobs = Jobs::with(json!({})).await;
    for (key, batches) in [("other", 1), ("common", 6)] {
        for _ in 0..batches {
            let batch: Vec<_> =
                (0..1_000).map(|data| json!({ "singleton_key": key, "data": data })).collect();
            jobs.call("send", json!({ "jobs": batch })).await.ok();
        }
    }
    let mut filter = json!({ "singleton_key": "common", "page_size": 2 });
    for expected in [[0, 1], [2, 3]] {
        let page = jobs.call("find", filter.clone()).await.ok();
        assert_eq!(json!([field(&page["jobs"], "data"), page["examined_count"]]), json!([expected, 2]));
        filter["page_token"] = page["next_page_token"].clone();
    }
}

#[tokio::test]
async fn a_page_token_of_an_older_server_continues_its_search() {
    use millpond_api::page::{read_token, token};

    let (jobs, scope) = (Jobs::with(json!({})).await, ["jobs", "q"]);
    jobs.call("send", json!({ "jobs": [{ "data": 1 }, { "data": 2 }] })).await.ok();
    let first = jobs.call("find", json!({ "page_size": 1 })).await.ok();
    let position = read_token(&scope, first["next_page_token"].as_str().expect("a token")).expect("valid");
    let (sequence, _) = position.split_once(' ').expect("a sequence and a time");
    for older in [sequence.to_owned(), format!("{sequence} {}", u64::MAX)] {
        let rest = jobs.call("find", json!({ "page_token": token(&scope, &older) })).await.ok();
        assert_eq!(field(&rest["jobs"], "data"), json!([2]));
    }
}
