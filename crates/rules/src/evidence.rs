//! Evidence of work that was not done: each message's failed attempts, and each queue's recent losses.
//!
//! It is recorded by an environment that keeps statistics. These types are non-exhaustive and stored as JSON.

mod command;
pub(crate) mod dispatch;
mod features;
mod grouping;
pub(crate) mod health;
pub(crate) mod histories;
pub(crate) mod job_history;
pub(crate) mod losses;
mod summary;
mod throughput;
mod traceback;
mod urgency;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::id::{MessageId, QueueNumber, Sequence};
use crate::time::Timestamp;

pub use command::{
    Attention, Blocker, EvidenceCommand, EvidenceOutcome, Health, Overview, OverviewKind, OverviewQuery,
    OverviewTotals, Rates, Resolution, Trail, Whereabouts,
};
pub use grouping::error_group;
pub(crate) use grouping::outage_group;
pub use summary::with_summary;
pub use traceback::python_exception;

/// The most attempts in a history.
pub const ATTEMPTS_KEPT: usize = 10;
/// The longest error. A longer one is truncated.
pub const ERROR_BYTES_MAX: usize = 2_048;
/// The size of a history's errors beyond which the oldest are cut to their summaries.
pub const HISTORY_ERROR_BYTES_MAX: usize = 6_144;
/// The longest summary of an error.
pub const SUMMARY_BYTES_MAX: usize = 200;
/// How long a loss is reported.
pub const LOSS_REPORTED_FOR: Duration = Duration::from_hours(7 * 24);
/// How long a failure is reported, and how long a loss flags its queue for attention.
pub const RECENT: Duration = Duration::from_hours(24);
/// The most lost messages that a queue remembers by ID.
pub const LOST_MESSAGES_KEPT: usize = 10;
/// The most kinds of loss that a queue remembers. Each destination of moves is a kind of its own.
const LOSSES_KEPT: usize = 8;

const _: () = assert!(ERROR_BYTES_MAX + ATTEMPTS_KEPT * SUMMARY_BYTES_MAX <= HISTORY_ERROR_BYTES_MAX);

/// How an attempt ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum AttemptOutcome {
    /// The stored payload is damaged, so it was not delivered.
    Damaged,
    /// The worker reported a failure.
    Failed,
    /// The worker did not settle it in time.
    LeaseExpired,
}

/// An unsuccessful attempt.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Attempt {
    /// The delivery count, which starts again after a move or replay.
    pub number: u32,
    /// The name of the queue or group.
    pub queue: Box<str>,
    /// How it ended.
    pub outcome: AttemptOutcome,
    /// When it was leased.
    pub started_at: Timestamp,
    /// When it ended.
    pub ended_at: Timestamp,
    /// The reported error. The first line is its summary.
    pub error: Option<Box<str>>,
    /// The name of the worker, if it identified itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<Box<str>>,
    /// The name of the step that failed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<Box<str>>,
}

impl Attempt {
    /// Returns the first line of its error or, if nothing could report one, a description of its outcome.
    #[must_use]
    pub fn summary(&self) -> Option<&str> {
        match (&self.error, self.outcome) {
            (Some(error), _) => Some(first_line(error)),
            (None, AttemptOutcome::Damaged) => Some("the stored payload is damaged"),
            (None, AttemptOutcome::LeaseExpired) => Some("the lease expired before the worker responded"),
            (None, AttemptOutcome::Failed) => None,
        }
    }
}

/// Returns at most the first `bytes` of a text, ending at a character boundary.
pub(crate) fn truncated(text: &str, bytes: usize) -> &str {
    (0..=bytes.min(text.len())).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}

/// Returns the summary of the error that a job's output describes.
#[must_use]
pub fn error_summary(output: &str) -> String {
    first_line(&job_history::error_in(output)).to_owned()
}

pub(crate) fn first_line(error: &str) -> &str {
    truncated(error.trim_start().lines().next().unwrap_or_default(), SUMMARY_BYTES_MAX).trim_end()
}

/// Returns a history with `later` appended, within its limits.
pub(crate) fn extended(history: &[Attempt], later: &[Attempt]) -> Vec<Attempt> {
    let excess = (history.len() + later.len()).saturating_sub(ATTEMPTS_KEPT);
    let mut attempts: Vec<_> = history.iter().chain(later).skip(excess).cloned().collect();
    let mut bytes: usize = attempts.iter().filter_map(|attempt| attempt.error.as_deref()).map(str::len).sum();
    for error in attempts.iter_mut().filter_map(|attempt| attempt.error.as_mut()) {
        if bytes <= HISTORY_ERROR_BYTES_MAX {
            break;
        }
        bytes -= error.len() - first_line(error).len();
        *error = first_line(error).into();
    }
    attempts
}

/// The way in which unfinished messages left a queue or group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LossKind {
    /// They were deleted when they ran out of attempts.
    Dropped,
    /// Their retention or TTL ended.
    Expired,
    /// They ran out of attempts and went to this dead-letter queue.
    Moved(Box<str>),
    /// They were purged.
    Purged,
}

/// Losses of one kind, with less than [`LOSS_REPORTED_FOR`] between one and the next.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Loss {
    /// How the messages left.
    pub kind: LossKind,
    /// The number of messages.
    pub count: u64,
    /// When the first one left.
    pub first_at: Timestamp,
    /// When the last one left.
    pub last_at: Timestamp,
}

/// One of the last messages that a queue or group lost.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LostMessage {
    /// The message.
    pub message: MessageId,
    /// How it left.
    pub kind: LossKind,
    /// When it left.
    pub at: Timestamp,
    /// The summary of its last error.
    pub error: Option<Box<str>>,
}

/// The latest unsuccessful attempt in a queue or group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LastFailure {
    /// The message.
    pub message: MessageId,
    /// When the attempt ended.
    pub at: Timestamp,
    /// The summary of its error.
    pub error: Option<Box<str>>,
    /// The number of unsuccessful attempts since the last ack.
    pub in_a_row: u64,
    /// The queue's total of acks at that time. A later ack ends the streak without rewriting this row.
    pub(crate) acked: u64,
}

/// The evidence of one queue, group or cursor.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EvidenceRow {
    /// The queue.
    pub queue: QueueNumber,
    /// Its losses, the latest last.
    pub losses: Vec<Loss>,
    /// Its last lost messages, the latest last.
    pub lost: Vec<LostMessage>,
    /// Its latest failure.
    pub last_failure: Option<LastFailure>,
    /// Whether dead letters have been moved or copied to it.
    pub receives_dead_letters: bool,
    /// Deliveries whose `entered` is at most this may have a history even though their counts were reset.
    pub restarted_through: Sequence,
    /// A UTC day, and the number of jobs that failed for good on it while an alert rule counted them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) failed_jobs: Option<(i64, u64)>,
}

impl EvidenceRow {
    pub(crate) fn count_loss(&mut self, kind: LossKind, count: u64, now: Timestamp) {
        self.losses.retain(|loss| now.since(loss.last_at) < LOSS_REPORTED_FOR);
        let earlier = self.losses.extract_if(.., |loss| loss.kind == kind).next();
        let (before, first_at) = earlier.map_or((0, now), |loss| (loss.count, loss.first_at));
        self.losses.push(Loss { kind, count: before + count, first_at, last_at: now });
        self.losses.drain(..self.losses.len().saturating_sub(LOSSES_KEPT));
    }

    pub(crate) fn remember(&mut self, lost: LostMessage) {
        self.lost.push(lost);
        self.lost.drain(..self.lost.len().saturating_sub(LOST_MESSAGES_KEPT));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(number: u32, error: &str) -> Attempt {
        let queue = "q".into();
        let outcome = AttemptOutcome::Failed;
        let at = Timestamp::ZERO;
        Attempt {
            number,
            queue,
            outcome,
            started_at: at,
            ended_at: at,
            error: Some(error.into()),
            worker: None,
            step: None,
        }
    }

    #[test]
    fn a_history_keeps_the_last_attempts_and_cuts_the_oldest_errors_first() {
        let error = format!("boom\n{}", "x".repeat(ERROR_BYTES_MAX - 5));
        let history =
            (1..=12).fold(Vec::new(), |history, number| extended(&history, &[attempt(number, &error)]));
        assert_eq!(history.iter().map(|own| own.number).collect::<Vec<_>>(), (3..=12).collect::<Vec<_>>());
        let lengths: Vec<_> = history.iter().filter_map(|own| own.error.as_deref()).map(str::len).collect();
        assert_eq!(lengths, [4, 4, 4, 4, 4, 4, 4, 4, ERROR_BYTES_MAX, ERROR_BYTES_MAX]);
    }

    #[test]
    fn a_summary_is_the_first_line_cut_at_a_character_boundary() {
        assert_eq!(attempt(1, "\n  timeout \r\nat f()").summary(), Some("timeout"));
        assert_eq!(attempt(1, &"€".repeat(100)).summary(), Some(&*"€".repeat(66)));
    }

    #[test]
    fn a_loss_starts_a_new_count_once_the_last_is_no_longer_reported() {
        let mut row = EvidenceRow::default();
        let start = Timestamp::from_millis(1);
        row.count_loss(LossKind::Expired, 2, start);
        row.count_loss(LossKind::Expired, 3, start.plus(RECENT));
        assert_eq!((row.losses[0].count, row.losses[0].first_at), (5, start));
        row.count_loss(LossKind::Expired, 1, start.plus(RECENT + LOSS_REPORTED_FOR));
        assert_eq!(row.losses.iter().map(|loss| loss.count).collect::<Vec<_>>(), [1]);
    }
}
