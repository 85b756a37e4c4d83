//! Converts the bodies of app requests to the core's commands.

use std::sync::Arc;
use std::time::Duration;

use base16ct::HexDisplay;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millpond_api::InputError;
use millpond_api::app::{MESSAGE_BYTES_MAX, SEND_BYTES_MAX};
use millpond_api::shape::Parsed;
use millpond_rules::app::{BatchOutcome, Consumer, Deploy, Producer, SettleBatch};
use millpond_rules::id::{LeaseGeneration, MessageId};
use millpond_rules::job::Span;
use millpond_rules::queue::{DataKind, MessageContent, NewMessage};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::error::ApiError;

/// Builds the stored attributes of a message with a content type.
macro_rules! attributes {
    ($content_type:literal) => {
        concat!(r#"{"source":"app","type":"message","datacontenttype":""#, $content_type, r#""}"#)
    };
}

/// These are stored with each V8 body and identify it, so they must not change.
pub(super) const V8_ATTRIBUTES: &str = attributes!("application/x-v8-serialized");

/// Each body field, with the kind and attributes under which it is stored.
const BODIES: [(&str, DataKind, &str); 4] = [
    ("json", DataKind::Json, attributes!("application/json")),
    ("text", DataKind::Text, attributes!("text/plain; charset=utf-8")),
    ("bytes", DataKind::Binary, attributes!("application/octet-stream")),
    ("v8", DataKind::Binary, V8_ATTRIBUTES),
];

fn span(value: &Parsed<'_>) -> Option<Span> {
    value.number().map(Span)
}

pub(crate) fn deploy(body: &Parsed<'_>) -> Deploy {
    let mut deploy = Deploy::default();
    deploy.declaration.name = body.get("name").boxed().unwrap_or_default();
    deploy.declaration.producers = body.get("producers").items().iter().map(producer).collect();
    deploy.declaration.consumers = body.get("consumers").items().iter().map(consumer).collect();
    deploy.bundle = body.get("bundle").text().unwrap_or_default().into();
    deploy.vars = body.get("vars").text().map(Into::into);
    let described = json!([deploy.declaration, deploy.vars.as_deref()]).to_string();
    deploy.digest = format!(
        "{:x}",
        HexDisplay(&Sha256::new_with_prefix(described).chain_update(&*deploy.bundle).finalize())
    )
    .into();
    deploy.validate_only = body.get("validate_only").flag();
    deploy
}

fn producer(body: &Parsed<'_>) -> Producer {
    let mut own = Producer::default();
    own.binding = body.get("binding").boxed().unwrap_or_default();
    own.queue = body.get("queue").boxed().unwrap_or_default();
    own.delay = span(body.get("delay"));
    own
}

fn consumer(body: &Parsed<'_>) -> Consumer {
    let mut own = Consumer::default();
    own.queue = body.get("queue").boxed().unwrap_or_default();
    own.max_batch_size = body.get("max_batch_size").number().unwrap_or(own.max_batch_size);
    own.max_batch_timeout = span(body.get("max_batch_timeout")).unwrap_or(own.max_batch_timeout);
    own.max_retries = body.get("max_retries").number().unwrap_or(own.max_retries);
    own.max_concurrency = body.get("max_concurrency").number().unwrap_or(own.max_concurrency);
    own.dead_letter_queue = body.get("dead_letter_queue").boxed();
    own.retry_delay = span(body.get("retry_delay"));
    own.retention = span(body.get("retention"));
    own
}

pub(crate) fn messages(body: &Parsed<'_>) -> Result<Vec<NewMessage>, ApiError> {
    let items = body.get("messages").items().iter().enumerate();
    let messages: Vec<_> = items.map(|(index, item)| message(index, item)).collect::<Result<_, _>>()?;
    let total = messages.iter().map(|message| message.content.data.held().len()).sum();
    if total > SEND_BYTES_MAX {
        return Err(InputError::too_large("messages".to_owned(), total, SEND_BYTES_MAX).into());
    }
    Ok(messages)
}

fn message(index: usize, item: &Parsed<'_>) -> Result<NewMessage, ApiError> {
    let given: Vec<_> = BODIES.into_iter().filter(|(name, ..)| *item.get(name) != Parsed::Absent).collect();
    let [(name, data_kind, attributes)] = given[..] else {
        let detail =
            format!("messages[{index}] has {} bodies, expected one of json, text, bytes and v8", given.len());
        return Err(ApiError::field(format!("messages[{index}]"), given.len().to_string(), detail));
    };
    let (field, text) = (|| format!("messages[{index}].{name}"), item.get(name).text().unwrap_or("null"));
    let data = match data_kind {
        DataKind::Binary => STANDARD.decode(text).map_err(|error| {
            ApiError::field(field(), "(not base64)", format!("{} is not base64: {error}", field()))
        })?,
        _ => text.as_bytes().to_vec(),
    };
    if data.len() > MESSAGE_BYTES_MAX {
        return Err(InputError::too_large(field(), data.len(), MESSAGE_BYTES_MAX).into());
    }
    let content = Arc::new(MessageContent { attributes: attributes.into(), data_kind, data: data.into() });
    let delay = item.get("delay").number().map(Duration::from_millis);
    Ok(NewMessage { content, delay, priority: 0, time_to_live: None })
}

pub(crate) fn settle(queue: Box<str>, batch: u64, body: &Parsed<'_>) -> Result<SettleBatch, ApiError> {
    let mut settle = SettleBatch::default();
    settle.queue = queue;
    settle.batch = batch;
    settle.generation = LeaseGeneration(body.get("lease_generation").number().unwrap_or_default());
    let outcome = BatchOutcome::ALL.into_iter().find(|own| body.get("outcome").text() == Some(own.word()));
    settle.outcome = outcome.unwrap_or_default();
    settle.reason = body.get("reason").boxed();
    settle.acks =
        body.get("acks").items().iter().map(|id| message_id("acks", id)).collect::<Result<_, _>>()?;
    for retry in body.get("retries").items() {
        settle.retries.push((message_id("retries", retry.get("id"))?, span(retry.get("delay"))));
    }
    Ok(settle)
}

fn message_id(field: &str, id: &Parsed<'_>) -> Result<MessageId, ApiError> {
    let text = id.text().unwrap_or_default();
    text.parse()
        .map_err(|_| ApiError::field(field, text, format!("{field} has {text}, expected a message id")))
}
