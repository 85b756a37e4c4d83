//! Apps: Workers-style projects whose consumers receive batches.

use std::sync::Arc;
use std::time::Duration;

use millpond_rules::app as inner;

use crate::command::LeaseRef;
use crate::row::{DeliveryRow, MessageContent};
use crate::{boxed, each};

pub use millpond_rules::app::limits;
pub use millpond_rules::app::{
    AppCommand, AppQueueView, AppView, AppWhy, BatchOutcome, BatchRow, BatchView, Consumer, Declaration,
    Deploy, LeaseBatch, Producer, SettleBatch, VersionRow, VersionView,
};

/// The result of an `AppCommand`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum AppOutcome {
    /// The app.
    App(Box<AppView>),
    /// Batches.
    Batches(Vec<BatchView>),
    /// The current version's number, and a batch if one was due.
    Leased(u64, Option<Box<LeasedBatch>>),
    /// Versions.
    Versions(Vec<VersionView>),
}

/// A batch for the handler.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LeasedBatch {
    /// Its record.
    pub view: BatchView,
    /// How long the handler may run.
    pub timeout: Duration,
    /// Its messages, oldest visible first.
    pub messages: Vec<BatchMessage>,
}

/// A leased message.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct BatchMessage {
    /// Its delivery.
    pub delivery: DeliveryRow,
    /// Its content, which the engine adds.
    pub content: Option<Arc<MessageContent>>,
}

impl BatchMessage {
    /// Returns the attempt's number. Deliveries that a crash interrupted do not count.
    #[must_use]
    pub fn attempts(&self) -> u32 {
        self.delivery.failure_count + 1
    }

    /// Returns its lease.
    #[must_use]
    pub fn lease(&self) -> LeaseRef {
        self.delivery.lease()
    }
}

impl From<inner::AppOutcome> for AppOutcome {
    fn from(own: inner::AppOutcome) -> Self {
        match own {
            inner::AppOutcome::App(own) => Self::App(own),
            inner::AppOutcome::Batches(own) => Self::Batches(own),
            inner::AppOutcome::Leased(version, batch) => Self::Leased(version, batch.map(|own| boxed(*own))),
            inner::AppOutcome::Versions(own) => Self::Versions(own),
        }
    }
}

impl From<inner::LeasedBatch> for LeasedBatch {
    fn from(own: inner::LeasedBatch) -> Self {
        Self { view: own.view, timeout: own.timeout, messages: each(own.messages) }
    }
}

impl From<inner::BatchMessage> for BatchMessage {
    fn from(own: inner::BatchMessage) -> Self {
        Self { delivery: own.delivery.into(), content: own.content }
    }
}
