//! Copies a job that has ended to its dead-letter and `on_complete` queues, in the commit that ends it.

use crate::apply::Step;
use crate::job::transaction::{Job, Tally, Transaction};
use crate::job::{JobState, JobValue, Setting, SettingSet, Source, Successor};
use crate::planted;

impl Transaction<'_> {
    pub(in crate::job) fn notify_end(&mut self, job: &Job, output: Option<&str>) -> Step<()> {
        let (settings, state) = (&job.row.settings, job.state());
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
    ) -> Step<()> {
        let Ok(queue) = self.core.job_queue(name) else { return Ok(()) };
        let (mut copy, payload) = self.draft_copy(queue, job);
        if job.row.root.is_none() {
            self.set_root(job, &mut copy);
        }
        copy.pin(SettingSet::of([Setting::DeadLetter, Setting::OnComplete]));
        let row = copy.edit();
        // Two queues that name each other would otherwise pass a job back and forth forever.
        row.settings.dead_letter = None;
        row.settings.on_complete = None;
        row.source = Some(Box::new(Source {
            queue: self.core.name_of(job.queue.queue),
            id: job.row.id,
            created_at: job.delivery.sent_at,
            state,
            retry_count: job.retry_count(),
            output_bytes: output.map_or(0, str::len) as u64,
            output_error: job.row.output_error.clone(),
            retried: false,
            debounced_at: job.row.debounced.then_some(job.delivery.entered),
            journal: None,
        }));
        if let Some(output) = output {
            self.put(copy.entry("source"), Some(JobValue::Text(output.into())));
        }
        if state.is_none() {
            copy.edit().batch = job.row.batch_place().map(Box::new);
            self.copy_history(job, &mut copy)?;
            self.keep_journal(job, &mut copy)?;
            self.tally(queue.queue, Tally::DeadLetter);
            let mut failed = job.clone();
            let successor = Successor { queue: name.into(), id: copy.row.id, redriven: false };
            failed.edit().successor = Some(Box::new(successor));
            self.replace(job, &failed)?;
        }
        if let Some(refusal) = self.admit(&copy, &payload)? {
            self.mark_refused(&mut copy, refusal);
            self.admit(&copy, &payload)?;
        }
        Ok(())
    }
}
