//! The trailing debounce: an upsert of the key's job that has never started.
//!
//! Invariant: a job starts after the last send, with its payload, and no older payload runs after it.

mod order;

use std::ops::Bound::Included;
use std::sync::Arc;

use crate::apply::RuleResult;
use crate::id::{LeaseGeneration, Sequence};
use crate::job::follow::forwards::Forward;
use crate::job::limits::SPAN_MAX;
use crate::job::request::check::check_span;
use crate::job::transaction::{Job, Transaction};
use crate::job::{
    JobKey, JobQueueRow, JobRef, JobState, NewJob, Policy, Refusal, RefusalReason, Span, StartTime,
    UpdateJobs,
};
use crate::outcome::Rejection;
use crate::planted;

impl NewJob {
    pub(in crate::job) fn check_debounce(&self, policy: Policy) -> Result<(), Rejection> {
        let invalid = |field, value: &str, limit: &str| Err(Rejection::out_of_range(field, value, limit));
        let Some(delay) = self.debounce_delay else {
            let missing =
                |_| invalid("debounce_delay", "missing", "a delay, because debounce_delay_max is set");
            return self.debounce_delay_max.map_or(Ok(()), missing);
        };
        check_span("debounce_delay", Some(delay), Span::ZERO, SPAN_MAX)?;
        check_span("debounce_delay_max", self.debounce_delay_max, delay, SPAN_MAX)?;
        // The other policies can refuse the job that has to follow one which has started.
        if !matches!(policy, Policy::Standard | Policy::Singleton | Policy::KeyStrictFifo) {
            let value = format!("set under the policy {}", policy.word());
            return invalid("debounce_delay", &value, "the policy standard, singleton or key_strict_fifo");
        }
        let excluded = match self {
            Self { key: None, .. } => {
                return invalid("singleton_key", "missing", "a key, because debounce_delay is set");
            }
            Self { start: Some(StartTime::After(_)), .. } => "delay",
            Self { start: Some(StartTime::At(_)), .. } => "start_at",
            Self { throttle: Some(_), .. } => "throttle",
            Self { dedup_key: Some(_), .. } => "dedup_key",
            _ => return Ok(()),
        };
        invalid(excluded, "set", "none, because debounce_delay is set")
    }

    /// Rejects a trailing debounce where each job has to be stored.
    pub(in crate::job) fn refuse_debounce_in(&self, place: &str) -> Result<(), Rejection> {
        self.debounce_delay.map_or(Ok(()), |_| {
            Err(Rejection::out_of_range("debounce_delay", "set", format!("none in {place}")))
        })
    }
}

impl Job {
    fn is_replaceable(&self) -> bool {
        // A release takes its attempt off the count, but leaves its generation. A redrive leaves its root.
        let is_new = self.state() == JobState::Created
            && self.delivery.lease_generation == LeaseGeneration::default()
            && self.row.root.is_none();
        self.row.debounced && (is_new || planted!(DebounceReplacesStarted))
    }
}

impl Transaction<'_> {
    /// Applies a debounced send to the job that waits for its key. Returns `None` if it needs a job of its own.
    pub(in crate::job) fn replace_waiting(
        &mut self,
        queue: &Arc<JobQueueRow>,
        new: &NewJob,
    ) -> RuleResult<Option<Refusal>> {
        let (Some(delay), Some(key)) = (new.debounce_delay, &new.key) else { return Ok(None) };
        let queued = JobKey::named(queue.queue, "queued", key);
        let newest = self.last_ref(&queued);
        if let Some(id) = new.id.filter(|_| !planted!(DebouncedRepeatApplied))
            && let Some(merged) = self.forwarded(queue.queue, Forward::Merged(id))?
        {
            return Ok(Some(Refusal { reason: RefusalReason::Debounced, existing: merged.id }));
        }
        let Some(newest) = newest? else { return Ok(None) };
        let Some(job) = self
            .load(queue, newest)?
            .filter(|job| job.is_replaceable() && !self.has_expired(job) && !self.precedes_cancel_all(job))
        else {
            return Ok(None);
        };
        let latest = new.debounce_delay_max.map(|most| job.delivery.sent_at.plus(most.duration()));
        let start_at = latest.into_iter().fold(self.start_time(StartTime::After(delay)), Ord::min);
        let update = UpdateJobs {
            data: Some(new.data.clone()),
            start: Some(StartTime::At(start_at)),
            group: Some(new.group.clone()),
            ..UpdateJobs::default()
        };
        // The options of earlier sends must not linger.
        let mut plain = job.clone();
        plain.configure(new);
        self.replace(&job, &plain)?;
        self.update_one(&plain, &update)?;
        if let Some(id) = new.id {
            self.forward(queue.queue, Forward::Merged(id), job.identity())?;
        }
        Ok(Some(Refusal { reason: RefusalReason::Debounced, existing: job.row.id }))
    }

    /// Returns the newest job with a prefix. Stores read only forwards, so this is a binary search with at most one probe for
    /// each bit of an order. The probes are round numbers, which the next send finds in the cache.
    pub(in crate::job) fn last_ref(&mut self, prefix: &JobKey) -> RuleResult<Option<JobRef>> {
        let Some(mut last) = self.first_ref(prefix)? else { return Ok(None) };
        let end = prefix.end();
        if self.refs(prefix, Some(last.order), 1)?.is_empty() {
            return Ok(Some(last));
        }
        for bit in (0..=self.writes.next_sequence.0.ilog2()).rev() {
            // The newest order agrees with `last` in all higher bits.
            let probe = Sequence(((last.order.0 >> bit) | 1) << bit);
            if probe > last.order {
                let found = self.first(Included(&prefix.at(probe)), &end, 1)?;
                last = found.and_then(|(_, value)| value.job()).unwrap_or(last);
            }
        }
        Ok(Some(last))
    }
}
