//! The columns that hold a job in its delivery, and the records in which export files of earlier versions hold it.

use std::sync::Arc;

use millpond_rules::id::Sequence;
use millpond_rules::job::{JobId, JobRef, JobRow};
use millpond_rules::queue::DeliveryRow;
use millpond_rules::time::Timestamp;
use serde::{Deserialize, Serialize};

/// The job columns of a delivery.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JobColumns {
    /// [`JobRow::id`].
    pub id: JobId,
    /// [`DeliveryRow::listed`].
    pub listed: bool,
    /// [`JobRow::start_at`].
    pub start_at_ms: i64,
    /// [`JobRow::keep_until`].
    pub keep_until_ms: i64,
    /// The other fields that differ from their defaults, as JSON, if there are any.
    pub details: Option<String>,
    /// [`DeliveryRow::turn`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub turn: Option<i64>,
}

impl JobColumns {
    /// Returns the columns of a delivery, or `None` if it is a plain message.
    #[must_use]
    pub fn of(row: &DeliveryRow) -> Option<Self> {
        let job = row.job.as_deref()?;
        let mut rest = job.clone();
        (rest.id, rest.delivery, rest.start_at, rest.keep_until) = Default::default();
        let details = || serde_json::to_string(&rest).expect("all keys are strings");
        Some(Self {
            id: job.id,
            listed: row.listed,
            start_at_ms: job.start_at.as_millis(),
            keep_until_ms: job.keep_until.as_millis(),
            details: (rest != JobRow::default()).then(details),
            turn: row.turn.map(|turn| turn.0.cast_signed()),
        })
    }

    /// Returns a delivery with this job, or `None` if the details are damaged.
    #[must_use]
    pub fn added_to(self, row: DeliveryRow) -> Option<DeliveryRow> {
        let mut job: JobRow =
            self.details.map_or(Ok(JobRow::default()), |text| serde_json::from_str(&text)).ok()?;
        job.id = self.id;
        job.delivery = row.sequence;
        job.start_at = Timestamp::from_millis(self.start_at_ms);
        job.keep_until = Timestamp::from_millis(self.keep_until_ms);
        let turn = self.turn.map(|turn| Sequence(turn.cast_unsigned()));
        Some(DeliveryRow { job: Some(Arc::new(job)), listed: self.listed, turn, ..row })
    }
}

/// A record of version 0.2 whose content is now part of a job's delivery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FormerRecord {
    /// An entry by ID or of a deferred job. Both follow from the job.
    Derived,
    /// A job.
    Job(Arc<JobRow>),
    /// The entry that puts the job of a delivery in the ready index.
    Ready(Sequence),
}

impl FormerRecord {
    /// Decodes a record. Returns `None` if it is damaged or of a kind that is still stored.
    #[must_use]
    pub fn from_text(text: &str) -> Option<Self> {
        #[derive(Deserialize)]
        #[serde(rename_all = "snake_case")]
        enum Value {
            Ref(JobRef),
            Row(Box<JobRow>),
        }
        #[derive(Deserialize)]
        struct Entry {
            job: (String, Value),
        }
        let Entry { job: (key, value) } = serde_json::from_str(text).ok()?;
        match (key.split('/').nth(1)?, value) {
            ("deferred" | "id", Value::Ref(_)) => Some(Self::Derived),
            ("job", Value::Row(job)) => Some(Self::Job(job.into())),
            ("ready", Value::Ref(job)) => Some(Self::Ready(job.delivery)),
            _ => None,
        }
    }
}
