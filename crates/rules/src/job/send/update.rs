//! Changes queued jobs, or with an upsert sends one if none matches.
//!
//! Message contents are immutable, because they are cached by sequence. New data therefore replaces the message and
//! its delivery. The job keeps its ID, creation time, counts and position.

use std::sync::Arc;

use crate::apply::RuleResult;
use crate::job::limits::{DATA_BYTES_MAX, KEY_BYTES_MAX, UPDATED_MAX};
use crate::job::request::check::{check_bytes, check_copies, check_group, check_start, check_text};
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobKey, JobOutcome, JobQueueRow, Matching, NewJob, UpdateJobs};
use crate::outcome::Rejection;

impl Transaction<'_> {
    pub(crate) fn update(&mut self, name: &str, update: &UpdateJobs) -> RuleResult<JobOutcome> {
        let queue = self.core.job_queue(name)?;
        check_text("singleton_key", update.key.as_deref(), KEY_BYTES_MAX)?;
        check_bytes("data", update.data.as_ref().and_then(Option::as_deref), DATA_BYTES_MAX)?;
        check_group(update.group.as_ref().and_then(Option::as_ref))?;
        check_start(update.start, self.now)?;
        if !update.upsert && !update.trace_context.is_empty() {
            return Err(Rejection::out_of_range("trace_context", "set", "none unless upsert is set").into());
        }
        self.core.check_job_options(name, &update.options)?;
        let jobs = self.matching(queue, update)?;
        if jobs.is_empty() && update.upsert {
            let job = NewJob {
                id: update.id,
                data: update.data.clone().flatten(),
                priority: update.priority.unwrap_or_default(),
                has_zero_priority: update.priority == Some(0),
                start: update.start,
                key: update.key.clone(),
                group: update.group.clone().flatten(),
                options: update.options.clone(),
                trace_context: update.trace_context.clone(),
                ..NewJob::default()
            };
            return self.send(name, &[job]);
        }
        if let Some(job) = jobs.iter().find(|job| update.data.is_some() && job.row.has_progress()) {
            let limit = format!("none, because job {} has stored steps that used its data", job.row.id);
            return Err(Rejection::out_of_range("job.data", "set", limit).into());
        }
        let data = update.data.as_ref().and_then(Option::as_deref);
        check_copies("data", data, jobs.len())?;
        self.charge_copies(data, jobs.len());
        let ids = self.each(jobs, |transaction, mut job| {
            if update.upsert {
                job.mark_shared();
            }
            transaction.update_one(&job, update).map(|()| job.row.id)
        })?;
        self.check_quotas()?;
        Ok(JobOutcome::Affected(ids, None))
    }

    fn matching(&mut self, queue: &Arc<JobQueueRow>, update: &UpdateJobs) -> RuleResult<Vec<Job>> {
        let key = match (update.id, &update.key) {
            (Some(id), _) => {
                return Ok(self
                    .load_id(queue, id)?
                    .into_iter()
                    .filter(|job| job.state().is_queued())
                    .collect());
            }
            (None, Some(key)) => key,
            (None, None) => {
                return Err(Rejection::out_of_range("id", "missing", "an id or a singleton_key").into());
            }
        };
        let limit = if update.matching == Matching::Oldest { 1 } else { UPDATED_MAX + 1 };
        let mut found = self.refs(&JobKey::named(queue.queue, "queued", key), None, limit)?;
        if found.len() > UPDATED_MAX {
            let limit = format!("a key with at most {UPDATED_MAX} queued jobs, unless match is oldest");
            return Err(Rejection::out_of_range("singleton_key", key, limit).into());
        }
        if update.matching == Matching::Newest {
            found.drain(..found.len().saturating_sub(1));
        }
        let jobs = self.each(found, |transaction, job| transaction.load(queue, job))?;
        // A job that has stored steps is under way, so new data is for the next job of its key.
        let is_under_way = |job: &Job| update.data.is_some() && job.row.has_progress();
        Ok(jobs.into_iter().flatten().filter(|job| !self.has_expired(job) && !is_under_way(job)).collect())
    }

    pub(in crate::job) fn update_one(&mut self, job: &Job, update: &UpdateJobs) -> RuleResult<()> {
        let mut next = job.clone();
        next.reconfigure(update);
        let row = next.edit();
        if update.options.retry_limit.is_some() {
            row.retries_added = 0;
        }
        row.group = update.group.as_ref().unwrap_or(&row.group).clone();
        if update.start.is_some() || update.options.retention.is_some() {
            self.start(&mut next, update.start.map_or(job.row.start_at, |start| self.start_time(start)));
        }
        if let Some(data) = &update.data {
            self.replace_payload(job, &mut next, data.as_deref())?;
        }
        self.replace(job, &next)
    }

    /// Gives the next state of a queued job a new message. The caller saves it.
    pub(in crate::job) fn replace_payload(
        &mut self,
        job: &Job,
        next: &mut Job,
        data: Option<&str>,
    ) -> RuleResult<()> {
        self.erase_input(next);
        let sequence = self.allocate_sequence();
        next.edit().delivery = sequence;
        next.delivery.sequence = sequence;
        next.delivery.message = sequence;
        let payload = self.new_message(next, data);
        self.writes.messages.insert(sequence, payload);
        self.copy_history(job, next)
    }
}
