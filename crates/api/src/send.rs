//! The `:send` request, its formats and options, and its response.
//!
//! The CloudEvents formats have no room for options, so [`SendOptions`] are query parameters. The native
//! format also accepts `delay` in the body.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::duration;
use crate::event::{Event, batch, binary, structured, sylphx};
use crate::input_error::{Fault, InputError};
use crate::limits::{DELAY_MAX, EVENTS_PER_CALL_MAX, TTL_MAX, TTL_MIN};
use crate::reader::{Node, Object};
use crate::writer;

/// The valid delays of a send.
pub const DELAY: RangeInclusive<Duration> = Duration::ZERO..=DELAY_MAX;
/// The valid TTLs of a send.
pub const TTL: RangeInclusive<Duration> = TTL_MIN..=TTL_MAX;

/// The query parameters of a send to a queue.
pub const SEND_PARAMETERS: &[&str] = &["delay", "priority", "ttl"];
/// The query parameters of a send to a topic, which has no priorities.
pub const TOPIC_SEND_PARAMETERS: &[&str] = &["delay", "partition", "ttl"];
/// The fields of a send in the native format.
pub(crate) const SEND_NAMES: &[&str] = &["events", "delay"];

/// The options that a send applies to each of its messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SendOptions {
    /// The delivery delay. `None` uses the queue's delay; zero overrides it.
    pub delay: Option<Duration>,
    /// Higher priorities are delivered first. Default 0.
    pub priority: i32,
    /// The time to live. With `None`, only the queue's retention applies.
    pub time_to_live: Option<Duration>,
}

impl SendOptions {
    /// Reads the options from query parameters.
    pub fn from_query<'q>(parameter: impl Fn(&str) -> Option<&'q str>) -> Result<Self, InputError> {
        Ok(Self {
            delay: parameter("delay").map(|text| parse_delay("delay", text)).transpose()?,
            priority: parameter("priority").map_or(Ok(0), |text| parse_priority("priority", text))?,
            time_to_live: parameter("ttl").map(|text| parse_time_to_live("ttl", text)).transpose()?,
        })
    }

    /// Reads the options from the fields of a JSON object.
    pub(crate) fn from_fields(object: &mut Object<'_, '_>) -> Result<Self, InputError> {
        Ok(Self {
            delay: object.optional("delay", |node| node.duration(DELAY))?,
            priority: object.optional("priority", |node| node.signed())?.unwrap_or(0),
            time_to_live: object.optional("ttl", |node| node.duration(TTL))?,
        })
    }
}

/// The format of a `:send` body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendForm {
    /// `application/cloudevents-batch+json`.
    Batch,
    /// `ce-` headers, any content type: read it with [`binary::parse`].
    Binary,
    /// `application/json`: the native format.
    Native,
    /// `application/cloudevents+json`.
    Structured,
}

impl SendForm {
    /// Selects the format by content type, then by whether the headers hold an event ([`binary::is_marker`]).
    ///
    /// A CloudEvents content type takes precedence over headers, which may repeat the body's attributes.
    pub fn choose(content_type: Option<&str>, has_event_headers: bool) -> Result<SendForm, InputError> {
        let given = content_type.unwrap_or_default();
        let essence = given.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        match essence.as_str() {
            batch::MEDIA_TYPE => check_charset(given).map(|()| SendForm::Batch),
            structured::MEDIA_TYPE => check_charset(given).map(|()| SendForm::Structured),
            other if other.starts_with("application/cloudevents") => {
                Err(InputError::unsupported_media_type(given, "an event in the json format"))
            }
            _ if has_event_headers => Ok(SendForm::Binary),
            "application/json" => check_charset(given).map(|()| SendForm::Native),
            _ => Err(InputError::unsupported_media_type(
                given,
                "application/json, a cloudevents content type, or ce- headers",
            )),
        }
    }
}

/// Rejects a charset other than UTF-8, because such a JSON body would be misread.
fn check_charset(content_type: &str) -> Result<(), InputError> {
    let lower = content_type.to_ascii_lowercase();
    let charset = lower.split(';').skip(1).find_map(|parameter| parameter.trim().strip_prefix("charset="));
    if charset.is_none_or(|name| matches!(name.trim_matches('"'), "utf-8" | "utf8" | "us-ascii")) {
        return Ok(());
    }
    Err(InputError::unsupported_media_type(content_type, "charset utf-8"))
}

/// A `:send` request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendRequest {
    /// The events. The response lists their IDs in the same order.
    pub events: Vec<Event>,
    /// The delivery delay. `None` uses the queue's delay; zero overrides it.
    pub delay: Option<Duration>,
}

impl SendRequest {
    /// Parses a body in one of the JSON formats.
    ///
    /// # Errors
    ///
    /// Any invalid value fails the whole request. [`SendForm::Binary`] is not JSON, so it is rejected here as
    /// an unsupported media type.
    pub fn parse(form: SendForm, body: &[u8]) -> Result<SendRequest, InputError> {
        match form {
            SendForm::Batch => Ok(SendRequest { events: batch::parse(body)?, delay: None }),
            SendForm::Binary => Err(InputError::unsupported_media_type("ce- headers", "a json form")),
            SendForm::Native => SendRequest::parse_native(body),
            SendForm::Structured => Ok(SendRequest { events: vec![structured::parse(body)?], delay: None }),
        }
    }

    fn parse_native(body: &[u8]) -> Result<SendRequest, InputError> {
        let root = Node::root(body)?;
        let mut object = root.object(SEND_NAMES)?;
        let delay = object.optional("delay", |node| node.duration(DELAY))?;
        let list = object.require("events")?;
        let events = list.list(1..=EVENTS_PER_CALL_MAX)?.map(|node| sylphx::parse_node(&node));
        Ok(SendRequest { events: events.collect::<Result<_, _>>()?, delay })
    }
}

/// Parses a delay from the query parameter `field`.
pub fn parse_delay(field: &str, text: &str) -> Result<Duration, InputError> {
    duration::parse_within(text, DELAY).map_err(|fault| fault.at(field, text))
}

/// Parses a time to live from the query parameter `field`.
pub fn parse_time_to_live(field: &str, text: &str) -> Result<Duration, InputError> {
    duration::parse_within(text, TTL).map_err(|fault| fault.at(field, text))
}

/// Parses a priority from the query parameter `field`.
pub fn parse_priority(field: &str, text: &str) -> Result<i32, InputError> {
    text.parse().map_err(|_| Fault::new("a 32-bit integer").at(field, text))
}

/// Renders the response, with message IDs in the order of the events.
pub fn render_sent<Id: AsRef<str>>(message_ids: &[Id]) -> String {
    let mut out = String::new();
    push_sent(&mut out, message_ids);
    out
}

/// Appends the result of one send.
pub(crate) fn push_sent<Id: AsRef<str>>(out: &mut String, message_ids: &[Id]) {
    out.push('{');
    writer::push_name(out, "message_ids");
    writer::push_list(out, message_ids, |out, id| writer::push_string(out, id.as_ref()));
    out.push('}');
}

/// Returns whether these headers mark a binary-mode event. See [`SendForm::choose`].
pub fn has_event_headers<'h>(headers: impl IntoIterator<Item = &'h str>) -> bool {
    headers.into_iter().any(binary::is_marker)
}
