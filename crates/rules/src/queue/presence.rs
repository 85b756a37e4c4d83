//! Tracks whether any consumer of a queue or group is expected to poll again.
//!
//! Polls are anonymous. Each long poll that ends starts an absence, and one that arrives just afterwards is taken to
//! be the same consumer's and ends it. A dropped poll therefore discounts its own consumer's earlier polls, but not
//! those of a consumer that pauses between polls or does not wait.
//!
//! Invariant: absences are in order of time, and an old one is removed when another starts.

use std::collections::VecDeque;
use std::time::Duration;

use crate::time::Timestamp;

/// How long after its last poll a consumer counts as absent.
pub(crate) const CONSUMER_ABSENT_AFTER: Duration = Duration::from_secs(60);
/// The time that a consumer has to reconnect after a dropped poll, and within which two polls count as one
/// consumer's.
const POLL_AGAIN_WITHIN: Duration = Duration::from_secs(5);

/// How a poll ended.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PollEnd {
    /// The server responded, with or without messages.
    Responded,
    /// The client disconnected first.
    Dropped,
}

/// The time after a consumer's long poll.
#[derive(Debug)]
struct Absence {
    since: Timestamp,
    after: PollEnd,
}

impl Absence {
    fn is_overdue(&self, now: Timestamp) -> bool {
        let allowed = match self.after {
            PollEnd::Responded => CONSUMER_ABSENT_AFTER,
            PollEnd::Dropped => POLL_AGAIN_WITHIN,
        };
        now.since(self.since) >= allowed
    }
}

/// The consumers of one queue or group that have no poll open.
#[derive(Debug)]
pub(crate) struct Presence {
    /// The time of the last request that was not a long poll.
    short_poll_at: Option<Timestamp>,
    absences: VecDeque<Absence>,
}

impl Presence {
    /// Creates the state of a queue whose last stored poll, of any kind, was at `polled_at`.
    pub(crate) fn new(polled_at: Option<Timestamp>) -> Self {
        Self { short_poll_at: polled_at, absences: VecDeque::new() }
    }

    pub(crate) fn note_short_poll(&mut self, now: Timestamp) {
        self.short_poll_at = Some(now);
    }

    pub(crate) fn begin_long_poll(&mut self, now: Timestamp) {
        if self.absences.back().is_some_and(|last| now.since(last.since) < POLL_AGAIN_WITHIN) {
            self.absences.pop_back();
        }
    }

    pub(crate) fn end_long_poll(&mut self, end: PollEnd, now: Timestamp) {
        while self.absences.front().is_some_and(|first| first.is_overdue(now)) {
            self.absences.pop_front();
        }
        self.absences.push_back(Absence { since: now, after: end });
    }

    /// Returns whether a consumer may be between two polls or reconnecting.
    pub(crate) fn expects_poll(&self, now: Timestamp) -> bool {
        self.short_poll_at.is_some_and(|at| now.since(at) < CONSUMER_ABSENT_AFTER)
            || self.absences.iter().rev().any(|absence| !absence.is_overdue(now))
    }
}
