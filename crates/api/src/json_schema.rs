//! The building blocks of hand-written JSON Schemas. They know nothing of any request or resource.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde_json::{Map, Value, json};

use crate::limits::{ID_BYTES_MAX, MESSAGE_ID_BYTES_MAX, TOPIC_ID_BYTES_MAX};
use crate::{duration, name};

/// Refers to a component.
pub fn component(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// Adds a description to a schema.
pub fn about(mut schema: Value, text: &str) -> Value {
    schema["description"] = json!(text);
    schema
}

/// Describes a duration in an inclusive range.
pub fn duration_in(range: RangeInclusive<Duration>) -> Value {
    let [least, most] = [range.start(), range.end()].map(|bound| duration::render(*bound));
    json!({
        "type": "string",
        "pattern": duration::PATTERN,
        "description": format!("A duration such as `30s` or `5m`, in whole milliseconds: {least} to {most}."),
        "examples": [least],
    })
}

/// Describes a timestamp.
pub fn time() -> Value {
    json!({ "type": "string", "format": "date-time" })
}

/// Describes an integer in a range.
pub fn integer<T: Into<i64> + Copy>(range: RangeInclusive<T>) -> Value {
    let [least, most] = [*range.start(), *range.end()].map(Into::into);
    json!({ "type": "integer", "minimum": least, "maximum": most })
}

/// Describes a string whose length in bytes is in a range.
pub fn text(bytes: RangeInclusive<usize>) -> Value {
    let (least, most) = bytes.into_inner();
    let mut schema = json!({ "type": "string", "maxLength": most });
    if least > 0 {
        schema["minLength"] = json!(least);
    }
    schema
}

/// Describes a string enum.
pub fn words<'w>(words: impl IntoIterator<Item = &'w str>) -> Value {
    json!({ "type": "string", "enum": words.into_iter().collect::<Vec<_>>() })
}

/// Describes any string.
pub(crate) fn string() -> Value {
    json!({ "type": "string" })
}

/// Describes any integer.
pub(crate) fn number() -> Value {
    json!({ "type": "integer" })
}

/// Describes a boolean.
pub fn boolean() -> Value {
    json!({ "type": "boolean" })
}

/// Describes an ID within a resource name.
pub fn id() -> Value {
    json!({ "type": "string", "pattern": name::ID_PATTERN, "maxLength": ID_BYTES_MAX })
}

/// Describes the ID of a topic, group or partition.
pub fn topic_id() -> Value {
    json!({ "type": "string", "pattern": name::TOPIC_ID_PATTERN, "maxLength": TOPIC_ID_BYTES_MAX })
}

/// Describes the name of a job queue. Every plain queue ID matches too.
pub fn job_queue_id() -> Value {
    let pattern = name::JOB_QUEUE_ID_PATTERN;
    json!({ "type": "string", "pattern": pattern, "maxLength": TOPIC_ID_BYTES_MAX, "examples": ["emails"] })
}

/// Describes a UUID.
pub fn uuid() -> Value {
    json!({ "type": "string", "format": "uuid", "examples": ["019b5780-7c00-7000-8000-000000000000"] })
}

/// Describes an array whose length is in a range.
pub fn list(items: Value, length: RangeInclusive<usize>) -> Value {
    json!({ "type": "array", "items": items, "minItems": length.start(), "maxItems": length.end() })
}

/// Describes an array of any length.
pub(crate) fn array(items: Value) -> Value {
    json!({ "type": "array", "items": items })
}

/// Describes a 64-bit count in a response, which is a string.
pub(crate) fn count() -> Value {
    json!({ "type": "string", "pattern": "^[0-9]{1,20}$" })
}

/// Describes a 64-bit count in a request, which is a string or a number.
pub(crate) fn count_input() -> Value {
    json!({ "type": ["string", "integer"], "pattern": "^[0-9]+$", "minimum": 0, "maximum": u64::MAX })
}

pub(crate) fn message_id_input() -> Value {
    text(1..=MESSAGE_ID_BYTES_MAX)
}

/// Gives several fields the same schema.
pub(crate) fn each(names: &[&'static str], schema: fn() -> Value) -> Vec<(&'static str, Value)> {
    names.iter().map(|name| (*name, schema())).collect()
}

/// Describes a response object whose fields are always present.
pub(crate) fn answer(fields: Vec<(&'static str, Value)>) -> Value {
    answer_with(fields, Vec::new())
}

/// Describes a response object with required and optional fields.
pub(crate) fn answer_with(
    always: Vec<(&'static str, Value)>,
    sometimes: Vec<(&'static str, Value)>,
) -> Value {
    let required: Vec<_> = always.iter().map(|(name, _)| *name).collect();
    let properties: Map<_, _> =
        always.into_iter().chain(sometimes).map(|(name, schema)| (name.to_owned(), schema)).collect();
    json!({ "type": "object", "required": required, "properties": properties })
}

/// Describes a request object with required fields, optional nullable fields, and no others.
///
/// # Panics
/// If the fields differ from `names`, the fields that its parser accepts.
pub(crate) fn input(
    names: &[&str],
    must: Vec<(&'static str, Value)>,
    may: Vec<(&'static str, Value)>,
) -> Value {
    let sorted = |mut names: Vec<_>| {
        names.sort_unstable();
        names
    };
    let own = sorted(must.iter().chain(&may).map(|(name, _)| *name).collect());
    assert_eq!(own, sorted(names.to_vec()), "the fields are those of the parser");
    let may = may.into_iter().map(|(name, schema)| (name, nullable(schema))).collect();
    let mut schema = answer_with(must, may);
    schema["additionalProperties"] = json!(false);
    if schema["required"] == json!([]) {
        schema.as_object_mut().map(|schema| schema.remove("required"));
    }
    schema
}

/// Makes a schema accept null.
pub(crate) fn nullable(mut schema: Value) -> Value {
    match schema.get("type") {
        None if schema.get("$ref").is_some() => json!({ "anyOf": [schema, { "type": "null" }] }),
        // A schema without a type already accepts null.
        None => schema,
        Some(Value::Array(types)) => {
            schema["type"] = types.iter().cloned().chain([json!("null")]).collect();
            schema
        }
        Some(kind) => {
            schema["type"] = json!([kind, "null"]);
            if let Some(words) = schema.get_mut("enum").and_then(Value::as_array_mut) {
                words.push(Value::Null);
            }
            schema
        }
    }
}
