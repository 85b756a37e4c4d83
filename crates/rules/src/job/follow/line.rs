//! The place of a ready job in its queue. All viewers of a queue share one bounded count, which lasts for a second.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;
use std::time::Duration;

use super::events::snapshot_digest;
use crate::apply::RuleResult;
use crate::id::{QueueNumber, Sequence};
use crate::job::limits::{AHEAD_MAX, LANE_JOBS_COUNTED_MAX, POSITION_INTERVAL, START_RATE_WINDOW};
use crate::job::transaction::{Job, Transaction};
use crate::job::{BreakerState, IndexKey, JobIndex, JobKey, JobQueueRow, JobWhy};
use crate::time::Timestamp;

/// The precision with which a viewer's estimated start is kept up to date.
const START_PRECISION: Duration = Duration::from_secs(5);
/// The longest line that is counted again for each new job.
const SHORT_LINE_MAX: usize = 64;
/// The time for which new jobs are taken to be at the end of a longer one.
const RECOUNT_INTERVAL: Duration = Duration::from_millis(100);

/// A ready job's place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    /// The number of jobs before it; at most 1,000.
    pub ahead: u32,
    /// Whether there may be more.
    pub is_capped: bool,
    /// Whether the order is an estimate.
    pub is_estimated: bool,
    /// When it would start at the queue's recent rate.
    pub start_at: Option<Timestamp>,
}

impl Position {
    pub(super) fn digest(self) -> u32 {
        let start = self.start_at.unwrap_or_default().floor(START_PRECISION).as_millis().cast_unsigned();
        snapshot_digest(&[self.ahead.into(), self.is_estimated.into(), start])
    }
}

/// The first ready jobs of a queue at one time.
#[derive(Debug)]
struct Line {
    at: Timestamp,
    /// The number of jobs ahead of each, by its creation order.
    ahead: BTreeMap<Sequence, u32>,
    is_estimated: bool,
    /// The queue's total of starts at recent times, oldest first.
    starts: Vec<(Timestamp, u64)>,
    /// The average time between those starts, if more can be expected.
    pace: Option<Duration>,
}

impl Line {
    fn is_capped(&self) -> bool {
        self.ahead.len() == AHEAD_MAX
    }

    fn covers(&self, job: &Job, now: Timestamp) -> bool {
        let is_too_soon = self.ahead.len() > SHORT_LINE_MAX && now < self.at.plus(RECOUNT_INTERVAL);
        now < self.at.plus(POSITION_INTERVAL)
            && (is_too_soon || self.is_capped() || self.ahead.contains_key(&job.delivery.entered))
    }
}

/// The lines of the queues that have viewers.
#[derive(Debug, Default)]
pub(crate) struct Lines(BTreeMap<QueueNumber, Arc<Line>>);

impl Lines {
    pub(super) fn outdated_at(&self) -> Option<Timestamp> {
        self.0.values().map(|line| line.at.plus(POSITION_INTERVAL)).min()
    }

    pub(super) fn merge(&mut self, newer: Self, now: Timestamp) {
        self.0.retain(|_, line| now.since(line.at) < START_RATE_WINDOW);
        self.0.extend(newer.0);
    }

    fn position_of(&self, job: &Job) -> Option<Position> {
        let line = self.0.get(&job.queue.queue).filter(|_| job.is_due())?;
        let counted = line.ahead.get(&job.delivery.entered).copied();
        Some(Position {
            ahead: counted.unwrap_or(line.ahead.len() as u32),
            is_capped: counted.is_none() && line.is_capped(),
            is_estimated: line.is_estimated || (counted.is_none() && !line.is_capped()),
            start_at: line.pace.zip(counted).map(|(pace, ahead)| line.at.plus(pace * (ahead + 1))),
        })
    }
}

/// A job's order in a line: its priority, the round in which a fair queue reaches it, and its key in the ready index.
type Rank = (IndexKey, usize, IndexKey);

impl Transaction<'_> {
    /// Returns the place of a job, if it waits in one of these lines.
    pub(super) fn position_in(&mut self, lines: &Lines, job: &Job) -> RuleResult<Option<Position>> {
        let Some(mut position) = lines.position_of(job) else { return Ok(None) };
        if position.start_at.is_some() && self.is_held_back(job)? {
            position.start_at = None;
        }
        Ok(Some(position))
    }

    /// Returns whether a job waits for something other than its turn, so that its queue's pace predicts nothing.
    fn is_held_back(&mut self, job: &Job) -> RuleResult<bool> {
        let why = self.job_gate_why(&job.queue, job);
        let is_open = self.breaker_holding(job)?.is_some_and(|breaker| breaker.state == BreakerState::Open);
        Ok(matches!(why?, Some(JobWhy::CostTooHigh { .. } | JobWhy::GroupHeld(..))) || is_open)
    }

    /// Returns the lines in which these jobs wait.
    pub(super) fn lines_of<'j>(&mut self, jobs: impl Iterator<Item = &'j Job>) -> RuleResult<Lines> {
        let mut by_queue = BTreeMap::new();
        for job in jobs.filter(|job| job.is_due()) {
            let (_, waiting) = by_queue.entry(job.queue.queue).or_insert((&job.queue, Vec::new()));
            waiting.push(job);
        }
        let lines = self.each(by_queue, |transaction, (queue, (row, jobs))| {
            let line = match transaction.core.jobs.lines.0.get(&queue) {
                Some(line) if jobs.iter().all(|job| line.covers(job, transaction.now)) => Arc::clone(line),
                earlier => Arc::new(transaction.count_line(row, earlier.map_or(&[], |line| &line.starts))?),
            };
            Ok((queue, line))
        })?;
        Ok(Lines(lines.into_iter().collect()))
    }

    fn count_line(&mut self, queue: &JobQueueRow, earlier: &[(Timestamp, u64)]) -> RuleResult<Line> {
        let start = IndexKey::start(queue.queue, JobIndex::Ready);
        let heads = self.scan(Included(&start), &start.end(), AHEAD_MAX)?.into_iter();
        let mut ranks: BTreeMap<_, _> = heads
            .filter_map(|(key, value)| Some((value.job()?.order, (key.end_of_priority(), 0, key))))
            .collect();
        let is_complete = self.rank_lanes(queue, &mut ranks)?;
        let mut sorted: Vec<_> = ranks.into_iter().collect();
        sorted.sort_by_key(|(_, rank)| *rank);
        let ahead = sorted.into_iter().take(AHEAD_MAX).map(|(order, _)| order).zip(0..).collect();

        let total = self.core.queues.get(&queue.queue).map_or(0, |state| state.counters.total_delivered);
        let mut starts: Vec<_> =
            earlier.iter().copied().filter(|(at, _)| self.now.since(*at) < START_RATE_WINDOW).collect();
        if starts.last().is_none_or(|(at, _)| self.now.since(*at) >= POSITION_INTERVAL) {
            starts.push((self.now, total));
        }
        let pace = starts.first().filter(|_| starts.len() > 1 && self.is_being_worked(queue)).and_then(
            |(at, before)| self.now.since(*at).checked_div(total.saturating_sub(*before).try_into().ok()?),
        );
        Ok(Line { at: self.now, ahead, is_estimated: queue.fair || !is_complete, starts, pace })
    }

    /// Adds the jobs behind the heads of lanes, which the ready index omits. Returns whether it reached the last lane.
    fn rank_lanes(&mut self, queue: &JobQueueRow, ranks: &mut BTreeMap<Sequence, Rank>) -> RuleResult<bool> {
        let mut after = JobKey::new(queue.queue, "lane", "");
        let end = after.end();
        let mut left = LANE_JOBS_COUNTED_MAX;
        while let Some((first, head)) = self.first(Excluded(&after), &end, AHEAD_MAX)? {
            if left == 0 {
                return Ok(false);
            }
            let lane = JobKey(first.0.trim_end_matches(|digit| digit != JobKey::SEPARATOR).into());
            let turn = head.job().and_then(|head| ranks.get(&head.order)).map(|(.., key)| *key);
            after = lane.end();
            let members = self.scan(Included(&first), &after, AHEAD_MAX)?;
            left = left.saturating_sub(members.len());
            for (round, (entry, value)) in members.iter().enumerate() {
                let Some(job) = value.job() else { continue };
                let place = u64::from_str_radix(entry.after(&lane), 16).map_or(job.order, Sequence);
                let key = IndexKey::ranked(queue.queue, JobIndex::Ready, job.priority, place);
                let priority = key.end_of_priority();
                let rank =
                    if queue.fair { (priority, round, turn.unwrap_or(priority)) } else { (priority, 0, key) };
                ranks.entry(job.order).or_insert(rank);
            }
        }
        Ok(true)
    }

    fn is_being_worked(&self, queue: &JobQueueRow) -> bool {
        let core = self.core;
        core.queues.get(&queue.queue).is_some_and(|state| !core.is_paused(state))
            && queue.held_until.is_none_or(|until| until <= self.now)
            && core.limit_hold(queue, self.now).is_none()
            && (core.jobs.roster.has_connected(queue.queue, self.now)
                || core.was_polled(queue.queue, self.now))
    }
}
