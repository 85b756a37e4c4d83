//! Background work on jobs: start times, expired leases, retention, undelivered leases and deleted queues.

use std::ops::Bound::{Excluded, Included};
use std::ops::Range;

use super::settle::end::End;
use super::transaction::{Job, Tally, Transaction};
use crate::apply::{RuleResult, Stop};
use crate::change::LeaseKey;
use crate::id::{QueueNumber, Sequence};
use crate::job::limits::{HELD_WITHOUT_SPACE, RERUNS_MAX};
use crate::job::{IndexKey, JobKey, JobRef, JobState, JobValue, Setting, SettingSet};
use crate::queue::claim::next_claim_check;
use crate::queue::{DeliveryRow, DeliveryState, DueKey, Hold, LeaseRef};
use crate::record::RecordKey;
use crate::stamp::Stamp;
use crate::state::Core;

/// The most jobs in one step of background work, each of which may have to wait for a read.
const STEP_JOBS: usize = 250;

pub(crate) const TIMED_OUT: &str = r#"{"value":{"message":"job timed out"}}"#;
pub(crate) const HEARTBEAT_MISSED: &str = r#"{"value":{"message":"job heartbeat timeout"}}"#;
pub(crate) const DAMAGED: &str = r#"{"message":"the job's stored data is damaged"}"#;

impl Core {
    pub(super) fn step_jobs(&self) -> usize {
        self.settings.due_per_batch.clamp(1, STEP_JOBS)
    }

    pub(crate) fn run_due_jobs(&mut self, number: QueueNumber, stamp: &Stamp) -> RuleResult<()> {
        let Some(queue) = self.queues.get(&number) else { return Ok(()) };
        let most = self.step_jobs();
        let is_due = |key: &&DueKey| key.due_at <= self.elapsed_to(stamp.now);
        let leases = queue.leased.iter().take_while(is_due).take(if self.defer_leases { 0 } else { most });
        let mut due: Vec<DueKey> =
            queue.delayed.iter().take_while(is_due).take(most).chain(leases).copied().collect();
        due.sort_unstable();
        let due: Vec<_> = due.iter().map(|key| key.sequence).collect();
        let done = self
            .maintain(stamp, |transaction| {
                transaction.each_that_fits(due.iter().copied(), Transaction::handle_due)
            })?
            .len();
        if due.len() >= most || done < due.len() { Err(Stop::Yield) } else { Ok(()) }
    }

    /// Deletes the jobs that the expiry sweep found, and lets the sweep continue.
    pub(crate) fn expire_jobs(&mut self, stamp: &Stamp) -> RuleResult<()> {
        let sequences = self.jobs.expiring.clone();
        let done = self
            .maintain(stamp, |transaction| transaction.each_that_fits(sequences, Transaction::expire))?
            .len();
        self.jobs.expiring.drain(..done);
        if !self.jobs.expiring.is_empty() {
            return Err(Stop::Yield);
        }
        self.sweeps.expiry.scanning = false;
        Ok(())
    }

    pub(crate) fn undo_job_leases(&mut self, stamp: &Stamp) -> RuleResult<()> {
        let leases = self.jobs.undoing.clone();
        self.maintain(stamp, |transaction| {
            transaction.each(leases, |transaction, lease| transaction.undo(&lease))
        })?;
        self.jobs.undoing.clear();
        Ok(())
    }

    /// Fails the jobs among the first leases, and returns the number of those leases.
    pub(crate) fn fail_damaged_jobs(&mut self, leases: Vec<LeaseRef>, stamp: &Stamp) -> RuleResult<usize> {
        let fail =
            |transaction: &mut Transaction<'_>, lease: LeaseRef| match transaction.job_of_lease(&lease)? {
                Some(job) => transaction.end(&job, End::Failed(Some(DAMAGED))),
                None => Ok(false),
            };
        self.maintain(stamp, |transaction| transaction.each_that_fits(leases, fail)).map(|done| done.len())
    }

    /// Deletes a page of a deleted queue's entries, and updates the batches, calls and children that they name. The core's
    /// own sweep deletes its deliveries.
    pub(crate) fn sweep_job_entries(&mut self, stamp: &Stamp) -> RuleResult<()> {
        let Some(&queue) = self.jobs.deleted_queues.first() else { return Ok(()) };
        let is_swept = self.maintain(stamp, |transaction| {
            let (page, is_last) = transaction.first_entries(&JobKey::queue(queue))?;
            let keys = page.iter().flat_map(|(key, _)| [Some(key.clone()), key.mirror(queue)]);
            keys.flatten().for_each(|key| transaction.put(key, None));
            let batches = transaction.remove_queue_from_batches(queue, &page);
            let calls = transaction.remove_queue_from_calls(queue, &page);
            transaction.orphan_children_of_queue(queue, &page).and(batches).and(calls).map(|()| is_last)
        })?;
        if is_swept {
            self.jobs.deleted_queues.remove(&queue);
            self.batch.records.insert(RecordKey::DeletedQueue(queue));
        }
        if self.jobs.deleted_queues.is_empty() { Ok(()) } else { Err(Stop::Yield) }
    }
}

impl Transaction<'_> {
    /// Returns the jobs for one step through a range of creation order, and where the next step starts.
    pub(super) fn step_through(
        &mut self,
        queue: QueueNumber,
        orders: &Range<Sequence>,
    ) -> RuleResult<(Vec<JobRef>, Sequence)> {
        let from = IndexKey::order(queue, orders.start);
        let most = self.core.step_jobs();
        let found = self.scan(Included(&from), &from.end(), most)?;
        let jobs: Vec<_> =
            found.iter().filter_map(|(_, value)| value.job()).filter(|job| job.order < orders.end).collect();
        let next = jobs.get(most - 1).map_or(orders.end, |last| last.order.next());
        Ok((jobs, next))
    }

    /// Returns the first entries with a prefix, which can be of any size, and whether they are all.
    pub(super) fn first_entries(&mut self, prefix: &JobKey) -> RuleResult<(Vec<(JobKey, JobValue)>, bool)> {
        let end = prefix.end();
        let most = self.core.step_jobs();
        let mut page: Vec<(JobKey, JobValue)> = Vec::new();
        while page.len() < most && !self.is_full() {
            let from = page.last().map_or(Included(prefix), |(key, _)| Excluded(key));
            let Some(entry) = self.first(from, &end, most - page.len() + 1)? else { return Ok((page, true)) };
            page.push(entry);
        }
        Ok((page, false))
    }

    fn handle_due(&mut self, sequence: Sequence) -> RuleResult<()> {
        let Some(delivery) = self.delivery(sequence)? else { return Ok(()) };
        let Some(job) = self.job_of(delivery.clone()) else { return self.adopt(delivery) };
        if job.state() == JobState::Active {
            return self.end_expired_lease(&job);
        }
        if job.delivery.expires_at <= self.now {
            return self.expire(sequence);
        }
        // A parent that failed earlier in this step may have cancelled it.
        if !job.state().is_queued() {
            return Ok(());
        }
        let mut due = job.clone();
        due.enqueue(self.now);
        self.end_snooze(&mut due);
        self.replace(&job, &due)
    }

    /// Turns a plain message into a job with its queue's settings.
    fn adopt(&mut self, delivery: DeliveryRow) -> RuleResult<()> {
        let Some(queue) = self.core.jobs.queues.get(&delivery.queue) else { return Ok(()) };
        let visible_at = delivery.order_at;
        let expires_at = delivery.expires_at;
        let mut job = self.blank(queue, delivery);
        let task = self.take_task_of_message(&job)?;
        job.configure_as(task, job.delivery.priority != 0);
        self.start(&mut job, visible_at);
        if expires_at < job.row.keep_until {
            job.pin(SettingSet::of([Setting::Retention]));
        }
        job.edit().keep_until = job.row.keep_until.min(expires_at);
        job.enqueue(self.now);
        if let Some(refusal) = self.save(None, Some(&job))? {
            self.mark_refused(&mut job, refusal)?;
            self.save(None, Some(&job))?;
        }
        Ok(())
    }

    fn end_expired_lease(&mut self, job: &Job) -> RuleResult<()> {
        // Before the claim, which would keep the worker from settling the job from SQL.
        if let Some(extended) = self.with_grace(job) {
            return self.replace(job, &extended);
        }
        let delivery = &job.delivery;
        let is_void = delivery.lease_generation < self.core.environment.leases_void_below;
        // Its worker may be retrying a completion for which there is no space.
        if self.core.space_exhausted && !is_void {
            let mut held = job.clone();
            held.delivery.due_at = self.now.plus(HELD_WITHOUT_SPACE.duration());
            return self.replace(job, &held);
        }
        if !self.claim(job) {
            let mut held = job.clone();
            held.delivery.due_at = next_claim_check(self.now);
            self.tally(delivery.queue, Tally::Prolonged(LeaseKey::of(delivery), delivery.due_at));
            return self.replace(job, &held);
        }
        if is_void {
            return self.release(job);
        }
        // A grace period can carry a lease past the job's expiry, although it was a heartbeat that was missed.
        let last_beat = job.row.heartbeat_at.unwrap_or_default().max(delivery.leased_at);
        let ended_at =
            if job.row.outage_graces > 0 { job.lease_end(last_beat, job.row.grace) } else { delivery.due_at };
        let timed_out = ended_at >= delivery.leased_at.plus(job.row.settings.expire_in.duration());
        if job.row.settings.rerun_lost && !timed_out && delivery.lost_lease_count + 1 < RERUNS_MAX {
            let mut lost = job.clone();
            lost.delivery.lost_lease_count += 1;
            self.record_attempt(job, Some(HEARTBEAT_MISSED))?;
            return self.release(&lost);
        }
        self.fail(job, Some(if timed_out { TIMED_OUT } else { HEARTBEAT_MISSED })).map(drop)
    }

    fn expire(&mut self, sequence: Sequence) -> RuleResult<()> {
        let now = self.now;
        let has_expired = |row: &DeliveryRow| row.state != DeliveryState::Leased && row.expires_at <= now;
        // A plain message is adopted first, and expires as a job.
        let Some(delivery) = self.delivery(sequence)?.filter(has_expired) else { return Ok(()) };
        let Some(job) = self.job_of(delivery) else { return Ok(()) };
        if job.is_blocked() && self.keep_for_parents(&job)?
            || self.keep_for_key(&job)?
            || self.keep_for_dependents(&job)?
        {
            return Ok(());
        }
        if job.state().is_queued() {
            self.tally(job.queue.queue, Tally::Expired(job.delivery.message_id()));
            return self.end(&job, End::Expired).map(drop);
        }
        self.warn_if_key_is_freed(&job);
        self.end(&job, End::Deleted).map(drop)
    }

    /// Returns the job that a lease holds.
    pub(super) fn job_of_lease(&mut self, lease: &LeaseRef) -> RuleResult<Option<Job>> {
        let is_held = |row: &DeliveryRow| {
            row.state == DeliveryState::Leased
                && (row.message_id(), row.lease_generation) == (lease.message, lease.generation)
        };
        Ok(self.delivery(lease.delivery)?.filter(is_held).and_then(|row| self.job_of(row)))
    }

    fn undo(&mut self, lease: &LeaseRef) -> RuleResult<()> {
        // A heartbeat shows that the lease did reach a worker.
        let job = self.job_of_lease(lease)?.filter(|job| job.delivery.hold != Hold::Extended);
        let Some(job) = job else { return Ok(()) };
        self.tally(job.queue.queue, Tally::Undone);
        self.refund_start(&job)?;
        self.release(&job)
    }
}
