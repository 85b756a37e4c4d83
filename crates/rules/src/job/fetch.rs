//! Chooses and leases the jobs for one fetch.

pub(super) mod lanes;
pub(crate) mod rate;
pub(crate) mod serve;

use std::ops::Bound::Included;
use std::sync::Arc;

use super::breaker::ProbedScopes;
use super::transaction::{Job, Tally, Transaction};
use crate::apply::Step;
use crate::id::{LeaseGeneration, Sequence};
use crate::job::limits::{FETCHED_OUTPUT_BYTES, PAGE_BYTES};
use crate::job::worker::stopping::Place;
use crate::job::{Fetch, IndexKey, JobIndex, JobKey, JobQueueRow, JobRef, JobState, JobView, JobWhy};
use crate::planted;
use crate::queue::state::QueueState;
use crate::queue::{DeliveryRow, DeliveryState, Hold};

/// The fewest jobs that a fetch loads when it misses one, so that the next fetches need no read.
const PREFETCH: usize = 256;
/// Half of the generations of one incarnation.
const GENERATION_OFFSETS: u64 = 1 << 19;
/// [`GENERATION_OFFSETS`] divided by the golden ratio, which puts jobs that were sent close together far apart.
const GENERATION_STRIDE: u64 = 324_027;

/// A walk through the ready or deferred index between two priorities.
struct Walk {
    from: IndexKey,
    until: IndexKey,
}

impl Walk {
    fn new(queue: &JobQueueRow, index: JobIndex, fetch: &Fetch) -> Self {
        let rank = |priority| IndexKey::ranked(queue.queue, index, priority, Sequence(0));
        Self { from: rank(fetch.max_priority), until: rank(fetch.min_priority).end_of_priority() }
    }

    fn peek(&self, transaction: &mut Transaction<'_>, ahead: usize) -> Step<Option<(IndexKey, JobRef)>> {
        let found = transaction.first(Included(&self.from), &self.until, ahead)?;
        Ok(found.and_then(|(key, value)| Some((key, value.job()?))))
    }
}

/// The leased jobs, and why the first job that was skipped could not run.
pub(crate) type Fetched = (Vec<JobView>, Option<JobWhy>);

impl Transaction<'_> {
    pub(crate) fn fetch(&mut self, queue: &Arc<JobQueueRow>, fetch: &Fetch) -> Step<Fetched> {
        let open = self.core.queues.get(&queue.queue).filter(|queue| !self.core.is_paused(queue));
        let open = open.filter(|_| self.core.limit_hold(queue, self.now).is_none());
        let (free, places) =
            (open.map_or(0, QueueState::room), || self.core.jobs.places.in_queue(queue.queue));
        let room = free.saturating_sub(places().count() as u64);
        let mut why = places().next().filter(|_| room == 0 && free > 0).map(Place::why);
        let skips_resumes = queue.resumes_despite_rate(self.now);
        let room = if skips_resumes { room } else { room.min(self.starts_allowed(queue)?) };
        let room = room.min(self.breaker_room(queue, None)?);
        let most = fetch.max_jobs.min(usize::try_from(room).unwrap_or(usize::MAX));
        self.turn.is_closed = room == 0;
        let mut walks = vec![Walk::new(queue, JobIndex::Ready, fetch)];
        walks.extend(fetch.ignore_start.then(|| Walk::new(queue, JobIndex::Deferred, fetch)));
        let (mut leased, mut bytes, mut output_bytes, mut seen) = (Vec::new(), 0, 0, 0);
        let mut last_resumed = None;
        let mut probed = ProbedScopes::new();
        let mut advance = |transaction: &mut Self, ahead| {
            if transaction.turn.is_blocked || skips_resumes && transaction.starts_allowed(queue)? == 0 {
                transaction.next_resumed(queue, fetch, &mut last_resumed, ahead)
            } else {
                transaction.next_candidate(&mut walks, ahead)
            }
        };
        while leased.len() < most && bytes < PAGE_BYTES && output_bytes < FETCHED_OUTPUT_BYTES {
            // The read-ahead grows with the number of jobs skipped, so that a long skip does not take
            // quadratic time.
            let ahead = PREFETCH.max(most).max(seen);
            let Some(candidate) = advance(self, ahead)? else { break };
            seen += 1;
            match self.lease_in_lane(queue, candidate, fetch, &mut why, &mut probed) {
                Ok(Some(job)) => {
                    bytes += job.size_bytes();
                    output_bytes += if fetch.outputs || job.is_handling_failure() {
                        job.size_bytes() - job.delivery.size_bytes
                    } else {
                        0
                    };
                    output_bytes += job.bytes_to_begin_run();
                    self.charge.written += job.row.held_bytes();
                    leased.push(job);
                }
                // The cancellation of a batch will clear the way sooner than each fetch could.
                Ok(None) if why == Some(JobWhy::Cancelling) && seen - leased.len() >= PREFETCH => break,
                Ok(None) if self.has_turn_ended(queue) => break,
                Ok(None) => {}
                Err(missed) => {
                    self.prefetch(queue, candidate, advance, ahead);
                    return Err(missed);
                }
            }
        }
        let views = self.each(leased, |transaction, job| {
            let job = transaction.begin_run(job)?;
            transaction.view(job, fetch.outputs)
        })?;
        Ok((views, why))
    }

    /// Leases a candidate, or a job of its lane if it only waits for a remnant.
    fn lease_in_lane(
        &mut self,
        queue: &Arc<JobQueueRow>,
        candidate: JobRef,
        fetch: &Fetch,
        why: &mut Option<JobWhy>,
        probed: &mut ProbedScopes,
    ) -> Step<Option<Job>> {
        if let Some(job) = self.lease_or_probe(queue, candidate, fetch, why, probed)? {
            return Ok(Some(job));
        }
        let next = self.overtaking(queue, candidate)?;
        next.map_or(Ok(None), |next| self.lease_or_probe(queue, next, fetch, why, probed))
    }

    /// Advances the walk whose next job comes first. It rereads the index each time, because leasing the head
    /// of a lane makes the next job ready.
    fn next_candidate(&mut self, walks: &mut [Walk], ahead: usize) -> Step<Option<JobRef>> {
        let heads = self
            .each(walks, |transaction, walk| Ok(walk.peek(transaction, ahead)?.map(|head| (walk, head))))?;
        let first =
            heads.into_iter().flatten().min_by_key(|(_, (_, job))| (-i64::from(job.priority), job.order));
        Ok(first.map(|(walk, (key, job))| {
            walk.from = key.after();
            job
        }))
    }

    /// Requests what the next candidates will need. Misses are recorded, and otherwise ignored.
    fn prefetch(
        &mut self,
        queue: &Arc<JobQueueRow>,
        missed: JobRef,
        mut advance: impl FnMut(&mut Self, usize) -> Step<Option<JobRef>>,
        ahead: usize,
    ) {
        let mut candidates = vec![missed];
        while candidates.len() < ahead
            && let Ok(Some(next)) = advance(self, ahead)
        {
            candidates.push(next);
        }
        let per_lane = ahead / candidates.len();
        for candidate in candidates {
            let Ok(Some(job)) = self.load(queue, candidate) else { continue };
            // Among this many fair lanes, a usual read-ahead would be evicted before its lane's next turn.
            let is_crowded = queue.fair && per_lane == 1;
            if is_crowded && job.lane().is_some_and(|lane| self.refs(&lane, None, 2).is_err()) {
                continue;
            }
            let mut active = job.clone();
            active.delivery.state = DeliveryState::Leased;
            self.prefetch_save(&job, &active);
            self.prefetch_group_rate(&job);
            self.prefetch_gate(&job);
            _ = self.awaits_remnant(&job);
            let Some(lane) = job.lane().filter(|_| !job.is_fifo()) else { continue };
            for follower in self.refs(&lane, Some(job.place()), per_lane).unwrap_or_default() {
                _ = self.load(queue, follower);
            }
        }
    }

    pub(super) fn try_lease(
        &mut self,
        queue: &Arc<JobQueueRow>,
        candidate: JobRef,
        fetch: &Fetch,
        why: &mut Option<JobWhy>,
    ) -> Step<Option<Job>> {
        let is_current = |transaction: &Self, job: &Job| {
            !transaction.has_expired(job) && !transaction.awaits_retention_check(job)
        };
        let Some(job) = self.load(queue, candidate)?.filter(|job| is_current(self, job)) else {
            return Ok(None);
        };
        if job.awaits_cancellation() {
            *why = Some(JobWhy::Cancelling);
            return Ok(None);
        }
        if job.row.needs_current_worker() && !fetch.replays_failures && !planted!(OlderWorkerGetsFailure) {
            why.get_or_insert(JobWhy::WorkersOutdated(job.row.id));
            return Ok(None);
        }
        if job.row.behind {
            if why.is_none() {
                *why = Some(self.why_behind(&job)?);
            }
            return Ok(None);
        }
        if self.awaits_remnant(&job)? {
            *why = why.take().or_else(|| self.core.jobs.remnants.why(job.name()));
            return Ok(None);
        }
        let places = &self.core.jobs.places;
        if let Some(place) = places.in_queue(queue.queue).find(|place| place.excludes(&job)) {
            why.get_or_insert_with(|| place.why());
            return Ok(None);
        }
        if !self.group_admits(&job, fetch, why)? {
            return Ok(None);
        }
        if fetch.ignore_start && job.is_fifo() && !self.is_first_of_key(&job)? {
            return Ok(None);
        }
        let mut leased = self.leased(&job, fetch);
        if queue.is_gated() && self.stops_at_gate(&job, &leased)? {
            return Ok(None);
        }
        self.note_start(&job, &mut leased);
        if self.save(Some(&job), Some(&leased))?.is_some() {
            if why.is_none() {
                *why = Some(self.why_key_is_busy(&job)?);
            }
            return Ok(None);
        }
        self.count_start(&job)?;
        self.tally(queue.queue, Tally::Delivered);
        Ok(Some(leased))
    }

    /// Returns whether the fetch's filter and the limits of a job's group allow it to start.
    fn group_admits(&mut self, job: &Job, fetch: &Fetch, why: &mut Option<JobWhy>) -> Step<bool> {
        let Some(group) = &job.row.group else { return Ok(true) };
        if fetch.ignore_groups.contains(&group.id) {
            return Ok(false);
        }
        if let Some(limited) = self.enforce_group_rate(job)? {
            why.get_or_insert(limited);
            return Ok(false);
        }
        let Some(limits) = fetch.group_limit.as_ref().filter(|_| !planted!(GroupLimitIgnored)) else {
            return Ok(true);
        };
        let active = self.group_counts(job.queue.queue, &group.id)?.active;
        let stopping = || self.core.jobs.places.in_queue(job.queue.queue).filter(|place| place.is_in(group));
        let has_room = active + (stopping().count() as u64) < limits.of_tier(group.tier.as_deref());
        if !has_room {
            let saturated = || JobWhy::GroupSaturated(group.id.clone(), active);
            why.get_or_insert_with(|| stopping().next().map_or_else(saturated, Place::why));
        }
        Ok(has_room)
    }

    fn leased(&self, job: &Job, fetch: &Fetch) -> Job {
        let mut leased = job.clone();
        leased.is_resumed = job.row.resumption.is_some();
        leased.catch_up();
        leased.forget_suspension(self.now);
        leased.end_resumption();
        leased.end_aside();
        leased.note_worker(fetch);
        if leased.row.settings.heartbeat.is_some() {
            leased.edit().grace = fetch.grace;
        }
        if job.row.outage_graces > 0 || job.row.snoozed || job.row.waits_for_key {
            leased.edit().waits_for_key = false;
            leased.edit().outage_graces = 0;
            leased.edit().snoozed = false;
        }
        let leased_at =
            self.core.jump.start(self.now, leased.row.settings.expire_in.duration() + fetch.grace.duration());
        let delivery = &mut leased.delivery;
        delivery.lease_generation = self.generation_for(delivery);
        delivery.state = DeliveryState::Leased;
        delivery.hold = Hold::Granted;
        delivery.leased_at = leased_at;
        delivery.delivery_count = delivery.delivery_count.saturating_add(1);
        leased.delivery.due_at = leased.lease_end(self.beat(&leased), fetch.grace);
        leased
    }

    /// Returns the generation of a job's next lease. A fence is an ID and a generation, and the ID of a deleted job can
    /// be used again, so each job starts at its own offset in the lower half of the incarnation's generations.
    fn generation_for(&self, delivery: &DeliveryRow) -> LeaseGeneration {
        let offset = delivery.entered.0.wrapping_mul(GENERATION_STRIDE) % GENERATION_OFFSETS;
        let first = LeaseGeneration(self.core.environment.incarnation.generation_floor().0 + offset);
        self.core.next_generation(delivery).max(first)
    }

    /// Returns whether a job is next for its FIFO key when deferred jobs count too.
    fn is_first_of_key(&mut self, job: &Job) -> Step<bool> {
        if job.state() == JobState::Retry {
            return Ok(true);
        }
        let (prefix, mut after) = (JobKey::named(job.queue.queue, "queued", job.key()), None);
        while let Some(next) = self.refs(&prefix, after, 1)?.pop() {
            if self.row(next)?.is_some_and(|row| row.pending_parents == 0) {
                return Ok(next.order == job.delivery.entered);
            }
            after = Some(next.order);
        }
        Ok(false)
    }
}
