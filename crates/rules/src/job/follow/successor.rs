//! Finds the job that does the work of one that was redriven, debounced, superseded or deduplicated.

use serde::Deserialize;

use crate::apply::Step;
use crate::job::limits::SUCCESSORS_MAX;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobId, JobState};

/// The most that the output of a replaced job can have.
const REPLACEMENT_BYTES_MAX: u64 = 256;

/// The output of a job that was cancelled in favour of another.
#[derive(Deserialize)]
struct Replacement {
    reason: String,
    existing_id: JobId,
}

impl Transaction<'_> {
    pub(super) fn last_successor(&mut self, name: &str, id: JobId) -> Step<Option<Job>> {
        let Some(mut job) =
            self.job_or_heir(name, id)?.map_or_else(|| self.merged_job(name, id), |job| Ok(Some(job)))?
        else {
            return Ok(None);
        };
        for _ in 0..SUCCESSORS_MAX {
            let Some(next) = self.replacement_of(&job)? else { break };
            job = next;
        }
        Ok(Some(job))
    }

    fn merged_job(&mut self, name: &str, id: JobId) -> Step<Option<Job>> {
        let Ok(queue) = self.core.job_queue(name) else { return Ok(None) };
        self.merged_into(queue.queue, id)?.map_or(Ok(None), |other| self.job_or_heir(name, other))
    }

    fn replacement_of(&mut self, job: &Job) -> Step<Option<Job>> {
        if job.state() != JobState::Cancelled || job.row.output_bytes > REPLACEMENT_BYTES_MAX {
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
        let name = self.core.name_of(job.queue.queue);
        replacement.map_or(Ok(None), |replacement| self.job_or_heir(&name, replacement.existing_id))
    }
}
