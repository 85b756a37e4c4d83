//! Checks that no job waits while there is room, that none starves while there is not, and that all of them end.

use std::collections::BTreeMap;
use std::time::Duration;

use millpond_rules::JobCommand;
use millpond_rules::id::Sequence;
use millpond_rules::job::{BreakerState, JobAction, JobQueueChange, JobState, LimitSettings, Span};
use millpond_rules::time::Timestamp;

use super::handlers::Handler;
use super::holds::HOLD_MAX;
use super::windows::window_of;
use super::{FIFO, LIMITS, QUEUES, UNITS_MAX, World};
use crate::auditor::{Breach, Verdict, demand};
use crate::driver::Simulation;
use crate::invariants;
use crate::jobs::stored::Job;

/// Three ticks are just over a second, so that a window of that length frees its room in parts.
const TICK: Duration = Duration::from_millis(350);
/// The ticks within which the claim of a stopped worker ends.
const CLAIM_TICKS: u32 = 16;
/// The most ticks for which a job waits without a reason.
const STALL_TICKS: u32 = 4;
const DRAIN_TICKS: u32 = 3_000;
/// The jobs that wait in each queue while the queues contend.
const BACKLOG: usize = 2;
/// A window for each waiting job, and as many again for the turns that a crash forgets.
const TURN_TICKS: u32 = 3 * 2 * (QUEUES.len() * BACKLOG) as u32;
/// The ticks after which a busy worker has a free slot for a moment. A claim lapses sooner.
const BUSY_TICKS: u32 = 5;

/// The number of ticks in a row for which each job has waited.
#[derive(Default)]
struct Waits(BTreeMap<Sequence, u32>);

impl Waits {
    /// Counts a tick, and returns a job that has waited for more than `ticks_max`.
    fn count<'a>(&mut self, jobs: Vec<&'a Job>, ticks_max: u32) -> Option<&'a Job> {
        self.0 = jobs
            .iter()
            .map(|job| (job.order(), self.0.get(&job.order()).map_or(1, |ticks| ticks + 1)))
            .collect();
        jobs.into_iter().find(|job| self.0[&job.order()] > ticks_max)
    }
}

impl World {
    /// Advances each handler and the clock, and lets the workers fetch all that they can.
    fn tick(&mut self) -> Verdict {
        self.active_jobs().iter().try_for_each(|job| self.advance(job))?;
        self.fetch_all()?;
        self.driver.clock.pass(TICK);
        self.fetch_all()
    }

    /// Returns why a ready job cannot start even if its window is empty.
    fn obstacle(&self, job: &Job, now: Timestamp) -> Option<&'static str> {
        let limit = self.stored.limit_of(&job.queue);
        let precedes = |other: &Job| other.holds_key() || other.is_ready() && other.order() < job.order();
        let is_behind = *job.queue == *FIFO && !job.holds_key() && self.stored.sharing_key(job).any(precedes);
        let breakers = self.stored.queues[&job.queue].breakers.views(now);
        let is_recovering = breakers.iter().any(|view| view.state == BreakerState::Recovering);
        let active = self.stored.counters(job.delivery.queue).leased;
        let awaits_probe =
            self.stored.open_breakers(job, now).iter().any(|view| view.next_probe_at > Some(now));
        let obstacles = [
            (limit.is_some_and(|(_, limit)| job.cost() > limit.max), "waits for a higher maximum"),
            (self.holds.cover(job, limit.map(|(name, _)| name), now), "waits for a hold"),
            (!self.has_worker(&job.queue), "waits for a worker"),
            (is_behind, "waits for a key"),
            (self.stored.lacks_place(job), "waits for a place"),
            (self.stored.is_limited(job, now), "waits for a queue's rate"),
            (awaits_probe || is_recovering && active >= 2, "waits for a breaker"),
        ];
        obstacles.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
    }

    /// A job may wait for room, or for the turn of another in its window that does so.
    fn check_stalls(&mut self, waits: &mut Waits) -> Verdict {
        let now = self.driver.now();
        let mut startable = Vec::new();
        for job in self.stored.jobs.values().filter(|job| job.is_ready()) {
            match self.obstacle(job, now) {
                Some(reason) => self.driver.note(reason),
                None => startable.push(job),
            }
        }
        let window =
            |job: &Job| self.stored.limit_of(&job.queue).map(|(name, limit)| (name, window_of(job, limit)));
        let lacks_room = |job: &&Job| {
            let limit = self.stored.limit_of(&job.queue);
            limit.is_some_and(|(name, limit)| {
                limit.has_rate() && self.windows.used(name, limit, job, now) + job.cost() > limit.max
            })
        };
        let full: Vec<_> = startable.iter().copied().filter(lacks_room).map(window).collect();
        startable.retain(|job| !full.contains(&window(job)));
        let stalled = waits.count(startable, STALL_TICKS);
        demand!(stalled.is_none(), "at {now:?}, a job waits although it can start: {stalled:?}");
        Ok(())
    }

    /// Runs for a while without the workers of one queue.
    pub(super) fn rest(&mut self) -> Verdict {
        self.send_jobs()?;
        self.fetch_all()?;
        let queue = self.random.one_of(&QUEUES);
        self.stop_workers(&[queue]);
        (0..CLAIM_TICKS).try_for_each(|_| self.tick())?;
        let held = self.random.one_of(&QUEUES);
        self.hold(held)?;
        self.send_jobs()?;
        let mut waits = Waits::default();
        for _ in 0..3 * STALL_TICKS {
            self.tick()?;
            self.check_stalls(&mut waits)?;
        }
        self.stop_workers(&[]);
        invariants::check(&self.driver.open.environment, &self.stored.dump, &self.driver.settings)
    }

    /// Ends the outage and raises the maximums. Holds and breakers have to end by themselves.
    pub(super) fn drain(&mut self) -> Verdict {
        self.outage = &[];
        for name in LIMITS {
            let old = self.stored.limit(name).expect("the limit exists");
            self.put_limit(name, LimitSettings { max: UNITS_MAX * self.unit, per: Span::seconds(1), ..old })?;
        }
        let mut waits = Waits::default();
        for _ in 0..DRAIN_TICKS {
            self.tick()?;
            self.check_stalls(&mut waits)?;
            let blocker =
                self.stored.jobs.values().find(|job| job.state() == JobState::Failed && job.holds_key());
            if let Some(job) = blocker.cloned() {
                self.settle(&job, JobAction::Delete, |_| {})?;
            } else if self.stored.jobs.values().all(|job| job.state() > JobState::Active) {
                return Ok(());
            }
        }
        Err(Breach(format!("some jobs never end: {:?}", self.stored.jobs)))
    }

    /// Keeps every queue supplied with cheap jobs of one priority, and one of them also with a dear job.
    pub(super) fn contend(&mut self) -> Verdict {
        self.driver.clock.pass(HOLD_MAX);
        let mut change = Box::<JobQueueChange>::default();
        change.limit = Some(Some(LIMITS[0].into()));
        change.circuit_breaker = Some(None);
        change.rate_limit = Some(None);
        change.group_rate_limit = Some(None);
        QUEUES
            .into_iter()
            .try_for_each(|queue| self.perform(JobCommand::UpdateQueue(queue.into(), change.clone())))?;
        let dear_queue = self.random.one_of(&QUEUES);
        let crash_at = self.random.count(0, 2 * TURN_TICKS);
        let mut waits = Waits::default();
        for tick in 0..TURN_TICKS + 12 {
            QUEUES.into_iter().try_for_each(|queue| self.supply(queue, queue == dear_queue && tick > 3))?;
            if tick == crash_at {
                self.crash()?;
            }
            self.tick()?;
            let starved =
                waits.count(self.stored.jobs.values().filter(|job| job.is_ready()).collect(), TURN_TICKS);
            demand!(starved.is_none(), "a job starves: {starved:?}");
        }
        Ok(())
    }

    /// Goes on contending, while other work fills the slots of one queue's workers nearly all the time.
    pub(super) fn contend_while_busy(&mut self) -> Verdict {
        let busy = self.random.one_of(&QUEUES);
        // Each waiting job can miss one turn, and then wait for a slot in the next.
        let ticks_max = TURN_TICKS + 2 * BUSY_TICKS * BACKLOG as u32;
        let mut waits = Waits::default();
        for tick in 0..ticks_max + 4 {
            QUEUES.into_iter().try_for_each(|queue| self.supply(queue, false))?;
            if tick % BUSY_TICKS == 0 {
                self.set_busy(busy, false);
                self.fetch_all()?;
                self.set_busy(busy, true);
            }
            self.tick()?;
            let starved =
                waits.count(self.stored.jobs.values().filter(|job| job.is_ready()).collect(), ticks_max);
            demand!(starved.is_none(), "a job starves beside the busy workers of {busy}: {starved:?}");
        }
        self.driver.note("busy workers");
        Ok(())
    }

    fn supply(&mut self, queue: &str, needs_dear: bool) -> Verdict {
        let waiting = self.stored.jobs.values().filter(|job| *job.queue == *queue && job.is_ready());
        let costs: Vec<_> = waiting.map(|job| job.cost() / self.unit).collect();
        if costs.len() >= BACKLOG {
            return Ok(());
        }
        let units =
            if needs_dear && !costs.contains(&UNITS_MAX) { UNITS_MAX } else { self.random.between(1, 4) };
        let mut job = self.draw_job(queue);
        job.data = Some(Handler::Plain.payload().into());
        job.priority = 0;
        job.options.cost = Some(Some(units * self.unit));
        job.options.expire_in = None;
        self.perform(JobCommand::Send(queue.into(), vec![job]))
    }
}
