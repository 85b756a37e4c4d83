//! What follows when one job is to do the work of another that a key or a policy refuses.
//!
//! Invariant: a child that does a sender's work is not cancelled with its call. And a call does not get the result for another
//! payload only because neither job has a key.

use std::sync::Arc;

use sha2::{Digest, Sha256};

use crate::apply::RuleResult;
use crate::job::transaction::{Job, Transaction};
use crate::job::{Caller, JobKey, JobQueueRow, JobState, Policy, Refusal, RefusalReason};
use crate::planted;

fn waiters_in(queue: &JobQueueRow) -> JobKey {
    JobKey::named(queue.queue, "waiters", "")
}

impl Job {
    pub(super) fn digest_payload(&mut self, data: &[u8]) {
        let merges = matches!(self.queue.policy, Policy::Exclusive | Policy::Short | Policy::Stately);
        let hash = (merges && self.row.key.is_none()).then(|| Sha256::digest(data));
        self.edit().payload_digest =
            hash.and_then(|hash| hash.first_chunk().copied()).map(u64::from_be_bytes);
    }

    /// Returns the entry of a child that waits for the empty key of an `exclusive` queue.
    pub(in crate::job) fn waiter_entry(&self) -> Option<JobKey> {
        let is_waiter = self.is_exclusive() && self.row.waits_for_key && self.state().is_queued();
        is_waiter.then(|| waiters_in(&self.queue).at(self.delivery.entered))
    }

    fn is_exclusive(&self) -> bool {
        self.queue.policy == Policy::Exclusive && !self.row.detached
    }

    /// Returns the call that awaits it, unless a sender may need it too. A debounced job may have another sender's payload.
    pub(in crate::job) fn sole_caller(&self) -> Option<&Caller> {
        self.row.waiting_caller().filter(|caller| !caller.is_shared && !self.row.debounced)
    }

    /// Includes a child that its call no longer awaits, since a retry of the parent can await it again.
    fn is_unshared_child(&self) -> bool {
        self.row.called_by().is_some_and(|caller| !caller.is_shared)
    }

    /// Notes that a sender needs it too, if a call has created it.
    pub(in crate::job) fn mark_shared(&mut self) {
        if self.is_unshared_child() && !planted!(SharedChildCancelled) {
            self.edit().caller.iter_mut().for_each(|caller| caller.is_shared = true);
        }
    }
}

impl Transaction<'_> {
    /// Notes that the job which refuses a new one does its work. A refused child joins that job's wait list instead.
    pub(in crate::job) fn share_with_sender(&mut self, refused: &Job, refusal: Refusal) -> RuleResult<()> {
        if refused.row.waiting_caller().is_some() {
            return Ok(());
        }
        self.share_with_successor(refused, refusal)
    }

    /// Notes that the job which takes this one's place does any sender's work that this one had.
    pub(in crate::job) fn share_with_successor(&mut self, job: &Job, refusal: Refusal) -> RuleResult<()> {
        if job.sole_caller().is_some() || refusal.reason == RefusalReason::Debounced {
            return Ok(());
        }
        let Some(existing) = self.load_stored(&job.queue, refusal.existing)? else { return Ok(()) };
        let existing = self.last_heir(existing)?;
        if existing.state() > JobState::Active || !existing.is_unshared_child() {
            return Ok(());
        }
        let mut shared = existing.clone();
        shared.mark_shared();
        self.replace(&existing, &shared)
    }

    /// Refuses a job that would take the empty key ahead of a child that waits for it, which frequent sends could do forever.
    pub(in crate::job) fn earlier_waiter(
        &mut self,
        old: Option<&Job>,
        new: &Job,
    ) -> RuleResult<Option<Refusal>> {
        let needs_key = new.is_exclusive()
            && new.row.key.is_none()
            && new.state() <= JobState::Active
            && !new.row.waits_for_key;
        if !needs_key || old.is_some_and(|old| old.state() <= JobState::Active) {
            return Ok(None);
        }
        let waiter = self.first_ref(&waiters_in(&new.queue))?;
        let waiter = waiter.map_or(Ok(None), |waiter| self.row(waiter))?;
        Ok(waiter.map(|waiter| Refusal { reason: RefusalReason::Policy, existing: waiter.id }))
    }

    /// Returns whether a job that a call awaits must wait for the job that refuses it, and then run itself.
    pub(in crate::job) fn needs_own_run(&mut self, job: &Job, refusal: Refusal) -> RuleResult<bool> {
        if refusal.reason != RefusalReason::Policy || job.row.key.is_some() || !job.is_awaited() {
            return Ok(false);
        }
        let existing = self.load_stored(&job.queue, refusal.existing)?;
        // A blocked job may depend on the caller.
        let digest = existing.filter(|job| !job.is_blocked()).and_then(|job| job.row.payload_digest);
        Ok(digest.is_none() || digest != job.row.payload_digest)
    }

    /// Stores a job that is retried, resumed or redriven. A child without a key passes a blocked job that refuses it, since
    /// that job may depend on its caller.
    pub(in crate::job) fn store_past_blocked(
        &mut self,
        job: &mut Job,
        store: impl Fn(&mut Self, &Job) -> RuleResult<Option<Refusal>>,
    ) -> RuleResult<Option<Refusal>> {
        let Some(refusal) = store(self, job)? else { return Ok(None) };
        let may_pass =
            refusal.reason == RefusalReason::Policy && job.row.key.is_none() && job.row.called_by().is_some();
        if !may_pass
            || !self.load_stored(&job.queue, refusal.existing)?.is_some_and(|other| other.is_blocked())
        {
            return Ok(Some(refusal));
        }
        job.edit().waits_for_key = true;
        let refusal = store(self, job)?;
        if refusal.is_none() {
            self.make_way_for_waiters(&job.queue)?;
        }
        Ok(refusal)
    }

    /// Makes a blocked holder of the empty key wait for that key, if others do. It may be blocked on them.
    pub(in crate::job) fn make_way_for_waiters(&mut self, queue: &Arc<JobQueueRow>) -> RuleResult<()> {
        if queue.policy != Policy::Exclusive || self.first_ref(&waiters_in(queue))?.is_none() {
            return Ok(());
        }
        let holder = self.get_ref(&JobKey::unique(queue.queue, "holder", ""))?;
        let holder = holder.map_or(Ok(None), |holder| self.load(queue, holder))?;
        let Some(holder) = holder.filter(Job::is_blocked) else { return Ok(()) };
        let mut waiter = holder.clone();
        waiter.edit().waits_for_key = true;
        self.replace(&holder, &waiter)
    }
}
