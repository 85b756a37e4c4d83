//! Chooses the indexes that a search reads, from the exact counts of each queue.

use std::collections::BTreeMap;
use std::ops::Range;

use super::Search;
use crate::apply::RuleResult;
use crate::command::WaiterId;
use crate::id::{QueueNumber, Sequence};
use crate::job::transaction::Transaction;
use crate::job::{JobKey, JobOrder, JobRef, JobScan, ScanSource};
use crate::queue::DeliveryState::{self, Cancelled, Completed, Dead, Delayed, Leased, Ready};
use crate::queue::{DeliveryRow, DueKey};
use crate::state::Core;

const STATES: [DeliveryState; 6] = [Delayed, Ready, Leased, Completed, Dead, Cancelled];
/// The most jobs that are read by state and sorted. Queues with more are read in creation order and filtered.
const SORTED_MAX: u64 = 20_000;
/// The most jobs of a singleton key that are read by that key. A more common one is found by filtering.
const KEYED_MAX: usize = 5_000;
/// The most entries that looking up a key can read in all queues together.
const KEY_ENTRIES_MAX: usize = 200_000;

impl Core {
    pub(super) fn plan_scans(
        &self,
        call: WaiterId,
        search: &Search,
        queues: &[QueueNumber],
        range: &Range<DueKey>,
    ) -> Vec<JobScan> {
        let states: Vec<_> = STATES.into_iter().filter(|state| search.allows(*state)).collect();
        let mut counted: Vec<(u64, _)> = queues
            .iter()
            .filter_map(|number| self.queues.get(number))
            .map(|queue| (states.iter().map(|state| queue.count(*state)).sum(), queue))
            .filter(|(wanted, _)| *wanted > 0 && !range.is_empty())
            .collect();
        // A program that lists most of a queue would otherwise sort it all again for each page.
        let is_listing = queues.len() == 1 && search.order == JobOrder::Oldest;
        let is_dense = |wanted: u64, all: u64| wanted >= if is_listing { all / 2 } else { all };
        counted.sort_by_key(|(wanted, _)| *wanted);
        let mut sources = BTreeMap::<_, Vec<_>>::new();
        let mut sorted = 0;
        for (wanted, queue) in counted {
            let mut read = |source| sources.entry(source).or_default().push(queue.number());
            if !search.ids.is_empty() {
                search.ids.iter().copied().map(ScanSource::Id).for_each(read);
            } else if search.order == JobOrder::LastFinished {
                states
                    .iter()
                    .copied()
                    .filter(|state| queue.count(*state) > 0)
                    .map(ScanSource::State)
                    .for_each(read);
            } else if !is_dense(wanted, queue.counters.messages()) && sorted + wanted <= SORTED_MAX {
                sorted += wanted;
                // A state that is empty now is read too, because a job can enter it before the read.
                states.iter().copied().map(ScanSource::State).for_each(read);
            } else {
                read(ScanSource::All);
            }
        }
        let scan = |(source, mut queues): (_, Vec<_>)| {
            queues.sort_unstable();
            queues.dedup();
            // One more shows that the page is not the last.
            let order = search.order;
            let limit = search.examined_max + 1;
            JobScan { call, source, queues: queues.into(), order, from: range.start, until: range.end, limit }
        };
        sources.into_iter().map(scan).collect()
    }
}

impl Transaction<'_> {
    /// Returns the jobs that a search names by flow, ID or key, or `None` if it needs scans. It starts at `first`.
    pub(super) fn named_jobs(
        &mut self,
        search: &Search,
        queues: &[QueueNumber],
        first: Sequence,
    ) -> RuleResult<Option<Vec<DeliveryRow>>> {
        let found: Vec<_> = match (queues, search.ids.is_empty(), search.flow, &search.key) {
            ([queue], false, ..) => self
                .each(&search.ids, |transaction, id| transaction.find_id(*queue, *id))?
                .into_iter()
                .flatten()
                .collect(),
            (_, true, Some(flow), _) => {
                self.refs(&JobKey::flow(QueueNumber::NONE, flow), None, usize::MAX)?
            }
            (_, true, _, Some(key)) => {
                let Some(found) = self.keyed_jobs(search, key, queues, first)? else { return Ok(None) };
                found
            }
            (_, false, ..) => return Ok(None),
            (_, true, None, None) => {
                let Some(found) = self.deduplicated_jobs(search, queues)? else { return Ok(None) };
                found
            }
        };
        let rows =
            self.each(found, |transaction, job| transaction.delivery(job.delivery))?.into_iter().flatten();
        Ok(Some(rows.filter(|row| queues.binary_search(&row.queue).is_ok()).collect()))
    }

    /// Returns the jobs with a deduplication key, or `None` if there are too many or finished ones are wanted too.
    fn deduplicated_jobs(
        &mut self,
        search: &Search,
        queues: &[QueueNumber],
    ) -> RuleResult<Option<Vec<JobRef>>> {
        let wants_finished = STATES[3..].iter().any(|state| search.allows(*state));
        let Some(key) = search.dedup_key.as_deref().filter(|_| !wants_finished) else { return Ok(None) };
        let prefixes: Vec<_> = queues.iter().map(|queue| JobKey::dedup(*queue, key)).collect();
        self.refs_if_few(&prefixes)
    }

    /// Returns the jobs with a key that a page can examine, or `None` if that would read too many.
    fn keyed_jobs(
        &mut self,
        search: &Search,
        key: &str,
        queues: &[QueueNumber],
        first: Sequence,
    ) -> RuleResult<Option<Vec<JobRef>>> {
        let mut prefixes = Vec::new();
        for queue in queues.iter().filter_map(|number| self.core.queues.get(number)) {
            for (kind, states) in [("queued", &STATES[..2]), ("started", &STATES[2..])] {
                if states.iter().any(|state| search.allows(*state) && queue.count(*state) > 0) {
                    prefixes.push(JobKey::named(queue.number(), kind, key));
                }
            }
        }
        // Entries can be read only forwards, so any other order needs them all.
        if search.order == JobOrder::Oldest && queues.len() == 1 {
            let after = first.0.checked_sub(1).map(Sequence);
            let limit = search.examined_max + 1;
            return Ok(Some(
                self.each(&prefixes, |transaction, prefix| transaction.refs(prefix, after, limit))?.concat(),
            ));
        }
        self.refs_if_few(&prefixes)
    }

    /// Returns all the references with these prefixes, unless there are too many.
    fn refs_if_few(&mut self, prefixes: &[JobKey]) -> RuleResult<Option<Vec<JobRef>>> {
        let limit = (KEY_ENTRIES_MAX / prefixes.len().max(1)).clamp(2, KEYED_MAX);
        let found = self.each(prefixes, |transaction, prefix| transaction.refs(prefix, None, limit))?;
        let is_whole = found.iter().all(|jobs| jobs.len() < limit);
        Ok(Some(found.concat()).filter(|jobs| is_whole && jobs.len() <= KEYED_MAX))
    }
}
