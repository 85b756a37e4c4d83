//! A JSON writer for the responses that have no type in `millpond_api::response`. New responses get one.

use serde::Serialize;

/// The room for the small fields of an [`Object`].
const FIELDS_BYTES: usize = 1_024;

/// A JSON object under construction. Payloads are copied into it byte for byte.
pub(crate) struct Object(Vec<u8>);

impl Default for Object {
    fn default() -> Self {
        let mut bytes = Vec::with_capacity(FIELDS_BYTES);
        bytes.push(b'{');
        Self(bytes)
    }
}

impl Object {
    /// Makes room for a large value and the fields after it, which would otherwise double the buffer.
    fn reserve(&mut self, bytes: usize) {
        if bytes >= FIELDS_BYTES {
            self.0.reserve(bytes + bytes / 64 + FIELDS_BYTES);
        }
    }

    pub(crate) fn raw(mut self, name: &str, json: &str) -> Self {
        self.reserve(json.len());
        for part in [if self.0.len() == 1 { "\"" } else { ",\"" }, name, "\":", json] {
            self.0.extend_from_slice(part.as_bytes());
        }
        self
    }

    pub(crate) fn put(self, name: &str, value: impl Serialize) -> Self {
        let mut object = self.raw(name, "");
        serde_json::to_writer(&mut object.0, &value).expect("a JSON value can be written");
        object
    }

    pub(crate) fn some(self, name: &str, value: Option<impl Serialize>) -> Self {
        if let Some(value) = value { self.put(name, value) } else { self }
    }

    pub(crate) fn some_raw(self, name: &str, json: Option<&str>) -> Self {
        if let Some(json) = json { self.raw(name, json) } else { self }
    }

    pub(crate) fn list(self, name: &str, items: impl IntoIterator<Item = String>) -> Self {
        let items: Vec<String> = items.into_iter().collect();
        let mut object = self.raw(name, "[");
        object.reserve(items.iter().map(|item| item.len() + 1).sum());
        for (index, item) in items.into_iter().enumerate() {
            object.0.extend((index > 0).then_some(b','));
            object.0.extend_from_slice(item.as_bytes());
        }
        object.0.push(b']');
        object
    }

    pub(crate) fn end(mut self) -> String {
        self.0.push(b'}');
        String::from_utf8(self.0).expect("every part is UTF-8")
    }
}
