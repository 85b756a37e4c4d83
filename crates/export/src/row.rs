//! The export encoding of rows. Codes and embedded JSON match `millpond_store::persisted`; binary data is
//! base64.

mod delivery;
mod queue;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millpond_rules::id::{LogNumber, QueueNumber, Sequence, Uid};
use millpond_rules::queue::{ChunkRow, UploadRow};
use millpond_rules::remembered::{Remembered, SentIds};
use millpond_rules::row::{DedupKey, DedupRow};
use millpond_rules::time::Timestamp;
use millpond_rules::topic::{RunRow, SecretRow, SegmentRow, TriggerRow};
use millpond_store::persisted::{
    LIVE_BYTES, answer_from_text, answer_to_text, live_from_bytes, live_to_bytes, record_from_text,
    record_to_text, trigger_spec_from_text, trigger_spec_to_text,
};
use millpond_store::{StoredRow, checksum};
use serde::{Deserialize, Serialize};

use self::delivery::{DeliveryLine, delivery, delivery_line};
use self::queue::{QueueLine, queue, queue_line};

/// A row.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RowLine {
    Queue(Box<QueueLine>),
    Segment(SegmentLine),
    Run(RunLine),
    Trigger(Box<TriggerLine>),
    Secret(SecretLine),
    Dedup(Box<DedupLine>),
    Chunk(ChunkLine),
    Upload(UploadLine),
    Delivery(Box<DeliveryLine>),
    Record(String),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SegmentLine {
    log: u32,
    index: u64,
    live: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RunLine {
    cursor: u32,
    first: u64,
    last: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TriggerLine {
    id: Box<str>,
    number: u64,
    uid: String,
    created_at_ms: i64,
    deployment: Option<Box<str>>,
    topic: Box<str>,
    group: Box<str>,
    target: Box<str>,
    spec: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SecretLine {
    current: Box<str>,
    previous: Option<(Box<str>, i64)>,
    since_ms: i64,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DedupLine {
    queue: Option<u32>,
    key: Box<str>,
    digest: String,
    sent: Option<SentLine>,
    answer: Option<String>,
    expires_at_ms: i64,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SentLine {
    sent_at_ms: i64,
    first_sequence: u64,
    count: u32,
    nonce_seed: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ChunkLine {
    sequence: u64,
    number: u32,
    data: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    damaged: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct UploadLine {
    sequence: u64,
    chunks: u32,
}

impl From<StoredRow> for RowLine {
    fn from(row: StoredRow) -> Self {
        match row {
            StoredRow::Queue(row, counters) => Self::Queue(Box::new(queue_line(*row, counters.as_deref()))),
            StoredRow::Segment(row) => Self::Segment(SegmentLine {
                log: row.log.0,
                index: row.index,
                live: STANDARD.encode(live_to_bytes(&row.live)),
            }),
            StoredRow::Run(row) => {
                Self::Run(RunLine { cursor: row.cursor.0, first: row.first.0, last: row.last.0 })
            }
            StoredRow::Trigger(row) => Self::Trigger(Box::new(trigger_line(*row))),
            StoredRow::Secret(row) => Self::Secret(SecretLine {
                current: row.current,
                previous: row.previous.map(|(secret, until)| (secret, until.as_millis())),
                since_ms: row.since.as_millis(),
            }),
            StoredRow::Dedup(row) => Self::Dedup(Box::new(dedup_line(*row))),
            StoredRow::Record(record) => Self::Record(record_to_text(&record)),
            StoredRow::Chunk(row) => Self::Chunk(ChunkLine {
                damaged: checksum::is_damaged_chunk(&row),
                sequence: row.sequence.0,
                number: row.number,
                data: STANDARD.encode(&row.data),
            }),
            StoredRow::Upload(row) => {
                Self::Upload(UploadLine { sequence: row.sequence.0, chunks: row.chunks })
            }
            StoredRow::Delivery(row, message) => {
                Self::Delivery(Box::new(delivery_line(*row, message.as_ref())))
            }
        }
    }
}

impl RowLine {
    /// Converts the line to a row. The error names a field whose value no version of Millpond writes.
    pub(crate) fn row(self) -> Result<StoredRow, &'static str> {
        Ok(match self {
            Self::Queue(line) => {
                let (row, counters) = queue(*line)?;
                StoredRow::Queue(Box::new(row), counters.map(Box::new))
            }
            Self::Segment(line) => StoredRow::Segment(Box::new(SegmentRow {
                log: QueueNumber(line.log),
                index: line.index,
                live: live(&line.live).ok_or("live")?,
            })),
            Self::Run(line) => StoredRow::Run(RunRow {
                cursor: QueueNumber(line.cursor),
                first: LogNumber(line.first),
                last: LogNumber(line.last),
            }),
            Self::Trigger(line) => StoredRow::Trigger(Box::new(trigger(*line)?)),
            Self::Secret(line) => StoredRow::Secret(SecretRow {
                current: line.current,
                previous: line.previous.map(|(secret, until)| (secret, Timestamp::from_millis(until))),
                since: Timestamp::from_millis(line.since_ms),
            }),
            Self::Dedup(line) => StoredRow::Dedup(Box::new(dedup(*line)?)),
            Self::Record(text) => StoredRow::Record(record_from_text(&text).ok_or("record")?),
            Self::Chunk(ChunkLine { sequence, number, damaged: true, .. }) => {
                StoredRow::Chunk(checksum::chunk_or_damaged(Sequence(sequence), number, None))
            }
            Self::Chunk(line) => StoredRow::Chunk(ChunkRow {
                sequence: Sequence(line.sequence),
                number: line.number,
                data: STANDARD.decode(&line.data).map_err(|_| "data")?.into(),
            }),
            Self::Upload(line) => {
                StoredRow::Upload(UploadRow { sequence: Sequence(line.sequence), chunks: line.chunks })
            }
            Self::Delivery(line) => {
                let (row, message) = delivery(*line)?;
                StoredRow::Delivery(Box::new(row), message)
            }
        })
    }
}

fn trigger_line(row: TriggerRow) -> TriggerLine {
    TriggerLine {
        id: row.id,
        number: row.number,
        uid: hex(row.uid.0),
        created_at_ms: row.created_at.as_millis(),
        deployment: row.deployment,
        topic: row.topic,
        group: row.group,
        target: row.target,
        spec: trigger_spec_to_text(&row.spec),
    }
}

fn trigger(line: TriggerLine) -> Result<TriggerRow, &'static str> {
    Ok(TriggerRow {
        id: line.id,
        number: line.number,
        uid: Uid(unhex(&line.uid).ok_or("uid")?),
        created_at: Timestamp::from_millis(line.created_at_ms),
        deployment: line.deployment,
        topic: line.topic,
        group: line.group,
        target: line.target,
        spec: trigger_spec_from_text(&line.spec).ok_or("spec")?,
    })
}

fn dedup_line(row: DedupRow) -> DedupLine {
    let sent = match &row.answer {
        Remembered::Sent(sent) => Some(SentLine {
            sent_at_ms: sent.sent_at.as_millis(),
            first_sequence: sent.first_sequence.0,
            count: sent.count,
            nonce_seed: sent.nonce_seed,
        }),
        _ => None,
    };
    DedupLine {
        queue: row.key.queue.map(|queue| queue.0),
        digest: hex(row.digest),
        sent,
        answer: answer_to_text(&row.answer),
        expires_at_ms: row.expires_at.as_millis(),
        key: row.key.key,
    }
}

fn dedup(line: DedupLine) -> Result<DedupRow, &'static str> {
    let answer = match (line.sent, line.answer) {
        (Some(sent), None) => Remembered::Sent(SentIds {
            sent_at: Timestamp::from_millis(sent.sent_at_ms),
            first_sequence: Sequence(sent.first_sequence),
            count: sent.count,
            nonce_seed: sent.nonce_seed,
        }),
        (None, Some(text)) => answer_from_text(&text).ok_or("answer")?,
        _ => return Err("answer"),
    };
    Ok(DedupRow {
        key: DedupKey { queue: line.queue.map(QueueNumber), key: line.key },
        digest: unhex(&line.digest).ok_or("digest")?,
        answer,
        expires_at: Timestamp::from_millis(line.expires_at_ms),
    })
}

fn live(text: &str) -> Option<[u64; SegmentRow::WORDS]> {
    let bytes: [u8; LIVE_BYTES] = STANDARD.decode(text).ok()?.try_into().ok()?;
    Some(live_from_bytes(&bytes))
}

fn hex(number: u128) -> String {
    format!("{number:032x}")
}

fn unhex(text: &str) -> Option<u128> {
    (text.len() == 32).then(|| u128::from_str_radix(text, 16).ok())?
}
