//! Job entries: what only some jobs need, such as keys, lanes, dependencies and outputs, in one ordered key space.
//!
//! Stores keep entries with the records but read them by range, never in full. A key is the queue number, a kind
//! and the kind's fields, with numbers in fixed-width hexadecimal. `order` is the delivery's `entered`, which gives
//! creation order and never changes for a job.
//!
//! | Kind | Fields | Value | Present for |
//! | --- | --- | --- | --- |
//! | `lane` | lane, turn or order | reference | due jobs that share a key or group; only the head is in the ready index |
//! | `unique` | class, key | reference | the one job that a policy or throttle window allows |
//! | `queued`, `started` | key, order | reference | jobs with a singleton key |
//! | `output`, `source` | order | text | jobs with an output, and dead letters |
//! | `parent`, `child` | ID, other queue, other ID | edge | each side of a dependency |
//! | `flow` | flow, order | reference | jobs of a flow; also under [`QueueNumber::NONE`], to list a flow across queues |
//! | `heir` | first queue, first ID, order | reference | redriven jobs; also under [`QueueNumber::NONE`], where a signal looks |
//! | `resumed` | priority, turn, order | reference | jobs in the ready index that continue an attempt, if a rate limit ignores those |
//! | `resumed_count` | none | count | those jobs and the others in their lanes |
//! | `stuck` | order | reference | blocked jobs with a parent that has failed, or was cancelled or deleted |
//! | `active` | group | counts | groups with queued or active jobs; version 0.3 stored a count of the active ones |
//! | `batch` | ID, newest first | batch, or edge | batches, under [`QueueNumber::NONE`]; an edge to it in each of its queues |
//! | `skipped` | batch, ID | text: the conflict | jobs with an ID that a batch has skipped |
//! | `task` | order | text | plain messages that name a task, until they become jobs |
//! | `blocked`, `redriven` | none | count | the queue's blocked jobs; its failed jobs that a redrive has replaced |
//! | `dedup` | key, end of the window, order | reference | jobs that hold or held a deduplication key |
//! | `debounce`, `debounced` | key, order | reference | debounced jobs that are unfinished; that have completed or failed |
//! | `merged` | hour, ID | forward | recent debounced sends whose payload another job took |
//! | `replaced` | hour, ID, and an order or none | forward | recently deleted jobs whose work another does |
//! | `report` | order | report | jobs with progress or a log |
//! | `journal`, `source_journal` | order, and `input`, or `step`, `result` or `replay` and a number | step, or text | jobs with steps or signals, and their dead letters |
//! | `stream`, `source_stream` | order, and `sources`, or `page` and a number | sources, or page | jobs that have emitted, and their dead letters |
//! | `step_index` | order, name, search | count: the step's number plus 1 | jobs with long journals |
//! | `call`, `outcome` | call, and a position | call; child | calls and their children, under [`QueueNumber::NONE`] |
//! | `called` | call | count of 1 | calls that have created a child in the queue |
//! | `awaited` | wait list, order | reference | jobs awaited by calls that did not create them; also under [`QueueNumber::NONE`] |
//! | `awaiting` | wait list, call, position | count of 1 | the positions that await those jobs, under [`QueueNumber::NONE`] |
//! | `chore` | time, call or wait list | count of 1, or child | background work on calls, under [`QueueNumber::NONE`] |
//! | `waiting` | none | count | the queue's jobs that are suspended for a signal or a call |
//! | `workflow` | version, name | count | the queue's ready jobs that this version of a workflow has started |
//! | `position` | version, name, number of steps, awaited step, order | reference | the queued jobs of workflows |
//! | `position_count` | version, name | count | the same jobs |
//! | `rate` | group, or none | count | the starts in the window of a rate limit |
//! | `starts`, `group_starts` | time, group | count | the same starts, by time |
//! | `parked` | group, lane | count of 1 | lanes that a rate limit keeps out of the ready index |
//! | `aside` | cost or group, order | reference | jobs that a named limit or a hold keeps out of the ready index |
//! | `held`, `hold_ends` | group; time, group | count: the end in milliseconds; of 1 | held groups |
//! | `limit` | name, and `rate`, `grouped`, `starts`, `freed`, `held` or `hold_ends` | count | named limits, under [`QueueNumber::NONE`] |
//! | `unscheduled` | minute, key | count | a deleted schedule's last occurrence in milliseconds, if that was recent |
//! | `sample` | time, newest first | sample | statistics |
//! | `bundle`, `vars` | version | text | the app's versions, under [`QueueNumber::NONE`] |
//! | `history` | delivery | attempts | any delivery with a failed attempt, under [`QueueNumber::NONE`] |

use std::borrow::Borrow;
use std::fmt::{Display, Write as _};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::evidence::Attempt;
use crate::id::{QueueNumber, Sequence};
use crate::job::statistics::Sample;
use crate::job::transaction::range_cache::RangeKey;
use crate::job::{
    CallRow, ChildRow, ChunkSource, GroupCounts, JobBatchRow, JobId, JobIdentity, JobReport, Relation,
    StepRow, StreamPage,
};
use crate::time::Timestamp;

/// The key of an entry, or a bound between keys. Keys sort by their bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct JobKey(pub Arc<str>);

impl Borrow<str> for JobKey {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl JobKey {
    /// Ends a user's text inside a key. No key ends with it.
    pub(crate) const SEPARATOR: char = '\u{1}';
    /// Sorts after every character of a key.
    const LAST: char = char::MAX;
    /// The characters that a user's text must not contain if it becomes part of a key.
    pub const RESERVED: [char; 3] = ['\0', Self::SEPARATOR, Self::LAST];

    /// Unlike `format!`, this allocates enough for a usual key at once.
    fn of(text: impl Display) -> Self {
        let mut key = String::with_capacity(64);
        let _ = write!(key, "{text}");
        Self(key.into())
    }

    /// Returns the prefix of all of a queue's keys.
    pub(crate) fn queue(queue: QueueNumber) -> Self {
        Self(format!("{:08x}/", queue.0).into())
    }

    /// Returns a key, or with an empty `rest` the prefix of a kind.
    pub(crate) fn new(queue: QueueNumber, kind: &str, rest: impl Display) -> Self {
        Self::of(format_args!("{:08x}/{kind}/{rest}", queue.0))
    }

    /// Returns this prefix followed by an order.
    pub(crate) fn at(&self, order: Sequence) -> Self {
        Self::of(format_args!("{}{:012x}", self.0, order.0))
    }

    /// Returns this prefix followed by a time and a slash.
    pub(crate) fn timed(&self, at: Timestamp) -> Self {
        Self::of(format_args!("{}{:016x}/", self.0, at.as_millis().max(0)))
    }

    /// Returns this prefix followed by a text.
    pub(crate) fn with(&self, text: &str) -> Self {
        Self::of(format_args!("{}{text}", self.0))
    }

    /// Returns the part of this key that follows a prefix.
    pub(crate) fn after(&self, prefix: &Self) -> &str {
        self.0.strip_prefix(&*prefix.0).unwrap_or_default()
    }

    pub(crate) fn ordered(queue: QueueNumber, kind: &str, order: Sequence) -> Self {
        Self::new(queue, kind, format_args!("{:012x}", order.0))
    }

    /// Returns the prefix of the entries of a kind that belong to a call or a wait list.
    pub(crate) fn numbered(queue: QueueNumber, kind: &str, number: Sequence) -> Self {
        Self::new(queue, kind, format_args!("{:012x}/", number.0))
    }

    /// Returns the prefix of the entries of a kind that belong to a user's text.
    pub(crate) fn named(queue: QueueNumber, kind: &str, text: impl Display) -> Self {
        Self::new(queue, kind, format_args!("{text}{}", Self::SEPARATOR))
    }

    pub(crate) fn unique(queue: QueueNumber, class: impl Display, key: &str) -> Self {
        Self::new(queue, "unique", format_args!("{class}/{key}"))
    }

    /// Returns the prefix of a job's parents or children.
    pub(crate) fn edges(queue: QueueNumber, id: JobId, relation: Relation) -> Self {
        let kind = if relation == Relation::Parents { "parent" } else { "child" };
        Self::new(queue, kind, format_args!("{id}/"))
    }

    pub(crate) fn edge(own: (QueueNumber, JobId), relation: Relation, other: (QueueNumber, JobId)) -> Self {
        Self(format!("{}{:08x}/{}", Self::edges(own.0, own.1, relation).0, other.0.0, other.1).into())
    }

    pub(crate) fn batch(queue: QueueNumber, batch: JobId) -> Self {
        Self::new(queue, "batch", format_args!("{:032x}", !batch.0))
    }

    /// Returns the prefix of a flow's jobs.
    pub(crate) fn flow(queue: QueueNumber, flow: JobId) -> Self {
        Self::new(queue, "flow", format_args!("{flow}/"))
    }

    /// Returns the copy of a queue's entry that is under [`QueueNumber::NONE`], if its kind has one.
    pub(crate) fn mirror(&self, queue: QueueNumber) -> Option<Self> {
        let (kind, rest) = self.after(&Self::queue(queue)).split_once('/')?;
        matches!(kind, "awaited" | "flow" | "heir").then(|| Self::new(QueueNumber::NONE, kind, rest))
    }

    /// Returns the bound before the deleted schedules whose last occurrence was in the minute of `at`. It is never a key.
    pub(crate) fn unscheduled_from(queue: QueueNumber, at: Timestamp) -> Self {
        Self::new(queue, "unscheduled", format_args!("{:012x}", at.as_millis().max(0) / 60_000))
    }

    pub(crate) fn unscheduled(queue: QueueNumber, at: Timestamp, key: &str) -> Self {
        Self::of(format_args!("{}/{key}", Self::unscheduled_from(queue, at).0))
    }

    pub(crate) fn history(delivery: Sequence) -> Self {
        Self::ordered(QueueNumber::NONE, "history", delivery)
    }

    pub(crate) fn sample(queue: QueueNumber, at: Timestamp) -> Self {
        let age = Timestamp::NEVER.as_millis() - at.as_millis().clamp(0, Timestamp::NEVER.as_millis());
        Self::new(queue, "sample", format_args!("{age:016x}"))
    }

    /// Returns the bound after every key with this prefix. It is never a key.
    pub(crate) fn end(&self) -> Self {
        Self::of(format_args!("{}{}", self.0, Self::LAST))
    }
}

impl RangeKey for JobKey {
    fn successor(&self) -> Self {
        Self::of(format_args!("{}{}", self.0, Self::SEPARATOR))
    }

    fn held_bytes(&self) -> usize {
        self.0.len()
    }
}

/// A request for the first entries of a range, or the first jobs in a range of an index.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct JobRange<K = JobKey> {
    /// The inclusive start.
    pub from: K,
    /// The exclusive end. It must never be a key, because the cache records it as absent.
    pub until: K,
    /// The most entries to return.
    pub limit: usize,
}

impl JobRange {
    /// The size of entries at which a store ends a range early. It then lowers the `limit` in its result to the number
    /// that it returns.
    pub const BYTES_MAX: usize = 4 << 20;

    /// Returns the result of reading this range, given its entries in order, each with its stored size.
    ///
    /// # Errors
    /// The first error among the entries that it takes.
    pub fn take<E>(
        &self,
        entries: impl Iterator<Item = Result<(JobEntry, usize), E>>,
    ) -> Result<(Self, Vec<JobEntry>), E> {
        let mut found = Vec::new();
        let mut bytes = 0;
        for entry in entries.take(self.limit) {
            let (entry, size) = entry?;
            found.push(entry);
            bytes += size;
            if bytes >= Self::BYTES_MAX {
                return Ok((Self { limit: found.len(), ..self.clone() }, found));
            }
        }
        Ok((self.clone(), found))
    }
}

/// A stored entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JobEntry {
    /// Its key.
    pub key: JobKey,
    /// Its value.
    pub value: JobValue,
}

/// The value of an entry. This is a storage type: later versions add variants.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum JobValue {
    /// A batch.
    Batch(Arc<JobBatchRow>),
    /// A call.
    Call(Arc<CallRow>),
    /// The outcome of a call's child.
    Child(Arc<ChildRow>),
    /// A count above zero.
    Count(u64),
    /// What a store returns for an entry that fails its checksum, and what is stored as a copy of that.
    Damaged,
    /// The other job of a dependency, or with [`QueueNumber::NONE`] a batch.
    Edge(QueueNumber, JobId),
    /// The job that does the work of a merged send or a deleted job.
    Forward(JobIdentity),
    /// A group's jobs.
    Group(GroupCounts),
    /// A delivery's unsuccessful attempts, oldest first.
    History(Arc<[Attempt]>),
    /// A page of a stream.
    Page(Arc<StreamPage>),
    /// An index entry.
    Ref(JobRef),
    /// A job's progress and log.
    Report(Arc<JobReport>),
    /// A queue's statistics for one interval.
    Sample(Arc<Sample>),
    /// The sources of a stream that have not been discarded.
    Sources(Arc<Vec<ChunkSource>>),
    /// A step or a signal.
    Step(Arc<StepRow>),
    /// An output or a result, as JSON.
    Text(Arc<str>),
}

/// A reference to a job.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "(Sequence, Sequence, i32)", into = "(Sequence, Sequence, i32)")]
pub struct JobRef {
    /// The job's position in creation order.
    pub order: Sequence,
    /// Its delivery.
    pub delivery: Sequence,
    /// Its priority.
    pub priority: i32,
}

impl From<(Sequence, Sequence, i32)> for JobRef {
    fn from((order, delivery, priority): (Sequence, Sequence, i32)) -> Self {
        Self { order, delivery, priority }
    }
}

impl From<JobRef> for (Sequence, Sequence, i32) {
    fn from(job: JobRef) -> Self {
        (job.order, job.delivery, job.priority)
    }
}

impl JobValue {
    /// Returns the approximate size of its heap allocations.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        match self {
            Self::Batch(row) => size_of::<JobBatchRow>() + 768 + 24 * row.pending.len(),
            Self::Call(call) => call.held_bytes(),
            Self::Child(child) => child.held_bytes(),
            Self::Count(_)
            | Self::Damaged
            | Self::Edge(..)
            | Self::Forward(_)
            | Self::Group(_)
            | Self::Ref(_) => 0,
            Self::History(attempts) => {
                let text = |attempt: &Attempt| {
                    attempt.queue.len()
                        + attempt
                            .error
                            .iter()
                            .chain(&attempt.worker)
                            .chain(&attempt.step)
                            .map(|text| text.len())
                            .sum::<usize>()
                };
                attempts.iter().map(|attempt| size_of::<Attempt>() + text(attempt)).sum()
            }
            Self::Page(page) => page.size_bytes() as usize,
            Self::Report(report) => report.size_bytes(),
            Self::Sample(sample) => size_of::<Sample>() + 768 + sample.tasks_bytes(),
            Self::Sources(sources) => sources.iter().map(ChunkSource::held_bytes).sum(),
            Self::Step(step) => {
                size_of::<StepRow>()
                    + step.text_bytes()
                    + step.call.as_ref().map_or(0, |call| call.held_bytes())
            }
            Self::Text(text) => text.len(),
        }
    }

    pub(crate) fn attempts(&self) -> &[Attempt] {
        if let Self::History(attempts) = self { attempts } else { &[] }
    }

    pub(crate) fn count(&self) -> u64 {
        if let Self::Count(count) = self { *count } else { 0 }
    }

    pub(crate) fn job(&self) -> Option<JobRef> {
        if let Self::Ref(job) = self { Some(*job) } else { None }
    }
}
