//! The stored parts of a call. Their JSON is part of the storage format.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::id::{QueueNumber, Sequence};
use crate::job::limits::{CALL_OUTPUT_BYTES_MAX, STEP_OVERHEAD_BYTES};
use crate::job::model::row::is_default;
use crate::job::{JobId, JobRow, SentAs};
use crate::time::Timestamp;

/// The most blocks into which a call's positions are divided, and the fewest positions in one.
const BLOCKS: u32 = 100;

/// The state of a call's child.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChildState {
    /// It has not ended.
    #[default]
    Pending,
    /// It completed.
    Completed,
    /// It failed for good.
    Failed,
    /// It was cancelled.
    Cancelled,
    /// Its retention ended while it was queued.
    Expired,
    /// It or its queue was deleted before it finished.
    Deleted,
}

impl ChildState {
    /// The endings other than completion.
    pub const UNSUCCESSFUL: [Self; 4] = [Self::Failed, Self::Cancelled, Self::Expired, Self::Deleted];
}

/// The outcome at one position of a call.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ChildRow {
    /// The child's queue.
    pub queue: Box<str>,
    /// Its ID.
    pub id: JobId,
    /// Its first queue and ID if it was redriven, by which its later heirs are found.
    #[serde(skip_serializing_if = "is_default")]
    pub sent_as: Option<Box<SentAs>>,
    /// Its state.
    #[serde(skip_serializing_if = "is_default")]
    pub state: ChildState,
    /// Whether the call did not create it.
    #[serde(skip_serializing_if = "is_default")]
    pub existing: bool,
    /// The wait list that has this position, while an existing job is pending.
    #[serde(skip_serializing_if = "is_default")]
    pub wait_list: Option<Sequence>,
    /// When it was created.
    pub started_at: Timestamp,
    /// When it ended.
    #[serde(skip_serializing_if = "is_default")]
    pub ended_at: Option<Timestamp>,
    /// Its result or error, as JSON.
    #[serde(skip_serializing_if = "is_default")]
    pub output: Option<Box<str>>,
    /// Why its output was not kept.
    #[serde(skip_serializing_if = "is_default")]
    pub output_error: Option<Box<str>>,
    /// Whether its result is an explicit null.
    #[serde(skip_serializing_if = "is_default")]
    pub null_output: bool,
}

impl ChildRow {
    pub(super) fn output_bytes(&self) -> u64 {
        self.output.as_deref().map_or(0, str::len) as u64
    }

    pub(in crate::job) fn held_bytes(&self) -> usize {
        let texts = [&self.output, &self.output_error].into_iter().flatten().map(|text| text.len());
        size_of::<Self>() + self.queue.len() + texts.sum::<usize>()
    }
}

/// What a step holds of its call.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CallProgress {
    /// The call.
    pub id: Sequence,
    /// The number of its children.
    pub total: u32,
    /// The positions that a worker has sent since it last opened the call.
    pub started: u32,
    /// The positions that have an outcome, pending or not.
    pub stored: u32,
    /// The children that completed.
    #[serde(skip_serializing_if = "is_default")]
    pub completed: u32,
    /// The children that ended otherwise.
    #[serde(skip_serializing_if = "is_default")]
    pub failed: u32,
    /// The size of their outputs.
    #[serde(skip_serializing_if = "is_default")]
    pub output_bytes: u64,
    /// Whether its children are never cancelled.
    #[serde(skip_serializing_if = "is_default")]
    pub detached: bool,
    /// The outcome at position 0, without its output.
    #[serde(skip_serializing_if = "is_default")]
    pub first: Option<ChildRow>,
    /// Why an output is missing.
    #[serde(skip_serializing_if = "is_default")]
    pub error: Option<Box<str>>,
}

impl CallProgress {
    /// Returns the size with which its outcomes count towards quotas.
    #[must_use]
    pub fn counted_bytes(&self) -> u64 {
        u64::from(self.stored) * STEP_OVERHEAD_BYTES + self.output_bytes
    }

    pub(in crate::job) fn held_bytes(&self) -> usize {
        size_of::<Self>()
            + self.first.as_ref().map_or(0, ChildRow::held_bytes)
            + self.error.as_deref().map_or(0, str::len)
    }
}

/// What a call wants of its pending children.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallPhase {
    /// Its parent waits for them.
    #[default]
    Open,
    /// Those that it created are to be cancelled.
    Cancelled,
    /// They run on, if there are any.
    Closed,
}

/// A call.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CallRow {
    /// Its counts.
    pub progress: CallProgress,
    /// The job that made it, or that job's latest heir.
    pub parent: (QueueNumber, JobId),
    /// The number of its step.
    pub number: u32,
    /// The number of journals that have its step. Without any, it is deleted.
    pub holders: u32,
    /// Its phase.
    pub phase: CallPhase,
    /// When it times out.
    #[serde(skip_serializing_if = "is_default")]
    pub deadline: Option<Timestamp>,
    /// The next position of a pass that cancels children or withdraws from them, and finds those whose queue was deleted.
    #[serde(skip_serializing_if = "is_default")]
    pub pass_from: Option<u32>,
    /// Whether an earlier pass has cancelled the children, so that this one is part of the deletion and needs no space.
    #[serde(skip_serializing_if = "is_default")]
    pub only_withdraws: bool,
    /// The time in the key of its chore.
    #[serde(skip_serializing_if = "is_default")]
    pub chore_at: Option<Timestamp>,
    /// The queues in which it has created children.
    pub queues: BTreeSet<QueueNumber>,
    /// The number of pending children in each block that has any, so that a search can skip the others.
    #[serde(skip_serializing_if = "is_default")]
    pub pending: BTreeMap<u32, u32>,
    /// The same for the children that ended without completing.
    #[serde(skip_serializing_if = "is_default")]
    pub unsuccessful: BTreeMap<u32, u32>,
    /// The number of outputs that were not kept.
    #[serde(skip_serializing_if = "is_default")]
    pub lost_outputs: u32,
}

impl CallRow {
    pub(in crate::job) fn held_bytes(&self) -> usize {
        let items = self.queues.len() + self.pending.len() + self.unsuccessful.len();
        size_of::<Self>() + self.progress.held_bytes() + 16 * items
    }

    pub(super) fn release(&mut self) {
        self.holders = self.holders.saturating_sub(1);
        if self.is_withdrawn() && !self.pending.is_empty() {
            self.only_withdraws |= self.pass_from.is_none();
            self.pass_from = Some(0);
        }
    }

    /// Returns whether it is cancelled and cannot be reopened, so that it withdraws from the jobs that it awaits.
    pub(super) fn is_withdrawn(&self) -> bool {
        self.phase == CallPhase::Cancelled && self.holders == 0
    }

    pub(super) fn is_cancelling(&self) -> bool {
        self.phase == CallPhase::Cancelled && self.pass_from.is_some() && !self.only_withdraws
    }

    pub(super) fn is_erased(&self) -> bool {
        self.holders == 0 && self.progress.stored == 0
    }

    fn block_size(&self) -> u32 {
        self.progress.total.div_ceil(BLOCKS).max(BLOCKS)
    }

    /// Returns the first position, at or after `from`, that can be in a state.
    pub(super) fn next_candidate(&self, from: u32, state: ChildState) -> Option<u32> {
        let size = self.block_size();
        let block = match state {
            ChildState::Completed => 0,
            ChildState::Pending => *self.pending.range(from / size..).next()?.0,
            _ => *self.unsuccessful.range(from / size..).next()?.0,
        };
        Some(from.max(block * size)).filter(|index| *index < self.progress.stored)
    }

    /// Counts `new` in the place of `old`, and drops its output if there is no room for it.
    pub(super) fn recount(&mut self, index: u32, old: Option<&ChildRow>, new: &mut ChildRow) {
        match old {
            Some(old) => self.add(index, old, -1),
            None => self.progress.stored = index + 1,
        }
        let bytes = self.progress.output_bytes + new.output_bytes();
        if bytes > CALL_OUTPUT_BYTES_MAX {
            new.output = None;
            new.output_error = Some(
                format!("the call's outputs would have {bytes} bytes, limit {CALL_OUTPUT_BYTES_MAX}").into(),
            );
        }
        self.add(index, new, 1);
        if let Some(reason) = new.output_error.as_ref().filter(|_| self.progress.error.is_none()) {
            let error = format!("the output of job {} in queue {} was not kept: {reason}", new.id, new.queue);
            self.progress.error = Some(error.into());
        } else if self.lost_outputs == 0 {
            self.progress.error = None;
        }
        if index == 0 {
            self.progress.first = Some(ChildRow { output: None, ..new.clone() });
        }
    }

    /// It saturates, because a transaction that has missed a read goes on with part of its changes.
    fn add(&mut self, index: u32, child: &ChildRow, sign: i32) {
        let block = index / self.block_size();
        let shift = |count: &mut u32| *count = count.saturating_add_signed(sign);
        let bytes = i64::from(sign) * child.output_bytes().cast_signed();
        self.progress.output_bytes = self.progress.output_bytes.saturating_add_signed(bytes);
        if child.output_error.is_some() {
            shift(&mut self.lost_outputs);
        }
        let blocks = match child.state {
            ChildState::Completed => return shift(&mut self.progress.completed),
            ChildState::Pending => &mut self.pending,
            _ => {
                shift(&mut self.progress.failed);
                &mut self.unsuccessful
            }
        };
        let count = blocks.entry(block).or_default();
        shift(count);
        if *count == 0 {
            blocks.remove(&block);
        }
    }
}

/// The call that created a job.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Caller {
    /// The call.
    pub call: Sequence,
    /// The job's position in it.
    pub index: u32,
    /// The parent's queue.
    pub queue: Box<str>,
    /// The parent.
    pub id: JobId,
    /// The call's name.
    pub name: Box<str>,
    /// The number of the job's ancestors.
    pub depth: u32,
    /// Whether the call has its outcome, or follows another job, and so ignores this job's next end.
    #[serde(default, skip_serializing_if = "is_default")]
    pub settled: bool,
    /// Whether the job may do a sender's work too, so that it is not cancelled with the call.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_shared: bool,
    /// Whether the call was cancelled and is being deleted, or is gone, while the job runs on for other calls.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_withdrawn: bool,
}

impl JobRow {
    /// Returns the call that created it. A dead letter only keeps that for a redrive.
    #[must_use]
    pub fn called_by(&self) -> Option<&Caller> {
        self.caller.as_deref().filter(|_| self.source.is_none())
    }

    pub(in crate::job) fn waiting_caller(&self) -> Option<&Caller> {
        self.called_by().filter(|caller| !caller.settled)
    }

    pub(super) fn is_child_at(&self, call: Sequence, index: u32) -> bool {
        self.called_by().is_some_and(|caller| (caller.call, caller.index) == (call, index))
    }

    /// Returns whether one of its steps is a call.
    #[must_use]
    pub fn has_calls(&self) -> bool {
        self.journal.as_ref().is_some_and(|journal| journal.calls > 0)
    }
}
