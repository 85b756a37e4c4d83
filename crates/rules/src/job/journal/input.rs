//! A job's parsed input, which is stored so that its schema runs once. It counts towards the journal's size, but is no step.

use super::{NewStep, Place, StepStored};
use crate::apply::RuleResult;
use crate::job::JobValue;
use crate::job::transaction::{Job, Transaction};

impl Transaction<'_> {
    pub(super) fn store_input(&mut self, job: &Job, new: &NewStep) -> RuleResult<StepStored> {
        if job.row.has_input() {
            return Ok(StepStored::InputFound);
        }
        let bytes = new.replay.as_deref().map_or(0, str::len) as u32;
        let mut next = job.clone();
        let journal = next.journal_mut();
        if let Some(reason) = journal.size_passed_by(bytes, bytes.into()) {
            return Ok(StepStored::Refused(format!("the input cannot be stored: {reason}")));
        }
        journal.input_bytes = bytes;
        journal.bytes += u64::from(bytes);
        self.put(Place::own(job).input(), new.replay.clone().map(JobValue::Text));
        self.replace(job, &next).map(|()| StepStored::InputStored)
    }

    /// Deletes the input of a job whose data is replaced, and the one that it keeps as a copy. The caller saves the job.
    pub(in crate::job) fn erase_input(&mut self, job: &mut Job) {
        let places = [Place::own(job), Place::source(job)];
        let row = job.edit();
        let journals = [row.journal.as_mut(), row.source.as_mut().and_then(|source| source.journal.as_mut())];
        for (place, journal) in places.iter().zip(journals) {
            if let Some(journal) = journal.filter(|journal| journal.input_bytes > 0) {
                self.put(place.input(), None);
                journal.bytes -= u64::from(std::mem::take(&mut journal.input_bytes));
            }
        }
    }
}
