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

use std::collections::BTreeSet;
use std::sync::Arc;

use super::due::DAMAGED;
use super::transaction::{Job, Transaction};
use super::{JobAction, JobKey, JobState};
use crate::alert::AlertKind;
use crate::apply::{RuleResult, Stop};
use crate::id::Sequence;
use crate::outcome::Rejection;
use crate::planted;
use crate::stamp::Stamp;
use crate::state::{Core, Task};

const OUTPUT_DAMAGED: &str = "the stored output is damaged";

/// The damaged journals of unfinished jobs.
pub(crate) type DamagedJournals = BTreeSet<JournalName>;

/// Identifies a job's journal beyond the end of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct JournalName {
    delivery: Sequence,
    /// How often the job's steps have been discarded, since that repairs it.
    resets: u32,
}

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
    fn journal_name(&self) -> JournalName {
        let resets = self.row.journal.as_ref().map_or(0, |journal| journal.resets);
        JournalName { delivery: self.delivery.sequence, resets }
    }
}

impl Transaction<'_> {
    /// Has a job failed after this transaction, even if that is rejected.
    pub(super) fn note_damaged_journal(&mut self, job: &Job) {
        // If this transaction is not applied, the sequences of its new jobs go to others. Their first run finds the damage.
        let is_stored =
            job.delivery.sequence < self.core.environment.next_sequence || planted!(DamageFollowsSequence);
        if is_stored && job.state() <= JobState::Active && !planted!(DamagedJobRunsOn) {
            self.damaged_journals.insert(job.journal_name());
        }
    }

    /// Runs a read of a job. That leaves the job alone, unless it may be its worker's.
    pub(crate) fn inspect<T>(
        &mut self,
        job: &Job,
        read: impl FnOnce(&mut Self) -> RuleResult<T>,
    ) -> RuleResult<T> {
        let result = read(self);
        if job.state() != JobState::Active || self.core.is_server_paused() {
            self.damaged_journals.clear();
        }
        result
    }

    /// As [`Self::note_damaged_journal`], and returns the rejection of the request.
    pub(super) fn reject_damaged(&mut self, job: &Job) -> Stop {
        self.note_damaged_journal(job);
        Rejection::JobDamaged(job.row.id).into()
    }

    /// Returns whether it has passed over a damaged step of an unfinished job.
    pub(super) fn has_met_damage(&self, job: &Job) -> bool {
        self.damaged_journals.contains(&job.journal_name())
    }

    pub(super) fn check_no_damage(&self, job: &Job) -> Result<(), Rejection> {
        if self.has_met_damage(job) { Err(Rejection::JobDamaged(job.row.id)) } else { Ok(()) }
    }

    /// Returns a job's output for the response. If that is damaged, this copy of the job gets an `output_error`.
    pub(super) fn output_of(&mut self, job: &mut Job) -> RuleResult<Option<Arc<str>>> {
        self.charge.returned += job.row.output_bytes;
        self.output_to_copy(job)
    }

    /// As [`Self::output_of`], for one that is only written again.
    pub(super) fn output_to_copy(&mut self, job: &mut Job) -> RuleResult<Option<Arc<str>>> {
        let output = self.text_to_copy(&job.entry("output"), job.row.output_bytes)?;
        if output.is_none() && job.row.output_bytes > 0 {
            job.edit().output_error = Some(OUTPUT_DAMAGED.into());
        }
        Ok(output)
    }

    /// As [`Self::output_of`], for the output of the job of which this is a dead letter or a notification.
    pub(super) fn source_output_of(&mut self, job: &mut Job) -> RuleResult<Option<Arc<str>>> {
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
    fn fail_if_damaged(&mut self, journal: JournalName) -> RuleResult<Option<Job>> {
        let job = self.delivery(journal.delivery)?.and_then(|row| self.job_of(row));
        let Some(job) = job.filter(|job| job.journal_name() == journal) else { return Ok(None) };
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
    pub(crate) fn fail_damaged_journals(&mut self, stamp: &Stamp) -> RuleResult<()> {
        let noted = self.jobs.damaged_journals.clone();
        let results = self.maintain(stamp, |transaction| {
            transaction.each_that_fits(noted.iter().copied(), Transaction::fail_if_damaged)
        })?;
        for journal in noted.iter().take(results.len()) {
            self.jobs.damaged_journals.remove(journal);
        }
        for job in results.into_iter().flatten() {
            self.jobs.quarantined += 1;
            let id = job.row.id;
            let name = self.name_of(job.queue.queue);
            let message =
                || format!("A stored step of job {id} in {name} is damaged, so the job has failed.");
            self.raise(AlertKind::QueueFailed, &name, stamp, message);
        }
        Ok(())
    }
}
