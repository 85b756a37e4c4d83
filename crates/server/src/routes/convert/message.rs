//! Converts events to stored content, and grants and rows to response messages.
//!
//! A chunked payload (over 256 KiB) is never inlined as JSON or text, whatever its content type. The response
//! has a `data_url` instead.

use std::sync::Arc;

use millpond_api::lease::{LeasedMessage, render_leased, render_leased_batch};
use millpond_api::message::{Message, MessageDeath, MessageState};
use millpond_api::name::{Kind, ResourceName};
use millpond_api::send::SendOptions;
use millpond_api::{AttributeValue, DataKind, Event, time, vercel};
use millpond_rules::evidence::Attempt;
use millpond_rules::id::MessageId;
use millpond_rules::queue as rules;
use millpond_rules::queue::{
    Data, DeadLetter, DeadReason, DeliveryRow, DeliveryState, Grant, MessageContent, NewMessage,
};

use crate::error::ApiError;
use crate::http::extract::ResourcePath;

/// The attribute that identifies an event.
const ID: &str = "id";
/// Attributes that a dead letter carries.
const DEAD_LETTER_QUEUE: &str = "deadletterqueue";
const DEAD_LETTER_REASON: &str = "deadletterreason";
const DEAD_LETTER_TIME: &str = "deadlettertime";

/// Converts an event to its stored form.
pub(crate) fn content_of(event: Event) -> MessageContent {
    let attributes = event.attributes_json().into_boxed_str();
    let (data_kind, data) = match event.data {
        None => (rules::DataKind::None, Vec::new()),
        Some(data) => (kind_to_core(data.kind), data.bytes),
    };
    MessageContent { attributes, data_kind, data: data.into() }
}

/// Returns the content type as it was sent. A JSON payload has one even if its event omits it.
pub(crate) fn content_type_of(content: &MessageContent) -> Result<String, ApiError> {
    let event = Event::from_stored(&content.attributes, None)
        .map_err(|error| ApiError::internal(format!("stored attributes cannot be read: {error}")))?;
    Ok(vercel::content_type(&event, kind_from_core(content.data_kind)).to_owned())
}

/// Returns the download URL of a chunked payload, or `None` if the payload is inlined.
pub(crate) fn data_url(home: &ResourceName, message: MessageId, content: &MessageContent) -> Option<String> {
    match content.data {
        Data::Chunked { .. } => Some(format!("/v1/{home}/messages/{message}/data")),
        Data::Whole(_) => None,
    }
}

/// Builds the core's message from its content and the options of the send.
pub(crate) fn new_message(content: MessageContent, options: SendOptions) -> NewMessage {
    let SendOptions { delay, priority, time_to_live } = options;
    NewMessage { content: Arc::new(content), delay, priority, time_to_live }
}

/// Renders the response to a lease request.
pub(crate) fn render_grants(
    path: &ResourcePath<'_>,
    grants: &[Grant],
    contents: &[Arc<MessageContent>],
    as_batch: bool,
) -> Result<String, ApiError> {
    if grants.len() != contents.len() {
        return Err(ApiError::internal(format!("{} grants, {} contents", grants.len(), contents.len())));
    }
    let ids: Vec<String> = grants.iter().map(|grant| grant.message.to_string()).collect();
    let events = grants.iter().zip(contents);
    let events =
        events.map(|(grant, content)| event_of(grant.message, grant.dead_letter.as_deref(), content));
    let events: Vec<Event> = events.collect::<Result<_, _>>()?;
    let home = path.name_of(&path.queue()?)?;
    let urls = grants.iter().zip(contents).map(|(grant, content)| data_url(&home, grant.message, content));
    let urls: Vec<Option<String>> = urls.collect();
    let named = grants.iter().zip(&ids).zip(events.iter().zip(&urls));
    let messages = named.map(|((grant, id), (event, url))| LeasedMessage {
        message_id: id,
        event,
        data_url: url.as_deref(),
        lease_generation: grant.generation.0,
        // In a queue, the message ID already identifies the delivery.
        delivery: (path.kind == Kind::Topic).then_some(grant.delivery.0),
        delivery_count: u64::from(grant.delivery_count),
        lease_expire_time: grant.lease_until.as_millis(),
    });
    let messages: Vec<_> = messages.collect();
    Ok(if as_batch { render_leased_batch(&messages) } else { render_leased(&messages) })
}

/// Builds the resource for a message of the queue or group at `path`.
pub(crate) fn message_of(
    row: &DeliveryRow,
    content: &MessageContent,
    attempts: &[Attempt],
    path: &ResourcePath<'_>,
) -> Result<Message, ApiError> {
    let id = row.message_id();
    let dead_letter = row.dead_letter.as_deref();
    let death = dead_letter.map(|dead| {
        // The core names a group by its path, but a queue by its bare ID.
        let within = if dead.queue.contains('/') { "" } else { "queues/" };
        let queue = format!("{}/{within}{}", path.environment.name, dead.queue);
        MessageDeath { time: dead.at.as_millis(), reason: reason_of(dead.reason), queue }
    });
    let state = state_from_core(row.state);
    let named = path.name_of(&path.queue()?)?;
    let (home, group) =
        if path.kind == Kind::Group { (path.name_of(&path.topic()?)?, Some(named)) } else { (named, None) };
    let due_in = |wanted: MessageState| (state == wanted).then(|| row.due_at.as_millis());
    Ok(Message {
        message_id: id.to_string(),
        data_url: data_url(&home, id, content),
        home,
        group,
        state,
        // The event as it was sent, because the resource has its own dead-letter fields.
        event: event_of(id, None, content)?,
        priority: row.priority,
        delivery_count: row.delivery_count,
        failure_count: row.failure_count,
        lost_lease_count: row.lost_lease_count,
        send_time: row.sent_at.as_millis(),
        visible_time: due_in(MessageState::Delayed),
        lease_expire_time: due_in(MessageState::Leased),
        expire_time: row.expires_at.as_millis(),
        dead_letter: death,
        finish_time: due_in(MessageState::Completed).or(due_in(MessageState::Cancelled)),
        size_bytes: row.size_bytes,
        attempts: attempts.iter().map(super::evidence::attempt).collect(),
    })
}

/// Builds the event for a response, including its payload unless that is chunked.
pub(crate) fn event_of(
    message: MessageId,
    dead_letter: Option<&DeadLetter>,
    content: &MessageContent,
) -> Result<Event, ApiError> {
    let kind = kind_from_core(content.data_kind);
    let data = match &content.data {
        Data::Chunked { .. } => None,
        Data::Whole(data) => kind.map(|kind| (kind, data.to_vec())),
    };
    let mut event = Event::from_stored(&content.attributes, data).map_err(|error| {
        ApiError::internal(format!("attributes of message {message} cannot be read: {error}"))
    })?;
    // A message that was not sent as an event has no event ID.
    if event.attribute(ID).is_none() {
        event.attributes.insert(0, (ID.to_owned(), AttributeValue::String(message.to_string())));
    }
    if let Some(dead_letter) = dead_letter {
        mark_dead_letter(&mut event, dead_letter);
    }
    Ok(event)
}

fn mark_dead_letter(event: &mut Event, dead_letter: &DeadLetter) {
    for (name, value) in [
        (DEAD_LETTER_REASON, reason_of(dead_letter.reason)),
        (DEAD_LETTER_QUEUE, &dead_letter.queue),
        (DEAD_LETTER_TIME, &time::render(dead_letter.at.as_millis())),
    ] {
        event.attributes.retain(|(own, _)| own != name);
        event.attributes.push((name.to_owned(), AttributeValue::from(value)));
    }
}

pub(super) fn reason_of(reason: DeadReason) -> &'static str {
    match reason {
        DeadReason::AttemptsSpent => "attempts_spent",
        DeadReason::LeasesLost => "leases_lost",
        DeadReason::Cancelled => "cancelled",
        DeadReason::Deduplicated => "deduplicated",
        DeadReason::QueueDeleted => "queue_deleted",
        DeadReason::Refused | DeadReason::Damaged => "refused",
    }
}

/// Converts the state that a peek selects.
pub(crate) fn state_to_core(state: MessageState) -> DeliveryState {
    match state {
        MessageState::Cancelled => DeliveryState::Cancelled,
        MessageState::Completed => DeliveryState::Completed,
        MessageState::Dead => DeliveryState::Dead,
        MessageState::Delayed => DeliveryState::Delayed,
        MessageState::Leased => DeliveryState::Leased,
        MessageState::Ready => DeliveryState::Ready,
    }
}

fn state_from_core(state: DeliveryState) -> MessageState {
    match state {
        DeliveryState::Cancelled => MessageState::Cancelled,
        DeliveryState::Completed => MessageState::Completed,
        DeliveryState::Dead => MessageState::Dead,
        DeliveryState::Delayed => MessageState::Delayed,
        DeliveryState::Leased => MessageState::Leased,
        DeliveryState::Ready => MessageState::Ready,
    }
}

fn kind_to_core(kind: DataKind) -> rules::DataKind {
    match kind {
        DataKind::Json => rules::DataKind::Json,
        DataKind::Text => rules::DataKind::Text,
        DataKind::Binary => rules::DataKind::Binary,
    }
}

fn kind_from_core(kind: rules::DataKind) -> Option<DataKind> {
    match kind {
        rules::DataKind::None => None,
        rules::DataKind::Json => Some(DataKind::Json),
        rules::DataKind::Text => Some(DataKind::Text),
        rules::DataKind::Binary => Some(DataKind::Binary),
    }
}
