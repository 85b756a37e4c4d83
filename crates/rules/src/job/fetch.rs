//! Chooses and leases the jobs for one fetch.
//!
//! `room` says how many jobs may start, `candidates` yields the due jobs in order, `skip` has the reasons to pass one over,
//! and `lease` starts it.

mod candidates;
pub(super) mod lanes;
mod lease;
pub(crate) mod rate;
mod room;
pub(crate) mod serve;
mod skip;

use std::sync::Arc;

use self::candidates::Candidates;
use super::breaker::ProbedScopes;
use super::transaction::{Job, Transaction};
use crate::apply::RuleResult;
use crate::job::limits::{FETCHED_OUTPUT_BYTES, PAGE_BYTES};
use crate::job::{Fetch, JobQueueRow, JobRef, JobView, JobWhy};

/// The fewest jobs that a fetch loads when it misses one, so that the next fetches need no read.
const PREFETCH: usize = 256;

/// The leased jobs, and why the first job that was skipped could not run.
pub(crate) type Fetched = (Vec<JobView>, Option<JobWhy>);

/// The jobs that a fetch has leased so far.
#[derive(Default)]
struct Page {
    jobs: Vec<Job>,
    bytes: u64,
    /// The size of the outputs and steps that the response carries beside the payloads.
    output_bytes: u64,
}

impl Page {
    fn has_room(&self, max_jobs: usize) -> bool {
        self.jobs.len() < max_jobs && self.bytes < PAGE_BYTES && self.output_bytes < FETCHED_OUTPUT_BYTES
    }

    fn add(&mut self, job: Job, fetch: &Fetch) {
        self.bytes += job.size_bytes();
        if fetch.outputs || job.is_handling_failure() {
            self.output_bytes += job.size_bytes() - job.delivery.size_bytes;
        }
        self.output_bytes += job.bytes_to_begin_run();
        self.jobs.push(job);
    }
}

impl Transaction<'_> {
    pub(crate) fn fetch(&mut self, queue: &Arc<JobQueueRow>, fetch: &Fetch) -> RuleResult<Fetched> {
        let mut why = None;
        let room = self.room_in(queue, &mut why)?;
        self.turn.is_closed = room == 0;
        let max_jobs = fetch.max_jobs.min(usize::try_from(room).unwrap_or(usize::MAX));
        let mut candidates = Candidates::new(queue, fetch, self.now);
        let mut probed = ProbedScopes::new();
        let mut page = Page::default();
        let mut seen = 0;
        while page.has_room(max_jobs) {
            // The read-ahead grows with the number of jobs skipped, so that a long skip does not take
            // quadratic time.
            let ahead = PREFETCH.max(max_jobs).max(seen);
            let Some(candidate) = candidates.next(self, ahead)? else { break };
            seen += 1;
            match self.lease_in_lane(queue, candidate, fetch, &mut why, &mut probed) {
                Ok(Some(job)) => {
                    self.charge.written += job.row.held_bytes();
                    page.add(job, fetch);
                }
                // The cancellation of a batch will remove its jobs sooner than each fetch could skip them.
                Ok(None) if why == Some(JobWhy::Cancelling) && seen - page.jobs.len() >= PREFETCH => break,
                Ok(None) if self.has_turn_ended(queue) => break,
                Ok(None) => {}
                Err(missed) => {
                    candidates.prefetch(self, candidate, ahead);
                    return Err(missed);
                }
            }
        }
        let views = self.each(page.jobs, |transaction, job| {
            let job = transaction.begin_run(job)?;
            transaction.view(job, fetch.outputs)
        })?;
        Ok((views, why))
    }

    /// Leases a candidate. If that only waits for an earlier handler to stop, leases the next job of its lane instead.
    fn lease_in_lane(
        &mut self,
        queue: &Arc<JobQueueRow>,
        candidate: JobRef,
        fetch: &Fetch,
        why: &mut Option<JobWhy>,
        probed: &mut ProbedScopes,
    ) -> RuleResult<Option<Job>> {
        if let Some(job) = self.lease_or_probe(queue, candidate, fetch, why, probed)? {
            return Ok(Some(job));
        }
        self.give_up_place(queue, candidate)?;
        let next = self.overtaking(queue, candidate)?;
        next.map_or(Ok(None), |next| self.lease_or_probe(queue, next, fetch, why, probed))
    }
}
