//! CloudEvents, independent of the format in which they arrived.
//!
//! There are four formats: [`structured`] JSON, [`batch`], [`binary`] (attributes in headers) and the native
//! one, [`sylphx`]. Attributes are stored under their CloudEvents names: the seven core attributes in a fixed
//! order, then extensions in the order sent. `specversion` is always 1.0 and is not stored.
//!
//! Invariant: every format returns the payload exactly as it was sent (`tests/it/forms.rs`). The JSON formats
//! drop only the whitespace around the value. A missing payload is distinct from `null`.

mod attributes;
pub mod batch;
pub mod binary;
mod data;
pub(crate) mod portable;
pub mod structured;
pub mod sylphx;

use crate::input_error::InputError;
use crate::limits::EVENT_JSON_BYTES_MAX;
use crate::reader::Node;
use crate::writer;

pub(crate) use attributes::Attributes;
pub use data::{DataKind, EventData};
pub(crate) use sylphx::FIELDS;

/// One event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Every attribute except `specversion`, by its CloudEvents name. Names are unique.
    pub attributes: Vec<(String, AttributeValue)>,
    /// The payload. `None` is distinct from both an empty payload and `null`.
    pub data: Option<EventData>,
}

/// An attribute value. Other CloudEvents types are represented as strings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttributeValue {
    /// A string without control characters.
    String(String),
    /// A signed 32-bit integer.
    Integer(i32),
    /// True or false.
    Boolean(bool),
}

impl From<&str> for AttributeValue {
    fn from(text: &str) -> AttributeValue {
        AttributeValue::String(text.to_owned())
    }
}

impl std::fmt::Display for AttributeValue {
    /// Writes the CloudEvents canonical string, as used in a header.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            AttributeValue::String(text) => formatter.write_str(text),
            AttributeValue::Integer(number) => number.fmt(formatter),
            AttributeValue::Boolean(flag) => flag.fmt(formatter),
        }
    }
}

impl Event {
    /// Returns the attribute with this CloudEvents name.
    pub fn attribute(&self, name: &str) -> Option<&AttributeValue> {
        self.attributes.iter().find(|(own, _)| own == name).map(|(_, value)| value)
    }

    /// Returns the attribute with this name, if it is a string.
    pub fn text(&self, name: &str) -> Option<&str> {
        match self.attribute(name)? {
            AttributeValue::String(text) => Some(text),
            AttributeValue::Integer(_) | AttributeValue::Boolean(_) => None,
        }
    }

    /// Returns the attributes as one flat JSON object, without `specversion` or the payload.
    ///
    /// This is persisted with each message, so [`Event::from_stored`] must always be able to read it. Input
    /// limits may change, so reading enforces none.
    pub fn attributes_json(&self) -> String {
        let mut out = String::with_capacity(128);
        out.push('{');
        for (name, value) in &self.attributes {
            writer::push_name(&mut out, name);
            push_value(&mut out, value);
        }
        out.push('}');
        out
    }

    /// Restores a stored event. It rejects only text that [`Event::attributes_json`] never writes.
    pub fn from_stored(
        attributes_json: &str,
        data: Option<(DataKind, Vec<u8>)>,
    ) -> Result<Event, InputError> {
        let root = Node::text_root(attributes_json)?;
        let object = root.map(usize::MAX)?;
        let mut attributes = Vec::new();
        for (name, node) in object.rest() {
            attributes.push((name.to_owned(), attributes::read_value(&node)?));
        }
        Ok(Event { attributes, data: data.map(|(kind, bytes)| EventData { kind, bytes }) })
    }
}

/// Refuses an event whose JSON text is too long.
pub(crate) fn check_size(node: &Node<'_, '_>) -> Result<(), InputError> {
    match node.text().len() {
        bytes if bytes > EVENT_JSON_BYTES_MAX => {
            Err(InputError::too_large(node.path(), bytes, EVENT_JSON_BYTES_MAX))
        }
        _ => Ok(()),
    }
}

/// Appends an attribute's value as JSON.
pub(crate) fn push_value(out: &mut String, value: &AttributeValue) {
    match value {
        AttributeValue::String(text) => writer::push_string(out, text),
        other => writer::push_display(out, other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_attributes_are_read_back_in_order() {
        let text = r#"{"id":"1","source":"/s","type":"t","flag":true,"n":-2147483648,"q":"\"\n"}"#;
        let event = Event::from_stored(text, Some((DataKind::Json, b"{\"a\" : 1}".to_vec()))).expect("valid");
        assert_eq!(event.attributes_json(), text);
        assert_eq!(event.text("id"), Some("1"));
        assert_eq!(event.attribute("flag"), Some(&AttributeValue::Boolean(true)));
        assert_eq!(event.text("flag"), None);
        assert_eq!(event.data.map(|data| data.bytes), Some(b"{\"a\" : 1}".to_vec()));
    }

    #[test]
    fn damaged_stored_attributes_are_refused() {
        for text in ["", "[]", "{", r#"{"a":{}}"#, r#"{"a":1,"a":2}"#, r#"{"a":null}"#, r#"{"a":1.5}"#] {
            assert!(Event::from_stored(text, None).is_err(), "{text}");
        }
    }
}
