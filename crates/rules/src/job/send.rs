//! Creates jobs: sends, publishes, and the copies that other rules make.

pub(super) mod debounce;
pub(super) mod dedup;
mod sharing;
mod throttle;
pub(crate) mod update;

use std::collections::BTreeSet;
use std::ops::Bound::Included;
use std::sync::Arc;

use super::request::check::{check_copies, check_count, check_text};
use super::transaction::{Job, Payload, Tally, Transaction};
use crate::apply::{RuleResult, Stop};
use crate::id::Sequence;
use crate::job::limits::NAME_BYTES_MAX;
use crate::job::{
    Dedup, IndexKey, JobId, JobIndex, JobOutcome, JobQueueRow, JobRow, NewJob, Refusal, RefusalReason,
    SentJob, StartTime,
};
use crate::outcome::Rejection;
use crate::planted;
use crate::queue::send::first_delivery;
use crate::queue::{DataKind, DeadReason, DeliveryRow, DeliveryState, MessageContent};
use crate::stamp::nonce;
use crate::state::Totals;
use crate::time::Timestamp;

impl Refusal {
    /// Returns the output of a job that is cancelled for this conflict.
    pub(super) fn output(self) -> String {
        let reason = self.reason.word();
        let existing = self.existing;
        let message = match self.reason {
            RefusalReason::Debounced => format!("debounced: job {existing} runs with its payload"),
            _ => format!("refused because it conflicts with job {existing}"),
        };
        serde_json::json!({ "message": message, "reason": reason, "existing_id": existing }).to_string()
    }
}

impl Job {
    /// Puts the job in the queued state that its start time and parents call for.
    pub(super) fn enqueue(&mut self, now: Timestamp) {
        self.end_aside();
        // The pass may have gone by while it was active.
        if self.queue.is_detaching() {
            self.edit().detached = true;
        }
        if self.row.resumption.is_some() {
            // The queue's rate limits may have changed while it was suspended.
            self.await_resumption();
        }
        let row = &self.row;
        let delivery = &mut self.delivery;
        let blocked = row.pending_parents > 0 && !planted!(ChildNotBlocked);
        let is_due = !blocked && row.start_at <= now;
        delivery.state = if is_due { DeliveryState::Ready } else { DeliveryState::Delayed };
        // A blocked job is next checked when its retention ends.
        delivery.due_at = if blocked { row.keep_until } else { row.start_at.max(delivery.sent_at) };
        delivery.order_at = delivery.sent_at;
        delivery.expires_at = row.keep_until;
        delivery.dead_letter = None;
    }

    /// Sets the start time, and counts the retention from then, or from now if it would already have ended.
    pub(super) fn start_from(&mut self, start_at: Timestamp, now: Timestamp) {
        let row = self.edit();
        let retention = row.settings.retention.duration();
        let kept_from = if start_at.plus(retention) > now { start_at } else { now };
        row.start_at = start_at;
        row.keep_until = kept_from.plus(retention);
        self.enqueue(now);
    }
}

impl Transaction<'_> {
    pub(crate) fn start_time(&self, start: StartTime) -> Timestamp {
        match start {
            StartTime::After(delay) => self.core.jump.end(self.now, delay.duration()),
            StartTime::At(at) => at,
        }
    }

    /// As [`Job::start_from`], with a retention that a pending clock jump does not shorten.
    pub(crate) fn start(&self, job: &mut Job, start_at: Timestamp) {
        job.start_from(start_at, self.now);
        let retention = job.row.settings.retention.duration();
        let jump = self.core.jump;
        let from = self.now.plus(jump.remaining(self.now, start_at));
        let plain = from.plus(retention);
        let moved = jump.keep_until(from.plus(retention));
        if moved > plain.max(job.row.keep_until) {
            job.edit().keep_until = moved;
            job.enqueue(self.now);
        }
    }

    pub(crate) fn send(&mut self, name: &str, jobs: &[NewJob]) -> RuleResult<JobOutcome> {
        let queue = self.core.job_queue(name)?;
        check_count("jobs", jobs.len())?;
        jobs.iter().try_for_each(|job| self.core.check_new_job(queue, job))?;
        let sent = self.send_each(jobs.iter().map(|job| (queue, job)));
        if matches!(sent, Err(Stop::Needs(_))) {
            // The read also finds the end of a short ready index, so that fetching what follows needs no other.
            let rank = |priority| IndexKey::ranked(queue.queue, JobIndex::Ready, priority, Sequence(0));
            _ = self.first(Included(&rank(i32::MAX)), &rank(i32::MIN).end_of_priority(), 0);
            if jobs.iter().any(|job| job.dedup_key.is_some()) {
                self.prefetch_dedup_keys(queue.queue);
            }
        }
        sent
    }

    pub(crate) fn send_after(&mut self, name: &str, jobs: &[NewJob], after: JobId) -> RuleResult<JobOutcome> {
        match self.find_id(self.core.job_queue(name)?.queue, after)? {
            Some(_) => self.send(name, jobs),
            None => Ok(JobOutcome::Sent(Vec::new())),
        }
    }

    pub(crate) fn publish(
        &mut self,
        event: &str,
        job: &NewJob,
        seed: Option<JobId>,
    ) -> RuleResult<JobOutcome> {
        check_text("event", Some(event), NAME_BYTES_MAX)?;
        let queues: Vec<_> =
            self.core.jobs.queues.values().filter(|queue| queue.events.contains(event)).collect();
        self.core.check_reach(queues.iter().map(|queue| queue.queue))?;
        queues.iter().try_for_each(|queue| self.core.check_new_job(queue, job))?;
        check_copies("data", job.data.as_deref(), queues.len())?;
        self.charge_copies(job.data.as_deref(), queues.len());
        let copy_for = |queue: &&Arc<JobQueueRow>| NewJob {
            id: job.id.or(seed.map(|seed| seed.derive_for(queue.queue))),
            ..job.clone()
        };
        let copies: Vec<_> = queues.iter().map(copy_for).collect();
        self.send_each(queues.into_iter().zip(&copies))
    }

    fn send_each<'j>(
        &mut self,
        jobs: impl Iterator<Item = (&'j Arc<JobQueueRow>, &'j NewJob)>,
    ) -> RuleResult<JobOutcome> {
        let mut repeated = BTreeSet::new();
        let sent = self.each(jobs, |transaction, (queue, new)| {
            let (job, payload) = transaction.draft(queue, new);
            let refusal = transaction.admit_or_debounce(&job, &payload, new)?;
            // Of two jobs with one ID, the first request created only the first.
            let is_repeat = transaction.sent_before(&job, refusal)?.is_some() && repeated.insert(job.name());
            let refusal = refusal.filter(|_| !is_repeat);
            Ok(SentJob {
                queue: transaction.core.name_of(queue.queue),
                id: job.row.id,
                refusal,
                flow: None,
                skipped: false,
            })
        })?;
        self.check_quotas()?;
        Ok(JobOutcome::Sent(sent))
    }

    /// Returns the job that an earlier request of the same send has stored, if that is why a draft was refused.
    pub(super) fn sent_before(&mut self, draft: &Job, refusal: Option<Refusal>) -> RuleResult<Option<Job>> {
        let is_duplicate = refusal.is_some_and(|refusal| refusal.reason == RefusalReason::DuplicateId);
        if !is_duplicate || draft.row.send_id.is_none() {
            return Ok(None);
        }
        let first_new = self.core.environment.next_sequence;
        let stored = self.load_stored(&draft.queue, draft.row.id)?;
        Ok(stored.filter(|job| job.row.send_id == draft.row.send_id && job.delivery.entered < first_new))
    }

    /// Checks that the environment has room for the messages that this transaction has created.
    pub(crate) fn check_quotas(&self) -> Result<(), Rejection> {
        let mut more = Totals::default();
        let created =
            self.writes.messages.keys().filter_map(|sequence| self.writes.deliveries.get(sequence)?.as_ref());
        created.for_each(|row| more.add(Totals::of_row(row)));
        if self.core.space_low && more.messages > 0 {
            return Err(Rejection::StorageFull);
        }
        self.core.check_room(self.core.totals, more)
    }

    /// Returns the delivery of a new message with this payload.
    pub(super) fn new_message(&mut self, job: &mut Job, data: Option<&str>) -> Payload {
        let attributes = job.row.id.attributes().into();
        let data_kind = if data.is_some() { DataKind::Json } else { DataKind::None };
        let data = data.unwrap_or_default().as_bytes();
        job.digest_payload(data);
        let content = MessageContent { attributes, data_kind, data: data.into() };
        job.delivery.size_bytes = Totals::of_content(&content).bytes;
        job.delivery.chunks = u32::from(data.len() > self.core.settings.inline_bytes);
        Payload::New(Arc::new(content))
    }

    /// Returns a job with its queue's settings that may start now.
    pub(super) fn blank(&self, queue: &Arc<JobQueueRow>, delivery: DeliveryRow) -> Job {
        let id = JobId::generate(self.stamp, delivery.entered);
        let row = JobRow {
            id,
            delivery: delivery.sequence,
            settings: queue.settings.clone(),
            detached: queue.is_detaching(),
            ..JobRow::default()
        };
        let mut job = Job::new(queue, Arc::new(row), delivery);
        self.start(&mut job, self.now);
        job
    }

    fn fresh(&mut self, queue: &Arc<JobQueueRow>) -> Job {
        let sequence = self.allocate_sequence();
        self.blank(
            queue,
            first_delivery(queue.queue, sequence, nonce(self.stamp.entropy, sequence.0), self.now),
        )
    }

    /// Builds a job without storing it.
    pub(super) fn draft(&mut self, queue: &Arc<JobQueueRow>, new: &NewJob) -> (Job, Payload) {
        let mut job = self.fresh(queue);
        let now = self.now;
        job.configure(new);
        let row = job.edit();
        row.id = new.id.unwrap_or(row.id);
        row.send_id = new.send_id;
        row.key = new.key.clone();
        row.group = new.group.clone();
        row.trace_context =
            (!new.trace_context.is_empty()).then(|| serde_json::json!(new.trace_context).to_string().into());
        row.debounced = new.debounce_delay.is_some();
        let until = new.dedup_window.map(|window| self.core.jump.end(now, window.duration()));
        row.dedup = new.dedup_key.clone().map(|key| Box::new(Dedup { key, until }));
        job.throttle(new.throttle, now);
        let start = new.start.or(new.debounce_delay.map(StartTime::After));
        self.start(&mut job, start.map_or(now, |start| self.start_time(start)));
        let payload = self.new_message(&mut job, new.data.as_deref());
        (job, payload)
    }

    /// Builds a job with the payload, priority, key, group and trace context of `source`, and the settings of `queue`.
    pub(super) fn draft_copy(&mut self, queue: &Arc<JobQueueRow>, source: &Job) -> (Job, Payload) {
        let mut job = self.fresh(queue);
        let DeliveryRow { sequence, priority, chunks, size_bytes, .. } = source.delivery;
        job.delivery.priority = priority;
        job.delivery.chunks = chunks;
        job.delivery.size_bytes = size_bytes;
        job.configure_as(source.row.task.clone(), source.has_own_priority());
        self.start(&mut job, self.now);
        let row = job.edit();
        row.key = source.row.key.clone();
        row.group = source.row.group.clone();
        row.root = source.row.root;
        row.payload_digest = source.row.payload_digest;
        row.renamed = source.row.renamed;
        row.root_queue.clone_from(&source.row.root_queue);
        row.trace_context.clone_from(&source.row.trace_context);
        (job, self.writes.messages.get(&sequence).cloned().unwrap_or(Payload::CopyOf(sequence)))
    }

    /// Stores a new job unless it conflicts with another.
    pub(super) fn admit(&mut self, job: &Job, payload: &Payload) -> RuleResult<Option<Refusal>> {
        if let Some(refusal) = self.throttled_without_task(job)? {
            return Ok(Some(refusal));
        }
        let mut refusal = self.save(None, Some(job))?;
        while let Some(conflict) = refusal
            && self.cancel_holder_early(&job.queue, conflict)?
        {
            refusal = self.save(None, Some(job))?;
        }
        if refusal.is_none() {
            self.writes.messages.insert(job.delivery.sequence, payload.clone());
            self.tally(job.queue.queue, Tally::Sent);
        }
        Ok(refusal)
    }

    /// Stores a client's job. With `debounce_delay` it can replace another, and with `debounce` try the next window.
    pub(super) fn admit_or_debounce(
        &mut self,
        job: &Job,
        payload: &Payload,
        new: &NewJob,
    ) -> RuleResult<Option<Refusal>> {
        let refusal = self.admit_sent(job, payload, new)?;
        refusal.map_or(Ok(()), |refusal| self.share_with_sender(job, refusal))?;
        Ok(refusal)
    }

    fn admit_sent(&mut self, job: &Job, payload: &Payload, new: &NewJob) -> RuleResult<Option<Refusal>> {
        let taken = new.id.map_or(Ok(None), |id| self.find_id(job.queue.queue, id));
        if let Ok(Some(_)) = taken {
            return Ok(Some(Refusal { reason: RefusalReason::DuplicateId, existing: job.row.id }));
        }
        let refusal = match self.replace_waiting(&job.queue, new)? {
            None if job.keeps_debounce_order() => {
                self.supersede_earlier(job)?;
                let mut job = job.clone();
                job.edit().behind = self.is_behind(&job)?;
                self.admit(&job, payload)?
            }
            None => self.admit(job, payload)?,
            replaced => replaced,
        };
        taken?;
        let window = new.throttle.zip(job.row.throttled_at).filter(|_| new.debounce && refusal.is_some());
        let Some((length, start)) = window else { return Ok(refusal) };
        let mut later = job.clone();
        let next = start.plus(length.duration());
        later.edit().throttled_at = Some(next);
        self.start(&mut later, next.max(job.row.start_at));
        self.admit(&later, payload)
    }

    /// Cancels a rejected job whose sender cannot receive an error, with the reason as its output.
    pub(super) fn mark_refused(&mut self, job: &mut Job, refusal: Refusal) -> RuleResult<()> {
        self.share_with_sender(job, refusal)?;
        job.edit().gave_way_to = self.replacement_for(job, refusal)?.map(Box::new);
        self.set_output(job, Some(&refusal.output()));
        self.finish_as(job, DeliveryState::Cancelled, Some(DeadReason::Refused));
        Ok(())
    }
}
