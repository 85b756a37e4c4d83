//! Reads the API's JSON, and formats payloads token by token.
//!
//! Invariant: a payload is never parsed into values, so its numbers, key order and duplicate keys are
//! shown as they were sent.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use crate::error::{Error, Result};

/// The fields that hold a user's JSON. `job` is the template of a schedule.
const PAYLOAD_FIELDS: [&str; 4] = ["data", "job", "output", "progress"];
/// Deeper levels are not indented further, which bounds the output's size.
const INDENT_MAX: usize = 32;

/// Parses a response, replacing each payload with a string that holds its JSON text.
pub(crate) fn with_payloads(raw: &RawValue) -> serde_json::Result<Value> {
    let text = raw.get();
    if text.starts_with('[') {
        return serde_json::from_str::<Vec<&RawValue>>(text)?.into_iter().map(with_payloads).collect();
    }
    if !text.starts_with('{') {
        return serde_json::from_str(text);
    }
    let field = |(name, raw): (String, &RawValue)| {
        let is_payload = PAYLOAD_FIELDS.contains(&name.as_str());
        Ok((name, if is_payload { raw.get().into() } else { with_payloads(raw)? }))
    };
    serde_json::from_str::<BTreeMap<String, &RawValue>>(text)?.into_iter().map(field).collect()
}

/// Converts a typed response that holds a user's JSON, which templates get as text. `json!` would parse that JSON, and
/// panic on a value such as `1e999`.
pub(crate) fn for_template(response: &impl Serialize) -> Result<Value> {
    to_raw_value(response).and_then(|raw| with_payloads(&raw)).map_err(Error::internal)
}

/// Indents JSON text. It may be cut off anywhere.
pub(crate) fn indent(text: &str) -> String {
    let new_line = |output: &mut String, depth: usize| {
        output.push('\n');
        output.extend(std::iter::repeat_n("  ", depth.min(INDENT_MAX)));
    };
    let (mut output, mut depth) = (String::new(), 0_usize);
    let (mut in_string, mut escaped, mut opened) = (false, false, false);
    for character in text.chars() {
        if in_string {
            output.push(character);
            in_string = escaped || character != '"';
            escaped = !escaped && character == '\\';
        } else if !character.is_ascii_whitespace() {
            let closes = matches!(character, '}' | ']');
            depth = depth.saturating_sub(closes.into());
            if opened != closes {
                new_line(&mut output, depth);
            }
            output.push(character);
            opened = matches!(character, '{' | '[');
            depth += usize::from(opened);
            match character {
                '"' => in_string = true,
                ',' => new_line(&mut output, depth),
                ':' => output.push(' '),
                _ => {}
            }
        }
    }
    output
}

/// Returns a string, or `""` for anything else.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the items of an array, or none for anything else.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns a count, which the API writes as a number in some places and as a string in others.
pub(crate) fn count(value: &Value) -> u64 {
    value.as_u64().or_else(|| text(value).parse().ok()).unwrap_or_default()
}

/// Returns an RFC 3339 time in milliseconds.
pub(crate) fn time(value: &Value) -> Option<i64> {
    millpond_api::time::parse(value.as_str()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_keep_their_text() {
        let data = r#"{"b":18446744073709551617,"a":1e999,"b":1.10}"#;
        let response = format!(r#"{{"messages":[{{"event":{{"data":{data}}},"priority":3}}]}}"#);
        let parsed = serde_json::from_str(&response).and_then(with_payloads).expect("valid JSON");
        assert_eq!(parsed["messages"][0]["event"]["data"], data);
        assert_eq!(parsed["messages"][0]["priority"], 3);
    }

    #[test]
    fn indenting_changes_only_whitespace_outside_strings() {
        assert_eq!(
            indent(r#"{"a" :[9007199254740993,{ }],"b\\":"x, \"{y}\": "}"#),
            "{\n  \"a\": [\n    9007199254740993,\n    {}\n  ],\n  \"b\\\\\": \"x, \\\"{y}\\\": \"\n}"
        );
        assert_eq!(indent(r#"["cut"#), "[\n  \"cut");
    }

    #[test]
    fn deep_nesting_grows_the_output_linearly() {
        assert!(indent(&"[".repeat(10_000)).len() <= 10_000 * (2 * INDENT_MAX + 2));
    }
}
