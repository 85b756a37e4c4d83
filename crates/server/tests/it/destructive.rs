//! A destructive call changes everything that its filters select and nothing else, or says that it did not.
//!
//! The operations and their fields come from the server's table, through the OpenAPI document that it generates. That
//! leaves out only Vercel's API, which changes one lease at a time.

mod scene;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use axum::http::Method;
use millpond_rules::job::limits::{JOBS_MAX, PAGE_BYTES};
use millpond_test_wait::{eventually_async, short_or_full};
use serde_json::{Value, json};

use crate::harness::Reply;
use scene::{Items, Scene, Size, number};
use table::{Call, DESTRUCTIVE, OTHERS};

const SMALL: Size = Size { count: 4, bytes: 0 };

struct Operation {
    method: Method,
    path: String,
    query: Vec<String>,
    /// The schema of its body.
    body: Value,
}

/// The operations that are not a `GET`, each under its shortest path.
static OPERATIONS: LazyLock<BTreeMap<String, Operation>> = LazyLock::new(|| {
    let document = millpond_server::openapi::document();
    let mut operations = BTreeMap::new();
    let paths = document["paths"].as_object().expect("paths");
    for (path, methods) in paths.iter().filter(|(path, _)| !path.contains("{env}/")) {
        for (method, entry) in methods.as_object().expect("methods").iter().filter(|(name, _)| *name != "get")
        {
            let parameters = entry["parameters"].as_array().into_iter().flatten();
            let query = parameters.filter(|own| own["in"] == "query").filter_map(|own| own["name"].as_str());
            let schema = &entry["requestBody"]["content"]["application/json"]["schema"];
            let body = schema["$ref"].as_str().and_then(|reference| document.pointer(&reference[1..]));
            let operation = Operation {
                method: method.to_uppercase().parse().expect("a method"),
                path: path.clone(),
                query: query.map(str::to_owned).collect(),
                body: body.unwrap_or(schema).clone(),
            };
            let id = entry["operationId"].as_str().expect("an ID").trim_start_matches("default.");
            operations.insert(id.to_owned(), operation);
        }
    }
    operations
});

impl Call {
    fn operation(&self) -> &'static Operation {
        &OPERATIONS[self.id]
    }

    fn body(&self) -> Value {
        self.body.parse().expect("JSON")
    }

    /// Sends the call to a path, whose parameters name the scene's resources.
    async fn send(&self, scene: &Scene, template: &str, body: &Value) -> Reply {
        let fill = |part| match part {
            "queue" | "job_queue" => "q",
            "topic" => "t",
            "group" => "g",
            "job_batch" | "job" => scene.batch.as_str(),
            other => other,
        };
        let path: String = template.split(['{', '}']).map(fill).collect();
        let headers = [("content-type", "application/json")];
        scene.server.call(self.operation().method.clone(), &path, &headers, body.to_string()).await
    }

    /// Runs the call to its last page, and checks what it has changed and reported.
    async fn check_effect(&self, items: Items, size: Size, filter: Option<&str>) {
        let scene = Scene::new(items, size).await;
        let mut body = self.body();
        let mut tenants = if self.id.starts_with("jobBatches") { "b" } else { "abc" };
        if let Some(filter) = filter {
            (body[filter], tenants) = scene.example(filter).await;
        }
        let context = format!("{} {body} on {items:?}, {size:?}", self.id);
        assert_eq!(scene.unchanged().await, scene.count_of("abc"), "before {context}");
        let mut reported = 0;
        loop {
            let response = self.send(&scene, &self.operation().path, &body).await.ok();
            reported += reported_count(&response);
            assert_eq!(response.get("skipped_count").map_or(0, number), 0, "{context}");
            assert_ne!(response["limit_reached"], true, "{context}");
            match response["next_page_token"].as_str() {
                None | Some("") => break,
                Some(token) => body["page_token"] = json!(token),
            }
        }
        if self.id == "jobs.commit" {
            let left = scene.count_of("abc") - reported;
            eventually_async("the background cancellation", async || scene.unchanged().await <= left).await;
        }
        let changed = scene.count_of("abc") - scene.unchanged().await;
        assert_eq!([changed, reported], [scene.count_of(tenants); 2], "{context}");
        scene.server.engine.shut_down().await;
    }

    /// Returns its first filter, unless its body already has that.
    fn filter_for_pages(&self) -> Option<&'static str> {
        self.filters.split_whitespace().next().filter(|filter| self.body().get(filter).is_none())
    }
}

fn reported_count(response: &Value) -> usize {
    let counts =
        ["affected", "deleted", "purged", "redriven", "replayed"].map(|verb| format!("/{verb}_count"));
    let mut pointers = counts.iter().map(String::as_str).chain(["/affected_counts/0", "/counts/cancelled"]);
    number(
        pointers
            .find_map(|pointer| response.pointer(pointer))
            .unwrap_or_else(|| panic!("no count in {response}")),
    )
}

fn bulk_calls() -> impl Iterator<Item = (&'static Call, Items)> {
    DESTRUCTIVE.iter().flat_map(|call| call.changes.iter().map(move |items| (call, *items)))
}

#[track_caller]
fn assert_names(reply: &Reply, call: &Call, filter: &str) {
    let problem = reply.json();
    let detail = problem["detail"].as_str().unwrap_or_default();
    let is_named = detail.split([' ', '[']).any(|word| word == filter);
    assert!(reply.status == 400 && is_named, "{filter} of {}: {problem}", call.id);
}

#[test]
fn every_operation_and_filter_is_classified() {
    let others = OTHERS.iter().flat_map(|ids| ids.split_whitespace());
    let classified: BTreeSet<_> = others.chain(DESTRUCTIVE.iter().map(|call| call.id)).collect();
    let served: BTreeSet<_> = OPERATIONS.keys().map(String::as_str).collect();
    assert_eq!(&classified ^ &served, BTreeSet::new(), "classify these operations in destructive/table.rs");
    for call in DESTRUCTIVE {
        let Operation { query, body, .. } = call.operation();
        let fields = body["properties"].as_object().into_iter().flat_map(|fields| fields.keys());
        let served: BTreeSet<_> = fields.chain(query).map(String::as_str).collect();
        let classified: BTreeSet<_> =
            call.filters.split_whitespace().chain(call.options.split_whitespace()).collect();
        assert_eq!(&classified ^ &served, BTreeSet::new(), "classify these fields of {}", call.id);
    }
}

#[tokio::test]
async fn a_null_empty_or_missing_filter_is_refused_by_name() {
    for call in DESTRUCTIVE.iter().filter(|call| !call.filters.is_empty()) {
        let scene = Scene::new(call.changes.first().copied().unwrap_or(Items::QueuedJobs), SMALL).await;
        let Operation { path, query, body: schema, .. } = call.operation();
        for filter in call.filters.split_whitespace() {
            // This also shows that a filter of the body is not ignored in the query.
            assert_names(&call.send(&scene, &format!("{path}?{filter}="), &call.body()).await, call, filter);
            if query.iter().any(|name| name == filter) {
                continue;
            }
            let mut empty = vec![json!(null), json!([]), json!({}), json!([{}]), json!({ "tenant": [] })];
            // A payload can be the empty string, which is also the key of a queue's default schedule.
            empty.extend((!matches!(filter, "data" | "key")).then(|| json!("")));
            empty.extend((filter != "data").then(|| json!([null])));
            for value in empty {
                let mut body = call.body();
                body[filter] = value;
                assert_names(&call.send(&scene, path, &body).await, call, filter);
            }
            if schema["required"].as_array().is_some_and(|names| names.contains(&json!(filter))) {
                assert_names(&call.send(&scene, path, &json!({})).await, call, filter);
            }
        }
        assert_eq!(scene.unchanged().await, scene.count_of("abc"), "{}", call.id);
        scene.server.engine.shut_down().await;
    }
}

#[tokio::test]
async fn an_empty_name_in_a_path_does_not_address_its_parent() {
    let scene = Scene::new(Items::QueuedJobs, SMALL).await;
    for call in DESTRUCTIVE {
        let path = &call.operation().path;
        for parameter in path.split(['{', '}']).skip(1).step_by(2) {
            let path = path.replace(&format!("{{{parameter}}}"), "");
            let status = call.send(&scene, &path, &call.body()).await.status.as_u16();
            assert!(matches!(status, 400 | 404 | 405), "{path}: {status}");
        }
    }
    assert_eq!(scene.unchanged().await, scene.count_of("abc"));
}

#[tokio::test]
async fn a_filter_applies_unless_it_is_absent() {
    for (call, items) in bulk_calls() {
        for filter in call.filters.split_whitespace().map(Some).chain([None]) {
            call.check_effect(items, SMALL, filter).await;
        }
    }
}

#[tokio::test]
async fn a_call_covers_more_items_than_fit_in_a_page() {
    // A request that returns a token stops after ten pages.
    let size = Size { count: short_or_full(1, 10) * JOBS_MAX + 1, bytes: 0 };
    for (call, items) in bulk_calls() {
        call.check_effect(items, size, call.filter_for_pages()).await;
    }
}

#[tokio::test]
async fn a_call_covers_more_bytes_than_fit_in_a_page() {
    // The calls on messages load no payloads.
    for (call, items) in bulk_calls().filter(|(_, items)| short_or_full(items.are_jobs(), true)) {
        let bytes = if items.are_jobs() { 1_000_000 } else { 200_000 };
        let size = Size { count: PAGE_BYTES as usize / bytes + 2, bytes };
        call.check_effect(items, size, call.filter_for_pages()).await;
    }
}

#[tokio::test]
async fn a_redrive_says_whether_its_limit_left_jobs() {
    let scene = Scene::new(Items::DeadJobs, SMALL).await;
    for (limit, is_reached) in [(6, true), (1, false)] {
        let result = scene.post("jobQueues/q:redrive", json!({ "limit": limit })).await;
        assert_eq!(json!([result["redriven_count"], result["limit_reached"]]), json!([limit, is_reached]));
    }
}

#[tokio::test]
async fn null_is_absent_in_a_search_and_in_a_replay_of_sylphx() {
    let scene = Scene::new(Items::DeadMessages, SMALL).await;
    scene.post("jobs:find", json!({ "group_id": null, "data": {} })).await;
    let replayed = scene.server.post("/sylphx/v1/queues/q:replay", json!({ "start_time": null })).await;
    assert_eq!(replayed.ok()["replayed_count"], "7");
}

#[tokio::test]
async fn no_option_makes_a_redrive_accept_an_empty_filter() {
    let scene = Scene::new(Items::DeadJobs, SMALL).await;
    for option in ["keep_blocked", "validate_only"] {
        let reply = scene.server.post("/v1/jobQueues/q:redrive", json!({ "data": {}, option: true })).await;
        assert_eq!(reply.status, 400, "{option}");
    }
}

#[tokio::test]
async fn a_purge_deletes_the_children_that_it_cancels_on_a_later_page() {
    let scene = Scene::new(Items::QueuedJobs, SMALL).await;
    scene.post("jobQueues?queue_id=flow", json!({})).await;
    scene.post("jobQueues/flow:send", json!({ "jobs": vec![json!({}); JOBS_MAX - 1] })).await;
    let child = |name: &str, queue: &str, parent: &str| json!({ "ref": name, "queue": queue, "depends_on": [parent], "on_parent_failure": "cancel" });
    let jobs = [
        json!({ "ref": "a", "queue": "flow" }),
        child("b", "q", "a"),
        child("c", "flow", "b"),
        child("d", "flow", "a"),
    ];
    scene.post("jobs:flow", json!({ "jobs": jobs })).await;
    let purged = scene.post("jobQueues/flow:purge", json!({ "states": ["created"] })).await;
    assert_eq!(purged, json!({ "deleted_count": JOBS_MAX + 2, "skipped_count": 0 }));
    let left = scene.post("jobs:find", json!({ "states": ["cancelled"] })).await;
    assert_eq!(json!([left["jobs"][0]["queue"], left["jobs"][1]]), json!(["q", null]));
}
