//! Leases one job for a fetch.

use std::sync::Arc;

use crate::apply::RuleResult;
use crate::id::LeaseGeneration;
use crate::job::transaction::{Job, Tally, Transaction};
use crate::job::{Fetch, JobQueueRow, JobRef, JobWhy};
use crate::queue::{DeliveryRow, DeliveryState, Hold};

/// Half of the generations of one incarnation.
const GENERATION_OFFSETS: u64 = 1 << 19;
/// [`GENERATION_OFFSETS`] divided by the golden ratio, which puts jobs that were sent close together far apart.
const GENERATION_STRIDE: u64 = 324_027;

impl Transaction<'_> {
    /// Leases a candidate, unless it is skipped, has to wait for a named limit, or finds its key in use.
    pub(in crate::job) fn try_lease(
        &mut self,
        queue: &Arc<JobQueueRow>,
        candidate: JobRef,
        fetch: &Fetch,
        why: &mut Option<JobWhy>,
    ) -> RuleResult<Option<Job>> {
        let Some(job) = self.load(queue, candidate)? else { return Ok(None) };
        if self.skips(&job, fetch, why)? {
            return Ok(None);
        }
        let mut leased = self.leased(&job, fetch);
        if queue.is_gated() && self.stops_at_gate(&job, &leased)? {
            return Ok(None);
        }
        self.note_start(&job, &mut leased);
        let refusal = self.save(Some(&job), Some(&leased))?;
        if refusal.is_some() {
            if why.is_none() {
                *why = Some(self.why_key_is_busy(&job)?);
            }
            return Ok(None);
        }
        self.count_start(&job)?;
        self.tally(queue.queue, Tally::Delivered);
        Ok(Some(leased))
    }

    /// Returns the job as it will be once it is leased.
    fn leased(&self, job: &Job, fetch: &Fetch) -> Job {
        let mut leased = job.clone();
        leased.is_resumed = job.row.resumption.is_some();
        leased.catch_up();
        leased.forget_suspension(self.now);
        leased.end_resumption();
        leased.end_aside();
        leased.note_worker(fetch);
        if leased.row.settings.heartbeat.is_some() {
            leased.edit().grace = fetch.grace;
        }
        if job.row.outage_graces > 0 || job.row.snoozed || job.row.waits_for_key {
            leased.edit().waits_for_key = false;
            leased.edit().outage_graces = 0;
            leased.edit().snoozed = false;
        }
        let leased_at =
            self.core.jump.start(self.now, leased.row.settings.expire_in.duration() + fetch.grace.duration());
        let delivery = &mut leased.delivery;
        delivery.lease_generation = self.generation_for(delivery);
        delivery.state = DeliveryState::Leased;
        delivery.hold = Hold::Granted;
        delivery.leased_at = leased_at;
        delivery.delivery_count = delivery.delivery_count.saturating_add(1);
        leased.delivery.due_at = leased.lease_end(self.beat(&leased), fetch.grace);
        leased
    }

    /// Returns the generation of a job's next lease. A fence is an ID and a generation, and the ID of a deleted job can
    /// be used again, so each job starts at its own offset in the lower half of the incarnation's generations.
    fn generation_for(&self, delivery: &DeliveryRow) -> LeaseGeneration {
        let offset = delivery.entered.0.wrapping_mul(GENERATION_STRIDE) % GENERATION_OFFSETS;
        let first = LeaseGeneration(self.core.environment.incarnation.generation_floor().0 + offset);
        self.core.next_generation(delivery).max(first)
    }
}
