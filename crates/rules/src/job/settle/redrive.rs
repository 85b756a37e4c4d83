//! Replaces dead letters with new jobs, which get the current settings and policy of their destination. A task's job that
//! returns to its own queue keeps the options of the call that sent it.

use std::sync::Arc;

use crate::apply::RuleResult;
use crate::job::request::check::check_count;
use crate::job::settle::dead_letters::Origin;
use crate::job::settle::end::End;
use crate::job::transaction::{Job, Payload, Transaction};
use crate::job::{JobKey, JobOutcome, JobQueueRow, Redrive, Redriven, Refusal, Successor};
use crate::outcome::Rejection;

impl Transaction<'_> {
    pub(crate) fn redrive(&mut self, name: &str, redrive: &Redrive) -> RuleResult<JobOutcome> {
        let queue = self.core.job_queue(name)?;
        check_count("ids", redrive.ids.len())?;
        if redrive.destination.as_deref() == Some(name) {
            return Err(Rejection::out_of_range(
                "destination",
                name,
                "a queue other than the one being redriven",
            )
            .into());
        }
        let results =
            self.each_or_split(&redrive.ids, |transaction, id| match transaction.load_id(queue, *id)? {
                Some(job) => transaction.redrive_job(&job, redrive),
                None => Ok(None),
            })?;
        if redrive.validate_only {
            self.discard_writes();
        }
        Ok(JobOutcome::Redriven(results.into_iter().flatten().collect()))
    }

    /// Redrives a job, by default to its source. Returns `None` if it is not waiting, must keep its place, or is the
    /// dead letter of a job that has been retried.
    pub(crate) fn redrive_job(&mut self, job: &Job, redrive: &Redrive) -> RuleResult<Option<Redriven>> {
        let job = &self.swept(job)?;
        // Taking a job from behind a held FIFO key would let it overtake the holder, and a suspended job must keep the
        // ID to which its signal will be sent. The heir of a copy for `on_failure` would not know the failure.
        if !job.state().is_queued()
            || job.row.suspension(&job.delivery).is_some()
            || job.row.source.as_ref().is_some_and(|source| source.reason.is_some())
            || job.is_fifo()
                && self.get_ref(&job.unique("holder"))?.is_some_and(|holder| holder != job.reference())
        {
            return Ok(None);
        }
        let failed = match self.origin(job)? {
            Origin::Absent => None,
            Origin::Failed(failed) => Some(self.swept(&failed)?),
            Origin::Retried => return Ok(None),
        };
        let destination =
            redrive.destination.as_deref().or(job.row.source.as_ref().map(|source| &*source.queue));
        // A redrive also changes the failed job, and takes its place in a batch, flow or call.
        let reaches_source =
            job.dead_letter_source().is_none_or(|source| self.core.reach.contains(&source.queue));
        let destination = destination.filter(|name| reaches_source && self.core.reach.contains(name));
        match destination.and_then(|name| self.core.job_queue(name).ok()) {
            Some(destination) => self.redrive_one(job, failed.as_ref(), destination, redrive).map(Some),
            None => Ok(Some(Redriven::Unroutable)),
        }
    }

    /// Redrives the dead letter `job`. `failed` is the job that it was copied from, if that still exists.
    fn redrive_one(
        &mut self,
        job: &Job,
        failed: Option<&Job>,
        destination: &Arc<JobQueueRow>,
        redrive: &Redrive,
    ) -> RuleResult<Redriven> {
        let (mut copy, payload) = self.draft_copy(destination, job);
        copy.keep_cost_of(job);
        let source = job
            .dead_letter_source()
            .filter(|source| self.core.number_of(&source.queue) == Some(destination.queue));
        if let Some(given) = source.and_then(|source| source.given.as_deref())
            && !redrive.reset_options
            && copy.is_of_declared_task()
        {
            copy.configure_with(given);
            self.start(&mut copy, self.now);
        }
        self.copy_history(job, &mut copy)?;
        self.inherit_journal(job, &mut copy)?;
        self.inherit_stream(job, &mut copy)?;
        copy.edit().caller.clone_from(&job.row.caller);
        // It may have another sender's payload, and the copy need not be debounced.
        if job.row.debounced || job.dead_letter_source().is_some_and(|source| source.debounced_at.is_some()) {
            copy.mark_shared();
        }
        copy.edit().wait_lists.clone_from(&job.row.wait_lists);
        let predecessor = failed.unwrap_or(job);
        self.inherit_flow(predecessor, &mut copy)?;
        self.inherit_batch(predecessor, &mut copy)?;
        let name = self.core.name_of(destination.queue);
        let Some(refusal) = self.admit_heir(job, &mut copy, &payload)? else {
            self.hand_over_flow(predecessor, &copy)?;
            self.adopt_calls(&copy)?;
            self.follow_heir(&copy)?;
            let predecessor = self.leave_batch(predecessor)?;
            let job = if failed.is_some() {
                self.replace_failed(&predecessor, &copy, redrive.keep_blocked)?;
                job
            } else {
                &predecessor
            };
            return self.end(job, End::Redriven).map(|_| Redriven::Moved(name));
        };
        self.put(JobKey::history(copy.delivery.sequence), None);
        self.erase_journals(&copy)?;
        self.erase_streams(&copy);
        let output = serde_json::json!({
            "message": format!("not redriven because it conflicts with job {} in queue {name}", refusal.existing),
            "reason": "redrive_conflict",
            "destination": name,
            "policy": destination.policy.word(),
            "singletonKey": job.row.key,
        });
        self.end(job, End::Failed(Some(&output.to_string()))).map(|_| Redriven::Conflict(name))
    }

    /// Stores a redriven job. That of a debounced job keeps the order of its key.
    fn admit_heir(
        &mut self,
        dead_letter: &Job,
        heir: &mut Job,
        payload: &Payload,
    ) -> RuleResult<Option<Refusal>> {
        let source = dead_letter
            .dead_letter_source()
            .filter(|source| self.core.number_of(&source.queue) == Some(heir.queue.queue));
        // The failed job may have been deleted, so this stands in for it.
        let failed = source.and_then(|source| source.debounced_at).map(|order| {
            let mut failed = heir.clone();
            failed.edit().debounced = true;
            failed.delivery.entered = order;
            failed
        });
        if let Some(failed) = failed.filter(Job::keeps_debounce_order) {
            if let Some(refusal) = self.debounce_conflict(&failed)? {
                return Ok(Some(refusal));
            }
            heir.edit().debounced = true;
            heir.edit().behind = self.is_behind(&failed)?;
        }
        self.store_past_blocked(heir, |transaction, heir| transaction.admit(heir, payload))
    }

    /// Marks a failed job as redriven. In its own FIFO queue, its heir takes the key, so that no later job overtakes it.
    fn replace_failed(&mut self, failed: &Job, heir: &Job, keep_blocked: bool) -> RuleResult<()> {
        let is_replaced = !(keep_blocked && failed.is_fifo());
        let mut redriven = failed.clone();
        let row = redriven.edit();
        row.in_flow = false;
        row.blocking = false;
        row.pending_parents = 0;
        row.failed_parents = 0;
        let queue = self.core.name_of(heir.queue.queue);
        let successor = Successor { queue, id: heir.row.id, redriven: true };
        row.flow = None;
        row.successor = Some(Box::new(successor));
        row.replaced = is_replaced;
        self.replace(failed, &redriven)?;
        let takes_key =
            is_replaced && failed.is_fifo() && failed.queue.queue == heir.queue.queue && !heir.is_blocked();
        let Some(heir) = self.load(&heir.queue, heir.reference())?.filter(|_| takes_key) else {
            return Ok(());
        };
        let mut holder = heir.clone();
        holder.edit().retrying = true;
        self.replace(&heir, &holder)
    }
}
