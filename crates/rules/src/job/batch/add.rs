//! Creates batches, adds their members and seals them. A request whose jobs have IDs can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::offer::Offered;
use super::{BatchPlace, JobBatchRow, JobBatchState, Verdict};
use crate::apply::RuleResult;
use crate::job::limits::{BATCH_QUEUES_MAX, JOBS_MAX, NAME_BYTES_MAX};
use crate::job::request::check::check_text;
use crate::job::transaction::{Job, Payload, Transaction};
use crate::job::{
    JobId, JobOutcome, JobQueueRow, JobTarget, NewJob, OnParentFailure, Refusal, RefusalReason, SentJob,
};
use crate::outcome::Rejection;
use crate::queue::create::check_range;

/// Arguments of [`crate::JobCommand::CreateBatch`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub struct NewBatch {
    /// Its name; at most 255 bytes.
    pub name: Option<Box<str>>,
    /// The queue of its final job.
    pub queue: Box<str>,
    /// The final job. If its ID is that of a batch's final job, that batch is used.
    pub job: NewJob,
    /// The effect of a member that does not complete.
    pub on_parent_failure: OnParentFailure,
}

/// Arguments of [`crate::JobCommand::AddToBatch`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AddMembers {
    /// The jobs; at most 1,000.
    pub jobs: Vec<NewMember>,
    /// Whether to seal the batch afterwards.
    pub seal: bool,
    /// The queue and the fenced attempt of the member that adds them.
    pub member: Option<(Box<str>, JobTarget)>,
}

/// A job to add to a batch. If a member adds it or it has `repeat`, its default ID is derived from its content.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub struct NewMember {
    /// Its queue.
    pub queue: Box<str>,
    /// The job.
    pub job: NewJob,
    /// Distinguishes equal jobs. Default: the number of them that precede it in the request.
    pub repeat: Option<u64>,
    /// Replaces the digest of its content, for a client that changes the content with each send.
    pub digest: Option<[u8; 32]>,
}

impl NewMember {
    /// Returns the digest of its content. A retry on a later version must get the same, so this never changes.
    pub(super) fn digest(&self) -> [u8; 32] {
        if let Some(given) = self.digest {
            return given;
        }
        let NewJob { data, key, dedup_key, group, .. } = &self.job;
        let group = group.as_ref().map(|group| &*group.id);
        let parts = [Some(&*self.queue), data.as_deref(), key.as_deref(), dedup_key.as_deref(), group];
        let add = |hash: Sha256, part: &str| {
            hash.chain_update((part.len() as u64).to_be_bytes()).chain_update(part)
        };
        parts.into_iter().map(Option::unwrap_or_default).fold(Sha256::new(), add).finalize().into()
    }
}

/// Returns the derived ID of each job that needs one. Deriving them from the position instead would lose jobs when a
/// retry adds others, or in another order.
fn derived_ids(batch: JobId, adder: Option<JobId>, jobs: &[NewMember]) -> Vec<Option<JobId>> {
    let mut repeats = BTreeMap::new();
    let mut derive = |member: &NewMember| {
        let digest = member.digest();
        let earlier = *repeats.entry(digest).and_modify(|count| *count += 1).or_insert(0);
        let numbers = [batch.0, adder.unwrap_or_default().0, member.repeat.unwrap_or(earlier).into()];
        let hash =
            Sha256::new_with_prefix(digest).chain_update(numbers.map(u128::to_be_bytes).as_flattened());
        batch.with_random_bits(hash.finalize().iter().fold(0, |bits, byte| bits << 8 | u128::from(*byte)))
    };
    let needs_id = |member: &NewMember| {
        member.job.id.is_none() && (adder.is_some() || member.repeat.is_some() || member.digest.is_some())
    };
    jobs.iter().map(|member| needs_id(member).then(|| derive(member))).collect()
}

impl<'a> Transaction<'a> {
    pub(in crate::job) fn create_batch(
        &mut self,
        new: &NewBatch,
        add: &AddMembers,
    ) -> RuleResult<JobOutcome> {
        let queue = self.check_batch_job(&new.queue, &new.job)?;
        check_text("name", new.name.as_deref(), NAME_BYTES_MAX)?;
        let existing = new.job.id.map_or(Ok(None), |id| self.load_stored(queue, id))?;
        if let Some(id) = existing.and_then(|job| job.final_of()) {
            let choice = self.get_batch(id)?.row.on_parent_failure;
            if new.on_parent_failure != choice {
                let limit = format!("{}, as in batch {id}, which has this final job", choice.word());
                return Err(Rejection::out_of_range(
                    "on_parent_failure",
                    new.on_parent_failure.word(),
                    limit,
                )
                .into());
            }
            return self.add_to_batch(id, add);
        }
        let id = JobId::generate(self.stamp, self.allocate_sequence());
        let (job, payload) = self.draft_batch(id, queue, new);
        if let Some(refusal) = self.admit_or_debounce(&job, &payload, &new.job)? {
            return Err(Rejection::JobConflict(job.row.id, refusal).into());
        }
        self.add_to_batch(id, add)
    }

    /// Begins a batch, and returns its final job for the caller to store.
    pub(super) fn draft_batch(
        &mut self,
        id: JobId,
        queue: &Arc<JobQueueRow>,
        new: &NewBatch,
    ) -> (Job, Payload) {
        let row = JobBatchRow {
            id,
            name: new.name.clone(),
            on_parent_failure: new.on_parent_failure,
            ..JobBatchRow::default()
        };
        self.writes.batches.insert(id, Arc::new(row));
        let (mut job, payload) = self.draft(queue, &new.job);
        job.edit().batch = Some(Box::new(BatchPlace::Final(id)));
        Verdict::Waiting.apply_to(job.edit());
        job.enqueue(self.now);
        (job, payload)
    }

    pub(in crate::job) fn add_to_batch(&mut self, id: JobId, add: &AddMembers) -> RuleResult<JobOutcome> {
        check_range("jobs", add.jobs.len(), 0, JOBS_MAX)?;
        let queues = self
            .each(&add.jobs, |transaction, member| transaction.check_batch_job(&member.queue, &member.job))?;
        let batch = self.get_batch(id)?.row;
        let adder = add.member.as_ref().map(|(queue, target)| self.adder(id, queue, target)).transpose()?;
        let may_add = batch.state() == JobBatchState::Open || adder.is_some();
        let jobs = add.jobs.iter().zip(queues).zip(derived_ids(id, adder, &add.jobs));
        let mut derived = BTreeSet::new();
        let sent = self.each(jobs, |transaction, ((member, queue), derived_id)| {
            let (mut job, payload) = transaction.draft_member(queue, member);
            job.edit().id = derived_id.unwrap_or(job.row.id);
            let has_id = derived_id.or(member.job.id).is_some();
            let earlier = if has_id { transaction.earlier_skip(&batch, &job) } else { Ok(None) };
            let is_member = match derived_id {
                // A new batch has another ID each time that the transaction runs, so a lookup would always miss.
                Some(id) if batch.spans.is_empty() => !derived.insert(id) && matches!(earlier, Ok(None)),
                Some(id) => transaction.find_id(queue.queue, id)?.is_some(),
                None => false,
            };
            let offered = match earlier {
                _ if is_member => Offered::Repeated,
                Ok(Some(refusal)) if !may_add => Offered::Skipped(refusal),
                _ => transaction.offer(&batch, &mut job, &payload, &member.job)?,
            };
            let skipped = matches!(offered, Offered::Skipped(_));
            if has_id {
                transaction.account_for(id, &job, offered, earlier?.is_some())?;
            } else if skipped {
                transaction.count_skipped(id, 1)?;
            }
            let refusal = match offered {
                Offered::Added => None,
                Offered::Repeated => {
                    Some(Refusal { reason: RefusalReason::DuplicateId, existing: job.row.id })
                }
                Offered::Skipped(refusal) => Some(refusal),
            };
            // The final job would otherwise run without any member, because it holds their key while it waits.
            if let Some(refusal) =
                refusal.filter(|refusal| (queue.queue, refusal.existing) == batch.final_job)
            {
                return Err(Rejection::JobConflict(job.row.id, refusal).into());
            }
            Ok(SentJob { queue: member.queue.clone(), id: job.row.id, refusal, flow: None, skipped })
        })?;
        if batch.cancelled || !may_add && sent.iter().any(|job| job.refusal.is_none()) {
            return Err(Rejection::JobBatchClosed(id, batch.state()).into());
        }
        if may_add && let Some(row) = self.edit_batch(id)? {
            row.sealed |= add.seal;
            if row.pending.len() > BATCH_QUEUES_MAX.max(batch.pending.len()) {
                let value = format!("in {} queues", row.pending.len());
                let limit = format!("at most {BATCH_QUEUES_MAX} queues per batch");
                return Err(Rejection::out_of_range("jobs", value, limit).into());
            }
        }
        self.check_quotas()?;
        self.write_batches()?;
        Ok(JobOutcome::Batch(Box::new(self.get_batch(id)?), sent))
    }

    pub(super) fn check_batch_job(&self, name: &str, job: &NewJob) -> RuleResult<&'a Arc<JobQueueRow>> {
        let queue = self.core.job_queue(name)?;
        job.refuse_debounce_in("a batch")?;
        self.core.check_new_job(queue, job)?;
        Ok(queue)
    }

    /// Checks the member that adds jobs, and returns an ID that it keeps through redrives.
    fn adder(&mut self, batch: JobId, queue: &str, target: &JobTarget) -> RuleResult<JobId> {
        let job = self.target(self.core.job_queue(queue)?, target)?.filter(|_| target.is_fenced());
        let job = job.ok_or(Rejection::JobStale(target.id))?;
        if job.member_of() != Some(batch) {
            return Err(Rejection::out_of_range(
                "member.id",
                target.id,
                format!("a member of batch {batch}"),
            )
            .into());
        }
        Ok(job.row.root.unwrap_or(job.row.id))
    }
}
