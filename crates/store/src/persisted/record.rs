//! Stored keys and JSON of records. Backups and exports hold them, so the format is permanent.

use std::sync::Arc;

use millpond_core::event::{SubscriptionSpec, SubscriptionView};
use millpond_core::id::{QueueNumber, Sequence, Uid};
use millpond_core::record::{FanOutRow, Record, RecordKey, SubscriptionRow};
use millpond_core::time::Timestamp;
use serde::{Deserialize, Serialize};
use serde_with::{As, serde_conv};

use super::adapters::{Always, Hex, Millis, StoredQueueNumber, StoredSequence};

/// Encodes a key. The texts sort in the same order as the keys.
#[must_use]
pub fn record_key_to_text(key: &RecordKey) -> String {
    match key {
        RecordKey::FanOut(entered) => format!("fan_out/{:020}", entered.0),
        RecordKey::Subscription(id) => format!("subscription/{id}"),
    }
}

/// Encodes a record.
#[must_use]
pub fn record_to_text(record: &Record) -> String {
    let json = StoredRecord::serialize(record, serde_json::value::Serializer);
    json.expect("all keys are strings").to_string()
}

/// Decodes a record. Returns `None` if the text is damaged or of an unknown kind.
#[must_use]
pub fn record_from_text(text: &str) -> Option<Record> {
    StoredRecord::deserialize(text.parse::<serde_json::Value>().ok()?).ok()
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Record", rename_all = "snake_case")]
enum StoredRecord {
    FanOut(#[serde(with = "StoredFanOut")] FanOutRow),
    Subscription(#[serde(with = "StoredSubscription")] Arc<SubscriptionRow>),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "FanOutRow", deny_unknown_fields)]
struct StoredFanOut {
    #[serde(with = "StoredSequence")]
    entered: Sequence,
    #[serde(with = "StoredSequence")]
    message: Sequence,
    chunks: u32,
    size_bytes: u64,
    #[serde(with = "Millis", rename = "visible_at_ms")]
    visible_at: Timestamp,
    nonce_seed: u64,
    #[serde(with = "As::<Vec<StoredQueueNumber>>")]
    queues: Vec<QueueNumber>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SubscriptionFields {
    id: Box<str>,
    #[serde(with = "Hex")]
    uid: Uid,
    generation: u64,
    revision: u64,
    created_at_ms: i64,
    updated_at_ms: i64,
    annotations: Box<str>,
    topic: Box<str>,
    queue: Box<str>,
    types: Vec<Box<str>>,
    sources: Vec<Box<str>>,
    paused: bool,
}

impl SubscriptionFields {
    fn of(row: &Arc<SubscriptionRow>) -> Self {
        let SubscriptionSpec { topic, queue, types, sources, paused, .. } = row.spec.clone();
        Self {
            id: row.id.clone(),
            uid: row.uid,
            generation: row.generation,
            revision: row.revision,
            created_at_ms: row.created_at.as_millis(),
            updated_at_ms: row.updated_at.as_millis(),
            annotations: row.annotations.clone(),
            topic,
            queue,
            types,
            sources,
            paused,
        }
    }

    fn row(self) -> Arc<SubscriptionRow> {
        let mut spec = SubscriptionSpec::new(self.topic, self.queue);
        (spec.types, spec.sources, spec.paused) = (self.types, self.sources, self.paused);
        let mut row =
            SubscriptionRow::new(self.id, self.uid, Timestamp::from_millis(self.created_at_ms), spec);
        (row.generation, row.revision) = (self.generation, self.revision);
        row.updated_at = Timestamp::from_millis(self.updated_at_ms);
        row.annotations = self.annotations;
        Arc::new(row)
    }
}

serde_conv!(
    StoredSubscription,
    Arc<SubscriptionRow>,
    SubscriptionFields::of,
    |fields: SubscriptionFields| { Always::Ok(fields.row()) }
);

serde_conv!(
    pub(super) StoredSubscriptionView,
    SubscriptionView,
    |view: &SubscriptionView| (SubscriptionFields::of(&view.row), view.queue_missing, view.pending),
    |(fields, queue_missing, pending): (SubscriptionFields, bool, u64)| {
        let mut view = SubscriptionView::new(fields.row());
        (view.queue_missing, view.pending) = (queue_missing, pending);
        Always::Ok(view)
    }
);
