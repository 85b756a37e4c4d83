//! Marks the integers that can exceed 32 bits as `int64`.
//!
//! Client generators take an integer without a format for 32 bits. A larger value then fails the whole response, and a
//! larger maximum of a path parameter does not compile in Go.

use serde_json::{Map, Value, json};

/// Marks the integers of the components that describe responses.
pub(super) fn mark_responses(schemas: &mut Map<String, Value>) {
    schemas.iter_mut().filter(|(name, _)| !name.ends_with("Input")).for_each(|(_, schema)| mark(schema));
}

/// Marks the integers in an operation's path, whose values come from responses.
pub(super) fn mark_path_parameters(operation: &mut Value) {
    let parameters = operation["parameters"].as_array_mut().into_iter().flatten();
    parameters.filter(|parameter| parameter["in"] == "path").for_each(mark);
}

fn mark(schema: &mut Value) {
    let is_integer = schema["type"] == "integer" || schema["type"] == json!(["integer", "null"]);
    let fits = schema["maximum"].as_i64().is_some_and(|maximum| maximum <= i64::from(i32::MAX));
    if is_integer && !fits && schema["format"].is_null() {
        schema["format"] = json!("int64");
    }
    match schema {
        Value::Object(members) => members.values_mut().for_each(mark),
        Value::Array(items) => items.iter_mut().for_each(mark),
        _ => {}
    }
}
