//! Published events: the `:publish` request, the event resource, and what makes two events the same.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::event::{DataKind, Event, sylphx};
use crate::input_error::InputError;
use crate::limits::EVENTS_PER_CALL_MAX;
use crate::name::EnvironmentName;
use crate::reader::Node;
use crate::send::{SendForm, SendRequest};
use crate::{time, writer};

/// The topic that exists on first use, and that subscriptions and event lists read by default.
pub const DEFAULT_TOPIC: &str = "default";
/// The fields of a publish in the native format.
pub(crate) const PUBLISH_NAMES: &[&str] = &["events"];

const EVENT_PREFIX: &str = "evt_";
const MESSAGE_PREFIX: &str = "msg_";

/// Parses a body in one of the JSON formats.
pub fn parse(form: SendForm, body: &[u8]) -> Result<Vec<Event>, InputError> {
    if form != SendForm::Native {
        return Ok(SendRequest::parse(form, body)?.events);
    }
    let root = Node::root(body)?;
    let events = root.object(PUBLISH_NAMES)?.require("events")?;
    events.list(1..=EVENTS_PER_CALL_MAX)?.map(|node| sylphx::parse_node(&node)).collect()
}

/// Returns the bytes that identify an event within a topic. Their hash is stored, so this must never change.
pub fn identity(event: &Event) -> Vec<u8> {
    attributes(event, ["source", "id"]).into_bytes()
}

/// Returns the bytes that a repeat of an event must share with it: its type, subject and data. JSON data is
/// compared without regard to whitespace, escapes and the order of keys.
///
/// The time and extensions are left out, because a producer's retry often has a new timestamp or trace context.
/// The hash is stored, so this must never change.
pub fn payload(event: &Event) -> Vec<u8> {
    let mut out = attributes(event, ["type", "subject"]);
    let Some(data) = &event.data else { return out.into_bytes() };
    let json = (data.kind == DataKind::Json).then(|| serde_json::from_slice(&data.bytes).ok()).flatten();
    let mut canonical = out.clone() + "json:";
    if json.and_then(|json| push_canonical(&mut canonical, json, 0)).is_some() {
        return canonical.into_bytes();
    }
    out.push_str("bytes:");
    [out.as_bytes(), &data.bytes].concat()
}

fn attributes(event: &Event, names: [&str; 2]) -> String {
    serde_json::to_string(&names.map(|name| event.text(name))).expect("strings serialize")
}

/// Each level parses its contents again, so deeper JSON is compared byte for byte instead.
const CANONICAL_DEPTH_MAX: usize = 16;

/// Numbers keep their spelling: parsing them would make large integers that differ compare equal.
fn push_canonical(out: &mut String, json: &RawValue, depth: usize) -> Option<()> {
    let text = json.get();
    match text.as_bytes().first()? {
        b'{' | b'[' if depth < CANONICAL_DEPTH_MAX => {
            out.push_str(&text[..1]);
            let members: Vec<(String, &RawValue)> = if text.starts_with('{') {
                serde_json::from_str::<BTreeMap<_, _>>(text).ok()?.into_iter().collect()
            } else {
                serde_json::from_str::<Vec<_>>(text)
                    .ok()?
                    .into_iter()
                    .map(|item| (String::new(), item))
                    .collect()
            };
            for (name, value) in members {
                writer::push_string(out, &name);
                push_canonical(out, value, depth + 1)?;
                out.push(',');
            }
            out.push(']');
        }
        b'"' if text.contains('\\') => writer::push_string(out, &serde_json::from_str::<String>(text).ok()?),
        _ => out.push_str(text),
    }
    Some(())
}

/// Returns the ID of the message that holds an event. A message ID is accepted as it is.
pub fn message_id_of(event_id: &str) -> String {
    event_id
        .strip_prefix(EVENT_PREFIX)
        .map_or_else(|| event_id.to_owned(), |rest| format!("{MESSAGE_PREFIX}{rest}"))
}

/// An event as a topic stores it.
#[derive(Clone, Debug)]
pub struct StoredEvent {
    /// The ID of its message in the topic.
    pub message_id: String,
    /// When it was stored, in Unix milliseconds.
    pub admit_time: i64,
    /// The event.
    pub event: Event,
    /// The download path of a payload that is too large to include.
    pub data_url: Option<String>,
}

impl StoredEvent {
    /// Renders the resource.
    pub fn render(&self, environment: &EnvironmentName, topic: &str) -> String {
        let mut out = String::new();
        self.push(&mut out, environment, topic);
        out
    }

    fn push(&self, out: &mut String, environment: &EnvironmentName, topic: &str) {
        let uid = self.message_id.replacen(MESSAGE_PREFIX, EVENT_PREFIX, 1);
        let admit_time = time::render(self.admit_time);
        out.push('{');
        writer::push_text_field(out, "name", &format!("{environment}/events/{uid}"));
        writer::push_text_field(out, "uid", &uid);
        writer::push_name(out, "meta");
        out.push('{');
        writer::push_text_field(out, "create_time", &admit_time);
        out.push('}');
        writer::push_text_field(out, "topic", &format!("{environment}/topics/{topic}"));
        writer::push_text_field(out, "admit_time", &admit_time);
        sylphx::push_fields(out, &self.event, "event_id", self.data_url.as_deref());
        out.push('}');
    }
}

/// Renders the response of a publish, or of a list if there is a `next_page_token`.
pub fn render_events(
    environment: &EnvironmentName,
    topic: &str,
    events: &[StoredEvent],
    next_page_token: Option<&str>,
) -> String {
    let mut out = String::from("{");
    writer::push_name(&mut out, "events");
    writer::push_list(&mut out, events, |out, event| event.push(out, environment, topic));
    if let Some(token) = next_page_token {
        writer::push_text_field(&mut out, "next_page_token", token);
    }
    out.push('}');
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(fields: &str) -> Event {
        sylphx::parse(format!(r#"{{"id":"1","source":"/s","type":"t",{fields}}}"#).as_bytes()).expect("valid")
    }

    #[test]
    fn payloads_are_compared_by_meaning_without_rounding_numbers() {
        let first = payload(&event(r#""data":{"a":[1,"é"],"b":9007199254740993}"#));
        for same in [
            r#""data": { "b": 9007199254740993, "a": [ 1, "\u00e9" ] }"#,
            r#""data":{"a":[1,"é"],"b":9007199254740993},"event_time":"2026-01-01T00:00:00Z","extensions":{"x":"y"}"#,
        ] {
            assert_eq!(payload(&event(same)), first, "{same}");
        }
        for different in [
            r#""data":{"a":[1,"é"],"b":9007199254740992}"#,
            r#""data":{"a":["é",1],"b":9007199254740993}"#,
            r#""data":{"a":[1,"é"],"b":9007199254740993},"subject":"s""#,
            r#""data":null"#,
            r#""subject":"s""#,
        ] {
            assert_ne!(payload(&event(different)), first, "{different}");
        }
    }

    /// Stored hashes depend on these bytes.
    #[test]
    fn the_hashed_bytes_are_stable() {
        let event = event(r#""data":{"b":[true],"a":"x"}"#);
        assert_eq!(identity(&event), br#"["/s","1"]"#);
        assert_eq!(payload(&event), br#"["t",null]json:{"a""x","b"[""true,],]"#);
    }
}
