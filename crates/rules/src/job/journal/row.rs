//! The stored parts of a journal. Their JSON is part of the storage format.

use serde::{Deserialize, Serialize};

use crate::job::JobRow;
use crate::job::limits::{JOURNAL_BYTES_MAX, JOURNAL_STEPS_MAX, OUTPUT_BYTES_MAX, STEP_OVERHEAD_BYTES};
use crate::job::model::row::is_default;
use crate::queue::{DeliveryRow, DeliveryState};
use crate::time::Timestamp;

/// What a job's row holds of its journal.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Journal {
    /// The number of steps, including signals.
    pub length: u32,
    /// How many of them are signals.
    #[serde(skip_serializing_if = "is_default")]
    pub signals: u32,
    /// Their size.
    pub bytes: u64,
    /// How many of the first steps are in the job's index.
    #[serde(skip_serializing_if = "is_default")]
    pub indexed: u32,
    /// How often the steps have been discarded.
    #[serde(skip_serializing_if = "is_default")]
    pub resets: u32,
    /// The last suspension since the job was leased. [`JobRow::suspension`] tells whether it still applies.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::job) suspension: Option<Suspension>,
}

impl Journal {
    /// Returns the limit that one more step would exceed.
    pub(super) fn limit_passed_by(&self, step: &StepRow) -> Option<String> {
        let (count, noun) = match step.kind {
            StepKind::Signal => (self.signals, "signals"),
            _ => (self.length - self.signals, "steps"),
        };
        let (own, total) = (step.result_bytes, self.bytes + step.size_bytes());
        if own as usize > OUTPUT_BYTES_MAX {
            Some(format!("its result has {own} bytes, limit {OUTPUT_BYTES_MAX}"))
        } else if count >= JOURNAL_STEPS_MAX {
            Some(format!("the job has {count} {noun}, which is the limit"))
        } else if total > JOURNAL_BYTES_MAX {
            Some(format!("the job's steps and signals would have {total} bytes, limit {JOURNAL_BYTES_MAX}"))
        } else {
            None
        }
    }
}

/// The sleep or wait of a suspended job that ends first.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Suspension {
    /// The step's kind.
    pub kind: StepKind,
    /// Its name.
    pub name: Box<str>,
    /// Its deadline.
    pub deadline: Option<Timestamp>,
    /// The start time that it gave the job. Whatever sets another ends the suspension.
    pub(super) until: Timestamp,
}

/// The kind of a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepKind {
    /// Code that has run.
    #[default]
    Run,
    /// A signal that was sent to the job.
    Signal,
    /// A wait for a time.
    Sleep,
    /// A wait for a signal.
    Wait,
}

/// The state of a step. Only a pending step changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepState {
    /// It has run, slept, received its signal or been received.
    Completed,
    /// It has not ended.
    #[default]
    Pending,
    /// No signal came before the deadline.
    TimedOut,
}

/// A step, without its result.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct StepRow {
    /// Its kind.
    pub kind: StepKind,
    /// Its name.
    pub name: Box<str>,
    /// Which use of that kind and name it is, from 1.
    pub occurrence: u32,
    /// Its state.
    pub state: StepState,
    /// When it started.
    pub started_at: Timestamp,
    /// When it ended.
    #[serde(skip_serializing_if = "is_default")]
    pub ended_at: Option<Timestamp>,
    /// When a sleep ends or a wait times out.
    #[serde(skip_serializing_if = "is_default")]
    pub deadline: Option<Timestamp>,
    /// The size of its result; 0 if it has none.
    #[serde(skip_serializing_if = "is_default")]
    pub result_bytes: u32,
    /// A signal's idempotency key.
    #[serde(skip_serializing_if = "is_default")]
    pub idempotency_key: Option<Box<str>>,
    /// Whether its outcome has failed the job, so that later runs do not get it.
    #[serde(skip_serializing_if = "is_default")]
    pub superseded: bool,
}

impl StepRow {
    /// Returns the size of its texts.
    pub(in crate::job) fn text_bytes(&self) -> usize {
        self.name.len() + self.idempotency_key.as_deref().map_or(0, str::len)
    }

    /// Returns the size with which it counts towards limits and quotas.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        STEP_OVERHEAD_BYTES + self.text_bytes() as u64 + u64::from(self.result_bytes)
    }

    pub(super) fn is(&self, kind: StepKind, name: &str) -> bool {
        self.kind == kind && *self.name == *name && !self.superseded
    }

    pub(super) fn is_pending(&self) -> bool {
        self.state == StepState::Pending
    }

    /// Returns whether it is a sleep or a wait that has not ended.
    pub(super) fn is_waiting(&self) -> bool {
        self.is_pending() && self.kind != StepKind::Signal
    }

    pub(super) fn complete(&mut self, at: Timestamp) {
        self.state = StepState::Completed;
        self.ended_at = Some(at);
    }

    /// Ends a sleep or a wait as its deadline does.
    pub(super) fn time_out(&mut self, at: Timestamp) {
        let state = if self.kind == StepKind::Sleep { StepState::Completed } else { StepState::TimedOut };
        self.state = state;
        self.ended_at = Some(at);
    }
}

impl JobRow {
    /// Returns the number of its steps, without signals.
    #[must_use]
    pub fn step_count(&self) -> u32 {
        self.journal.as_ref().map_or(0, |journal| journal.length - journal.signals)
    }

    /// Returns what the idempotency keys of its steps derive from, unless that is its ID.
    #[must_use]
    pub fn step_scope(&self) -> Option<String> {
        let first = self.root.filter(|_| self.source.is_none());
        match self.journal.as_ref().map_or(0, |journal| journal.resets) {
            0 => first.map(|id| id.to_string()),
            resets => Some(format!("{}.{resets}", first.unwrap_or(self.id))),
        }
    }

    /// Returns what the job waits for, if it is suspended.
    #[must_use]
    pub fn suspension(&self, delivery: &DeliveryRow) -> Option<&Suspension> {
        let last = self.journal.as_ref()?.suspension.as_ref();
        last.filter(|last| last.until == self.start_at && delivery.state == DeliveryState::Delayed)
    }

    pub(super) fn source_journal(&self) -> Option<&Journal> {
        self.source.as_ref()?.journal.as_deref()
    }

    /// Returns the size of its journal, and of the one that it keeps as a dead letter.
    #[must_use]
    pub fn journal_bytes(&self) -> u64 {
        self.journal.as_deref().into_iter().chain(self.source_journal()).map(|journal| journal.bytes).sum()
    }
}

impl DeliveryRow {
    /// Returns the size with which it counts towards quotas: its payload, and a job's journals.
    #[must_use]
    pub fn counted_bytes(&self) -> u64 {
        self.size_bytes.saturating_add(self.job.as_ref().map_or(0, |job| job.journal_bytes()))
    }
}
