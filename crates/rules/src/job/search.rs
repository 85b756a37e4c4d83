//! Searches the jobs of one queue or all, by state and time, in either direction.
//!
//! A search first collects candidates with [scans](JobScan), and then filters their current rows. It returns every job
//! that matches for as long as it runs.

mod blocking;
mod bounds;
pub(crate) mod find;
mod plan;
pub(super) mod scan;

use std::collections::BTreeMap;
use std::ops::Range;

use super::limits::{JOBS_MAX, KEY_BYTES_MAX, PAGE_BYTES};
use super::request::check::{check_count, check_text};
use super::transaction::{Job, Transaction};
use super::{IndexKey, JobId, JobKey, JobOrder, JobOutcome, JobRef, JobScan, JobState, JobView, StepKind};
use crate::apply::{RuleResult, Stop};
use crate::change::RowKey;
use crate::command::WaiterId;
use crate::id::{QueueNumber, Sequence};
use crate::outcome::Rejection;
use crate::queue::create::check_range;
use crate::queue::{CountersRow, DeliveryRow, DeliveryState, DueKey};
use crate::stamp::Stamp;
use crate::state::Core;
use crate::time::Timestamp;

/// The most IDs that a search of every queue looks for.
const IDS_ACROSS_QUEUES_MAX: usize = 10;
/// The most queues whose blocked jobs are counted. Each can cost a read.
const COUNTED_QUEUES_MAX: usize = 1_000;

/// A state to search for. The queued states can also be divided by what their jobs wait for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StateFilter {
    /// Queued and waiting for a parent.
    Blocked,
    /// Queued and waiting only for its start time.
    Deferred,
    /// In this state.
    Is(JobState),
    /// Queued and due.
    Ready,
}

impl StateFilter {
    /// Returns whether a job whose delivery is in `state` can match.
    fn allows(self, state: DeliveryState) -> bool {
        match self {
            Self::Blocked | Self::Deferred => state == DeliveryState::Delayed,
            Self::Ready => state == DeliveryState::Ready,
            Self::Is(JobState::Created | JobState::Retry) => state < DeliveryState::Leased,
            Self::Is(JobState::Active) => state == DeliveryState::Leased,
            Self::Is(JobState::Completed) => state == DeliveryState::Completed,
            Self::Is(JobState::Cancelled) => state == DeliveryState::Cancelled,
            Self::Is(JobState::Failed) => state == DeliveryState::Dead,
        }
    }

    fn matches(self, job: &Job) -> bool {
        match self {
            Self::Is(state) => job.state() == state,
            _ => self.allows(job.delivery.state) && job.is_blocked() == (self == Self::Blocked),
        }
    }
}

/// Arguments of [`super::JobCommand::Search`]. A job must match every filter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Search {
    /// The queue. Default: every job queue.
    pub queue: Option<Box<str>>,
    /// Only these jobs: up to 1,000 in one queue, or 10 in all. Default: any.
    pub ids: Vec<JobId>,
    /// Only jobs with this singleton key.
    pub key: Option<Box<str>>,
    /// Only jobs that were sent with this deduplication key.
    pub dedup_key: Option<Box<str>>,
    /// Only jobs of this group.
    pub group: Option<Box<str>>,
    /// Only the jobs of this flow.
    pub flow: Option<JobId>,
    /// Only the members of this batch.
    pub batch: Option<JobId>,
    /// Only jobs of the task with this name.
    pub task: Option<Box<str>>,
    /// Whether to leave out the jobs that calls have sent.
    pub excludes_children: bool,
    /// Only jobs in one of these states. Default: any.
    pub states: Vec<StateFilter>,
    /// Only jobs that are suspended for a step of one of these kinds, or with `None` not suspended. Default: any.
    pub waiting_for: Vec<Option<StepKind>>,
    /// Only jobs created in this period.
    pub created: Option<Range<Timestamp>>,
    /// Only jobs that finished in this period.
    pub finished: Option<Range<Timestamp>>,
    /// The order.
    pub order: JobOrder,
    /// The [position](JobOrder::position) after which to start.
    pub after: Option<DueKey>,
    /// The most jobs to return. Range: 1 to 1,000. Default: 1,000.
    pub limit: usize,
    /// The most jobs to examine, so a short page may not be the last. Range: 1 to 1,000. Default: 1,000.
    pub examined_max: usize,
    /// Whether to return [`Searched::counts`].
    pub counts: bool,
    /// Whether to return payloads, outputs and reports, and to end the page at 16 MiB of them. Default: true.
    pub contents: bool,
}

impl Default for Search {
    fn default() -> Self {
        let (queue, ids, key, states, created, finished, order, after, counts) = Default::default();
        let limit = JOBS_MAX;
        let examined_max = JOBS_MAX;
        Self {
            queue,
            ids,
            key,
            dedup_key: None,
            group: None,
            flow: None,
            batch: None,
            task: None,
            excludes_children: false,
            waiting_for: Vec::new(),
            states,
            created,
            finished,
            order,
            after,
            limit,
            examined_max,
            counts,
            contents: true,
        }
    }
}

impl Search {
    fn check(&self) -> Result<(), Rejection> {
        check_count("page_size", self.limit)?;
        check_count("examined_max", self.examined_max)?;
        check_range(
            "ids",
            self.ids.len(),
            0,
            if self.queue.is_some() { JOBS_MAX } else { IDS_ACROSS_QUEUES_MAX },
        )?;
        // Beside IDs, the key is only compared, and never names an entry.
        check_text("singleton_key", self.key.as_deref().filter(|_| self.ids.is_empty()), KEY_BYTES_MAX)
    }

    /// Returns whether only finished jobs can match.
    #[must_use]
    pub fn is_of_finished(&self) -> bool {
        self.order == JobOrder::LastFinished || self.finished.is_some()
    }

    fn allows(&self, state: DeliveryState) -> bool {
        (state > DeliveryState::Leased || !self.is_of_finished())
            && (state == DeliveryState::Delayed || self.allows_wait(None))
            && (self.states.is_empty() || self.states.iter().any(|wanted| wanted.allows(state)))
    }

    fn allows_wait(&self, kind: Option<StepKind>) -> bool {
        self.waiting_for.is_empty() || self.waiting_for.contains(&kind)
    }

    fn matches(&self, job: &Job, task: &str) -> bool {
        self.allows(job.delivery.state)
            && self.task.as_deref().is_none_or(|wanted| wanted == task)
            && !(self.excludes_children && job.row.called_by().is_some())
            && (self.states.is_empty() || self.states.iter().any(|wanted| wanted.matches(job)))
            && self.allows_wait(job.row.suspension(&job.delivery).map(|suspension| suspension.kind))
            && self
                .dedup_key
                .as_ref()
                .is_none_or(|key| job.row.dedup.as_ref().is_some_and(|own| own.key == *key))
            && (self.key.is_none() || self.key == job.row.key)
            && self
                .group
                .as_ref()
                .is_none_or(|id| job.row.group.as_ref().is_some_and(|group| group.id == *id))
            && self.flow.is_none_or(|id| job.row.flow.as_ref().is_some_and(|flow| flow.id == id))
            && (self.batch.is_none() || self.batch == job.member_of())
            && self.created.as_ref().is_none_or(|period| period.contains(&job.delivery.sent_at))
            && self.finished.as_ref().is_none_or(|period| period.contains(&job.delivery.due_at))
    }
}

/// A page of a search.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Searched {
    /// When it was read.
    pub at: Timestamp,
    /// The matching jobs.
    pub jobs: Vec<JobView>,
    /// Whether they come with their payloads.
    pub contents: bool,
    /// The names of their queues.
    pub queues: BTreeMap<QueueNumber, Box<str>>,
    /// The position after which the search continues, unless it has ended.
    pub next: Option<DueKey>,
    /// The number of jobs that were compared with the filters.
    pub examined: usize,
    /// All jobs in the searched queues, whether or not they match.
    pub counts: Option<StateCounts>,
}

/// The jobs of some queues by state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StateCounts {
    /// Due jobs.
    pub ready: u64,
    /// Deferred and blocked jobs.
    pub delayed: u64,
    /// Blocked jobs, unless more than 1,000 queues have deferred or blocked ones.
    pub blocked: Option<u64>,
    /// Deferred jobs that wait for a signal or a call, if `blocked` is known.
    pub waiting: Option<u64>,
    /// Active jobs.
    pub active: u64,
    /// Completed jobs.
    pub completed: u64,
    /// Cancelled jobs.
    pub cancelled: u64,
    /// Failed jobs.
    pub failed: u64,
}

/// A search that waits for reads.
#[derive(Debug, Default)]
pub(crate) struct Searching {
    /// The next sequence when it began. Later jobs are left out, so that each run needs the same rows.
    end: Sequence,
    is_planned: bool,
    /// The jobs to examine, by rank.
    candidates: BTreeMap<(i64, u64), (DueKey, QueueNumber, JobRef)>,
    /// The first position at which a scan reached its limit. Candidates after it may have gaps.
    edge: Option<DueKey>,
    /// The last position of the range that is searched, if a batch has members beyond it.
    span_end: Option<DueKey>,
}

impl Searching {
    fn add(&mut self, order: JobOrder, row: &DeliveryRow) {
        let position = order.position(row);
        self.candidates.insert(order.rank(position), (position, row.queue, row.job_ref()));
    }
}

impl Core {
    pub(super) fn search(
        &mut self,
        call: WaiterId,
        search: &Search,
        stamp: &Stamp,
    ) -> RuleResult<JobOutcome> {
        self.search_page(call, search, stamp).map(|page| JobOutcome::Searched(Box::new(page)))
    }

    pub(super) fn search_page(
        &mut self,
        call: WaiterId,
        search: &Search,
        stamp: &Stamp,
    ) -> RuleResult<Searched> {
        self.with_search(call, |core, searching| core.continue_search(call, search, searching, stamp))
    }

    /// Runs a call that scans, and keeps its candidates while it waits for reads.
    pub(crate) fn with_search<T>(
        &mut self,
        call: WaiterId,
        work: impl FnOnce(&mut Self, &mut Searching) -> RuleResult<T>,
    ) -> RuleResult<T> {
        let new = || Searching { end: self.environment.next_sequence, ..Searching::default() };
        let mut searching = self.jobs.searches.remove(&call).unwrap_or_else(new);
        let result = work(self, &mut searching);
        if matches!(result, Err(ref stop) if !matches!(stop, Stop::Rejected(_))) {
            self.jobs.searches.insert(call, searching);
        }
        result
    }

    fn continue_search(
        &self,
        call: WaiterId,
        search: &Search,
        searching: &mut Searching,
        stamp: &Stamp,
    ) -> RuleResult<Searched> {
        search.check()?;
        let queues = match &search.queue {
            Some(name) => vec![self.job_queue(name)?.queue],
            None => self.jobs.queues.keys().copied().filter(|queue| self.reaches(*queue)).collect(),
        };
        if !searching.is_planned {
            let mut range =
                self.rehearse(stamp, |transaction| transaction.range_of(search, searching.end))?;
            let mut queues = queues.clone();
            if let Some(task) = &search.task {
                queues.retain(|queue| {
                    self.jobs.queues.get(queue).is_some_and(|row| self.may_have_task(row, task))
                });
            }
            if let Some(id) = search.batch {
                let batch = self.rehearse(stamp, |transaction| transaction.get_batch(id))?.row;
                queues.retain(|queue| batch.pending.contains_key(queue));
                (range, searching.span_end) = batch.next_span(search.order, range);
            }
            let named = self.rehearse(stamp, |transaction| {
                transaction.named_jobs(search, &queues, range.start.sequence)
            })?;
            searching.is_planned = true;
            for row in named.iter().flatten().filter(|row| range.contains(&search.order.position(row))) {
                searching.add(search.order, row);
            }
            let scans =
                if named.is_some() { Vec::new() } else { self.plan_scans(call, search, &queues, &range) };
            if !scans.is_empty() {
                return Err(Stop::Needs(scans.into_iter().map(Box::new).map(RowKey::JobScan).collect()));
            }
        }
        self.rehearse(stamp, |transaction| {
            let counts = search.counts.then(|| transaction.count_states(&queues)).transpose();
            let page = transaction.filter_candidates(search, searching)?;
            Ok(Searched { counts: counts?, contents: search.contents, ..page })
        })
    }

    /// Adds the result of a scan to its search, along with the changes that the read may have missed.
    pub(crate) fn absorb_scanned(&mut self, scan: &JobScan, rows: Vec<DeliveryRow>) {
        let Some(searching) = self.jobs.searches.get_mut(&scan.call) else { return };
        let last = rows.last().filter(|_| rows.len() >= scan.limit).map(|row| scan.order.position(row));
        searching.edge = searching.edge.into_iter().chain(last).min_by_key(|edge| scan.order.rank(*edge));
        for row in rows {
            let sequence = row.sequence;
            searching.add(scan.order, &row);
            self.rows.admit(sequence, Some(row));
            self.rows.cache(sequence);
        }
        let changed = self.rows.unsettled.iter().map(|(_, sequence)| sequence).chain(&self.batch.rows);
        let changed = changed.filter_map(|sequence| self.rows.live(*sequence));
        changed.filter(|row| scan.covers(row)).for_each(|row| searching.add(scan.order, row));
    }
}

impl Transaction<'_> {
    fn filter_candidates(&mut self, search: &Search, searching: &Searching) -> RuleResult<Searched> {
        let order = search.order;
        let edge = searching.edge;
        let last = edge.map_or((i64::MAX, u64::MAX), |edge| order.rank(edge));
        let mut known = searching.candidates.range(..=last).map(|(_, candidate)| candidate);
        let loaded = self
            .each(known.by_ref().take(search.examined_max), |transaction, (position, queue, job)| {
                Ok((*position, transaction.current(*queue, *job)?))
            })?;
        let mut has_more = known.next().is_some() || edge.is_some();
        let mut page = Searched::default();
        let mut jobs = Vec::new();
        let mut bytes = 0;
        for (position, job) in loaded {
            let job = job.filter(|job| order.position(&job.delivery) == position && !self.has_expired(job));
            if job.as_ref().is_some_and(|job| search.ends_at(&job.delivery)) {
                has_more = false;
                break;
            }
            if let Some(job) = job.filter(|job| search.matches(job, self.core.task_of(job))) {
                if jobs.len() == search.limit || search.contents && bytes >= PAGE_BYTES {
                    has_more = true;
                    break;
                }
                bytes += job.size_bytes();
                page.queues.entry(job.queue.queue).or_insert_with(|| self.core.name_of(job.queue.queue));
                jobs.push(job);
            }
            page.next = Some(position);
            page.examined += 1;
        }
        let jobs = self.each(jobs, |transaction, job| transaction.view(job, search.contents))?;
        Ok(Searched {
            at: self.now,
            jobs,
            next: page.next.filter(|_| has_more).or(searching.span_end),
            ..page
        })
    }

    /// Returns a candidate as it is now. Changing its payload replaces its delivery.
    fn current(&mut self, queue: QueueNumber, job: JobRef) -> RuleResult<Option<Job>> {
        let Some(row) = self.core.jobs.queues.get(&queue) else { return Ok(None) };
        if let Some(delivery) = self.delivery(job.delivery)? {
            return Ok(self.job_of(delivery));
        }
        self.get_ref(&IndexKey::order(queue, job.order))?
            .map_or(Ok(None), |replaced| self.load(row, replaced))
    }

    fn count_states(&mut self, queues: &[QueueNumber]) -> RuleResult<StateCounts> {
        let mut counts = StateCounts::default();
        let mut with_delayed = Vec::new();
        for queue in queues.iter().filter_map(|number| self.core.queues.get(number)) {
            let CountersRow { ready, delayed, leased, completed, cancelled, dead, .. } = queue.counters;
            counts.ready += ready;
            counts.delayed += delayed;
            counts.active += leased;
            counts.completed += completed;
            counts.cancelled += cancelled;
            counts.failed += dead;
            with_delayed.extend((delayed > 0).then(|| queue.number()));
        }
        if with_delayed.len() <= COUNTED_QUEUES_MAX {
            let waiting = self.each(with_delayed.iter().copied(), Self::count_waiting);
            let blocked = self.each(with_delayed, |transaction, queue| {
                transaction.count(&JobKey::new(queue, "blocked", ""))
            })?;
            counts.blocked = Some(blocked.into_iter().sum());
            counts.waiting = Some(waiting?.into_iter().sum());
        }
        Ok(counts)
    }
}
