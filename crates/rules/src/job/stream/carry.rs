//! Carries a stream through a dead letter and its redrive, and deletes it. A copy has the same offsets, so viewers continue.
//!
//! Only a job with a journal passes its stream on. Any other emits everything again.

use super::{Place, Stream};
use crate::apply::RuleResult;
use crate::job::transaction::{Job, Transaction};
use crate::planted;

impl Transaction<'_> {
    pub(in crate::job) fn keep_stream(&mut self, failed: &Job, letter: &mut Job) -> RuleResult<()> {
        let stream = failed.row.stream.as_deref().filter(|_| failed.row.journal.is_some());
        let kept = self.copy_stream(stream, &Place::own(failed), &Place::source(letter))?;
        if let Some(source) = &mut letter.edit().source {
            source.stream = kept;
        }
        Ok(())
    }

    /// Call it once the heir has its journal.
    pub(in crate::job) fn inherit_stream(&mut self, job: &Job, heir: &mut Job) -> RuleResult<()> {
        let (stream, place) = match job.dead_letter_source() {
            Some(_) => (job.row.source_stream(), Place::source(job)),
            None => (job.row.stream.as_deref(), Place::own(job)),
        };
        let stream = stream.filter(|_| heir.row.journal.is_some() && !planted!(RedriveLosesChunks));
        heir.edit().stream = self.copy_stream(stream, &place, &Place::own(heir))?;
        Ok(())
    }

    fn copy_stream(
        &mut self,
        stream: Option<&Stream>,
        from: &Place,
        to: &Place,
    ) -> RuleResult<Option<Box<Stream>>> {
        let Some(stream) = stream else { return Ok(None) };
        let pages =
            (0..stream.pages()).map(|number| (from.page(number), to.page(number), stream.page_bytes()));
        let entries = pages.chain([(from.sources(), to.sources(), stream.source_bytes)]);
        self.each(entries, |transaction, (original, copy, bytes)| {
            transaction.get_large(&original, bytes).map(|value| transaction.put(copy, value))
        })?;
        // The leases of another job can have lower generations.
        Ok(Some(Box::new(Stream { last_report: Default::default(), ..stream.clone() })))
    }

    pub(in crate::job) fn erase_streams(&mut self, job: &Job) {
        if let Some(stream) = &job.row.stream {
            self.erase_stream(&Place::own(job), stream);
        }
        if let Some(stream) = job.row.source_stream() {
            self.erase_stream(&Place::source(job), stream);
        }
    }

    fn erase_stream(&mut self, place: &Place, stream: &Stream) {
        // The pages are not loaded, but deleting gigabytes in one commit would stall the store.
        self.charge.written += stream.bytes / 4;
        (0..stream.pages()).for_each(|number| self.put(place.page(number), None));
        self.put(place.sources(), None);
    }
}
