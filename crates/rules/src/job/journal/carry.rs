//! Carries a journal through a dead letter and its redrive, and deletes it.

use std::sync::Arc;

use super::{Journal, Place, StepKind, StepRow, StepView};
use crate::apply::RuleResult;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobKey, JobValue};

impl Transaction<'_> {
    /// Copies a failed job's journal to its dead letter, which can outlive it.
    pub(in crate::job) fn keep_journal(&mut self, failed: &Job, letter: &mut Job) -> RuleResult<()> {
        letter.edit().sent_as.clone_from(&failed.row.sent_as);
        letter.edit().sent_order = failed.first_order();
        let Some(journal) = &failed.row.journal else { return Ok(()) };
        let kept = self.copy_journal(journal, &Place::own(failed), &Place::source(letter))?;
        if let Some(source) = &mut letter.edit().source {
            source.journal = Some(kept);
        }
        Ok(())
    }

    /// Copies a job's parsed input to its failure handler, because a schema can generate values.
    pub(in crate::job) fn keep_input(&mut self, failed: &Job, handler: &mut Job) -> RuleResult<()> {
        let input_bytes = failed.row.journal.as_ref().map_or(0, |journal| journal.input_bytes);
        self.copy_text(&Place::own(failed).input(), Place::source(handler).input(), input_bytes)?;
        if let Some(source) = handler.edit().source.as_mut().filter(|_| input_bytes > 0) {
            source.journal =
                Some(Box::new(Journal { input_bytes, bytes: input_bytes.into(), ..Journal::default() }));
        }
        Ok(())
    }

    /// Gives the heir of a redriven job the journal that a dead letter has kept, or that of any other job.
    pub(in crate::job) fn inherit_journal(&mut self, job: &Job, heir: &mut Job) -> RuleResult<()> {
        heir.edit().sent_as = Some(Box::new(self.sent_as(job)));
        heir.edit().sent_order = job.first_order();
        let is_dead_letter = job.dead_letter_source().is_some();
        let (journal, place) = if is_dead_letter {
            (job.row.source_journal(), Place::source(job))
        } else {
            (job.row.journal.as_deref(), Place::own(job))
        };
        if let Some(journal) = journal {
            heir.edit().journal = Some(self.copy_journal(journal, &place, &Place::own(heir))?);
            self.rename_workflow(job, heir);
            if is_dead_letter {
                self.renew_unreceived(heir, true)?;
            } else if job.row.root.is_none() || job.row.source.is_some() {
                // The idempotency keys of its steps must stay the same.
                self.set_root(job, heir);
            }
        }
        Ok(())
    }

    /// A workflow that is named after its queue takes the name of the heir's, since no worker there lists the old one.
    fn rename_workflow(&self, job: &Job, heir: &mut Job) {
        let origin = match job.dead_letter_source() {
            Some(source) => source.queue.clone(),
            None => self.core.name_of(job.queue.queue),
        };
        if heir.row.task.as_deref() == Some(&*origin) {
            return;
        }
        let destination = self.core.name_of(heir.queue.queue);
        if let Some(workflow) =
            heir.journal_mut().workflow.as_mut().filter(|workflow| workflow.name == origin)
        {
            workflow.name = destination;
        }
    }

    fn copy_journal(&mut self, journal: &Journal, from: &Place, to: &Place) -> RuleResult<Box<Journal>> {
        let input = self.copy_text(&from.input(), to.input(), journal.input_bytes);
        let steps = self.steps_at(from, 0..journal.length)?;
        self.hold_calls(&steps)?;
        let mut intact = steps.iter().map(|step| step.number).peekable();
        for damaged in (0..journal.length).filter(|number| intact.next_if_eq(number).is_none()) {
            self.put(to.step(damaged), Some(JobValue::Damaged));
        }
        self.each(&steps, |transaction, step| {
            let number = step.number;
            let row = &step.row;
            transaction.put_step(to, step);
            let result = transaction.copy_text(&from.result(number), to.result(number), row.result_bytes);
            transaction.copy_text(&from.replay(number), to.replay(number), row.long_replay_bytes).and(result)
        })?;
        input.map(|()| {
            Box::new(Journal { suspension: None, departed_at: None, indexed: 0, ..journal.clone() })
        })
    }

    /// Copies a text of this size. The copy of a damaged one is damaged too.
    fn copy_text(&mut self, from: &JobKey, to: JobKey, bytes: u32) -> RuleResult<()> {
        if bytes > 0 {
            let text = self.text_to_copy(from, bytes.into())?;
            self.put(to, Some(text.map_or(JobValue::Damaged, JobValue::Text)));
        }
        Ok(())
    }

    /// Returns these signals with their data, except those whose data is damaged.
    fn load_signals(&mut self, place: &Place, signals: Vec<StepView>) -> RuleResult<Vec<StepView>> {
        let mut signals = self.each(signals, |transaction, step| {
            let result =
                transaction.text_to_copy(&place.result(step.number), step.row.result_bytes.into())?;
            Ok(StepView { result, ..step })
        })?;
        signals.retain(|step| step.result.is_some() || step.row.result_bytes == 0);
        Ok(signals)
    }

    /// Makes a queued job start over. It keeps the intact signals that no wait has taken.
    pub(in crate::job) fn discard_steps(&mut self, job: &Job) -> RuleResult<()> {
        let place = Place::own(job);
        let mut steps = self.steps_of(job)?;
        steps.retain(|step| step.row.kind == StepKind::Signal && step.row.is_pending());
        let signals = self.load_signals(&place, steps)?;
        let mut next = job.clone();
        self.end_suspension(&mut next);
        let old = std::mem::take(next.journal_mut());
        self.erase_steps(&place, &old)?;
        self.erase_step_index(job)?;
        next.journal_mut().resets = old.resets.saturating_add(1);
        for signal in signals {
            let row = StepRow { is_refused: false, ..Arc::unwrap_or_clone(signal.row) };
            self.append(&mut next, row, signal.result, None);
        }
        self.replace(job, &next)
    }

    pub(in crate::job) fn erase_journals(&mut self, job: &Job) -> RuleResult<()> {
        if let Some(journal) = &job.row.journal {
            self.erase_steps(&Place::own(job), journal)?;
        }
        if let Some(journal) = job.row.source_journal() {
            self.erase_steps(&Place::source(job), journal)?;
        }
        Ok(())
    }

    fn erase_steps(&mut self, place: &Place, journal: &Journal) -> RuleResult<()> {
        self.release_calls(place, journal)?;
        // The results are not loaded, but deleting gigabytes in one commit would stall the store.
        self.charge.written += journal.bytes / 4;
        for number in 0..journal.length {
            self.put(place.step(number), None);
            self.put(place.result(number), None);
            if journal.has_long_replays {
                self.put(place.replay(number), None);
            }
        }
        if journal.input_bytes > 0 {
            self.put(place.input(), None);
        }
        Ok(())
    }
}
