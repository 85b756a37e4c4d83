//! Lanes and turns: which due jobs are in the ready index, and in what order.
//!
//! Due jobs that a fetch would skip for the same reason share a lane, and only the lane's head is in the ready index.
//! A fetch therefore steps over a busy key or saturated group once, however long its backlog is.
//!
//! Jobs sort by creation unless they have a turn. A snoozed job takes one when it is due, which puts it behind every ready
//! job. In a fair queue each lane has one, which its head holds. The lane keeps it until it has started as many jobs as
//! its weight, so a lane whose head is cancelled, overtaken or parked at a named limit loses nothing.

use crate::apply::RuleResult;
use crate::id::Sequence;
use crate::job::limits::WEIGHT_MAX;
use crate::job::transaction::{Job, Transaction};
use crate::job::{Aside, JobKey, JobRef, JobState, Policy};
use crate::planted;
use crate::queue::DeliveryRow;

/// A lane's turn is a sequence times this, plus the number of jobs that it has started in that turn.
const STARTS_PER_TURN: u64 = 1 << 10;
const _: () = assert!(WEIGHT_MAX as u64 <= STARTS_PER_TURN);

/// A lane that a change touches, with a job that belongs to it and its head before the change.
pub(in crate::job) struct Touched<'a> {
    lane: JobKey,
    job: &'a Job,
    head: Option<JobRef>,
}

/// Whether a job is in the ready index, and its turn there or on its return.
#[derive(Clone, Copy, Default)]
pub(in crate::job) struct Listing {
    pub(in crate::job) is_listed: bool,
    pub(in crate::job) turn: Option<Sequence>,
}

impl Job {
    /// Returns the prefix of the job's lane, or `None` if no key, group, turn, failed step or workflow can hold it back.
    pub(crate) fn lane(&self) -> Option<JobKey> {
        if self.row.detached {
            return None;
        }
        let queue = self.queue.queue;
        let separator = JobKey::SEPARATOR;
        if self.is_fifo() {
            return Some(JobKey::named(queue, "lane", self.key()));
        }
        if matches!(self.aside(), Some(Aside::Cost(_))) {
            return None;
        }
        let one_active = matches!(self.queue.policy, Policy::Singleton | Policy::Stately);
        let group = self.row.group.as_ref();
        let key = if one_active { self.key() } else { "" };
        let id = group.map_or("", |group| &group.id);
        let tier = group.and_then(|group| group.tier.as_deref()).unwrap_or_default();
        let failed = if self.row.needs_current_worker() { "/failed" } else { "" };
        let repaired = if self.row.is_repaired() { "/repaired" } else { "" };
        let resumed = if self.resumes_apart() { "/resumed" } else { "" };
        let behind = if self.row.behind { "/behind" } else { "" };
        let waits = if self.row.waits_for_key { "/waits" } else { "" };
        let workflow = self.row.workflow().map(|workflow| format!("/{}/{}", workflow.version, workflow.name));
        let workflow = workflow.unwrap_or_default();
        let priority = self.delivery.priority;
        let lane = format_args!(
            "{key}{separator}{id}{separator}{tier}{separator}{priority}{failed}{repaired}{resumed}{behind}{waits}{workflow}"
        );
        let has_lane = one_active
            || group.is_some()
            || self.queue.fair
            || self.aside().is_some()
            || self.row.needs_current_worker()
            || self.row.is_repaired()
            || self.row.workflow().is_some()
            || self.row.behind
            || self.row.waits_for_key;
        has_lane.then(|| JobKey::named(queue, "lane", lane))
    }

    /// Returns its position in its lane.
    pub(in crate::job) fn place(&self) -> Sequence {
        // It would never run behind a job that waits for its key.
        if self.keeps_key() {
            return Sequence(0);
        }
        self.row.turn.filter(|_| !self.is_fifo()).unwrap_or(self.delivery.entered)
    }

    fn weight(&self) -> u64 {
        let tier = self.row.group.as_ref().and_then(|group| group.tier.as_ref());
        tier.and_then(|tier| self.queue.tier_weights.get(tier)).map_or(1, |weight| (*weight).into())
    }
}

impl Transaction<'_> {
    /// Gives a snoozed job its turn, if it is due.
    pub(in crate::job) fn end_snooze(&mut self, job: &mut Job) {
        if !job.row.snoozed || !job.is_due() {
            return;
        }
        job.edit().snoozed = false;
        // `cancel_all` expects the jobs that it cancels to sort before those that it spares.
        if !self.precedes_cancel_all(job) && !planted!(SnoozeKeepsPlace) {
            job.edit().turn = Some(self.allocate_sequence());
        }
    }

    /// Returns the lanes whose heads can change when `old` becomes `new`.
    pub(in crate::job) fn touched_lanes<'j>(
        &mut self,
        old: Option<&'j Job>,
        new: Option<&'j Job>,
    ) -> RuleResult<Vec<Touched<'j>>> {
        let jobs = [old, new].into_iter().flatten().filter(|job| job.is_due() || job.is_fifo());
        let mut lanes: Vec<_> = jobs.filter_map(|job| Some((job.lane()?, job))).collect();
        lanes.dedup_by(|(one, _), (other, _)| one == other);
        self.each(lanes, |transaction, (lane, job)| {
            Ok(Touched { head: transaction.head_of(&lane, job)?, lane, job })
        })
    }

    /// Updates the other jobs at the heads of the touched lanes, once the entries of `new` are written. Returns the
    /// listing of `new` itself.
    pub(in crate::job) fn relist(&mut self, lanes: &[Touched<'_>], new: Option<&Job>) -> RuleResult<Listing> {
        // A head that costs too much uses its turn too. The fetch has passed that turn, and would miss the next head.
        let uses_turn = new.is_some_and(|job| {
            job.state() == JobState::Active || matches!(job.aside(), Some(Aside::Cost(_)))
        });
        let in_lanes = self.each(lanes, |transaction, lane| transaction.relist_lane(lane, uses_turn))?;
        if let Some(aside) = new.and_then(Job::aside).filter(|aside| aside.is_unlisted()) {
            // From the back of the round, it would leave the room that it has claimed idle until the round ends.
            let as_head = in_lanes.into_iter().find(|listing| listing.is_listed && aside.waits_for_room());
            return Ok(Listing { is_listed: false, turn: as_head.and_then(|listing| listing.turn) });
        }
        let Some(new) = new.filter(|job| job.is_due() && !job.row.detached) else {
            return Ok(Listing::default());
        };
        Ok(match in_lanes.into_iter().find(|listing| listing.is_listed) {
            Some(listing) => Listing { turn: listing.turn.or(new.row.turn), ..listing },
            None if new.lane().is_none() => Listing { is_listed: true, turn: new.row.turn },
            None => Listing::default(),
        })
    }

    fn relist_lane(&mut self, touched: &Touched<'_>, uses_turn: bool) -> RuleResult<Listing> {
        let job = touched.job;
        let before = touched.head;
        let after = self.head_of(&touched.lane, job)?;
        let is_other = |head: &JobRef| head.order != job.delivery.entered;
        if before == after && after.as_ref().is_none_or(is_other) {
            return Ok(Listing::default());
        }
        let needs_turn = job.queue.fair && after.is_some();
        let turn = needs_turn.then(|| self.next_turn(touched, uses_turn)).transpose()?;
        let removed = before.filter(is_other).map_or(Ok(()), |head| self.unlist(head));
        after.filter(is_other).map_or(Ok(()), |head| self.list(head, turn)).and(removed)?;
        Ok(Listing { is_listed: after.is_some_and(|head| !is_other(&head)), turn })
    }

    /// Returns the turn of a fair lane's next head.
    fn next_turn(&mut self, lane: &Touched<'_>, uses_turn: bool) -> RuleResult<Sequence> {
        let held = lane.head.map_or(Ok(None), |head| self.delivery(head.delivery))?.and_then(|row| row.turn);
        let weight = if planted!(ServedGroupKeepsTurn) { WEIGHT_MAX.into() } else { lane.job.weight() };
        Ok(match held {
            Some(turn) if !uses_turn => turn,
            Some(turn) if turn.next().0 % STARTS_PER_TURN < weight => turn.next(),
            _ => self.last_turn(),
        })
    }

    /// Returns a turn behind those of all fair lanes.
    pub(in crate::job) fn last_turn(&mut self) -> Sequence {
        Sequence(self.allocate_sequence().0 * STARTS_PER_TURN)
    }

    /// Adds the head of a lane to the ready index, at the lane's turn or else its own.
    pub(in crate::job) fn list(&mut self, head: JobRef, lane_turn: Option<Sequence>) -> RuleResult<()> {
        if let Some(row) = self.delivery(head.delivery)?
            && !row.job.as_ref().and_then(|job| job.aside).is_some_and(Aside::is_unlisted)
        {
            let turn = lane_turn.or(row.job.as_ref().and_then(|job| job.turn));
            self.put_delivery(head.delivery, Some(DeliveryRow { listed: true, turn, ..row }));
        }
        Ok(())
    }

    pub(in crate::job) fn unlist(&mut self, head: JobRef) -> RuleResult<()> {
        if let Some(row) = self.delivery(head.delivery)? {
            self.put_delivery(head.delivery, Some(DeliveryRow { listed: false, turn: None, ..row }));
        }
        Ok(())
    }

    /// Returns the job that is next in this job's lane.
    pub(in crate::job) fn head_of_lane(&mut self, job: &Job) -> RuleResult<Option<JobRef>> {
        job.lane().map_or(Ok(None), |lane| self.head_of(&lane, job))
    }

    /// In a FIFO queue, a job that has started keeps the lane until it completes.
    fn head_of(&mut self, lane: &JobKey, job: &Job) -> RuleResult<Option<JobRef>> {
        let holder = if job.is_fifo() { self.get_ref(&job.unique("holder")) } else { Ok(None) };
        match holder {
            Ok(Some(holder)) => self.get_ref(&lane.at(holder.order)),
            Ok(None) => match self.is_parked(job) {
                Ok(true) => Ok(None),
                unparked => unparked.and(self.first_ref(lane)),
            },
            Err(missed) => self.first_ref(lane).and(Err(missed)),
        }
    }
}
