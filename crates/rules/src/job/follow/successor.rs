//! Finds the job that does the work of one that was redriven, debounced, superseded or deduplicated.

use serde::Deserialize;

use crate::apply::Step;
use crate::job::limits::SUCCESSORS_MAX;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobId, JobState};

/// The output of a job that was cancelled in favour of another.
#[derive(Deserialize)]
struct Replacement {
    reason: String,
    existing_id: JobId,
}

impl Transaction<'_> {
    /// Returns `None` also if the successor is gone, since the end of its predecessor is not the result.
    pub(super) fn last_successor(&mut self, name: &str, id: JobId) -> Step<Option<Job>> {
        let Some(mut job) =
            self.job_or_heir(name, id)?.map_or_else(|| self.merged_job(name, id), |job| Ok(Some(job)))?
        else {
            return Ok(None);
        };
        for _ in 0..SUCCESSORS_MAX {
            let Some(id) = self.replacement_of(&job)? else { break };
            let Some(next) = self.replacing_job(&job, id)? else { return Ok(None) };
            job = next;
        }
        Ok(job.row.redriven_as().is_none().then_some(job))
    }

    fn merged_job(&mut self, name: &str, id: JobId) -> Step<Option<Job>> {
        let Ok(queue) = self.core.job_queue(name) else { return Ok(None) };
        self.merged_into(queue.queue, id)?.map_or(Ok(None), |other| self.job_or_heir(name, other))
    }

    fn replacement_of(&mut self, job: &Job) -> Step<Option<JobId>> {
        if job.state() != JobState::Cancelled || !job.row.gave_way {
            return Ok(None);
        }
        let output = self.text_to_copy(&job.entry("output"), job.row.output_bytes)?;
        let replacement = output.and_then(|output| serde_json::from_str::<Replacement>(&output).ok());
        let replacement = replacement.filter(|replacement| match &*replacement.reason {
            "debounced" | "superseded" => true,
            // Every job of a refused flow names the conflict, even if it was another's.
            "duplicate_key" | "policy" | "throttled" => job.row.flow.is_none(),
            _ => false,
        });
        Ok(replacement.map(|replacement| replacement.existing_id))
    }

    fn replacing_job(&mut self, job: &Job, id: JobId) -> Step<Option<Job>> {
        // A job that was created after the replacement has only reused the ID.
        let named = self.load_id(&job.queue, id)?;
        if named.as_ref().is_some_and(|other| other.delivery.sent_at > job.delivery.due_at) {
            return Ok(None);
        }
        let name = self.core.name_of(job.queue.queue);
        // An older heir, which can be `job` itself, continues an earlier job with that ID.
        let is_successor = |next: &Job| named.is_some() || next.delivery.entered > job.delivery.entered;
        Ok(self.job_or_heir(&name, id)?.filter(is_successor))
    }
}
