//! Validates the status, content type, body and error code of every response in the tests against the OpenAPI
//! document.
//!
//! The document allows additional properties in responses, so that clients tolerate new fields. Here they are
//! forbidden, so that an undocumented field fails a test.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex};

use axum::body::Body;
use axum::http::{Method, StatusCode};
use jsonschema::Validator;
use millpond_runtime::{Engine, EngineSettings};
use millpond_server::{App, CONNECTIONS, RUNTIME_CACHE_BYTES_MIN};
use millpond_test_stores::new_store;
use serde_json::{Map, Value, json};

use crate::harness::{Reply, Server};

/// The committed form, which is much quicker to get. A test below checks that it is up to date.
static COMPACT: LazyLock<Document> =
    LazyLock::new(|| Document::new(include_str!("../../../../docs/openapi.json").parse().expect("json")));
/// The served form, which also has the long paths.
static SERVED: LazyLock<Document> = LazyLock::new(|| Document::new(millpond_server::openapi::document()));

struct Document {
    whole: Value,
    /// Components with closed objects.
    components: Value,
    validators: Mutex<HashMap<String, &'static Validator>>,
}

impl Document {
    fn new(whole: Value) -> Self {
        let mut components = whole["components"].clone();
        for schema in components["schemas"].as_object_mut().expect("an object").values_mut() {
            close(schema);
        }
        Self { whole, components, validators: Mutex::default() }
    }

    /// Returns the documented operation that matches a request, if any.
    fn operation(&self, method: &Method, path: &str) -> Option<(String, &Value)> {
        let paths = self.whole["paths"].as_object().expect("an object");
        let mut templates: Vec<_> = paths.keys().filter(|template| is_like(template, path)).collect();
        // Try templates with a verb first, because the others would match the verb as part of the ID.
        templates.sort_by_key(|template| std::cmp::Reverse(template.contains("}:")));
        let template = templates.first()?;
        let method = method.as_str().to_lowercase();
        let operation = paths[template.as_str()].get(&method)?;
        Some((format!("{method} {template}"), operation))
    }

    /// Returns a documented response, resolving its `$ref`.
    fn response<'d>(&'d self, operation: &'d Value, status: StatusCode) -> Option<&'d Value> {
        let response = operation["responses"].get(status.as_str())?;
        match response["$ref"].as_str() {
            Some(reference) => self.whole.pointer(&reference[1..]),
            None => Some(response),
        }
    }

    /// Collects the components that a schema refers to. Compiling all of them for each response would dominate most tests.
    fn add_referenced(&self, schema: &Value, used: &mut Map<String, Value>) {
        match schema {
            Value::Object(members) => members.values().for_each(|member| self.add_referenced(member, used)),
            Value::Array(items) => items.iter().for_each(|item| self.add_referenced(item, used)),
            Value::String(text) => {
                let Some(name) = text.strip_prefix("#/components/schemas/") else { return };
                let component = &self.components["schemas"][name];
                if used.insert(name.to_owned(), component.clone()).is_none() {
                    self.add_referenced(component, used);
                }
            }
            _ => {}
        }
    }

    fn validator(&self, name: &str, schema: &Value) -> &'static Validator {
        let mut validators = self.validators.lock().expect("no test fails with it");
        validators.entry(name.to_owned()).or_insert_with(|| {
            let mut used = Map::new();
            self.add_referenced(schema, &mut used);
            let schema = json!({ "allOf": [schema], "components": { "schemas": used } });
            let built = jsonschema::draft202012::options().should_validate_formats(true).build(&schema);
            Box::leak(Box::new(built.unwrap_or_else(|error| panic!("{name}: {error}"))))
        })
    }
}

/// Forbids additional properties in every object schema that does not specify them.
fn close(schema: &mut Value) {
    match schema {
        Value::Object(members) => {
            if members.contains_key("properties") && !members.contains_key("additionalProperties") {
                members.insert("additionalProperties".to_owned(), json!(false));
            }
            members.iter_mut().filter(|(name, _)| *name != "not").for_each(|(_, member)| close(member));
        }
        Value::Array(items) => items.iter_mut().for_each(close),
        _ => {}
    }
}

fn is_like(template: &str, path: &str) -> bool {
    let (template, path): (Vec<_>, Vec<_>) = (template.split('/').collect(), path.split('/').collect());
    template.len() == path.len()
        && template.iter().zip(&path).all(|(wanted, given)| segment_is_like(wanted, given))
}

fn segment_is_like(wanted: &str, given: &str) -> bool {
    match wanted.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
        Some((_, suffix)) => given.ends_with(suffix),
        None => wanted == given,
    }
}

fn check_body(document: &Document, name: &str, response: &Value, reply: &Reply) {
    let contents = &response["content"];
    // A payload is the sender's, so it has no schema.
    if contents.get("*/*").is_some() {
        return;
    }
    let media_type = reply.header("content-type");
    let schema = contents.get(media_type).map(|content| &content["schema"]);
    let schema = schema.unwrap_or_else(|| panic!("{name} as {media_type} is not documented"));
    let validator = document.validator(&schema.to_string(), schema);
    let text = String::from_utf8_lossy(&reply.body);
    let parsed = if media_type.contains("json") { reply.json() } else { json!(text) };
    let errors: Vec<_> =
        validator.iter_errors(&parsed).map(|error| format!("{}: {error}", error.instance_path())).collect();
    assert!(errors.is_empty(), "{name} is documented otherwise: {errors:#?}\n{text}");
}

/// Validates a response against the document. Requests to undocumented operations are skipped.
#[track_caller]
pub(crate) fn check(method: &Method, path: &str, reply: &Reply) {
    let document = if path.contains("/envs/") { &*SERVED } else { &*COMPACT };
    let Some((name, operation)) = document.operation(method, path) else { return };
    let name = format!("{name} {}", reply.status.as_u16());
    let body = String::from_utf8_lossy(&reply.body);
    let response = document.response(operation, reply.status);
    let response = response.unwrap_or_else(|| panic!("{name} is not documented: {body}"));
    check_body(document, &name, response, reply);
    for (header, wanted) in response["headers"].as_object().into_iter().flatten() {
        let pointer = wanted["$ref"].as_str().map_or("", |reference| &reference[1..]);
        let required = document.whole.pointer(pointer).is_some_and(|header| header["required"] == true);
        assert!(!required || reply.headers.contains_key(header.as_str()), "{name} lacks {header}");
    }
}

#[test]
fn the_committed_document_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/openapi.json");
    let kept = std::fs::read_to_string(path).expect("docs/openapi.json can be read");
    let is_current = kept == millpond_server::openapi::compact_text();
    assert!(is_current, "docs/openapi.json is out of date: run `make generate`");
}

#[tokio::test]
async fn the_document_is_served() {
    let server = Server::start().await;
    let reply = server.get("/openapi.json").await;
    assert_eq!(reply.header("content-type"), "application/json");
    assert_eq!(String::from_utf8_lossy(&reply.body), millpond_server::openapi::text());
}

#[tokio::test]
async fn every_documented_operation_is_routed() {
    let engine = Engine::start(EngineSettings::default(), Arc::new(new_store()));
    let directory = tempfile::tempdir().expect("a directory");
    let whole = |app: App| {
        app.with_runtime_cache(RUNTIME_CACHE_BYTES_MIN).with_backups(directory.path().to_owned(), None)
    };
    let server = Server::made(engine, CONNECTIONS, whole).await;
    let paths = SERVED.whole["paths"].as_object().expect("an object");
    for (template, item) in paths {
        let names = ["org", "project", "env", "queue", "topic", "group", "partition", "message", "key"];
        let path = names
            .iter()
            .chain(&["trigger", "deployment"])
            .fold(template.clone(), |path, name| path.replace(&format!("{{{name}}}"), "x"));
        for method in item.as_object().expect("an object").keys() {
            // Backup IDs differ on each run, so `backups` tests this route.
            if template == "/v1/backups/{backup}" {
                continue;
            }
            let method = Method::from_bytes(method.to_uppercase().as_bytes()).expect("a method");
            let reply = server.call(method.clone(), &path, &[], Body::empty()).await;
            if reply.status.is_client_error() {
                let code = reply.code();
                assert!(code != "not_found" && code != "method_not_allowed", "{method} {path}: {code}");
            }
        }
    }
}

#[test]
fn a_template_matches_only_its_own_paths() {
    for (template, path, like) in [
        ("/v1/queues/{queue}", "/v1/queues/q", true),
        ("/v1/queues/{queue}", "/v1/queues/q/x", false),
        ("/v1/queues/{queue}:send", "/v1/queues/q:send", true),
        ("/v1/queues/{queue}:send", "/v1/queues/q:sent", false),
        ("/v1/queues/{queue}/dead-letters", "/v1/queues/q/dead-letters", true),
        ("/v1/queues/{queue}/dead-letters", "/v1/queues/q/messages", false),
    ] {
        assert_eq!(is_like(template, path), like, "{template} {path}");
    }
}

#[test]
fn an_undocumented_response_fails_its_test() {
    let reply = |status, content_type: &'static str, body: &str| {
        let mut headers = axum::http::HeaderMap::new();
        headers.insert("content-type", axum::http::HeaderValue::from_static(content_type));
        headers.insert("millpond-request-id", axum::http::HeaderValue::from_static("req_1"));
        Reply { status, headers, body: body.as_bytes().to_vec() }
    };
    let refuses = |reply: Reply| {
        std::panic::catch_unwind(|| check(&Method::POST, "/v1/queues/q:purge", &reply)).is_err()
    };
    let json = "application/json";
    assert!(!refuses(reply(StatusCode::OK, json, r#"{"purged_count":"1"}"#)));
    assert!(refuses(reply(StatusCode::OK, json, r#"{"purged_count":1}"#)));
    assert!(refuses(reply(StatusCode::OK, json, r#"{"purged_count":"1","more":1}"#)));
    assert!(refuses(reply(StatusCode::OK, "text/plain", r#"{"purged_count":"1"}"#)));
    assert!(refuses(reply(StatusCode::CREATED, json, r#"{"purged_count":"1"}"#)));
    let problem = |code: millpond_api::ErrorCode| {
        let status = StatusCode::from_u16(code.status()).expect("a status");
        let body = millpond_api::Problem::new(code, "because", "req_1").render();
        reply(status, "application/problem+json", &body)
    };
    assert!(!refuses(problem(millpond_api::ErrorCode::QueueNotFound)));
    assert!(refuses(problem(millpond_api::ErrorCode::MessageNotFound)));
    let mut headless = reply(StatusCode::OK, json, r#"{"purged_count":"1"}"#);
    headless.headers.remove("millpond-request-id");
    assert!(refuses(headless));
}
