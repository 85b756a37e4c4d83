//! The export encoding of a delivery and its message.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millpond_rules::id::{LeaseGeneration, QueueNumber, Sequence};
use millpond_rules::queue::{Data, DeadLetter, DeliveryRow, MessageContent, MessageRow};
use millpond_rules::time::Timestamp;
use millpond_store::checksum;
use millpond_store::persisted::{
    JobColumns, data_kind_code, data_kind_of, dead_reason_code, dead_reason_of, hold_code, hold_of,
    state_code, state_of,
};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeliveryLine {
    sequence: u64,
    message: u64,
    queue: u32,
    chunks: u32,
    nonce: u64,
    sent_at_ms: i64,
    size_bytes: u64,
    entered: u64,
    state: i64,
    priority: i32,
    retried: bool,
    order_at_ms: i64,
    due_at_ms: i64,
    leased_at_ms: i64,
    expires_at_ms: i64,
    lease_generation: u64,
    hold: i64,
    delivery_count: u32,
    failure_count: u32,
    lost_lease_count: u32,
    dead_letter: Option<DeadLetterLine>,
    content: Option<ContentLine>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    job: Option<JobColumns>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeadLetterLine {
    at_ms: i64,
    reason: i64,
    queue: Box<str>,
}

/// A message's content, with either its payload or the length of its chunked payload.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ContentLine {
    attributes: Box<str>,
    data_kind: i64,
    data: Option<String>,
    data_bytes: u64,
    chunks: u32,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    damaged: bool,
}

pub(super) fn delivery_line(row: DeliveryRow, message: Option<&MessageRow>) -> DeliveryLine {
    DeliveryLine {
        job: JobColumns::of(&row),
        sequence: row.sequence.0,
        message: row.message.0,
        queue: row.queue.0,
        chunks: row.chunks,
        nonce: row.nonce,
        sent_at_ms: row.sent_at.as_millis(),
        size_bytes: row.size_bytes,
        entered: row.entered.0,
        state: state_code(row.state),
        priority: row.priority,
        retried: row.retried,
        order_at_ms: row.order_at.as_millis(),
        due_at_ms: row.due_at.as_millis(),
        leased_at_ms: row.leased_at.as_millis(),
        expires_at_ms: row.expires_at.as_millis(),
        lease_generation: row.lease_generation.0,
        hold: hold_code(row.hold),
        delivery_count: row.delivery_count,
        failure_count: row.failure_count,
        lost_lease_count: row.lost_lease_count,
        dead_letter: row.dead_letter.map(|dead| DeadLetterLine {
            at_ms: dead.at.as_millis(),
            reason: dead_reason_code(dead.reason),
            queue: dead.queue,
        }),
        content: message.map(content_line),
    }
}

fn content_line(message: &MessageRow) -> ContentLine {
    let content = &message.content;
    let data = match &content.data {
        Data::Whole(data) => Some(STANDARD.encode(data)),
        Data::Chunked { .. } => None,
    };
    ContentLine {
        attributes: content.attributes.clone(),
        data_kind: data_kind_code(content.data_kind),
        data,
        data_bytes: content.data.size_bytes(),
        chunks: message.chunks,
        damaged: checksum::is_damaged(content),
    }
}

pub(super) fn delivery(line: DeliveryLine) -> Result<(DeliveryRow, Option<MessageRow>), &'static str> {
    let sequence = Sequence(line.sequence);
    let state = state_of(line.state).ok_or("state")?;
    let dead_letter = match line.dead_letter {
        None => None,
        Some(dead) => Some(Box::new(DeadLetter {
            at: Timestamp::from_millis(dead.at_ms),
            reason: dead_reason_of(dead.reason, state).ok_or("reason")?,
            queue: dead.queue,
        })),
    };
    let message = match line.content {
        Some(ContentLine { damaged: true, .. }) => {
            Some(MessageRow { sequence, content: checksum::damaged_content(), chunks: line.chunks })
        }
        other => other.map(|line| content(sequence, line)).transpose()?,
    };
    let row = DeliveryRow {
        sequence,
        message: Sequence(line.message),
        queue: QueueNumber(line.queue),
        chunks: line.chunks,
        nonce: line.nonce,
        sent_at: Timestamp::from_millis(line.sent_at_ms),
        size_bytes: line.size_bytes,
        entered: Sequence(line.entered),
        state,
        priority: line.priority,
        retried: line.retried,
        order_at: Timestamp::from_millis(line.order_at_ms),
        due_at: Timestamp::from_millis(line.due_at_ms),
        leased_at: Timestamp::from_millis(line.leased_at_ms),
        expires_at: Timestamp::from_millis(line.expires_at_ms),
        lease_generation: LeaseGeneration(line.lease_generation),
        hold: hold_of(line.hold).ok_or("hold")?,
        delivery_count: line.delivery_count,
        failure_count: line.failure_count,
        lost_lease_count: line.lost_lease_count,
        dead_letter,
        job: None,
        listed: false,
        turn: None,
    };
    let row = match line.job {
        Some(job) => job.added_to(row).ok_or("job")?,
        None => row,
    };
    Ok((row, message))
}

fn content(sequence: Sequence, line: ContentLine) -> Result<MessageRow, &'static str> {
    let data = match line.data {
        Some(data) => Data::Whole(STANDARD.decode(data).map_err(|_| "data")?.into()),
        None => Data::Chunked { bytes: line.data_bytes },
    };
    let data_kind = data_kind_of(line.data_kind).ok_or("data_kind")?;
    let content = MessageContent { attributes: line.attributes, data_kind, data };
    Ok(MessageRow { sequence, content: content.into(), chunks: line.chunks })
}
