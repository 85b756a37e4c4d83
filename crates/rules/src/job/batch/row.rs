//! A stored batch, and a job's place in one. Their JSON is part of the storage format.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::id::{QueueNumber, Sequence};
use crate::job::model::row::is_default;
use crate::job::{JobId, JobRow, JobState, OnParentFailure};
use crate::planted;
use crate::time::Timestamp;

/// The most ranges of creation order that a batch keeps.
const SPANS_MAX: usize = 16;
/// The gap between two members from which the later one begins a new range.
const GAP_MIN: u64 = 1_000;

/// A job's role, with the ID of its batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BatchPlace {
    /// It runs after the members.
    Final(JobId),
    /// The final job waits for it.
    Member(JobId),
}

impl BatchPlace {
    /// Returns the ID of the batch.
    #[must_use]
    pub fn batch(self) -> JobId {
        let (Self::Final(id) | Self::Member(id)) = self;
        id
    }
}

/// What a batch means for its final job.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Members are pending, or the final job was cancelled or failed before its release.
    #[default]
    Waiting,
    /// No member is pending, but the batch is not sealed.
    Idle,
    /// A member did not complete, and the final job does not run regardless.
    Failing,
    /// The final job has been released. This never changes.
    Released,
}

impl Verdict {
    /// Makes the batch count as the final job's only parent.
    pub(super) fn apply_to(self, job: &mut JobRow) {
        job.pending_parents = (self != Self::Released).into();
        job.failed_parents = matches!(self, Self::Idle | Self::Failing).into();
    }
}

/// The state of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum JobBatchState {
    /// It is not sealed.
    Open,
    /// It is sealed, and members are pending.
    Running,
    /// It is sealed, and no member is pending.
    Finished,
    /// It was cancelled.
    Cancelled,
}

/// The members of a batch, by outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MemberCounts {
    /// The queued and active members.
    pub pending: u64,
    /// The members that completed.
    pub completed: u64,
    /// The members that failed for good.
    pub failed: u64,
    /// The members that were cancelled.
    pub cancelled: u64,
    /// The members that were deleted while they were pending.
    pub deleted: u64,
    /// The offered jobs that did not become members.
    pub skipped: u64,
}

impl MemberCounts {
    /// Returns the number of members that ended without completing.
    #[must_use]
    pub fn unsuccessful(self) -> u64 {
        self.failed + self.cancelled + self.deleted
    }

    /// Returns the number of members.
    #[must_use]
    pub fn total(self) -> u64 {
        self.pending + self.completed + self.unsuccessful()
    }
}

/// A batch.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct JobBatchRow {
    /// Its ID, which begins with its creation time and is never reused.
    pub id: JobId,
    /// Its name.
    pub name: Option<Box<str>>,
    /// The queue and ID of its final job.
    pub final_job: (QueueNumber, JobId),
    /// The effect of a member that does not complete.
    pub on_parent_failure: OnParentFailure,
    /// Whether only its members can add to it.
    pub sealed: bool,
    /// Whether it was cancelled as a whole.
    pub cancelled: bool,
    /// The verdict that its final job has followed.
    pub verdict: Verdict,
    /// When it last changed.
    pub changed_at: Timestamp,
    /// The number of pending members in each queue that has had one of its jobs.
    pub pending: BTreeMap<QueueNumber, u64>,
    /// The number of members in each final state, including those that have since been deleted.
    pub finished: BTreeMap<JobState, u64>,
    /// The number of members that were deleted while they were pending.
    pub deleted: u64,
    /// The number of offered jobs that did not become members.
    #[serde(default, skip_serializing_if = "is_default")]
    pub skipped: u64,
    /// Ascending ranges of creation order that contain every member, and possibly other jobs.
    pub spans: Vec<Range<Sequence>>,
}

impl JobBatchRow {
    /// Returns its counts.
    #[must_use]
    pub fn counts(&self) -> MemberCounts {
        let [completed, failed, cancelled] = [JobState::Completed, JobState::Failed, JobState::Cancelled]
            .map(|state| self.finished.get(&state).copied().unwrap_or_default());
        MemberCounts {
            pending: self.pending.values().sum(),
            completed,
            failed,
            cancelled,
            deleted: self.deleted,
            skipped: self.skipped,
        }
    }

    /// Returns its state.
    #[must_use]
    pub fn state(&self) -> JobBatchState {
        match self.counts().pending {
            _ if self.cancelled => JobBatchState::Cancelled,
            _ if !self.sealed => JobBatchState::Open,
            0 => JobBatchState::Finished,
            _ => JobBatchState::Running,
        }
    }

    pub(super) fn next_verdict(&self) -> Verdict {
        let counts = self.counts();
        match counts.pending {
            _ if self.verdict == Verdict::Released && !planted!(FinalJobReleasedAgain) => Verdict::Released,
            _ if counts.unsuccessful() > 0 && self.on_parent_failure != OnParentFailure::Run => {
                Verdict::Failing
            }
            0 if self.sealed || planted!(FinalJobReleasedEarly) => Verdict::Released,
            0 => Verdict::Idle,
            _ => Verdict::Waiting,
        }
    }

    /// Moves a member from the count of one state to that of another.
    pub(super) fn move_member(&mut self, queue: QueueNumber, from: Option<JobState>, to: Option<JobState>) {
        for (state, change) in [(from, -1), (to, 1)] {
            let count = match state {
                Some(state) if state > JobState::Active => self.finished.entry(state).or_default(),
                Some(_) => self.pending.entry(queue).or_default(),
                None => continue,
            };
            *count = count.saturating_add_signed(change);
        }
    }

    /// Extends the spans to a new member. If there are then too many, it joins the two that are closest.
    pub(super) fn cover(&mut self, order: Sequence) {
        match self.spans.last_mut().filter(|last| order.0 < last.end.0 + GAP_MIN) {
            Some(last) => last.end = order.next(),
            None => self.spans.push(order..order.next()),
        }
        if self.spans.len() <= SPANS_MAX {
            return;
        }
        let pairs = self.spans.iter().zip(self.spans.iter().skip(1)).enumerate();
        if let Some((index, (one, next))) = pairs.min_by_key(|(_, (one, next))| next.start.0 - one.end.0) {
            let joined = one.start..next.end;
            self.spans.splice(index..=index + 1, [joined]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spans_cover_every_member_and_skip_the_widest_gaps() {
        let mut row = JobBatchRow::default();
        let orders: Vec<_> = (1..100).map(|number| Sequence(number * number * 100)).collect();
        orders.iter().for_each(|order| row.cover(*order));
        assert_eq!(row.spans.len(), SPANS_MAX);
        assert!(orders.iter().all(|order| row.spans.iter().any(|span| span.contains(order))));
        assert!(row.spans.iter().skip(1).all(|span| span.end == span.start.next()));
    }
}
