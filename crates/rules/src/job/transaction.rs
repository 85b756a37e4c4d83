//! A view of the caches with buffered writes. Reads that miss are recorded, so that one store read serves them all.

pub(super) mod charge;
pub(crate) mod commit;
pub(crate) mod range_cache;
pub(super) mod save;

use std::collections::BTreeMap;
use std::ops::Bound::{self, Excluded, Included};
use std::sync::Arc;

use self::charge::{Charge, ENTRY_BYTES, check_reservation};
use self::range_cache::{RangeCache, RangeKey};
use super::damage::DamagedJournals;
use super::fetch::rate::named::turns::Turn;
use super::fetch::rate::named::{FreedGroups, LimitNumber};
use super::settle::dead_letters::Arrivals;
use crate::apply::{RuleResult, Stop};
use crate::change::{Claim, LeaseKey, RowKey};
use crate::evidence::Attempt;
use crate::id::{LeaseGeneration, MessageId, QueueNumber, Sequence};
use crate::job::breaker::{Breakers, Failure};
use crate::job::worker::remnants::RemnantChanges;
use crate::job::worker::{AbortReason, Worker};
use crate::job::{
    CallRow, IndexKey, JobBatchRow, JobId, JobKey, JobQueueRow, JobRange, JobRef, JobRow, JobState, JobValue,
    LimitRow, SkippedEdit,
};
use crate::outcome::Rejection;
use crate::queue::{DeliveryRow, DeliveryState, MessageContent};
use crate::stamp::Stamp;
use crate::state::Core;
use crate::time::Timestamp;

/// Stops at a read that missed. The transaction has recorded what it needs.
pub(super) const MISSED: Stop = Stop::Needs(Vec::new());

/// The fewest entries that a read of a range asks for.
const READ_AHEAD: usize = 32;
/// The most entries that it asks for because of deleted ones.
const READ_AHEAD_MAX: usize = 1_024;

/// Returns the size of a read that follows `deleted` entries of a range. The transaction runs again after each read, so
/// reads of a fixed size would make one that empties a range quadratic.
fn read_limit(ahead: usize, deleted: usize) -> usize {
    (deleted * 8).min(READ_AHEAD_MAX).max(ahead).max(2)
}

/// The queue and ID of a job.
pub(crate) type JobName = (QueueNumber, JobId);

/// A job as the rules see it.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub(crate) queue: Arc<JobQueueRow>,
    pub(crate) row: Arc<JobRow>,
    /// Without its `job`, `listed` and `turn`, which [`Transaction::save`] sets.
    pub(crate) delivery: DeliveryRow,
    /// The name of the step that is failing its attempt. Only the attempt's record stores it.
    pub(crate) failed_step: Option<Box<str>>,
    /// Whether that failure means an outage, if its worker has said so. It is not stored.
    pub(crate) outage: Option<bool>,
    /// Whether its worker has failed the attempt after a timeout of its own. It is not stored.
    pub(crate) has_timed_out: bool,
    /// Whether it has just been leased to continue an attempt. It is not stored.
    pub(crate) is_resumed: bool,
}

impl Job {
    pub(super) fn new(queue: &Arc<JobQueueRow>, row: Arc<JobRow>, delivery: DeliveryRow) -> Self {
        Self {
            queue: Arc::clone(queue),
            row,
            delivery,
            failed_step: None,
            outage: None,
            has_timed_out: false,
            is_resumed: false,
        }
    }

    /// Returns the job of a delivery, or `None` if it is a plain message.
    fn of(queue: &Arc<JobQueueRow>, mut delivery: DeliveryRow) -> Option<Self> {
        delivery.listed = false;
        delivery.turn = None;
        Some(Self::new(queue, delivery.job.take()?, delivery))
    }

    pub(crate) fn state(&self) -> JobState {
        self.row.state(&self.delivery)
    }

    pub(super) fn edit(&mut self) -> &mut JobRow {
        Arc::make_mut(&mut self.row)
    }

    pub(super) fn name(&self) -> JobName {
        (self.queue.queue, self.row.id)
    }

    pub(super) fn reference(&self) -> JobRef {
        self.delivery.job_ref()
    }

    /// Returns the key of one of the entries that belong to this job alone.
    pub(crate) fn entry(&self, kind: &str) -> JobKey {
        JobKey::ordered(self.queue.queue, kind, self.delivery.entered)
    }

    pub(super) fn retry_count(&self) -> u32 {
        self.delivery.delivery_count.saturating_sub(1)
    }
}

/// The content of a new message.
#[derive(Clone, Debug)]
pub(super) enum Payload {
    CopyOf(Sequence),
    New(Arc<MessageContent>),
}

/// An event that changes a queue's totals or other state outside the transaction.
#[derive(Debug)]
pub(crate) enum Tally {
    /// Another client ended this lease of a worker.
    Aborted(Worker, Arc<JobRow>, LeaseGeneration, AbortReason),
    /// This batch, which had skipped jobs, was deleted.
    BatchDeleted(JobId),
    /// A job has changed in a way that its viewers see.
    Changed(JobId),
    /// The job with this order has claims on a group's window, and has changed. If it still waits, whether it is parked.
    ClaimedJob(LimitNumber, Box<str>, Sequence, Option<bool>),
    /// A start counts towards a rate limit until this time.
    CountedUntil(Timestamp),
    /// A dead letter arrived.
    DeadLetter,
    /// A client has deleted a job, or replaced its payload.
    Deleted(MessageId),
    Delivered,
    /// A job for which a caller may be waiting has finished or was deleted.
    Ended(JobId),
    Expired(MessageId),
    /// An attempt was unsuccessful.
    Failed(MessageId, Box<Attempt>),
    /// A job completed or failed. Contains the new delivery and the job's start time.
    Finished(Box<DeliveryRow>, Timestamp),
    /// Clean-up has deleted this failed job, which blocked this FIFO key.
    KeyFreed(Box<str>, JobId),
    /// A named limit has entries for its task.
    LimitHasWork(LimitNumber),
    /// A start counts towards a named limit until this time.
    LimitUsedUntil(LimitNumber, Timestamp),
    /// A job of this group has stopped being active under a limit with a concurrency.
    PlaceFreed(LimitNumber, Box<str>),
    /// A SQL transaction holds this lease past its deadline.
    Prolonged(LeaseKey, Timestamp),
    /// A run has ended, and its job is queued again. Contains the leased delivery and the job's start time.
    Ran(Box<DeliveryRow>, Timestamp),
    /// The job of a schedule has finished, or is queued again. Contains the job and its final state, if any.
    Scheduled(Arc<JobRow>, Option<JobState>),
    Sent,
    /// This worker's attempt of a job has timed out.
    TimedOut(Worker, JobId),
    Undone,
    /// A job has failed in a queue without a circuit breaker.
    Unguarded(Box<Failure>),
    /// A job has stored a new warning.
    Warned,
}

#[derive(Debug, Default)]
pub(crate) struct Writes {
    pub(crate) entries: BTreeMap<JobKey, Option<JobValue>>,
    pub(super) index: BTreeMap<IndexKey, Option<JobValue>>,
    pub(crate) deliveries: BTreeMap<Sequence, Option<DeliveryRow>>,
    pub(super) messages: BTreeMap<Sequence, Payload>,
    pub(super) tallies: Vec<(QueueNumber, Tally)>,
    /// The new [`JobQueueRow::cancel_before`] of queues.
    pub(super) cancels: BTreeMap<QueueNumber, Sequence>,
    /// The new [`JobQueueRow::breakers`] of queues.
    pub(super) breakers: BTreeMap<QueueNumber, Breakers>,
    /// The jobs whose failures or departures have used no retry.
    pub(super) refunded: Vec<JobId>,
    /// The batches that have changed and are not yet among the entries.
    pub(super) batches: BTreeMap<JobId, Arc<JobBatchRow>>,
    /// The same for calls.
    pub(super) calls: BTreeMap<Sequence, Arc<CallRow>>,
    /// The wait lists of replaced jobs, each with the job that is to take it.
    pub(super) replacements: Vec<(Sequence, Arc<JobQueueRow>, JobId)>,
    /// What changes for the jobs that wait for remnants.
    pub(super) remnants: RemnantChanges,
    /// The FIFO keys that a failed job has stopped blocking, each with the time that its last job is to store.
    pub(super) unblocked: BTreeMap<(QueueNumber, Box<str>), Timestamp>,
    /// The groups that have gained a place.
    pub(super) freed_groups: FreedGroups,
    /// When the first of the new chores is due.
    pub(super) chore_at: Option<Timestamp>,
    /// The limit whose holds have changed.
    pub(super) limit: Option<Arc<LimitRow>>,
    pub(super) skipped_edits: Vec<SkippedEdit>,
    /// The IDs of the schedules to delete.
    pub(super) unscheduled: Vec<Box<str>>,
    pub(crate) next_sequence: Sequence,
}

impl Writes {
    /// Returns whether they store a payload, an output or a report.
    pub(super) fn add_data(&self) -> bool {
        !self.messages.is_empty()
            || self
                .entries
                .values()
                .any(|value| matches!(value, Some(JobValue::Report(_) | JobValue::Text(_))))
    }
}

/// A key space that transactions read by range: the entries, or the indexes.
pub(crate) trait KeySpace: RangeKey {
    fn cached(core: &Core) -> &RangeCache<Self>;
    fn written(writes: &Writes) -> &BTreeMap<Self, Option<JobValue>>;
    fn read(range: JobRange<Self>) -> RowKey;
}

impl KeySpace for JobKey {
    fn cached(core: &Core) -> &RangeCache<Self> {
        &core.jobs.entries
    }

    fn written(writes: &Writes) -> &BTreeMap<Self, Option<JobValue>> {
        &writes.entries
    }

    fn read(range: JobRange<Self>) -> RowKey {
        RowKey::Jobs(range)
    }
}

impl KeySpace for IndexKey {
    fn cached(core: &Core) -> &RangeCache<Self> {
        &core.jobs.index
    }

    fn written(writes: &Writes) -> &BTreeMap<Self, Option<JobValue>> {
        &writes.index
    }

    fn read(range: JobRange<Self>) -> RowKey {
        RowKey::JobIndex(range)
    }
}

#[derive(Debug)]
pub(crate) struct Transaction<'a> {
    pub(crate) core: &'a Core,
    pub(crate) stamp: &'a Stamp,
    pub(crate) now: Timestamp,
    pub(super) writes: Writes,
    /// The lease that the command being applied has claimed from SQL.
    pub(crate) claimed: Option<LeaseKey>,
    /// The searches for dead letters so far, by queue and time. `None` if rows were missing.
    pub(super) arrivals: BTreeMap<(QueueNumber, Timestamp), Option<Arrivals>>,
    pub(super) charge: Charge,
    pub(super) turn: Turn,
    pub(super) damaged_journals: DamagedJournals,
    /// Whether [`Self::each_or_split`] has begun.
    pub(super) is_within_item: bool,
    needs: Vec<RowKey>,
    claims: Vec<RowKey>,
}

impl<'a> Transaction<'a> {
    pub(crate) fn new(core: &'a Core, stamp: &'a Stamp) -> Self {
        let writes = Writes { next_sequence: core.environment.next_sequence, ..Writes::default() };
        let (arrivals, charge, needs, claims) = Default::default();
        Self {
            core,
            stamp,
            now: stamp.now,
            writes,
            claimed: None,
            arrivals,
            charge,
            turn: Turn::default(),
            damaged_journals: DamagedJournals::new(),
            is_within_item: false,
            needs,
            claims,
        }
    }

    /// Returns the writes, or the rows to read first. Claims lock out SQL, so they are requested last.
    pub(super) fn finish(self) -> RuleResult<Writes> {
        check_reservation(&self)?;
        let lacks_claim = self.claims.iter().any(|key| self.core.lacks(key));
        let needs = if self.needs.is_empty() && lacks_claim { self.claims } else { self.needs };
        if needs.is_empty() { Ok(self.writes) } else { Err(Stop::Needs(needs)) }
    }

    pub(super) fn discard_writes(&mut self) {
        self.writes = Writes { next_sequence: self.core.environment.next_sequence, ..Writes::default() };
    }

    /// Rejects the transaction without reading the rows that it has missed.
    pub(super) fn reject_unread(&mut self, rejection: Rejection) -> Stop {
        self.needs.clear();
        self.claims.clear();
        self.charge = Charge::default();
        rejection.into()
    }

    /// Runs `work` on every item, continuing after a miss in order to find all the rows that are needed.
    pub(crate) fn each<I, T>(
        &mut self,
        items: impl IntoIterator<Item = I>,
        mut work: impl FnMut(&mut Self, I) -> RuleResult<T>,
    ) -> RuleResult<Vec<T>> {
        let mut results = Vec::new();
        let mut halt = None;
        for item in items {
            match work(self, item) {
                Ok(result) => results.push(result),
                Err(rejected @ Stop::Rejected(_)) => return Err(rejected),
                Err(_) => halt = Some(MISSED),
            }
        }
        halt.map_or(Ok(results), Err)
    }

    pub(crate) fn allocate_sequence(&mut self) -> Sequence {
        let drawn = self.writes.next_sequence;
        self.writes.next_sequence = drawn.next();
        drawn
    }

    pub(crate) fn tally(&mut self, queue: QueueNumber, tally: Tally) {
        self.writes.tallies.push((queue, tally));
    }

    pub(crate) fn put(&mut self, key: JobKey, value: Option<JobValue>) {
        self.charge.written += value.as_ref().map_or(ENTRY_BYTES, Charge::of);
        self.writes.entries.insert(key, value);
    }

    /// Writes or deletes a delivery, and the index keys that follow from it.
    pub(super) fn put_delivery(&mut self, sequence: Sequence, row: Option<DeliveryRow>) {
        let entries = |row: Option<&DeliveryRow>| {
            row.map_or([None; 3], |row| row.job_keys().map(|key| Some((key?, row.job_ref()))))
        };
        let old_row = self.known_delivery(sequence).flatten();
        let before = entries(old_row);
        let after = entries(row.as_ref());
        if let Some((key, _)) = old_row.and_then(DeliveryRow::resumed_entry) {
            self.put(key, None);
        }
        if let Some((key, job)) = row.as_ref().and_then(DeliveryRow::resumed_entry) {
            self.put(key, Some(job));
        }
        for (old, new) in before.into_iter().zip(after).filter(|(old, new)| old != new) {
            // The next head of a fair lane may already have taken over the key.
            let holder = |key: &IndexKey| self.writes.index.get(key)?.as_ref()?.job();
            let old = old.filter(|(key, job)| holder(key).is_none_or(|holder| holder == *job));
            self.writes.index.extend(old.map(|(key, _)| (key, None)));
            self.writes.index.extend(new.map(|(key, job)| (key, Some(JobValue::Ref(job)))));
        }
        // A worker settles a job by its ID, which then needs no read.
        if let [Some((id, job)), ..] = after
            && row.as_ref().is_some_and(|row| row.state == DeliveryState::Leased)
        {
            self.writes.index.insert(id, Some(JobValue::Ref(job)));
        }
        // Erasing a delivery deletes its stored history, but not one that this transaction has written.
        if row.is_none()
            && let Some(history) = self.writes.entries.get_mut(&JobKey::history(sequence))
        {
            *history = None;
        }
        self.writes.deliveries.insert(sequence, row);
    }

    fn lookup<K: KeySpace>(&mut self, key: &K, until: impl FnOnce() -> K) -> RuleResult<Option<JobValue>> {
        let written = K::written(&self.writes).get(key).map(Option::as_ref);
        if let Some(value) = written.or_else(|| K::cached(self.core).get(key)) {
            self.charge.loaded += value.map_or(0, Charge::of);
            return Ok(value.cloned());
        }
        self.needs.push(K::read(JobRange { from: key.clone(), until: until(), limit: 1 }));
        Err(MISSED)
    }

    pub(crate) fn get(&mut self, key: &impl KeySpace) -> RuleResult<Option<JobValue>> {
        self.lookup(key, || key.successor())
    }

    pub(super) fn get_ref(&mut self, key: &impl KeySpace) -> RuleResult<Option<JobRef>> {
        Ok(self.get(key)?.and_then(|value| value.job()))
    }

    pub(crate) fn count(&mut self, key: &JobKey) -> RuleResult<u64> {
        Ok(self.get(key)?.map_or(0, |value| value.count()))
    }

    /// Looks up an ID. A miss also reads the gap up to the next ID, so that ascending IDs need no further reads.
    pub(super) fn find_id(&mut self, queue: QueueNumber, id: JobId) -> RuleResult<Option<JobRef>> {
        let key = IndexKey::id(queue, id);
        Ok(self.lookup(&key, || key.end())?.and_then(|value| value.job()))
    }

    /// Returns the first entry of a range. A miss reads at least `ahead` entries.
    pub(crate) fn first<K: KeySpace>(
        &mut self,
        from: Bound<&K>,
        until: &K,
        ahead: usize,
    ) -> RuleResult<Option<(K, JobValue)>> {
        if matches!(from, Included(start) | Excluded(start) if start >= until) {
            return Ok(None);
        }
        let entries = K::written(&self.writes);
        let cached = K::cached(self.core).first(from, until, |key| entries.contains_key(key));
        let end = match cached {
            Ok(None) => Excluded(until),
            Ok(Some((key, _))) | Err(key) => Included(key),
        };
        let written = entries.range((from, end)).find_map(|(key, value)| Some((key, value.as_ref()?)));
        match written.map_or(cached, |written| Ok(Some(written))) {
            Ok(found) => {
                self.charge.loaded += found.map_or(0, |(_, value)| Charge::of(value));
                Ok(found.map(|(key, value)| (key.clone(), value.clone())))
            }
            Err(unknown) => {
                let limit = read_limit(ahead, entries.range((from, end)).count());
                let range = JobRange { from: unknown.clone(), until: until.clone(), limit };
                self.needs.push(K::read(range));
                Err(MISSED)
            }
        }
    }

    /// Returns up to `limit` entries of a range.
    pub(crate) fn scan<K: KeySpace>(
        &mut self,
        from: Bound<&K>,
        until: &K,
        limit: usize,
    ) -> RuleResult<Vec<(K, JobValue)>> {
        let mut found: Vec<(K, JobValue)> = Vec::new();
        while found.len() < limit {
            let from = found.last().map_or(from, |(key, _)| Excluded(key));
            let ahead = (limit - found.len()).min(found.len().max(1_000)) + 1;
            let Some(entry) = self.first(from, until, ahead)? else { break };
            found.push(entry);
        }
        Ok(found)
    }

    /// Returns up to `limit` references with a prefix, after the given order.
    pub(super) fn refs(
        &mut self,
        prefix: &JobKey,
        after: Option<Sequence>,
        limit: usize,
    ) -> RuleResult<Vec<JobRef>> {
        let after = after.map(|order| prefix.at(order));
        let found = self.scan(after.as_ref().map_or(Included(prefix), Excluded), &prefix.end(), limit)?;
        Ok(found.iter().filter_map(|(_, value)| value.job()).collect())
    }

    pub(super) fn first_ref(&mut self, prefix: &JobKey) -> RuleResult<Option<JobRef>> {
        Ok(self.first(Included(prefix), &prefix.end(), READ_AHEAD)?.and_then(|(_, value)| value.job()))
    }

    /// Returns a delivery or its absence, or `None` if that is not known.
    fn known_delivery(&self, sequence: Sequence) -> Option<Option<&DeliveryRow>> {
        let cached = || self.core.rows.get(sequence).map(|resident| &resident.row);
        self.writes.deliveries.get(&sequence).or_else(cached).map(Option::as_ref)
    }

    pub(crate) fn delivery(&mut self, sequence: Sequence) -> RuleResult<Option<DeliveryRow>> {
        if let Some(row) = self.known_delivery(sequence) {
            return Ok(row.cloned());
        }
        self.needs.push(RowKey::Delivery(sequence));
        Err(MISSED)
    }

    pub(crate) fn row(&mut self, job: JobRef) -> RuleResult<Option<Arc<JobRow>>> {
        Ok(self.delivery(job.delivery)?.and_then(|row| row.job))
    }

    pub(super) fn load(&mut self, queue: &Arc<JobQueueRow>, job: JobRef) -> RuleResult<Option<Job>> {
        Ok(self.delivery(job.delivery)?.and_then(|row| Job::of(queue, row)))
    }

    /// Returns the job with an ID, even if it has expired and awaits deletion.
    pub(super) fn load_stored(&mut self, queue: &Arc<JobQueueRow>, id: JobId) -> RuleResult<Option<Job>> {
        self.find_id(queue.queue, id)?.map_or(Ok(None), |found| self.load(queue, found))
    }

    /// Returns the job with an ID, unless its retention has ended.
    pub(crate) fn load_id(&mut self, queue: &Arc<JobQueueRow>, id: JobId) -> RuleResult<Option<Job>> {
        Ok(self.load_stored(queue, id)?.filter(|job| !self.has_expired(job)))
    }

    /// Returns the job of a delivery, or `None` if it is a plain message or its queue is deleted.
    pub(crate) fn job_of(&self, delivery: DeliveryRow) -> Option<Job> {
        Job::of(self.core.jobs.queues.get(&delivery.queue)?, delivery)
    }

    /// Returns whether a job has expired and awaits deletion. Whether a blocked one is deleted depends on its
    /// parents or its FIFO key, and whether a finished one is, on its children or its batch.
    pub(crate) fn has_expired(&self, job: &Job) -> bool {
        let may_be_kept = job.is_blocked()
            || job.outlasts_blocked_key()
            || (job.row.in_flow || job.row.batch_place().is_some()) && job.state() > JobState::Active;
        job.state() != JobState::Active
            && !may_be_kept
            && job.delivery.expires_at <= self.core.elapsed_to(self.now)
    }

    /// Returns whether the owner may end a job's lease, which it may not while a SQL transaction is settling it.
    pub(crate) fn claim(&mut self, job: &Job) -> bool {
        let Some(key) = self.core.claim_needed(&job.delivery).filter(|key| Some(*key) != self.claimed) else {
            return true;
        };
        let known = self.core.claims.get(key);
        // A claim that is not free is forgotten with the batch, so it is requested again along with any unknown one.
        if known != Some(Claim::Free) {
            self.claims.push(RowKey::Claim(key));
        }
        // Assume that an unknown claim is free, to find the other rows that are needed before asking for it.
        known.is_none_or(|claim| claim == Claim::Free)
    }
}

#[cfg(test)]
mod tests {
    use super::{READ_AHEAD, read_limit};

    #[test]
    fn emptying_a_range_of_a_thousand_entries_takes_three_reads() {
        let known = (0..3).fold(0, |known, _| known + read_limit(READ_AHEAD, known));
        assert!(known > 1_000, "{known}");
    }
}
