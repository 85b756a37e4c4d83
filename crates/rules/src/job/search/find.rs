//! Reads and purges pages of jobs.

use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use crate::apply::RuleResult;
use crate::id::{QueueNumber, Sequence};
use crate::job::limits::{JOBS_MAX, KEY_BYTES_MAX, PAGE_BYTES};
use crate::job::request::check::{check_count, check_text};
use crate::job::transaction::{Job, Transaction};
use crate::job::worker::Worker;
use crate::job::{
    Find, IndexKey, JobAction, JobId, JobIndex, JobKey, JobOutcome, JobQueueRow, JobRef, JobState, JobValue,
    JobView, Policy, Selection,
};
use crate::outcome::Rejection;
use crate::queue::{DeliveryRow, DeliveryState};

impl Job {
    /// Returns whether it is an active copy for `on_failure`, whose worker needs the error.
    pub(in crate::job) fn is_handling_failure(&self) -> bool {
        self.state() == JobState::Active
            && self.row.source.as_ref().is_some_and(|source| source.reason.is_some())
    }

    /// Returns the size of its payload, outputs and report.
    pub(crate) fn size_bytes(&self) -> u64 {
        let source = self.row.source.as_ref().map_or(0, |source| source.output_bytes);
        self.delivery.size_bytes + self.row.output_bytes + source + u64::from(self.row.report_bytes)
    }
}

impl Transaction<'_> {
    pub(crate) fn view(&mut self, mut job: Job, outputs: bool) -> RuleResult<JobView> {
        let output = if outputs && job.row.output_bytes > 0 { self.output_of(&mut job) } else { Ok(None) };
        let has_source_output = outputs || job.is_handling_failure();
        let source_output = if has_source_output { self.source_output_of(&mut job) } else { Ok(None) };
        self.charge.attached += job.delivery.size_bytes + job.row.held_bytes();
        self.charge.returned += if outputs { job.row.report_bytes.into() } else { 0 };
        let report = if outputs { self.report_of(&job)? } else { None };
        let batch_counts = self.batch_before(&job)?.map(|batch| Box::new(batch.counts()));
        let is_scoped_by_queue = job.is_scoped_by_queue();
        let has_named_task = job.named_task().is_some();
        let Job { queue, row, delivery, is_resumed, .. } = job;
        Ok(JobView {
            worker: self.core.jobs.holders.worker_of(delivery.sequence).map(Worker::name),
            row,
            delivery,
            policy: queue.policy,
            content: None,
            output: output?,
            source_output: source_output?,
            report,
            batch_counts,
            is_resumed,
            is_scoped_by_queue,
            has_named_task,
        })
    }

    pub(crate) fn find(&mut self, name: &str, find: &Find) -> RuleResult<JobOutcome> {
        let (jobs, next) = self.page(name, find, PAGE_BYTES)?;
        Ok(JobOutcome::Found(self.each(jobs, |transaction, job| transaction.view(job, true))?, next))
    }

    pub(crate) fn purge(&mut self, name: &str, find: &Find) -> RuleResult<JobOutcome> {
        let (jobs, next) = self.page(name, find, u64::MAX)?;
        let deleted = self.each_that_fits(&jobs, Self::purge_one)?;
        let (done, rest) = jobs.split_at(deleted.len());
        let next = if rest.is_empty() { next } else { done.last().map(|last| last.delivery.entered) };
        let mut deleted: Vec<_> = deleted.into_iter().flatten().collect();
        if matches!(find.selection, Selection::All | Selection::Orders(_)) {
            deleted.extend(self.purge_cancelled_children(name, &find.states)?);
        }
        Ok(JobOutcome::Affected(deleted, next))
    }

    /// Deletes the jobs of a queue that were in one of `states` until this purge cancelled them by deleting a parent. A
    /// later page would no longer find them.
    fn purge_cancelled_children(&mut self, name: &str, states: &[JobState]) -> RuleResult<Vec<JobId>> {
        let queue = self.core.job_queue(name)?;
        let written = self.writes.deliveries.values().flatten();
        let children: Vec<_> = written
            .filter(|row| row.queue == queue.queue && row.state == DeliveryState::Cancelled)
            .filter_map(|row| self.job_of(self.core.rows.live(row.sequence)?.clone()))
            .filter(|before| before.state().is_queued() && states.contains(&before.state()))
            .collect();
        Ok(self.each(&children, Self::purge_one)?.into_iter().flatten().collect())
    }

    fn purge_one(&mut self, job: &Job) -> RuleResult<Option<JobId>> {
        // Deleting a parent may have changed it since it was read.
        let Some(job) = self.load(&job.queue, job.reference())? else { return Ok(None) };
        Ok(self.transition(&job, JobAction::Delete, None)?.then_some(job.row.id))
    }

    /// Returns the matching jobs of one page, and the cursor of the next.
    fn page(&mut self, name: &str, find: &Find, most_bytes: u64) -> RuleResult<(Vec<Job>, Option<Sequence>)> {
        let queue = self.core.job_queue(name)?;
        check_count("page_size", find.limit)?;
        // Orders come from an index of the wanted states, so few of those jobs are filtered out.
        let is_filtered = JobState::ALL.iter().any(|state| !find.states.contains(state))
            && !matches!(find.selection, Selection::Orders(_));
        let examined = if is_filtered { JOBS_MAX } else { find.limit };
        let mut selected = self.select(queue, find, examined + 1)?;
        let mut next = selected.get(examined - 1).map(|job| job.order).filter(|_| selected.len() > examined);
        selected.truncate(examined);
        let loaded = self.each(selected, |transaction, job| transaction.load(queue, job))?;
        let mut jobs = Vec::<Job>::new();
        let mut bytes = 0;
        for job in loaded
            .into_iter()
            .flatten()
            .filter(|job| find.states.contains(&job.state()) && !self.has_expired(job))
        {
            if jobs.len() == find.limit || bytes >= most_bytes {
                next = jobs.last().map(|last| last.delivery.entered);
                break;
            }
            bytes += job.size_bytes();
            jobs.push(job);
        }
        Ok((jobs, next))
    }

    /// Returns the selected jobs after the cursor, in creation order: all of them, or at least `limit`.
    fn select(&mut self, queue: &Arc<JobQueueRow>, find: &Find, limit: usize) -> RuleResult<Vec<JobRef>> {
        let number = queue.queue;
        let mut jobs: Vec<JobRef> = match &find.selection {
            Selection::All => {
                let start = IndexKey::start(number, JobIndex::Order);
                let from = find.after.map_or(start, |after| IndexKey::order(number, after).after());
                let found = self.scan(Included(&from), &start.end(), limit)?;
                found.iter().filter_map(|(_, value)| value.job()).collect()
            }
            Selection::Ids(ids) => {
                check_count("ids", ids.len())?;
                self.each(ids, |transaction, id| transaction.find_id(number, *id))?
                    .into_iter()
                    .flatten()
                    .collect()
            }
            Selection::Key(key) => {
                check_text("singleton_key", Some(key), KEY_BYTES_MAX)?;
                let kinds = [("queued", true), ("started", false)].into_iter();
                let kinds =
                    kinds.filter(|(_, queued)| find.states.iter().any(|state| state.is_queued() == *queued));
                let found = self.each(kinds, |transaction, (kind, _)| {
                    transaction.refs(&JobKey::named(number, kind, key), find.after, limit)
                })?;
                found.into_iter().flatten().collect()
            }
            Selection::Message(id) => {
                let row =
                    self.delivery(id.sequence)?.filter(|row| row.queue == number && row.message_id() == *id);
                row.iter().map(DeliveryRow::job_ref).collect()
            }
            Selection::Orders(orders) => {
                let found = self.each(orders, |transaction, order| {
                    transaction.get_ref(&IndexKey::order(number, *order))
                })?;
                found.into_iter().flatten().collect()
            }
        };
        jobs.retain(|job| Some(job.order) > find.after);
        jobs.sort_unstable_by_key(|job| job.order);
        jobs.dedup();
        Ok(jobs)
    }

    pub(crate) fn blocked_keys(
        &mut self,
        name: &str,
        after: Option<&str>,
        limit: usize,
    ) -> RuleResult<JobOutcome> {
        let queue = self.core.job_queue(name)?;
        if queue.policy != Policy::KeyStrictFifo {
            return Err(Rejection::Unsuited { name: name.into(), wanted: "a key_strict_fifo queue" }.into());
        }
        check_text("page_token", after, KEY_BYTES_MAX)?;
        let keys = self.keys_of_class(queue.queue, "failed", after, limit)?;
        Ok(JobOutcome::Keys(keys.into_iter().map(|(key, _)| key).collect()))
    }

    /// Returns the singleton keys that have a unique entry of a class.
    pub(in crate::job) fn keys_of_class(
        &mut self,
        queue: QueueNumber,
        class: &str,
        after: Option<&str>,
        limit: usize,
    ) -> RuleResult<Vec<(Box<str>, JobRef)>> {
        let prefix = JobKey::unique(queue, class, "");
        let after = after.map(|key| JobKey::unique(queue, class, key));
        let found = self.scan(after.as_ref().map_or(Included(&prefix), Excluded), &prefix.end(), limit)?;
        let key_of =
            |(key, value): &(JobKey, JobValue)| Some((key.0.strip_prefix(&*prefix.0)?.into(), value.job()?));
        Ok(found.iter().filter_map(key_of).collect())
    }
}
