//! Publishes, gets and lists events. An event is a message in a topic.

use std::sync::Arc;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::event::binary;
use millpond_api::filter::EventFilter;
use millpond_api::limits::{CALL_BYTES_MAX, LEASE_RESPONSE_BYTES_MAX, QUEUES_PAGE_MAX};
use millpond_api::publish::{self, DEFAULT_TOPIC, StoredEvent, render_events};
use millpond_api::queue::LIST_PARAMETERS;
use millpond_api::send::{SendForm, has_event_headers};
use millpond_api::{ErrorCode, Event, EventData, Fault, page};
use millpond_rules::command::WaiterId;
use millpond_rules::id::{MessageId, Sequence};
use millpond_rules::limits::{BROWSE_MESSAGES_MAX, CHUNK_BYTES};
use millpond_rules::queue::{Browse, Cursor, DeliveryState, DueKey, MessageContent, MessageRef};
use millpond_rules::requests;
use millpond_rules::time::Timestamp;
use millpond_rules::topic::event::{NewEvent, Publish};
use sha2::{Digest as _, Sha256};

use super::json;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{self, Environment, Query, Target};
use crate::http::idempotency::{Key, event_headers};
use crate::http::reads::Read;
use crate::name;
use crate::routes::convert::message::{content_of, data_url, event_of};
use crate::routes::convert::queue::topic_id_of;
use crate::routes::submit::default_topic;

/// The pages of the core that one request examines. A filter that selects few events gets short pages.
const PAGES_EXAMINED_MAX: usize = 5;

pub(crate) async fn publish(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let (environment, topic) = (&target.environment, target.id("topic")?);
    // A publish is safe to repeat as it is, so the key is validated but not stored.
    Key::of(&parts.headers)?;
    let events = read_events(app, parts, body).await?;
    if events.is_empty() {
        // An empty CloudEvents batch stores nothing, but a mistyped topic is still an error.
        if topic != DEFAULT_TOPIC {
            app.submit(environment, requests::get_queue(name::topic(topic))).await?;
        }
        return Ok(json(render_events(&environment.name, topic, &[], None)));
    }
    let new = events.iter().map(|event| {
        NewEvent::new(
            Arc::new(content_of(event.clone())),
            hash(&publish::identity(event)),
            hash(&publish::payload(event)),
        )
    });
    let publish = requests::publish_events(Publish::new(topic, new.collect()));
    let published = app.submit_creating(environment, default_topic(topic).as_slice(), publish).await?.outcome;
    let mut stored = Vec::with_capacity(events.len());
    for (published, event) in published.into_iter().zip(events) {
        let message = published.message;
        // The first publish may have had another time or other extensions.
        let first =
            if published.repeated { Box::pin(fetch(app, environment, topic, message)).await? } else { None };
        stored.push(first.unwrap_or_else(|| stored_event(message, event, None)));
    }
    Ok(json(render_events(&environment.name, topic, &stored, None)))
}

async fn read_events(app: &App, parts: &Parts, body: Body) -> Result<Vec<Event>, ApiError> {
    let headers = &parts.headers;
    let has_event = has_event_headers(headers.keys().map(|name| name.as_str()));
    let form = SendForm::choose(extract::content_type(headers), has_event)?;
    if form != SendForm::Binary {
        return Ok(publish::parse(form, &app.bodies.read_json(body, CALL_BYTES_MAX).await?)?);
    }
    let content_type = headers.get(CONTENT_TYPE).map(|value| value.as_bytes());
    let mut event = binary::parse_attributes(event_headers(headers), content_type)?;
    let data = app.bodies.read(body, CHUNK_BYTES).await?;
    event.data = EventData::from_body(event.text("datacontenttype"), data.into());
    Ok(vec![event])
}

/// Returns the first half of the SHA-256. Stored identities depend on it.
fn hash(bytes: &[u8]) -> u128 {
    Sha256::digest(bytes).iter().take(16).fold(0, |hash, byte| hash << 8 | u128::from(*byte))
}

pub(crate) async fn get(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let (environment, id) = (&target.environment, target.id("event")?);
    let missing =
        || ApiError::new(ErrorCode::EventNotFound, format!("event {id} does not exist or has expired"));
    let message: MessageId = publish::message_id_of(id).parse().map_err(|_| missing())?;
    let topic = match app.submit(environment, requests::locate_event(message)).await {
        Ok(answer) => answer.outcome,
        Err(error) if error.code() == ErrorCode::MessageNotFound => return Err(missing()),
        Err(error) => return Err(error),
    };
    let _share = app.reads.reserve(environment, Read::Message).await?;
    let event = fetch(app, environment, &topic, message).await?.ok_or_else(missing)?;
    Ok(json(event.render(&environment.name, &topic)))
}

/// Returns `None` if the event or its topic has just been deleted.
async fn fetch(
    app: &App,
    environment: &Environment,
    topic: &str,
    message: MessageId,
) -> Result<Option<StoredEvent>, ApiError> {
    let answer = app
        .ask(environment, requests::get_message(MessageRef { queue: name::topic(topic), message }))
        .await?;
    let contents = answer.map(|answer| answer.contents).unwrap_or_default();
    contents.first().map(|content| decode(environment, topic, message, content)).transpose()
}

fn decode(
    environment: &Environment,
    topic: &str,
    message: MessageId,
    content: &MessageContent,
) -> Result<StoredEvent, ApiError> {
    let home = name::whole(environment.name.clone(), &name::topic(topic))?;
    Ok(stored_event(message, event_of(message, None, content)?, data_url(&home, message, content)))
}

fn stored_event(message: MessageId, event: Event, data_url: Option<String>) -> StoredEvent {
    StoredEvent { message_id: message.to_string(), admit_time: message.sent_at.as_millis(), event, data_url }
}

pub(crate) async fn list(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, LIST_PARAMETERS)?;
    if let Some(order) = query.text("order_by").filter(|order| *order != "admit_time") {
        return Err(Fault::new("admit_time").at("order_by", order).into());
    }
    let environment = &target.environment;
    let text = query.text("filter").unwrap_or_default();
    let filter = EventFilter::parse(text)?;
    let topic =
        filter.topic.clone().map(|topic| topic_id_of("filter", topic, &environment.name)).transpose()?;
    let topic = topic.as_deref().unwrap_or(DEFAULT_TOPIC);
    let scope = [&environment.text, "events", text];
    let after = query
        .text("page_token")
        .map(|token| read_cursor(&page::read_token(&scope, token)?).ok_or_else(|| page::refuse(token)));
    let size = page::read_size(query.text("page_size"), QUEUES_PAGE_MAX)? as usize;
    let mut page = Page { events: Vec::new(), bytes: 0, after: after.transpose()?, more: true };
    let _share = app.reads.reserve(environment, Read::Page).await?;
    for _ in 0..PAGES_EXAMINED_MAX {
        match page.extend(app, environment, topic, &filter, size).await {
            Err(error) if error.code() == ErrorCode::TopicNotFound && topic == DEFAULT_TOPIC => {
                page.more = false
            }
            result => result?,
        }
        if !page.more || page.is_full(size) {
            break;
        }
    }
    let position = |key: DueKey| format!("{}.{}", key.due_at.as_millis(), key.sequence.0);
    let token =
        page.after.filter(|_| page.more).map(|key| page::token(&scope, &position(key))).unwrap_or_default();
    Ok(json(render_events(&environment.name, topic, &page.events, Some(&token))))
}

fn read_cursor(position: &str) -> Option<DueKey> {
    let (offset, sequence) = position.split_once('.')?;
    Some(DueKey {
        due_at: Timestamp::from_millis(offset.parse().ok()?),
        sequence: Sequence(sequence.parse().ok()?),
    })
}

/// A page of events that is being filled.
struct Page {
    events: Vec<StoredEvent>,
    bytes: usize,
    /// The position of the last event that was examined. A topic has no priorities, so this key is enough.
    after: Option<DueKey>,
    more: bool,
}

impl Page {
    fn is_full(&self, size: usize) -> bool {
        self.events.len() >= size || self.bytes >= LEASE_RESPONSE_BYTES_MAX
    }

    async fn extend(
        &mut self,
        app: &App,
        environment: &Environment,
        topic: &str,
        filter: &EventFilter,
        size: usize,
    ) -> Result<(), ApiError> {
        let browse = Browse {
            queue: name::topic(topic),
            state: DeliveryState::Ready,
            after: self.after.map(|key| Cursor::Ready(key.into())),
            from: None,
            until: None,
            limit: if filter.matches_all() { size - self.events.len() } else { BROWSE_MESSAGES_MAX },
            contents: true,
            // The engine assigns the ID.
            waiter: WaiterId(0),
        };
        let answer = app.submit(environment, requests::browse(browse)).await?;
        let browsed = &answer.outcome;
        let mut rows = browsed.deliveries.iter().zip(&answer.contents);
        while !self.is_full(size)
            && let Some((row, content)) = rows.next()
        {
            self.after = Some(row.ready_key().into());
            let stored = decode(environment, topic, row.message_id(), content)?;
            if filter.takes(&stored.event) {
                self.bytes += content.held_bytes();
                self.events.push(stored);
            }
        }
        self.more = browsed.next.is_some() || rows.next().is_some();
        Ok(())
    }
}
