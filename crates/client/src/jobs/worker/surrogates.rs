//! Replaces lone surrogates, which the server rejects. A Rust string cannot hold one, but raw JSON from another
//! program can escape one, as when that program cuts a string through an emoji.

use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

/// The escape of U+FFFD. Every `\u` escape has this length.
const REPLACEMENT: &str = r"\ufffd";

/// Serializes a value, with U+FFFD in place of each lone surrogate.
pub(super) fn to_well_formed_json<T: Serialize + ?Sized>(value: &T) -> serde_json::Result<Box<RawValue>> {
    let json = to_raw_value(value)?;
    let positions = lone_surrogates(json.get());
    if positions.is_empty() {
        return Ok(json);
    }
    let mut text = json.get().to_owned();
    for position in positions {
        text.replace_range(position..position + REPLACEMENT.len(), REPLACEMENT);
    }
    RawValue::from_string(text)
}

/// Returns the positions of the escapes of lone surrogates in valid JSON.
fn lone_surrogates(json: &str) -> Vec<usize> {
    let (mut positions, mut position) = (Vec::new(), 0);
    while let Some(distance) = json[position..].find('\\') {
        position += distance;
        match (escaped_unit(json, position), escaped_unit(json, position + REPLACEMENT.len())) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => position += REPLACEMENT.len(),
            (Some(0xd800..=0xdfff), _) => positions.push(position),
            _ => {}
        }
        // The escaped character can be another backslash.
        position += 2;
    }
    positions
}

/// Returns the code unit of the `\uXXXX` escape at `position`, if there is one.
fn escaped_unit(json: &str, position: usize) -> Option<u16> {
    let digits = json.get(position..position + REPLACEMENT.len())?.strip_prefix(r"\u")?;
    u16::from_str_radix(digits, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lone_surrogates_are_replaced() {
        for (json, expected) in [
            (r#"{"\uDC00": "é\ud83d", "n": 1.50}"#, r#"{"\ufffd": "é\ufffd", "n": 1.50}"#),
            (r#""\ud83d\ud83d\ude00\ude00""#, r#""\ufffd\ud83d\ude00\ufffd""#),
            (r#""\\ud83d\\\ud83d\n€€\u00e9""#, r#""\\ud83d\\\ufffd\n€€\u00e9""#),
        ] {
            let raw = RawValue::from_string(json.to_owned()).expect("JSON");
            assert_eq!(to_well_formed_json(&raw).expect("JSON").get(), expected);
        }
    }
}
