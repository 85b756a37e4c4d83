//! The rules for entries that fail their checksum. A store returns those as [`JobValue::Damaged`], and an entry that
//! its job counts on but that is missing is treated alike.
//!
//! | Entry | Effect |
//! | --- | --- |
//! | A step, a signal, the parsed input or a call's outcome | The job fails without a retry, because running the step again could repeat its effect. |
//! | An output | The job has an `output_error` in its place. |
//! | A page of a stream | Viewers get a gap. |
//! | Progress and log | The job has none. |
//!
//! Only a client's request may be rejected for damage. Background work passes over the entry, and notes it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::due::DAMAGED;
use super::transaction::{Job, Transaction};
use super::{JobAction, JobKey, JobState};
use crate::alert::AlertKind;
use crate::apply::{Step, Stop};
use crate::id::Sequence;
use crate::outcome::Rejection;
use crate::planted;
use crate::stamp::Stamp;
use crate::state::{Core, Task};

const OUTPUT_DAMAGED: &str = "the stored output is damaged";

/// The unfinished jobs with a damaged journal, by delivery. The value is how often the job's steps had been discarded,
/// since discarding them again repairs it.
pub(crate) type DamagedJournals = BTreeMap<Sequence, u32>;

impl JobKey {
    /// Returns the part of a job that this entry holds, if it has a checksum. This is part of the storage format.
    #[must_use]
    pub fn checked_part(&self) -> Option<&'static str> {
        match self.0.split('/').nth(1)? {
            "chore" | "outcome" => Some("the outcome of a call"),
            "journal" | "source_journal" => Some("a step or a signal"),
            "output" | "source" => Some("its output"),
            "report" => Some("its progress or log"),
            "stream" | "source_stream" => Some("a chunk"),
            _ => None,
        }
    }
}

impl Job {
    fn journal_resets(&self) -> u32 {
        self.row.journal.as_ref().map_or(0, |journal| journal.resets)
    }
}

impl Transaction<'_> {
    /// Has a job failed after this transaction, even if that is rejected.
    pub(super) fn note_damaged_journal(&mut self, job: &Job) {
        if job.state() <= JobState::Active && !planted!(DamagedJobRunsOn) {
            self.damaged_journals.insert(job.delivery.sequence, job.journal_resets());
        }
    }

    /// As [`Self::note_damaged_journal`], and returns the rejection of the request.
    pub(super) fn reject_damaged(&mut self, job: &Job) -> Stop {
        self.note_damaged_journal(job);
        Rejection::JobDamaged(job.row.id).into()
    }

    /// Rejects the request if it has passed over a damaged step of an unfinished job.
    pub(super) fn check_no_damage(&self, job: &Job) -> Result<(), Rejection> {
        if self.damaged_journals.contains_key(&job.delivery.sequence) {
            return Err(Rejection::JobDamaged(job.row.id));
        }
        Ok(())
    }

    /// Returns a job's output for the response. If that is damaged, this copy of the job gets an `output_error`.
    pub(super) fn output_of(&mut self, job: &mut Job) -> Step<Option<Arc<str>>> {
        self.charge.returned += job.row.output_bytes;
        self.output_to_copy(job)
    }

    /// As [`Self::output_of`], for one that is only written again.
    pub(super) fn output_to_copy(&mut self, job: &mut Job) -> Step<Option<Arc<str>>> {
        let output = self.text_to_copy(&job.entry("output"), job.row.output_bytes)?;
        if output.is_none() && job.row.output_bytes > 0 {
            job.edit().output_error = Some(OUTPUT_DAMAGED.into());
        }
        Ok(output)
    }

    /// As [`Self::output_of`], for the output of the job of which this is a dead letter or a notification.
    pub(super) fn source_output_of(&mut self, job: &mut Job) -> Step<Option<Arc<str>>> {
        let bytes = job.row.source.as_ref().map_or(0, |source| source.output_bytes);
        if bytes == 0 {
            return Ok(None);
        }
        let output = self.text(&job.entry("source"), bytes)?;
        if output.is_none()
            && let Some(source) = &mut job.edit().source
        {
            source.output_error = Some(OUTPUT_DAMAGED.into());
        }
        Ok(output)
    }

    /// Returns the job if it has failed it.
    fn fail_if_damaged(&mut self, delivery: Sequence, resets: u32) -> Step<Option<Job>> {
        let job = self.delivery(delivery)?.and_then(|row| self.job_of(row));
        let Some(job) = job.filter(|job| job.journal_resets() == resets) else { return Ok(None) };
        Ok(self.transition(&job, JobAction::FailTerminal, Some(DAMAGED))?.then_some(job))
    }
}

impl Core {
    pub(super) fn quarantine_journals(&mut self, found: DamagedJournals) {
        if !found.is_empty() {
            self.jobs.damaged_journals.extend(found);
            self.tasks.add(Task::Quarantine);
        }
    }

    /// Fails some of the jobs that have a damaged journal. One that cannot fail now is noted again by its next run.
    pub(crate) fn fail_damaged_journals(&mut self, stamp: &Stamp) -> Step<()> {
        let noted: Vec<_> = self.jobs.damaged_journals.clone().into_iter().collect();
        let results = self.maintain(stamp, |transaction| {
            transaction.each_that_fits(&noted, |transaction, (delivery, resets)| {
                transaction.fail_if_damaged(*delivery, *resets)
            })
        })?;
        for (delivery, _) in noted.iter().take(results.len()) {
            self.jobs.damaged_journals.remove(delivery);
        }
        for job in results.into_iter().flatten() {
            self.jobs.quarantined += 1;
            let (id, name) = (job.row.id, self.name_of(job.queue.queue));
            let message =
                || format!("A stored step of job {id} in {name} is damaged, so the job has failed.");
            self.raise(AlertKind::QueueFailed, &name, stamp, message);
        }
        Ok(())
    }
}
