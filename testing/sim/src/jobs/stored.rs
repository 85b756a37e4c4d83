//! The durable state, with each job's row, delivery and payload joined.

use std::collections::BTreeMap;
use std::sync::Arc;

use millpond_rules::LeaseKey;
use millpond_rules::id::{QueueNumber, Sequence};
use millpond_rules::job::{
    Aside, JobBatchRow, JobId, JobQueueRow, JobRow, JobState, JobValue, Policy, ScheduleRow,
};
use millpond_rules::queue::{CountersRow, DeliveryRow, DeliveryState, MessageContent};
use millpond_rules::record::Record;
use millpond_rules::time::Timestamp;
use millpond_store::MemoryDump;

use crate::auditor::{Breach, Verdict, demand};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Job {
    pub(super) queue: Arc<str>,
    pub(super) policy: Policy,
    pub(super) is_fair: bool,
    pub(super) row: Arc<JobRow>,
    pub(super) delivery: DeliveryRow,
    pub(super) content: Arc<MessageContent>,
}

impl Job {
    pub(super) fn state(&self) -> JobState {
        self.row.state(&self.delivery)
    }

    pub(super) fn key(&self) -> &str {
        self.row.key.as_deref().unwrap_or_default()
    }

    pub(super) fn data(&self) -> &[u8] {
        self.content.data.held()
    }

    pub(super) fn order(&self) -> Sequence {
        self.delivery.entered
    }

    /// Returns its position among the ready jobs of its priority, or in a fair queue of its lane.
    pub(super) fn place(&self) -> Sequence {
        self.row.turn.unwrap_or(self.order())
    }

    pub(super) fn group(&self) -> Option<&str> {
        self.row.group.as_ref().map(|group| &*group.id)
    }

    pub(super) fn is_ready(&self) -> bool {
        self.delivery.state == DeliveryState::Ready
    }

    pub(super) fn aside(&self) -> Option<Aside> {
        self.row.aside.filter(|_| self.is_ready())
    }

    /// Returns its lease, if it is active.
    pub(super) fn lease(&self) -> Option<LeaseKey> {
        let key = LeaseKey { delivery: self.delivery.sequence, generation: self.delivery.lease_generation };
        (self.state() == JobState::Active).then_some(key)
    }

    /// Returns its deduplication key and the time until which it holds that key, unless it has given it up.
    pub(super) fn dedup(&self) -> Option<(&str, Timestamp)> {
        let dedup = self.row.dedup.as_ref().filter(|_| self.state() != JobState::Cancelled)?;
        Some((&dedup.key, dedup.until.or((self.state() <= JobState::Active).then_some(Timestamp::NEVER))?))
    }

    /// Returns whether it holds its singleton key between two runs of one attempt.
    pub(super) fn keeps_key(&self) -> bool {
        self.policy == Policy::Singleton
            && self.row.key.is_some()
            && self.row.resumption.is_some()
            && !self.row.frees_key
    }

    /// Returns whether it keeps other jobs with its key from starting.
    pub(super) fn holds_key(&self) -> bool {
        match self.policy {
            Policy::Singleton | Policy::Stately => self.state() == JobState::Active || self.keeps_key(),
            Policy::KeyStrictFifo => {
                matches!(self.state(), JobState::Retry | JobState::Active | JobState::Failed)
                    && self.row.redriven_as().is_none()
            }
            _ => false,
        }
    }
}

#[derive(Default)]
pub(super) struct Stored {
    pub(super) dump: MemoryDump,
    /// The job queues by name.
    pub(super) queues: BTreeMap<Arc<str>, Arc<JobQueueRow>>,
    /// The jobs by their order, which is unique in the environment.
    pub(super) jobs: BTreeMap<Sequence, Job>,
    pub(super) entries: BTreeMap<Arc<str>, JobValue>,
    pub(super) batches: BTreeMap<JobId, Arc<JobBatchRow>>,
    pub(super) schedules: BTreeMap<Box<str>, Arc<ScheduleRow>>,
}

impl Stored {
    pub(super) fn read(dump: MemoryDump) -> Result<Self, Breach> {
        let mut stored = Self { dump, ..Self::default() };
        for record in &stored.dump.records {
            match record {
                Record::Job(entry) => {
                    if let JobValue::Batch(batch) = &entry.value {
                        stored.batches.insert(batch.id, Arc::clone(batch));
                    }
                    stored.entries.insert(entry.key.0.clone(), entry.value.clone());
                }
                Record::JobQueue(row) => {
                    let name = stored.name_of(row.queue);
                    let name =
                        name.ok_or_else(|| Breach(format!("a deleted queue has settings: {row:?}")))?;
                    demand!(row.event_times.keys().eq(&row.events), "a subscription has no times: {row:?}");
                    stored.queues.insert(name.into(), Arc::clone(row));
                }
                Record::Schedule(row) => _ = stored.schedules.insert(row.id(), Arc::clone(row)),
                _ => {}
            }
        }
        stored.join()?;
        Ok(stored)
    }

    fn join(&mut self) -> Verdict {
        let contents: BTreeMap<_, _> =
            self.dump.messages.iter().map(|row| (row.sequence, &row.content)).collect();
        for delivery in &self.dump.deliveries {
            let Some((name, queue)) = self.queues.iter().find(|(_, own)| own.queue == delivery.queue) else {
                let is_plain = delivery.job.is_none() && !delivery.listed;
                demand!(
                    is_plain || self.name_of(delivery.queue).is_none(),
                    "a plain queue has a job: {delivery:?}"
                );
                continue;
            };
            let Some(row) = &delivery.job else {
                let is_arriving = delivery.state == DeliveryState::Delayed && delivery.due_at <= self.now();
                demand!(is_arriving && !delivery.listed, "a delivery has no job: {delivery:?}");
                continue;
            };
            let content = contents.get(&delivery.sequence).filter(|_| row.delivery == delivery.sequence);
            let content = Arc::clone(content.ok_or_else(|| Breach(format!("{row:?} has lost its message")))?);
            let policy = if row.detached { Policy::Standard } else { queue.policy };
            let (queue, is_fair, row) = (Arc::clone(name), queue.fair, Arc::clone(row));
            let job = Job { queue, policy, is_fair, row, delivery: delivery.clone(), content };
            demand!(
                self.jobs.insert(delivery.entered, job).is_none(),
                "two jobs have the order of {delivery:?}"
            );
        }
        Ok(())
    }

    /// Returns the time of the last commit.
    pub(super) fn now(&self) -> Timestamp {
        self.dump.environment.stamp
    }

    /// Returns the name of a queue that has not been deleted.
    pub(super) fn name_of(&self, number: QueueNumber) -> Option<&str> {
        self.dump.queues.iter().find(|row| row.number == number && !row.deleted).map(|row| &*row.name)
    }

    pub(super) fn counters(&self, number: QueueNumber) -> CountersRow {
        self.dump.counters.iter().find(|row| row.queue == number).copied().unwrap_or_default()
    }

    pub(super) fn find(&self, queue: &str, id: JobId) -> Option<&Job> {
        self.jobs.values().find(|job| job.row.id == id && *job.queue == *queue)
    }

    /// Returns the job of which `copy` is the dead letter.
    pub(super) fn source_of(&self, copy: &Job) -> Option<&Job> {
        let source = copy.row.source.as_ref().filter(|source| source.state.is_none())?;
        let is_it = |job: &&Job| job.delivery.sent_at == source.created_at && job.order() < copy.order();
        self.find(&source.queue, source.id).filter(is_it)
    }

    /// Iterates over the jobs at the other end of a job's edges of one kind, `parent` or `child`.
    pub(super) fn related(&self, job: &Job, kind: &str) -> impl Iterator<Item = &Job> + use<'_> {
        self.edges(job, kind).filter_map(|(queue, id)| self.find(self.name_of(queue)?, id))
    }

    /// As [`Self::related`], including jobs of deleted queues.
    pub(super) fn edges(
        &self,
        job: &Job,
        kind: &str,
    ) -> impl Iterator<Item = (QueueNumber, JobId)> + use<'_> {
        let prefix: Arc<str> = format!("{:08x}/{kind}/{}/", job.delivery.queue.0, job.row.id).into();
        let edges =
            self.entries.range(Arc::clone(&prefix)..).take_while(move |(key, _)| key.starts_with(&*prefix));
        edges.filter_map(|(_, value)| match value {
            JobValue::Edge(queue, id) => Some((*queue, *id)),
            _ => None,
        })
    }

    /// Iterates over the other jobs that have a job's queue and key.
    pub(super) fn sharing_key<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = &'a Job> {
        self.jobs.values().filter(|other| {
            other.delivery.queue == job.delivery.queue
                && other.order() != job.order()
                && other.key() == job.key()
        })
    }

    /// Returns a job that a fetch without options has to lease, unless a job whose retention has ended is in its way.
    pub(super) fn runnable(&self, queue: &str, now: Timestamp) -> Option<&Job> {
        let own = || self.jobs.values().filter(|job| *job.queue == *queue);
        let is_paused = self.dump.queues.iter().any(|row| *row.name == *queue && row.paused_at.is_some());
        if is_paused || own().any(|job| job.delivery.expires_at <= now) {
            return None;
        }
        // In a FIFO queue, a limited job holds back the later ones of its key.
        let is_behind = |job: &Job, other: &Job| {
            job.policy == Policy::KeyStrictFifo && other.is_ready() && other.order() < job.order()
        };
        let mut ready = own().filter(|job| job.is_ready() && !job.row.behind && !self.is_limited(job, now));
        ready.find(|job| !self.sharing_key(job).any(|other| other.holds_key() || is_behind(job, other)))
    }
}
