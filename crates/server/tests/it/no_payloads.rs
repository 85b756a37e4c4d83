//! A key with `no_payloads` gets no application's data from any operation, and everything else unchanged.

mod scene;

use serde_json::{Value, json};

use crate::access::ADMIN;
use crate::harness::{Reply, refused};
use scene::{SECRET, SECRET_BASE64, Scene, event, text};

/// The prefixes of the operations whose resources the scene lacks, or that are always refused.
const UNSUCCESSFUL: [&str; 6] = [
    "deployments.",
    "jobQueues.blockedKeys",
    "messages.data",
    "subscriptions.get",
    "topics.messages.data",
    "triggers.",
];

fn reveals(text: &str) -> bool {
    text.contains(SECRET) || text.contains(SECRET_BASE64)
}

fn body_for(scene: &Scene, operation: &str) -> Value {
    let jobs = scene.values("job");
    match operation {
        "jobBatches.create" => json!({ "final_job": { "queue": "q" } }),
        "jobQueues.cancel" | "jobQueues.resume" | "jobQueues.retry" => {
            json!({ "jobs": [{ "id": jobs[0] }] })
        }
        "jobQueues.hold" | "limits.hold" => json!({ "delay": "1s" }),
        "jobQueues.send" => json!({ "jobs": [{ "id": jobs[0] }] }),
        "jobs.cancel" | "jobs.retry" => json!({ "ids": [jobs[0]] }),
        "jobs.combine" => json!({ "calls": [{ "queue": "q", "verb": "fetch", "body": {} }] }),
        "jobs.declare" => json!({ "mode": "ensure", "queues": [{ "queue": "q" }] }),
        "jobs.find" => json!({ "ids": jobs.iter().take(10).collect::<Vec<_>>() }),
        "jobs.flow" => {
            json!({ "jobs": [{ "queue": "q", "ref": "a" }, { "queue": "q", "ref": "b", "depends_on": ["a"] }] })
        }
        "jobs.follow" => {
            json!({ "jobs": jobs.iter().map(|id| json!({ "queue": "q", "id": id })).collect::<Value>() })
        }
        "jobs.publish" => json!({ "event": "e", "job": {} }),
        "jobs.repair" => json!({ "from_step": "load", "validate_only": true }),
        "jobs.signal" => json!({ "name": "go" }),
        "queues.send" => json!({ "events": [event()] }),
        "deadLetters.redrive" => json!({ "destination": "dead" }),
        _ => json!({}),
    }
}

fn is_read(request: &str) -> bool {
    request.starts_with("GET") || [":find", ":peek"].iter().any(|verb| request.ends_with(verb))
}

/// Returns the ID and the request of every operation in the OpenAPI document, reads first and cancellations last.
async fn operations(scene: &Scene) -> Vec<(String, String)> {
    let document = scene.locked.bare(ADMIN, "GET /openapi.json").await.json();
    let mut all = Vec::new();
    for (path, item) in document["paths"].as_object().expect("paths") {
        for (method, entry) in item.as_object().expect("methods") {
            let Some(id) = entry["operationId"].as_str().filter(|_| !path.contains("{env}/")) else {
                continue;
            };
            let id = id.trim_start_matches("default.");
            let query = match id {
                "demand.get" => "?queues=q",
                "jobs.children" | "jobs.parents" => "?include_outputs=true",
                _ => "",
            };
            all.push((id.to_owned(), format!("{} {path}{query}", method.to_uppercase())));
        }
    }
    all.sort_by_key(|(id, request)| (!is_read(request), id.ends_with(".cancel")));
    all
}

/// Lists the values that the filter has changed although they hold no secret.
fn needlessly_hidden(full: &Value, filtered: &Value, place: &str) -> Vec<String> {
    match full {
        _ if full == filtered || place.ends_with(".error_id") || filtered["$hidden"] == true => Vec::new(),
        Value::Object(members) => members
            .iter()
            .flat_map(|(name, own)| needlessly_hidden(own, &filtered[name], &format!("{place}.{name}")))
            .collect(),
        // The order of failure groups depends on their IDs.
        Value::Array(_) if place.ends_with("failures.list.groups") => Vec::new(),
        Value::Array(items) => items
            .iter()
            .enumerate()
            .flat_map(|(index, own)| needlessly_hidden(own, &filtered[index], place))
            .collect(),
        _ if reveals(&full.to_string()) => Vec::new(),
        _ => vec![format!("{place} is {filtered} instead of {full}")],
    }
}

fn whole(reply: &Reply) -> String {
    format!("{:?} {}", reply.headers, String::from_utf8_lossy(&reply.body))
}

async fn call_every_operation(mut grant: Value) {
    let scene = Scene::plant().await;
    let locked = &scene.locked;
    let seeing = locked.key(grant.clone()).await;
    grant["no_payloads"] = true.into();
    let key = locked.key(grant).await;
    let granted = locked.bare(&key, "GET /v1/credential").await.ok()["operations"].take();
    let mut faults = Vec::new();
    let mut secrets_hidden = 0;
    for (id, template) in operations(&scene).await {
        let body = if template.starts_with("POST") { body_for(&scene, &id) } else { Value::Null };
        let mut replies = Vec::new();
        for request in scene.paths(&template) {
            let reply = locked.call(&key, &request, body.clone()).await;
            assert!(!reveals(&whole(&reply)) && reply.status != 500, "{request}: {}", whole(&reply));
            if reply.status == 200 && is_read(&request) && request.contains("/v1/") && id != "credential.get"
            {
                let full = locked.call(&seeing, &request, body.clone()).await.ok();
                secrets_hidden += usize::from(reveals(&full.to_string()));
                faults.extend(needlessly_hidden(&full, &reply.json(), &id));
            }
            replies.push(reply);
        }
        let must_succeed = granted.as_array().expect("a list").contains(&json!(id))
            && !UNSUCCESSFUL.iter().any(|prefix| id.starts_with(prefix));
        if must_succeed && replies.iter().all(|reply| reply.status != 200) {
            faults.push(format!("{id} needs a request that succeeds: {}", replies[0].json()["detail"]));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
    assert!(secrets_hidden >= 10, "only {secrets_hidden} responses had a secret to hide");
}

#[tokio::test]
async fn no_operation_reveals_a_secret_to_an_operator() {
    call_every_operation(json!({ "role": "operator" })).await;
}

#[tokio::test]
async fn no_operation_reveals_a_secret_to_a_sender() {
    call_every_operation(
        json!({
        "role": "sender", "queues": ["q", "dead", "down", "plain"], "limits": ["m"], "allow": ["signal", "cancel"],
    }),
    )
    .await;
}

#[tokio::test]
async fn no_search_or_digest_confirms_a_guess() {
    let scene = Scene::plant().await;
    let locked = &scene.locked;
    let key = locked.key(json!({ "role": "operator", "no_payloads": true })).await;
    let searches = ["jobs:find", "jobQueues/q:find", "jobs:cancel", "jobs:retry"];
    let searches = searches.into_iter().flat_map(|path| [(path, "data"), (path, "text")]);
    for (path, field) in searches.chain([("jobQueues/dead:redrive", "data")]) {
        let reply = locked.call(&key, &format!("POST /v1/{path}"), json!({ field: "guess" })).await;
        assert_eq!(reply.refusal(), refused(403, "credential_scope"), "{path} {field}");
    }

    let completed = json!({ "jobs": [{ "queue": "q", "id": scene.values("job")[0] }] });
    let events = locked.call(&key, "POST /v1/jobs:follow", completed).await.ok()["jobs"][0]["events"].take();
    assert_eq!(events[0]["output_error"], "this access key hides payloads", "{events}");
    let cursor = text(&events[0]["id"]);
    assert!(
        cursor.starts_with("0-") && cursor.ends_with("-0"),
        "{cursor} has a digest of chunks or progress"
    );

    for (lister, affected) in [(ADMIN, 0), (&*key, 1)] {
        let group = locked.bare(lister, "GET /v1/queues/plain/failures").await.ok()["groups"][0].take();
        let selection = json!({ "error_id": group["error_id"] });
        let retried = locked.call(&key, "POST /v1/queues/plain/failures:retry", selection).await.ok();
        assert_eq!(retried["affected_count"], affected);
    }
}
