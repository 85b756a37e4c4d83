//! An event's payload: its kind, and the member that carries it in the JSON formats.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::value::RawValue;

use super::portable;
use crate::input_error::{Fault, InputError};
use crate::reader::Node;
use crate::writer;

/// The kind of a payload, which determines how it is represented in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DataKind {
    /// Valid JSON text, embedded verbatim in `data`.
    Json,
    /// UTF-8 text, written as a string in `data`.
    Text,
    /// Arbitrary bytes, written in `data_base64`.
    Binary,
}

/// A payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventData {
    /// The kind. Code that sets [`DataKind::Json`] must have checked that clients can parse the bytes.
    pub kind: DataKind,
    /// The bytes, exactly as sent.
    pub bytes: Vec<u8>,
}

impl EventData {
    /// Builds a binary-mode payload from a body and its content type.
    ///
    /// Invalid or non-portable JSON, text that is not UTF-8, and bytes without a content type are treated as
    /// binary, so that they are returned unchanged. An empty body means no payload, because HTTP cannot
    /// distinguish the two.
    pub fn from_body(content_type: Option<&str>, bytes: Vec<u8>) -> Option<EventData> {
        if bytes.is_empty() {
            return None;
        }
        let kind = match content_type {
            Some(media) if is_json(media) && is_portable_json(&bytes) => DataKind::Json,
            Some(media) if is_utf8_text(media) && std::str::from_utf8(&bytes).is_ok() => DataKind::Text,
            _ => DataKind::Binary,
        };
        Some(EventData { kind, bytes })
    }

    /// Builds a payload from the `data` and `data_base64` members of a JSON format. At most one may be present.
    ///
    /// A string with a non-JSON content type is text. Any other value is JSON and is not decoded, so a string
    /// that looks like JSON stays a string. A null `data_base64` counts as absent, while a null `data` is
    /// JSON. JSON that common parsers reject is rejected.
    pub(crate) fn from_members(
        data: Option<Node<'_, '_>>,
        data_base64: Option<Node<'_, '_>>,
        content_type: Option<&str>,
    ) -> Result<Option<EventData>, InputError> {
        match (data, data_base64) {
            (None, None) => Ok(None),
            (Some(_), Some(node)) => Err(node.refuse(Fault::new("to be omitted when data is set"))),
            (None, Some(node)) => {
                let decoded = STANDARD.decode(node.string()?.as_bytes());
                let bytes = decoded.map_err(|_| node.refuse(Fault::new("standard base64 with padding")))?;
                Ok(Some(EventData { kind: DataKind::Binary, bytes }))
            }
            (Some(node), None) if node.is_string() && !content_type.is_none_or(is_json) => {
                let bytes = node.string()?.into_owned().into_bytes();
                Ok(Some(EventData { kind: DataKind::Text, bytes }))
            }
            (Some(node), None) => {
                portable::check(node.text()).map_err(|fault| node.refuse(fault))?;
                Ok(Some(EventData { kind: DataKind::Json, bytes: node.text().into() }))
            }
        }
    }

    /// Appends `"data":…` or `"data_base64":…` to an object.
    ///
    /// If a reader would infer the wrong kind from the content type, as for a JSON string with `text/plain`,
    /// the payload is written as base64. Preserving the bytes matters more than readability.
    pub(crate) fn push_member(&self, out: &mut String, content_type: Option<&str>) {
        let json = content_type.is_none_or(is_json);
        let text = std::str::from_utf8(&self.bytes).ok();
        match (self.kind, text) {
            (DataKind::Json, Some(text)) if json || !text.trim_start().starts_with('"') => {
                writer::push_name(out, "data");
                out.push_str(text);
            }
            (DataKind::Text, Some(text)) if !json => writer::push_text_field(out, "data", text),
            _ => {
                writer::push_name(out, "data_base64");
                out.push('"');
                STANDARD.encode_string(&self.bytes, out);
                out.push('"');
            }
        }
    }
}

/// Returns whether a body is JSON that all common parsers accept.
fn is_portable_json(bytes: &[u8]) -> bool {
    serde_json::from_slice::<&RawValue>(bytes).is_ok_and(|raw| portable::check(raw.get()).is_ok())
}

/// Returns whether a media type declares JSON: its subtype is `json` or ends with `+json`.
pub(crate) fn is_json(media_type: &str) -> bool {
    let essence = media_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let subtype = essence.split_once('/').map_or("", |(_, subtype)| subtype);
    subtype == "json" || subtype.ends_with("+json")
}

/// Returns whether a media type declares text that can be shown as a string if it is valid UTF-8.
fn is_utf8_text(media_type: &str) -> bool {
    let lower = media_type.to_ascii_lowercase();
    let mut parts = lower.split(';').map(str::trim);
    let text = parts.next().is_some_and(|essence| essence.starts_with("text/"));
    let charset = parts.find_map(|parameter| parameter.strip_prefix("charset="));
    let known = charset.is_none_or(|name| matches!(name.trim_matches('"'), "utf-8" | "utf8" | "us-ascii"));
    text && known
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(content_type: Option<&str>, bytes: &[u8]) -> Option<DataKind> {
        EventData::from_body(content_type, bytes.to_vec()).map(|data| data.kind)
    }

    #[test]
    fn the_kind_of_a_body_follows_content_type_and_bytes() {
        for (content_type, bytes, expected) in [
            (Some("application/json"), &b" {\"a\": 1}\n"[..], DataKind::Json),
            (Some("Application/JSON; charset=utf-8"), b"null", DataKind::Json),
            (Some("application/vnd.x+json"), b"\"{}\"", DataKind::Json),
            (Some("application/json"), b"{", DataKind::Binary),
            (Some("application/json"), b"\xef\xbb\xbf{}", DataKind::Binary),
            (Some("application/json"), b"[1e999]", DataKind::Binary),
            (Some("application/json"), b"\"\\ud800\"", DataKind::Binary),
            (Some("application/json"), &b"[".repeat(65)[..], DataKind::Binary),
            (Some("text/plain"), "grüße".as_bytes(), DataKind::Text),
            (Some("text/csv; charset=\"UTF-8\""), b"a,b", DataKind::Text),
            (Some("text/plain; charset=iso-8859-1"), b"abc", DataKind::Binary),
            (Some("text/plain"), b"\xff", DataKind::Binary),
            (Some("application/octet-stream"), b"{}", DataKind::Binary),
            (Some("application/jsonx"), b"{}", DataKind::Binary),
            (None, b"{}", DataKind::Binary),
        ] {
            assert_eq!(kind(content_type, bytes), Some(expected), "{content_type:?}");
        }
        assert_eq!(kind(Some("text/plain"), b""), None);
    }

    #[test]
    fn an_ambiguous_payload_is_written_as_base64() {
        let member = |kind, bytes: &[u8], content_type| {
            let mut out = String::from("{");
            EventData { kind, bytes: bytes.to_vec() }.push_member(&mut out, content_type);
            out
        };
        assert_eq!(member(DataKind::Json, b"{\"a\" :1}", None), "{\"data\":{\"a\" :1}");
        assert_eq!(member(DataKind::Json, b"{}", Some("text/plain")), "{\"data\":{}");
        assert_eq!(member(DataKind::Json, b"\"x\"", Some("text/plain")), "{\"data_base64\":\"Ingi\"");
        assert_eq!(member(DataKind::Text, b"x", Some("text/plain")), "{\"data\":\"x\"");
        assert_eq!(member(DataKind::Text, b"x", None), "{\"data_base64\":\"eA==\"");
        assert_eq!(member(DataKind::Text, b"\xff", Some("text/plain")), "{\"data_base64\":\"/w==\"");
        assert_eq!(member(DataKind::Binary, b"", None), "{\"data_base64\":\"\"");
    }
}
