//! Copies a job that has ended to its dead-letter, `on_complete` and `on_failure` queues, in the commit that ends it.

use crate::apply::RuleResult;
use crate::job::transaction::{Job, Payload, Tally, Transaction};
use crate::job::{FailureReason, JobState, JobValue, Policy, Setting, SettingSet, Source, Successor};
use crate::planted;

impl Transaction<'_> {
    pub(in crate::job) fn notify_end(&mut self, job: &Job, output: Option<&str>) -> RuleResult<()> {
        let settings = &job.row.settings;
        let state = job.state();
        let dead_letter = settings.dead_letter.as_deref().filter(|_| state == JobState::Failed);
        let on_complete = settings.on_complete.as_deref();
        let on_complete =
            on_complete.filter(|_| state != JobState::Cancelled || !planted!(CancelNotNotified));
        let copies = [(dead_letter, None), (on_complete, Some(state))].into_iter();
        let copies = copies.filter_map(|(name, state)| Some((name?, state)));
        self.each(copies, |transaction, (name, state)| transaction.copy_ended(name, job, state, output))
            .map(drop)
    }

    /// Copies an ended job to a queue, if that still exists. A copy that the queue's policy rejects is stored
    /// as cancelled.
    fn copy_ended(
        &mut self,
        name: &str,
        job: &Job,
        state: Option<JobState>,
        output: Option<&str>,
    ) -> RuleResult<()> {
        let Ok(queue) = self.core.job_queue(name) else { return Ok(()) };
        let (mut copy, payload) = self.draft_copy(queue, job);
        self.mark_as_copy(job, &mut copy, state, None, output);
        if state.is_none() {
            copy.keep_cost_of(job);
            copy.keep_given_options_of(job);
            copy.edit().batch = job.row.batch_place().map(Box::new);
            copy.edit().caller.clone_from(&job.row.caller);
            self.copy_history(job, &mut copy)?;
            self.keep_journal(job, &mut copy)?;
            self.keep_stream(job, &mut copy)?;
            self.tally(queue.queue, Tally::DeadLetter);
            let mut failed = job.clone();
            let successor = Successor { queue: name.into(), id: copy.row.id, redriven: false };
            failed.edit().successor = Some(Box::new(successor));
            self.replace(job, &failed)?;
        }
        self.admit_copy(copy, &payload)
    }

    /// Sends the job that handles a failure, with the options of its own task.
    pub(in crate::job) fn notify_failure(
        &mut self,
        job: &Job,
        reason: Option<FailureReason>,
        error: Option<&str>,
    ) -> RuleResult<()> {
        let settings = &job.row.settings;
        let name = settings.on_failure.as_deref().filter(|_| reason.is_some());
        let Some(queue) = name.and_then(|name| self.core.job_queue(name).ok()) else { return Ok(()) };
        let state =
            if reason == Some(FailureReason::Failed) { JobState::Failed } else { JobState::Cancelled };
        let task = settings.on_failure_task.clone().filter(|_| job.row.task.is_some());
        let would_run_again = queue.queue == job.queue.queue && task.is_none();
        if would_run_again || state == JobState::Cancelled && planted!(FailureNotSent) {
            return Ok(());
        }
        let (mut copy, payload) = self.draft_copy(queue, job);
        let row = copy.edit();
        row.renamed |= task.is_some();
        // Under the other policies, jobs without a key refuse or block each other. The copy's ID would not do as its key,
        // because that changes whenever the transaction runs again after reading the key's entries.
        let needs_key = !matches!(queue.policy, Policy::Singleton | Policy::Standard);
        row.key = needs_key
            .then(|| format!("on_failure/{}/{}", job.delivery.entered, job.row.failures_sent).into());
        copy.delivery.priority = 0;
        copy.configure_as(task.or_else(|| job.row.task.clone()), false);
        self.start(&mut copy, self.now);
        self.mark_as_copy(job, &mut copy, Some(state), reason, error);
        self.keep_input(job, &mut copy)?;
        self.follow_end(job.name(), copy.name());
        self.admit_copy(copy, &payload)
    }

    fn admit_copy(&mut self, mut copy: Job, payload: &Payload) -> RuleResult<()> {
        if let Some(refusal) = self.admit(&copy, payload)? {
            self.mark_refused(&mut copy, refusal)?;
            self.admit(&copy, payload)?;
        }
        Ok(())
    }

    fn mark_as_copy(
        &mut self,
        job: &Job,
        copy: &mut Job,
        state: Option<JobState>,
        reason: Option<FailureReason>,
        output: Option<&str>,
    ) {
        if job.row.root.is_none() {
            self.set_root(job, copy);
        }
        copy.pin(SettingSet::of([Setting::DeadLetter, Setting::OnComplete, Setting::OnFailure]));
        let row = copy.edit();
        // Two queues that name each other would otherwise pass a job back and forth forever.
        row.settings.dead_letter = None;
        row.settings.on_complete = None;
        row.settings.on_failure = None;
        row.source = Some(Box::new(Source {
            queue: self.core.name_of(job.queue.queue),
            id: job.row.id,
            created_at: job.delivery.sent_at,
            state,
            reason,
            retry_count: job.retry_count(),
            output_bytes: output.map_or(0, str::len) as u64,
            output_error: job.row.output_error.clone(),
            null_output: job.row.null_output,
            given: None,
            retried: false,
            debounced_at: job.row.debounced.then_some(job.delivery.entered),
            journal: None,
            stream: None,
        }));
        if let Some(output) = output {
            self.put(copy.entry("source"), Some(JobValue::Text(output.into())));
        }
    }
}
