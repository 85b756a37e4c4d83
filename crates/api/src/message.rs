//! The message resource, as returned by get, peek and the dead-letter list.

use crate::event::{Event, sylphx};
use crate::input_error::InputError;
use crate::lease::read_id;
use crate::limits::{PEEK_MESSAGES_DEFAULT, PEEK_MESSAGES_MAX};
use crate::name::{Kind, ResourceName};
use crate::reader::Node;
use crate::response::{Attempt, Json};
use crate::{time, writer};

/// Fields of a peek.
pub(crate) const PEEK_NAMES: &[&str] = &["max_messages", "state", "page_token"];
/// The states that a peek can select, with their names.
pub(crate) const PEEK_STATES: [(&str, MessageState); 5] = [
    ("completed", MessageState::Completed),
    ("dead", MessageState::Dead),
    ("delayed", MessageState::Delayed),
    ("leased", MessageState::Leased),
    ("ready", MessageState::Ready),
];

/// States of a group's messages.
pub(crate) const GROUP_PEEK_STATES: [(&str, MessageState); 4] =
    [PEEK_STATES[1], PEEK_STATES[2], PEEK_STATES[3], PEEK_STATES[4]];
/// The longest page token of a peek.
pub(crate) const PEEK_TOKEN_BYTES_MAX: usize = 256;

/// The fields of a peek request on a topic.
pub(crate) const TOPIC_PEEK_NAMES: &[&str] = &["max_messages", "state", "partition", "page_token"];
/// States of a topic's messages.
pub(crate) const TOPIC_PEEK_STATES: [(&str, MessageState); 2] =
    [("delayed", MessageState::Delayed), ("ready", MessageState::Ready)];

/// The state of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageState {
    /// Cancelled before completion.
    Cancelled,
    /// Completed, and kept for the finished retention period.
    Completed,
    /// Out of attempts, in the queue's dead-letter set.
    Dead,
    /// Not visible until its delay ends.
    Delayed,
    /// Held by a consumer.
    Leased,
    /// Available to lease.
    Ready,
}

impl MessageState {
    /// Returns the state's name.
    pub fn as_str(self) -> &'static str {
        match self {
            MessageState::Cancelled => "cancelled",
            MessageState::Completed => "completed",
            MessageState::Dead => "dead",
            MessageState::Delayed => "delayed",
            MessageState::Leased => "leased",
            MessageState::Ready => "ready",
        }
    }
}

/// A `:peek` request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeekRequest {
    /// At most this many messages.
    pub max_messages: u32,
    /// The state to select.
    pub state: MessageState,
    /// The partition's ID. `None` selects a topic's messages that were sent without a partition.
    pub partition: Option<String>,
    /// The previous page's token.
    pub page_token: Option<String>,
}

impl PeekRequest {
    /// Parses a request on a queue, topic or group. An empty body selects the first ten ready messages.
    pub fn parse(kind: Kind, body: &[u8]) -> Result<PeekRequest, InputError> {
        let root = Node::optional_root(body)?;
        let of_topic = kind == Kind::Topic;
        let mut object = root.object(if of_topic { TOPIC_PEEK_NAMES } else { PEEK_NAMES })?;
        let max_messages = object.optional("max_messages", |node| node.integer(1..=PEEK_MESSAGES_MAX))?;
        let states = match kind {
            Kind::Group => &GROUP_PEEK_STATES[..],
            Kind::Partition | Kind::Topic => &TOPIC_PEEK_STATES,
            Kind::Queue => &PEEK_STATES,
        };
        let page_token = object.optional("page_token", |node| node.string_of(0..=PEEK_TOKEN_BYTES_MAX))?;
        let state = object.optional("state", |node| node.word(states))?;
        Ok(PeekRequest {
            max_messages: max_messages.unwrap_or(PEEK_MESSAGES_DEFAULT),
            state: state.unwrap_or(MessageState::Ready),
            partition: object.optional("partition", |node| read_id(&node, Kind::Partition))?,
            page_token: page_token.filter(|token| !token.is_empty()),
        })
    }
}

/// The message resource. Times are Unix milliseconds.
#[derive(Clone, Debug)]
pub struct Message {
    /// The ID that `:send` returned.
    pub message_id: String,
    /// The queue or topic that holds it. A topic's message has no priority or counts; counts belong to each group.
    pub home: ResourceName,
    /// The group that the state and counts refer to.
    pub group: Option<ResourceName>,
    /// The current state.
    pub state: MessageState,
    /// The event, without its payload if that is not inline.
    pub event: Event,
    /// The download path of a payload that is too large to include.
    pub data_url: Option<String>,
    /// Higher priorities are delivered first.
    pub priority: i32,
    /// Leases granted.
    pub delivery_count: u32,
    /// The number of attempts used.
    pub failure_count: u32,
    /// The number of consecutive lost leases.
    pub lost_lease_count: u32,
    /// When it was sent.
    pub send_time: i64,
    /// When it becomes available to lease, while it is waiting.
    pub visible_time: Option<i64>,
    /// When its lease expires, if it is leased.
    pub lease_expire_time: Option<i64>,
    /// When it expires, unless it is leased at that time.
    pub expire_time: i64,
    /// Set if it ran out of attempts, here or in its source queue.
    pub dead_letter: Option<MessageDeath>,
    /// When it finished.
    pub finish_time: Option<i64>,
    /// Bytes of attributes and data.
    pub size_bytes: u64,
    /// Its unsuccessful attempts.
    pub attempts: Vec<Attempt>,
}

/// The details of how a message was dead-lettered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageDeath {
    /// The dead-letter time, in Unix milliseconds.
    pub time: i64,
    /// A machine-readable reason.
    pub reason: &'static str,
    /// The full name of the queue or group in which it was dead-lettered.
    pub queue: String,
}

impl Message {
    /// Renders the resource as JSON.
    pub fn render(&self) -> String {
        let mut out = String::new();
        self.render_into(&mut out);
        out
    }

    fn render_into(&self, out: &mut String) {
        out.push('{');
        writer::push_text_field(out, "message_id", &self.message_id);
        writer::push_text_field(out, self.home.kind().noun(), &self.home.to_string());
        if let Some(group) = &self.group {
            writer::push_text_field(out, "group", &group.to_string());
        }
        writer::push_text_field(out, "state", self.state.as_str());
        writer::push_name(out, "event");
        sylphx::render_with_data_url_into(out, &self.event, self.data_url.as_deref());
        if self.home.kind() == Kind::Queue || self.group.is_some() {
            self.render_counts(out);
        }
        let death = self.dead_letter.as_ref();
        for (name, millis) in [
            ("send_time", Some(self.send_time)),
            ("visible_time", self.visible_time),
            ("lease_expire_time", self.lease_expire_time),
            ("expire_time", Some(self.expire_time)),
            ("dead_letter_time", death.map(|death| death.time)),
            ("finish_time", self.finish_time),
        ] {
            if let Some(millis) = millis {
                writer::push_text_field(out, name, &time::render(millis));
            }
        }
        if let Some(death) = death {
            writer::push_text_field(out, "dead_letter_reason", death.reason);
            writer::push_text_field(out, "dead_letter_queue", &death.queue);
        }
        writer::push_text_field(out, "size_bytes", &self.size_bytes.to_string());
        if !self.attempts.is_empty() {
            writer::push_name(out, "attempts");
            out.push_str(Json::of(&self.attempts).text());
        }
        out.push('}');
    }

    fn render_counts(&self, out: &mut String) {
        writer::push_name(out, "priority");
        writer::push_display(out, self.priority);
        for (name, count) in [
            ("delivery_count", self.delivery_count),
            ("failure_count", self.failure_count),
            ("lost_lease_count", self.lost_lease_count),
        ] {
            writer::push_name(out, name);
            writer::push_display(out, count);
        }
    }
}

/// Renders the `:peek` response.
pub fn render_messages(messages: &[Message], next_page_token: Option<&str>) -> String {
    let mut out = String::from("{");
    push_messages(&mut out, messages);
    if let Some(token) = next_page_token {
        writer::push_text_field(&mut out, "next_page_token", token);
    }
    out.push('}');
    out
}

/// Appends `"messages":[…]` to an object.
pub(crate) fn push_messages(out: &mut String, messages: &[Message]) {
    writer::push_name(out, "messages");
    writer::push_list(out, messages, |out, message| message.render_into(out));
}
