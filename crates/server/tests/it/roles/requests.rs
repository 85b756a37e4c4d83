//! Builds a valid request for each operation of the OpenAPI document, and finds the fields that name a queue.

use std::sync::LazyLock;

use serde_json::{Map, Value, json};

use super::scene::ID;

static DOCUMENT: LazyLock<Value> = LazyLock::new(millpond_server::openapi::document);

/// The part that the patterns of all queue names share.
const QUEUE_PATTERN: &str = "[A-Za-z0-9_.~-]";
/// A filter on the dead letters of the queue in the path.
const READS_NO_QUEUE: &str = "source_queue";

/// A place in a request that names a queue or a limit.
#[derive(Debug)]
pub(super) enum Field {
    Parameter(&'static str),
    Body(Vec<&'static str>),
}

impl Field {
    pub(super) fn names_limit(&self) -> bool {
        match self {
            Self::Parameter(name) => *name == "limit",
            Self::Body(path) => path.ends_with(&["limit"]),
        }
    }
}

pub(super) struct Operation {
    pub(super) id: &'static str,
    method: String,
    path: &'static str,
    entry: &'static Value,
}

/// Returns each operation under its shortest path.
pub(super) fn operations() -> Vec<Operation> {
    let mut operations = Vec::new();
    for (path, methods) in members(&DOCUMENT["paths"]).filter(|(path, _)| !path.contains("{env}/")) {
        for (method, entry) in members(methods) {
            let id = entry["operationId"].as_str().expect("an ID").trim_start_matches("default.");
            operations.push(Operation { id, method: method.to_uppercase(), path, entry });
        }
    }
    operations
}

impl Operation {
    fn parameters(&self) -> impl Iterator<Item = (&'static str, &'static Value)> {
        let all = self.entry["parameters"].as_array().into_iter().flatten().map(resolve);
        all.map(|own| (own["name"].as_str().expect("a name"), own))
    }

    fn body(&self) -> &'static Value {
        &self.entry["requestBody"]["content"]["application/json"]["schema"]
    }

    pub(super) fn queue_fields(&self) -> Vec<Field> {
        let parameters = self.parameters().filter(|(name, own)| names_queue(name, resolve(&own["schema"])));
        let mut fields = parameters.map(|(name, _)| Field::Parameter(name)).collect();
        find_fields(self.body(), &[], &mut fields);
        fields
    }

    /// Returns the request line and the body. They name only the scene's own queues, except in `changed`.
    pub(super) fn request(&self, changed: Option<(&Field, &str)>) -> (String, Value) {
        let mut line = format!("{} {}?", self.method, self.path);
        for (name, parameter) in self.parameters() {
            let value = match (changed, name) {
                (Some((Field::Parameter(own), queue)), _) if *own == name => queue,
                (_, "queue_id") => "own-new",
                (_, "job_queue") if self.id == "jobQueues.blockedKeys" => "own-ordered",
                _ if parameter["required"] != true => continue,
                (_, "queue") => "own-plain",
                (_, "job" | "job_batch" | "flow") => ID,
                (_, "org" | "project" | "env") => "default",
                (_, "step" | "version") => "1",
                _ => "own",
            };
            if parameter["in"] == "path" {
                line = line.replace(&format!("{{{name}}}"), value);
            } else {
                line.push_str(&format!("{name}={value}&"));
            }
        }
        let mut body = match changed {
            Some((Field::Body(path), queue)) => sample_with(self.body(), path, queue),
            _ => sample(self.body()),
        };
        self.complete(&mut body);
        (line.trim_end_matches(['?', '&']).to_owned(), body)
    }

    /// Follows the rules that a schema does not state.
    fn complete(&self, body: &mut Value) {
        match self.id {
            "jobQueues.hold" | "limits.hold" => body["clear"] = json!(true),
            "jobQueues.schedule" => body["expression"] = json!("0 0 1 1 *"),
            "jobQueues.updateJobs" => body["id"] = json!(ID),
            "jobs.cancel" | "jobs.find" | "jobs.retry" => body["ids"] = json!([ID]),
            "jobs.repair" => *body = json!({ "from_step": "pay", "validate_only": true }),
            "jobs.combine" => body["calls"][0]["body"] = json!({ "jobs": [{}] }),
            "jobs.commit" if body["steps"][0].get("send").is_none() => body["steps"][0]["send"] = json!({}),
            "deadLetters.redrive" if body.get("destination").is_none() => {
                body["destination"] = json!("own-2")
            }
            "queues.create" if body.get("spec").is_some() => body["spec"]["max_deliveries"] = json!(1),
            "jobQueues.unschedule" => body["key"] = json!("absent"),
            "queues.settle" if body.get("sends").is_none() => {
                body["acks"] = json!([{ "message_id": "x", "lease_generation": 1 }])
            }
            _ => {}
        }
    }
}

fn members(object: &'static Value) -> impl Iterator<Item = (&'static str, &'static Value)> {
    object.as_object().into_iter().flatten().map(|(name, value)| (name.as_str(), value))
}

/// Follows references, and takes the alternative that is not null.
fn resolve(schema: &'static Value) -> &'static Value {
    let target = schema["$ref"].as_str().and_then(|reference| DOCUMENT.pointer(&reference[1..]));
    target.or(schema.pointer("/anyOf/0")).map_or(schema, resolve)
}

fn type_of(schema: &Value) -> &str {
    schema["type"].as_str().or(schema["type"][0].as_str()).unwrap_or_default()
}

fn names_queue(name: &str, schema: &Value) -> bool {
    let has_pattern = schema["pattern"].as_str().is_some_and(|pattern| pattern.contains(QUEUE_PATTERN));
    let is_named = name.contains("queue") || name == "topic";
    // The `name` of a resource must repeat its ID.
    type_of(schema) == "string" && (has_pattern || is_named) && ![READS_NO_QUEUE, "name"].contains(&name)
}

/// Iterates over the schemas of an object's fields, a map's values or an array's items.
fn children(schema: &'static Value) -> impl Iterator<Item = (&'static str, &'static Value)> {
    let others = [("any", &schema["additionalProperties"]), ("0", &schema["items"])];
    members(&schema["properties"]).chain(others.into_iter().filter(|(_, child)| child.is_object()))
}

fn find_fields(schema: &'static Value, path: &[&'static str], found: &mut Vec<Field>) {
    for (name, child) in children(resolve(schema)) {
        let path = [path, &[name]].concat();
        find_fields(child, &path, found);
        if names_queue(name, resolve(child)) {
            found.push(Field::Body(path));
        }
    }
}

/// Returns the smallest value of a schema.
fn sample(schema: &'static Value) -> Value {
    let schema = resolve(schema);
    match type_of(schema) {
        "object" => {
            let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
            required
                .map(|name| (name.to_owned(), sample(&schema["properties"][name])))
                .collect::<Map<_, _>>()
                .into()
        }
        "array" => json!([sample(&schema["items"])]),
        "integer" => json!(1),
        "string" if schema["format"] == "uuid" => json!(ID),
        "string" if schema["pattern"] == "^[0-9]+$" => json!("1"),
        "string" => schema.pointer("/enum/0").cloned().unwrap_or(json!("own")),
        _ => Value::Null,
    }
}

fn sample_with(schema: &'static Value, path: &[&str], queue: &str) -> Value {
    let [name, rest @ ..] = path else { return json!(queue) };
    let (_, child) = children(resolve(schema)).find(|(own, _)| own == name).expect("a child");
    let mut value = sample(schema);
    let place = if value.is_array() { &mut value[0] } else { &mut value[*name] };
    *place = sample_with(child, rest, queue);
    value
}
