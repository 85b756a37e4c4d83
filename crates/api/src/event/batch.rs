//! The batch format, `application/cloudevents-batch+json`: a JSON array of structured events.
//!
//! Unlike in the native format, a batch may be empty.

use super::{AttributeValue, Event, structured};
use crate::input_error::InputError;
use crate::limits::EVENTS_PER_CALL_MAX;
use crate::reader::Node;
use crate::writer;

/// The content type of this format.
pub const MEDIA_TYPE: &str = "application/cloudevents-batch+json";

/// An event with extra attributes to add in a response.
pub type WithExtra<'a> = (&'a Event, Vec<(&'a str, AttributeValue)>);

/// Reads up to 100 events from a body.
pub fn parse(body: &[u8]) -> Result<Vec<Event>, InputError> {
    let root = Node::root(body)?;
    root.list(0..=EVENTS_PER_CALL_MAX)?.map(|node| structured::parse_node(&node)).collect()
}

/// Writes a batch. It may be empty.
pub fn render(events: &[WithExtra<'_>]) -> String {
    let mut out = String::new();
    writer::push_list(&mut out, events, |out, (event, extra)| structured::render_into(out, event, extra));
    out
}
