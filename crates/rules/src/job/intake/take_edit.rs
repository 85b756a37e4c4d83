//! Applies changes to jobs that a SQL statement selected. Its transaction has already committed, so a change that no
//! longer fits the job is skipped and reported.

use crate::apply::RuleResult;
use crate::job::transaction::{Job, Transaction};
use crate::job::{EditAction, JobAction, JobEdit, JobState, SkippedEdit, StartTime, UpdateJobs};
use crate::planted;
use crate::state::Core;

impl Core {
    /// Returns the edits that were skipped since the last call.
    pub fn take_skipped_edits(&mut self) -> Vec<SkippedEdit> {
        std::mem::take(&mut self.jobs.skipped_edits)
    }
}

impl Transaction<'_> {
    pub(in crate::job) fn take_edit(&mut self, name: &str, edit: &JobEdit) -> RuleResult<()> {
        let job = self.core.job_queue(name).map_or(Ok(None), |queue| self.load_id(queue, edit.id))?;
        let is_done = match &job {
            Some(job) => self.edit(job, edit)?,
            None => edit.action == EditAction::Delete,
        };
        if !is_done {
            let found = job.as_ref().map(Job::state);
            self.writes.skipped_edits.push(SkippedEdit { queue: name.into(), edit: edit.clone(), found });
        }
        Ok(())
    }

    /// Returns whether the job is now as the edit requests.
    fn edit(&mut self, job: &Job, edit: &JobEdit) -> RuleResult<bool> {
        let state = job.state();
        let has_started = job.delivery.delivery_count > edit.attempts && !planted!(EditIgnoresStart);
        let is_requeued = edit.state > JobState::Active && state <= JobState::Active;
        match edit.action {
            EditAction::Cancel if state == JobState::Cancelled => Ok(true),
            EditAction::Cancel => self.transition(job, JobAction::Cancel, None),
            EditAction::Delete if has_started || is_requeued => Ok(false),
            EditAction::Delete => self.transition(job, JobAction::Delete, None),
            EditAction::Update { .. } if has_started || !state.is_queued() => Ok(false),
            EditAction::Update { priority, start_at } => {
                let update =
                    UpdateJobs { priority, start: start_at.map(StartTime::At), ..UpdateJobs::default() };
                self.update_one(job, &update).map(|()| true)
            }
        }
    }
}
