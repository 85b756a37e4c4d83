//! Schemas of events in the native and CloudEvents formats.

use serde_json::{Map, Value, json};

use crate::event::FIELDS;
use crate::json_schema::{about, answer_with, component, input, list, nullable, text, time};
use crate::limits::{
    ATTRIBUTE_NAME_BYTES_MAX, ATTRIBUTE_VALUE_BYTES_MAX, EVENT_ID_BYTES_MAX, EVENTS_PER_CALL_MAX,
    EXTENSIONS_MAX, JSON_DEPTH_MAX,
};

/// A pattern that excludes the characters forbidden in CloudEvents strings.
const NO_CONTROLS: &str = "^[^\\u0000-\\u001f\\u007f-\\u009f\\ufdd0-\\ufdef\\ufffe\\uffff]*$";
const MEDIA_TYPE: &str = "^[!-.0-~][ -.0-~]*/[ -~]*[!-~]$";
const BASE64: &str = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$";

type Fields = Vec<(&'static str, Value)>;

pub(super) fn all() -> Fields {
    let batch = |item: &str| list(component(item), 0..=EVENTS_PER_CALL_MAX);
    vec![
        ("CloudEvent", cloud_event(false)),
        ("CloudEventBatch", batch("CloudEvent")),
        ("CloudEventBatchInput", batch("CloudEventInput")),
        ("CloudEventInput", cloud_event(true)),
        ("Event", event(false)),
        ("EventInput", event(true)),
    ]
}

fn attribute(bytes_max: usize) -> Value {
    let mut schema = text(1..=bytes_max);
    schema["pattern"] = json!(NO_CONTROLS);
    schema
}

/// Describes the value of an extension attribute.
fn extension_value() -> Value {
    json!({
        "type": ["string", "integer", "boolean"],
        "maxLength": ATTRIBUTE_VALUE_BYTES_MAX,
        "pattern": NO_CONTROLS,
        "minimum": i32::MIN,
        "maximum": i32::MAX,
    })
}

/// Returns the required and the optional core attributes, by their CloudEvents names.
fn attributes() -> (Fields, Fields) {
    let plain = || attribute(ATTRIBUTE_VALUE_BYTES_MAX);
    let media_type =
        json!({ "type": "string", "pattern": MEDIA_TYPE, "maxLength": ATTRIBUTE_VALUE_BYTES_MAX });
    let must = vec![
        ("id", about(attribute(EVENT_ID_BYTES_MAX), "The event id, unique within its source.")),
        ("source", about(plain(), "The origin of the event, usually a URI reference.")),
        ("type", about(plain(), "The event type.")),
    ];
    let may = vec![
        ("subject", about(plain(), "The subject of the event.")),
        ("time", about(time(), "When the event occurred.")),
        ("datacontenttype", about(media_type, "The media type of the payload. Default: JSON.")),
        ("dataschema", about(plain(), "The schema of the payload, usually a URI.")),
    ];
    (must, may)
}

/// Returns the two payload fields, of which at most one may be present.
fn data() -> Fields {
    let any = format!(
        "Any JSON value, nested up to {JSON_DEPTH_MAX} levels. With a non-JSON media type, a \
         string is text."
    );
    let base64 = json!({ "type": "string", "pattern": BASE64, "contentEncoding": "base64" });
    vec![
        ("data", json!({ "description": any })),
        ("data_base64", about(base64, "A binary payload in base64. Conflicts with `data`.")),
    ]
}

/// Makes `data` and `data_base64` mutually exclusive.
fn exclude_both(mut schema: Value) -> Value {
    schema["not"] = json!({
        "required": ["data", "data_base64"],
        "properties": { "data_base64": { "type": "string" } },
    });
    schema
}

fn event(is_input: bool) -> Value {
    let (must, attributes) = attributes();
    let ours = |name: &'static str| match name {
        "time" => "event_time",
        "datacontenttype" => "data_content_type",
        "dataschema" => "data_schema",
        same => same,
    };
    let value = if is_input { nullable(extension_value()) } else { extension_value() };
    let extensions = json!({
        "type": "object",
        "maxProperties": EXTENSIONS_MAX,
        "propertyNames": extension_name(),
        "additionalProperties": value,
        "description": "CloudEvents extension attributes.",
    });
    let mut may: Vec<_> = attributes.into_iter().map(|(name, schema)| (ours(name), schema)).collect();
    may.extend(data());
    may.push(("extensions", extensions));
    if is_input {
        about(exclude_both(input(FIELDS, must, may)), "An event in Millpond's native format.")
    } else {
        let path = json!({ "type": "string", "format": "uri-reference" });
        let reason = "The download path of a payload larger than 256 KiB. Replaces `data`.";
        may.push(("data_url", about(path, reason)));
        about(answer_with(must, may), "An event in Millpond's native format.")
    }
}

fn extension_name() -> Value {
    let reserved =
        ["data", "dataschema", "datacontenttype", "id", "source", "specversion", "subject", "time", "type"];
    json!({
        "pattern": format!("^[a-z0-9]{{1,{ATTRIBUTE_NAME_BYTES_MAX}}}$"),
        "not": { "enum": reserved },
    })
}

fn cloud_event(is_input: bool) -> Value {
    let (mut must, mut may) = attributes();
    must.insert(0, ("specversion", json!({ "type": "string", "const": "1.0" })));
    may.extend(data());
    let known: Vec<_> = must.iter().chain(&may).map(|(name, _)| *name).collect();
    let (mut schema, value) = if is_input {
        (exclude_both(input(&known, must, may)), nullable(extension_value()))
    } else {
        (answer_with(must, may), extension_value())
    };
    // A pattern also applies to properties that have their own schema, so it must exclude them.
    let others = known.join("|");
    let pattern = format!("^(?!({others})$)[a-z0-9]{{1,{ATTRIBUTE_NAME_BYTES_MAX}}}$");
    schema["patternProperties"] = Value::Object(Map::from_iter([(pattern, value)]));
    about(schema, "A CloudEvent in the JSON format. Any other member is an extension attribute.")
}
