//! Prepares a payload for display as JSON, text or a hex dump, cut to a bounded size.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde_json::Value;

use crate::json::{self, text};

/// The most bytes of a payload that a page shows.
pub(crate) const SHOWN_BYTES_MAX: usize = 32 << 10;
const DUMPED_BYTES_MAX: usize = 512;
const PREVIEW_CHARACTERS_MAX: usize = 160;

/// Returns the text to show if this JSON is the API's placeholder for a hidden value.
pub(crate) fn hidden_label(json: &[u8]) -> Option<&'static str> {
    (json == br#"{"$hidden":true}"#).then_some("[hidden]")
}

/// The bytes of a payload, or its first bytes.
pub(crate) struct Payload {
    bytes: Vec<u8>,
    is_json: bool,
}

#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct Shown {
    format: &'static str,
    text: String,
    /// How many bytes `text` covers, if that is not all.
    cut_at: Option<usize>,
}

impl Payload {
    pub(crate) fn new(bytes: Vec<u8>, content_type: &str) -> Self {
        Self { bytes, is_json: is_json(content_type) }
    }

    pub(crate) fn of_json(text: &str) -> Self {
        Self { bytes: text.into(), is_json: true }
    }

    /// Builds a payload from an event's inline data, which [`json::with_payloads`] kept as text.
    pub(crate) fn of_event(event: &Value) -> Option<Self> {
        let content_type = text(&event["data_content_type"]);
        if let Some(encoded) = event["data_base64"].as_str() {
            return Some(Self::new(STANDARD.decode(encoded).ok()?, content_type));
        }
        let data = event["data"].as_str()?;
        match serde_json::from_str::<String>(data) {
            Ok(plain) if !content_type.is_empty() && !is_json(content_type) => {
                Some(Self::new(plain.into(), content_type))
            }
            _ => Some(Self::of_json(data)),
        }
    }

    /// Returns up to `limit` bytes as text, or `None` if they are binary.
    pub(crate) fn text(&self, limit: usize) -> Option<&str> {
        let head = &self.bytes[..self.bytes.len().min(limit)];
        let text = match std::str::from_utf8(head) {
            Ok(text) => text,
            Err(error) if error.error_len().is_none() && head.len() < self.bytes.len() => {
                std::str::from_utf8(&head[..error.valid_up_to()]).ok()?
            }
            Err(_) => return None,
        };
        (!text.contains('\0')).then_some(text)
    }

    /// Returns the beginning, for a list.
    pub(crate) fn preview(&self) -> String {
        match hidden_label(&self.bytes).or(self.text(4 * PREVIEW_CHARACTERS_MAX)) {
            Some(text) => text.chars().take(PREVIEW_CHARACTERS_MAX).collect(),
            None => format!("(binary, {} bytes)", self.bytes.len()),
        }
    }

    pub(crate) fn show(&self) -> Shown {
        if let Some(label) = hidden_label(&self.bytes) {
            return Shown { format: "Hidden from this key", text: label.to_owned(), cut_at: None };
        }
        let (format, covered, text) = match self.text(SHOWN_BYTES_MAX) {
            Some(text) if self.is_json => ("JSON", text.len(), json::indent(text)),
            Some(text) => ("Text", text.len(), text.to_owned()),
            None => {
                let head = &self.bytes[..self.bytes.len().min(DUMPED_BYTES_MAX)];
                ("Binary", head.len(), hex_dump(head))
            }
        };
        Shown { format, text, cut_at: (covered < self.bytes.len()).then_some(covered) }
    }
}

fn is_json(content_type: &str) -> bool {
    let essence = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    essence.ends_with("/json") || essence.ends_with("+json")
}

fn hex_dump(bytes: &[u8]) -> String {
    let mut dump = String::new();
    for (row, chunk) in bytes.chunks(16).enumerate() {
        let hex: Vec<_> = chunk.iter().map(|byte| format!("{byte:02x}")).collect();
        let printable = |byte: &u8| if byte.is_ascii_graphic() { char::from(*byte) } else { '.' };
        let ascii: String = chunk.iter().map(printable).collect();
        let _ = writeln!(dump, "{:04x}  {:47}  {ascii}", row * 16, hex.join(" "));
    }
    dump
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shown(event: &Value) -> (&'static str, String) {
        let shown = Payload::of_event(event).expect("it is inline").show();
        (shown.format, shown.text)
    }

    #[test]
    fn the_format_follows_the_content_type_and_the_bytes() {
        assert_eq!(shown(&json!({ "data": "\"a\\nb\"" })), ("JSON", "\"a\\nb\"".into()));
        let plain = json!({ "data": "\"a\\nb\"", "data_content_type": "text/plain" });
        assert_eq!(shown(&plain), ("Text", "a\nb".into()));
        let encoded = json!({ "data_base64": "WzFd", "data_content_type": "application/json; v=1" });
        assert_eq!(shown(&encoded), ("JSON", "[\n  1\n]".into()));
        assert_eq!(
            shown(&json!({ "data_base64": "/0E=" })),
            ("Binary", format!("0000  {:47}  .A\n", "ff 41"))
        );
    }

    #[test]
    fn a_large_payload_is_cut_between_characters() {
        let shown = Payload::new("€".repeat(SHOWN_BYTES_MAX).into(), "text/plain").show();
        assert_eq!((shown.format, shown.cut_at), ("Text", Some(SHOWN_BYTES_MAX / 3 * 3)));
    }
}
