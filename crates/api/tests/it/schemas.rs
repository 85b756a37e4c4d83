//! Request schemas agree with the parsers: a conforming body is accepted, and any single violation is rejected.

use millpond_api::InputError;
use millpond_api::access::KeyRequest;
use millpond_api::dead_letters::{RedriveRequest, ReplayRequest};
use millpond_api::deployment::DeploymentBody;
use millpond_api::event::{batch, structured};
use millpond_api::lease::LeaseRequest;
use millpond_api::message::PeekRequest;
use millpond_api::name::Kind;
use millpond_api::publish;
use millpond_api::purge::PurgeRequest;
use millpond_api::queue::QueueBody;
use millpond_api::schema::components;
use millpond_api::send::{SendForm, SendRequest};
use millpond_api::settle::{AckRequest, ExtendRequest, NackRequest, SettleRequest};
use millpond_api::signing_secret::RotateRequest;
use millpond_api::subscription::SubscriptionUpdate;
use millpond_api::trigger::TriggerBody;
use millpond_api::{alert, app, failures, job};
use serde_json::{Map, Value, json};

type Parse = fn(&[u8]) -> Result<(), InputError>;

/// Every request schema, with its parser.
const BODIES: [(&str, Parse); 28] = [
    ("AckInput", |body| AckRequest::parse(Kind::Queue, body).map(drop)),
    ("CloudEventBatchInput", |body| batch::parse(body).map(drop)),
    ("CloudEventInput", |body| structured::parse(body).map(drop)),
    ("DeploymentInput", |body| DeploymentBody::parse(body).map(drop)),
    ("ExtendInput", |body| ExtendRequest::parse(Kind::Queue, body).map(drop)),
    ("GroupAckInput", |body| AckRequest::parse(Kind::Topic, body).map(drop)),
    ("GroupExtendInput", |body| ExtendRequest::parse(Kind::Topic, body).map(drop)),
    ("GroupInput", |body| QueueBody::parse(Kind::Group, body).map(drop)),
    ("GroupLeaseInput", |body| LeaseRequest::parse(Kind::Topic, body).map(drop)),
    ("GroupNackInput", |body| NackRequest::parse(Kind::Topic, body).map(drop)),
    ("GroupPeekInput", |body| PeekRequest::parse(Kind::Group, body).map(drop)),
    ("GroupSettleInput", |body| SettleRequest::parse(Kind::Topic, body).map(drop)),
    ("KeyInput", |body| KeyRequest::parse(body, 0).map(drop)),
    ("LeaseInput", |body| LeaseRequest::parse(Kind::Queue, body).map(drop)),
    ("NackInput", |body| NackRequest::parse(Kind::Queue, body).map(drop)),
    ("PeekInput", |body| PeekRequest::parse(Kind::Queue, body).map(drop)),
    ("PublishInput", |body| publish::parse(SendForm::Native, body).map(drop)),
    ("PurgeInput", |body| PurgeRequest::parse(body).map(drop)),
    ("QueueInput", |body| QueueBody::parse(Kind::Queue, body).map(drop)),
    ("RedriveInput", |body| RedriveRequest::parse(body).map(drop)),
    ("ReplayInput", |body| ReplayRequest::parse(body).map(drop)),
    ("RotateInput", |body| RotateRequest::parse(body).map(drop)),
    ("SendInput", |body| SendRequest::parse(SendForm::Native, body).map(drop)),
    ("SettleInput", |body| SettleRequest::parse(Kind::Queue, body).map(drop)),
    ("SubscriptionInput", |body| SubscriptionUpdate::parse(body, None).map(drop)),
    ("TopicInput", |body| QueueBody::parse(Kind::Topic, body).map(drop)),
    ("TopicPeekInput", |body| PeekRequest::parse(Kind::Topic, body).map(drop)),
    ("TriggerInput", |body| TriggerBody::parse(body).map(drop)),
];

type Parser = Box<dyn Fn(&[u8]) -> Result<(), InputError>>;

fn bodies() -> impl Iterator<Item = (&'static str, Parser)> {
    let tables = job::BODIES
        .into_iter()
        .chain(app::BODIES)
        .chain(alert::BODIES)
        .chain(failures::BODIES)
        .chain(millpond_api::worker::BODIES)
        .map(|(name, shape)| (name, Box::new(move |body: &[u8]| shape.parse(body).map(drop)) as Parser));
    BODIES.into_iter().map(|(name, parse)| (name, Box::new(parse) as Parser)).chain(tables)
}

/// Returns the schema with all references resolved.
fn resolve(schema: &Value, components: &Map<String, Value>) -> Value {
    match schema {
        Value::Object(members) => {
            if let Some(reference) = members.get("$ref").and_then(Value::as_str) {
                let name = reference.rsplit('/').next().expect("a name");
                return resolve(&components[name], components);
            }
            let resolved = members.iter().map(|(name, value)| (name.clone(), resolve(value, components)));
            Value::Object(resolved.collect())
        }
        Value::Array(items) => items.iter().map(|item| resolve(item, components)).collect(),
        other => other.clone(),
    }
}

fn has_type(schema: &Value, wanted: &str) -> bool {
    match &schema["type"] {
        Value::String(kind) => kind == wanted,
        Value::Array(kinds) => kinds.iter().any(|kind| kind == wanted),
        _ => false,
    }
}

/// Returns a schema's first alternative, which is the non-null one.
fn bare(schema: &Value) -> &Value {
    schema.get("anyOf").map_or(schema, |alternatives| &alternatives[0])
}

/// Returns a string that matches the schema's pattern.
fn string(schema: &Value) -> Value {
    if let Some(word) = schema.get("const").or_else(|| schema.get("enum").map(|words| &words[0])) {
        return word.clone();
    }
    if schema["format"] == "date-time" {
        return json!("2026-10-07T12:30:00Z");
    }
    if schema["format"] == "uuid" {
        return schema["examples"][0].clone();
    }
    let Some(pattern) = schema["pattern"].as_str() else {
        return json!("x".repeat(schema["minLength"].as_u64().unwrap_or(1) as usize));
    };
    if let Some(example) = schema.pointer("/examples/0") {
        return example.clone();
    }
    if pattern.starts_with("^orgs/") {
        let path = [("/groups/", "topics/d/groups/e"), ("/topics/", "topics/d"), ("/queues/", "queues/d")];
        let found = path.iter().find(|(part, _)| pattern.contains(part)).expect("one of them");
        return json!(format!("orgs/a/projects/b/envs/c/{}", found.1));
    }
    let known = [
        ("^[0-9]+$", "7"),
        ("^(orgs/", "dead"),
        ("^[a-z0-9](", "jobs"),
        ("^[A-Za-z0-9_-]+$", "Own_1"),
        ("^[!-.0-~]", "application/json"),
        ("^([A-Za-z0-9+/]{4})*", "aGk="),
        ("^[^\\u0000", "x"),
    ];
    let found = known.iter().find(|(start, _)| pattern.starts_with(start));
    json!(found.unwrap_or_else(|| panic!("no sample for {pattern}")).1)
}

/// Returns a value that conforms to a schema, with all properties or only the required ones.
fn sample(schema: &Value, whole: bool) -> Value {
    let schema = bare(schema);
    if has_type(schema, "object") {
        let required = schema["required"].as_array().cloned().unwrap_or_default();
        let wanted = |name: &String| required.contains(&json!(name)) || (whole && *name != "data_base64");
        let properties = schema["properties"].as_object().cloned().unwrap_or_default();
        let members = properties.iter().filter(|(name, _)| wanted(name));
        return Value::Object(members.map(|(name, schema)| (name.clone(), sample(schema, whole))).collect());
    }
    if has_type(schema, "array") {
        let least = schema["minItems"].as_u64().unwrap_or(0).max(u64::from(whole));
        return (0..least).map(|_| sample(&schema["items"], whole)).collect();
    }
    if has_type(schema, "string") {
        return string(schema);
    }
    if has_type(schema, "integer") || has_type(schema, "number") {
        return schema["minimum"].clone();
    }
    if has_type(schema, "boolean") { json!(true) } else { json!({ "any": [1, "x"] }) }
}

/// Returns values that each violate a schema in one way.
fn broken(schema: &Value) -> Vec<Value> {
    let takes_null = schema.get("anyOf").is_some();
    let schema = bare(schema);
    if schema.get("type").is_none() {
        return Vec::new();
    }
    let mut values = Vec::new();
    for (kind, value) in [
        ("array", json!([])),
        ("boolean", json!(true)),
        ("integer", json!(1)),
        ("number", json!(1.5)),
        ("object", json!({})),
        ("string", json!("\u{1}")),
    ] {
        let fits = has_type(schema, kind) || (kind == "integer" && has_type(schema, "number"));
        if !fits {
            values.push(value);
        }
    }
    if !takes_null && !has_type(schema, "null") {
        values.push(Value::Null);
    }
    if has_type(schema, "integer") {
        let bound = |name: &str| schema[name].as_i64();
        values.extend(bound("minimum").map(|least| json!(least - 1)));
        values.extend(bound("maximum").map(|most| json!(most + 1)));
    }
    if has_type(schema, "number") {
        let bound = |name: &str| schema[name].as_f64();
        values.extend(bound("minimum").map(|least| json!(least - 0.001)));
        values.extend(bound("maximum").map(|most| json!(most + 0.001)));
    }
    if has_type(schema, "string") {
        let most = schema["maxLength"].as_u64().and_then(|most| usize::try_from(most).ok());
        values.extend(most.map(|most| json!("x".repeat(most + 1))));
        values.extend((schema["minLength"] == 1).then(|| json!("")));
        if schema.get("enum").or_else(|| schema.get("const")).is_some() {
            values.push(json!("no such word"));
        }
        if schema.get("pattern").or_else(|| schema.get("format")).is_some() {
            values.push(json!("\u{1}"));
        }
    }
    if has_type(schema, "array") {
        let item = sample(&schema["items"], false);
        let of = |count: u64| (0..count).map(|_| item.clone()).collect::<Value>();
        values.extend(schema["minItems"].as_u64().filter(|least| *least > 0).map(|least| of(least - 1)));
        values.extend(schema["maxItems"].as_u64().map(|most| of(most + 1)));
    }
    values
}

/// Calls `visit` with each subschema and its path in the sample.
fn places(schema: &Value, path: &str, visit: &mut impl FnMut(&str, &Value)) {
    visit(path, schema);
    let schema = bare(schema);
    for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
        places(inner, &format!("{path}/{name}"), visit);
    }
    if has_type(schema, "array") {
        places(&schema["items"], &format!("{path}/0"), visit);
    }
}

/// Applies the cross-field rules that a sample does not follow: a time range is ordered and excludes message
/// IDs, a key with scopes has no role, and a send goes to a topic or a queue but not both.
fn make_consistent(body: &mut Value) {
    if let Some(key) = body.as_object_mut().filter(|fields| fields.contains_key("scopes")) {
        key.insert("expire_time".to_owned(), Value::Null);
        key.retain(|name, _| !["role", "queues", "limits", "allow", "no_payloads"].contains(&name.as_str()));
    }
    if let Some(send) = body.pointer_mut("/sends/0") {
        send["queue"] = Value::Null;
        send["partition"] = Value::Null;
    }
    if body.get("end_time").is_some() {
        body["end_time"] = json!("2027-01-01T00:00:00Z");
    }
    if let Some(fields) = body.as_object_mut() {
        fields.remove("message_ids");
    }
}

fn takes(parse: &Parser, body: &Value) -> bool {
    parse(body.to_string().as_bytes()).is_ok()
}

#[test]
fn every_body_has_its_schema() {
    let components = components();
    let bodies: Vec<_> = bodies().map(|(name, _)| name).collect();
    // Schemas that are only nested in others, or have no request body of their own.
    let inside = [
        "EventInput",
        "GroupLeaseIdInput",
        "GroupSpecInput",
        "LeaseIdInput",
        "QueueSpecInput",
        "TopicSpecInput",
    ];
    let inputs: Vec<_> = components.keys().filter(|name| name.ends_with("Input")).collect();
    assert!(
        inputs.iter().all(|name| bodies.contains(&name.as_str()) || inside.contains(&name.as_str())),
        "{inputs:?}"
    );
    assert_eq!(inputs.len(), bodies.len() + inside.len());
}

#[test]
fn conforming_bodies_are_accepted() {
    let components = components();
    for (name, parse) in bodies() {
        let schema = resolve(&components[name], &components);
        for whole in [false, true] {
            let mut body = sample(&schema, whole);
            if matches!(name, "SettleInput" | "GroupSettleInput") && !whole {
                body["acks"] = json!([sample(
                    &resolve(&components[&name.replace("Settle", "LeaseId")], &components),
                    false
                )]);
            }
            if name == "KeyInput" && !whole {
                body["role"] = json!("viewer");
            }
            make_consistent(&mut body);
            let read = parse(body.to_string().as_bytes());
            assert!(read.is_ok(), "{name}: {body}: {read:?}");
        }
    }
}

#[test]
fn schema_violations_are_rejected() {
    let components = components();
    let mut tried = 0;
    for (name, parse) in bodies() {
        let schema = resolve(&components[name], &components);
        let mut body = sample(&schema, true);
        make_consistent(&mut body);
        assert!(takes(&parse, &body), "{name}: {body}");
        places(&schema, "", &mut |path, place| {
            // Of two mutually exclusive properties, one is missing from the sample.
            let Some(there) = body.pointer(path).cloned() else { return };
            let set = |value: Value| {
                let mut body = body.clone();
                *body.pointer_mut(path).expect("it is there") = value;
                body
            };
            for value in broken(place) {
                let body = set(value.clone());
                assert!(!takes(&parse, &body), "{name}{path} as {value} is taken: {body}");
                tried += 1;
            }
            let inner = bare(place);
            if inner["additionalProperties"] == json!(false) && inner.get("patternProperties").is_none() {
                let mut more = there.clone();
                more["nosuchfield"] = json!(1);
                assert!(!takes(&parse, &set(more)), "{name}{path} takes a field that it has not");
            }
            for required in inner["required"].as_array().into_iter().flatten() {
                let mut less = there.clone();
                less.as_object_mut().expect("an object").remove(required.as_str().expect("a name"));
                assert!(!takes(&parse, &set(less)), "{name}{path} does not need {required}");
            }
            if has_type(place, "null") || place.get("anyOf").is_some() {
                assert!(takes(&parse, &set(Value::Null)), "{name}{path} as null is refused");
            }
        });
    }
    assert!(tried > 300, "{tried}");
}

/// The samples above have a time range, which excludes these.
#[test]
fn message_ids_that_violate_their_schema_are_rejected() {
    for (name, parse) in bodies().filter(|(name, _)| matches!(*name, "RedriveInput" | "ReplayInput")) {
        for value in broken(&components()[name]["properties"]["message_ids"]) {
            assert!(!takes(&parse, &json!({ "message_ids": value })), "{name} takes {value}");
        }
    }
}
