//! Rebuilds a JSON response from its schema, without applications' data.
//!
//! Hidden values are never parsed, because a payload can be nested too deeply or have a number such as `1e999`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use millpond_api::words::RefusalReason;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Result, Value, from_str, json};
use uuid::Uuid;

use super::HIDDEN_TEXT;
use super::shown::is_shown;

static COMPONENTS: LazyLock<Map<String, Value>> = LazyLock::new(millpond_api::schema::components);

/// The reasons for which the server cancels a job, besides those for which it refuses one.
const CANCELLATION_REASONS: [&str; 3] = ["batch_closed", "parent_failed", "superseded"];

type Members<'a> = BTreeMap<String, &'a RawValue>;

/// A value's schema, and its name in the list of shown fields.
#[derive(Clone, Copy)]
struct Place<'a> {
    schema: &'a Value,
    component: &'a str,
    field: &'a str,
}

impl Place<'_> {
    /// Follows references, and the wrappers that only make a schema nullable or describe it.
    fn resolved(self) -> Self {
        let name = self.schema["$ref"].as_str().and_then(|path| path.rsplit('/').next());
        if let Some((component, schema)) = name.and_then(|name| COMPONENTS.get_key_value(name)) {
            return Self { schema, component, ..self }.resolved();
        }
        let mut others = alternatives(self.schema).filter(|schema| schema["type"] != "null");
        match (others.next(), others.next()) {
            (Some(schema), None) => Self { schema, ..self }.resolved(),
            _ => self,
        }
    }
}

pub(super) fn apply(schema: &Value, body: &[u8]) -> Result<Value> {
    filter(serde_json::from_slice(body)?, Place { schema, component: "", field: "" })
}

fn filter(value: &RawValue, place: Place<'_>) -> Result<Value> {
    let place = place.resolved();
    let (text, schema) = (value.get(), place.schema);
    if text == "null" {
        Ok(Value::Null)
    } else if schema["properties"].is_object() {
        filter_object(&from_str(text)?, place)
    } else if let Some(schema) = schema.get("items") {
        let items: Vec<&RawValue> = from_str(text)?;
        items.into_iter().map(|item| filter(item, Place { schema, ..place })).collect()
    } else if is_constrained(schema) || is_shown(place.component, place.field) {
        from_str(text)
    } else {
        Ok(match type_of(schema) {
            Some("string") => HIDDEN_TEXT.into(),
            Some("object") => json!({}),
            _ => hidden_json(),
        })
    }
}

/// Drops the members that the schema does not declare.
fn filter_object(members: &Members<'_>, place: Place<'_>) -> Result<Value> {
    let mut kept = json!({});
    for (field, value) in members {
        if matches!(field.as_str(), "data_base64" | "data_url") {
            kept["data"] = hidden_json();
        } else if let Some(schema) = place.schema["properties"].get(field) {
            kept[field] = filter(value, Place { schema, field, ..place })?;
        }
    }
    if let Some(output) = members.get("output").filter(|_| kept["output"].is_object()) {
        match kept["state"].as_str() {
            // With this field, every SDK's `result()` throws instead of returning the placeholder.
            Some("completed") => kept["output_error"] = "this access key hides payloads".into(),
            Some("cancelled") => keep_cancellation(output, &mut kept["output"]),
            _ => {}
        }
    }
    Ok(kept)
}

/// Keeps the server's reason for a cancellation, by which clients find the job that has replaced this one.
fn keep_cancellation(output: &RawValue, kept: &mut Value) {
    #[derive(Deserialize)]
    struct Cancellation<'a> {
        reason: &'a str,
        existing_id: Option<Uuid>,
    }
    let Ok(Cancellation { reason, existing_id }) = from_str(output.get()) else { return };
    if CANCELLATION_REASONS.contains(&reason) || RefusalReason::WORDS.contains(&reason) {
        kept["reason"] = reason.into();
        if let Some(id) = existing_id {
            kept["existing_id"] = id.to_string().into();
        }
    }
}

fn hidden_json() -> Value {
    json!({ "$hidden": true })
}

fn alternatives(schema: &Value) -> impl Iterator<Item = &Value> {
    ["allOf", "anyOf", "oneOf"].into_iter().filter_map(|keyword| schema[keyword].as_array()).flatten()
}

fn type_of(schema: &Value) -> Option<&str> {
    schema["type"].as_str().or(schema["type"][0].as_str())
}

/// Returns whether a schema admits only numbers, flags, fixed words, times or UUIDs.
fn is_constrained(schema: &Value) -> bool {
    matches!(type_of(schema), Some("boolean" | "integer" | "number"))
        || matches!(schema["format"].as_str(), Some("date-time" | "uuid"))
        || schema.get("enum").or(schema.get("const")).is_some()
        || alternatives(schema).next().is_some() && alternatives(schema).all(is_constrained)
}

#[cfg(test)]
mod tests {
    use millpond_api::json_schema::component;

    use super::*;

    #[test]
    fn a_new_field_is_hidden_and_an_undeclared_one_is_dropped() {
        let fields = json!({ "note": { "type": "string" }, "any": {}, "count": { "type": "integer" } });
        let body = br#"{"note":"a","any":1e999,"count":2,"undeclared":"b"}"#;
        let kept = apply(&json!({ "properties": fields }), body).expect("it is JSON");
        assert_eq!(kept, json!({ "note": "[hidden]", "any": { "$hidden": true }, "count": 2 }));
    }

    #[test]
    fn a_cancelled_job_keeps_only_the_reason_that_the_server_wrote() {
        let id = Uuid::nil().to_string();
        let replaced = json!({ "$hidden": true, "reason": "debounced", "existing_id": id });
        for (reason, expected) in [("debounced", replaced), ("no such patient", hidden_json())] {
            let output = json!({ "message": "a", "reason": reason, "existing_id": id });
            let job = json!({ "state": "cancelled", "output": output }).to_string();
            assert_eq!(apply(&component("Job"), job.as_bytes()).expect("it is JSON")["output"], expected);
        }
    }
}
