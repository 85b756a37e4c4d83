//! Monitoring of groups, job queues and schedules.
//!
//! Counting a group's backlog takes time proportional to its topic's partitions and bitmaps. The readings are
//! therefore collected in steps of bounded cost, between which the environment serves commands.

use std::ops::Bound::{self, Excluded, Included, Unbounded};

use super::{QueueReading, reading};
use crate::id::QueueNumber;
use crate::job::limits::WARNING_SIZE_DEFAULT;
use crate::job::{BreakerState, JobKey, JobQueueRow, JobValue};
use crate::queue::CountersRow;
use crate::queue::state::QueueState;
use crate::state::Core;
use crate::time::Timestamp;
use crate::topic::log::Log;

/// The cost after which a step ends, in bitmap segments of 1,024 messages. A step reads at least one item.
const STEP_COST: usize = 16_000;
/// The cost of copying one reading, so that a step takes at most 250.
const READING_COST: usize = 64;
/// The cost of each of a group's partitions, apart from its bitmaps.
const LANE_COST: usize = 4;

/// The readings of an environment's groups, job queues and schedules, filled by [`Core::survey_details`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Details {
    /// Groups, ordered by topic and group. Names are `topics/T/groups/G`, and `ready_since` is not set.
    pub groups: Vec<QueueReading>,
    /// The demand of each of `groups`.
    pub group_demand: Vec<u64>,
    /// The demand of plain and job queues, ordered by name. `None` if it takes a command, which can read the store.
    pub queue_demand: Vec<(Box<str>, Option<u64>)>,
    /// Job queues, oldest first.
    pub job_queues: Vec<JobQueueReading>,
    /// Schedules, ordered by queue and key.
    pub schedules: Vec<ScheduleReading>,
    /// The number of groups, job queues and schedules in the environment, including those without a reading.
    pub total: usize,
    /// Deliveries withheld because of a damaged payload since the environment was opened.
    pub damaged: u64,
    /// Whether there are named limits. Their use takes a command, which can read the store.
    pub has_limits: bool,
    /// The topic and ID of the last group read.
    last_group: Option<(Box<str>, Box<str>)>,
    last_schedule: Option<Box<str>>,
}

/// The counts of a job queue.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct JobQueueReading {
    /// The queue's name.
    pub name: Box<str>,
    /// The counts of the underlying queue, in which blocked jobs are delayed.
    pub counters: CountersRow,
    /// Jobs that wait for a parent. `None` if the count is not cached.
    pub blocked: Option<u64>,
    /// The number of queued jobs above which the queue warns.
    pub warning_size: u64,
    /// The end of its hold or its named limit's, whichever is later. It may have passed.
    pub held_until: Option<Timestamp>,
    /// The number of holds of groups, its own and those of its limit.
    pub held_groups: u64,
    /// The states of its circuit breakers that are not closed, if it has that setting.
    pub breakers: Option<Vec<BreakerState>>,
    /// The warnings that its jobs have stored since the environment was opened.
    pub job_warnings: u64,
}

/// The progress of a schedule.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ScheduleReading {
    /// The queue that receives its jobs.
    pub queue: Box<str>,
    /// Its key, which can be empty.
    pub key: Box<str>,
    /// The last occurrence that sent a job.
    pub last_at: Option<Timestamp>,
    /// The next occurrence.
    pub next_at: Option<Timestamp>,
    /// The number of occurrences that sent no job.
    pub skipped: u64,
}

impl Details {
    /// Keeps up to `most` readings of each kind, of the queues within a limited reach.
    pub fn confine(&mut self, reach: &crate::Reach, most: usize) {
        self.groups.clear();
        self.queue_demand.retain(|(queue, _)| reach.contains(queue));
        self.job_queues.retain(|queue| reach.contains(&queue.name));
        self.schedules.retain(|schedule| reach.contains(&schedule.queue));
        self.total = self.count();
        self.job_queues.truncate(most);
        self.schedules.truncate(most);
    }

    /// Returns the number of readings.
    #[must_use]
    pub fn count(&self) -> usize {
        self.groups.len() + self.job_queues.len() + self.schedules.len()
    }
}

/// The work that a step may still do.
struct Budget(usize);

impl Budget {
    /// Deducts an item's cost, or returns `None` if the step has to end before it.
    fn spend(&mut self, cost: usize) -> Option<()> {
        (self.0 > 0).then(|| self.0 = self.0.saturating_sub(cost))
    }
}

impl Core {
    /// Adds one step's readings, up to `most` of each kind in total. Returns whether `details` is complete.
    pub fn survey_details(&self, details: &mut Details, most: usize) -> bool {
        if details.count() == 0 {
            let logs = self.topics.values().filter_map(|number| self.queues.get(number)?.log());
            let groups: usize = logs.map(|log| log.family.groups.len()).sum();
            details.total = groups + self.jobs.queues.len() + self.jobs.schedules.len();
            details.damaged = self.jobs.quarantined;
            details.has_limits = self.live_limits().next().is_some();
        }
        let budget = &mut Budget(STEP_COST);
        self.read_job_queues(details, most, budget)
            .and_then(|()| self.read_demand(details, most, budget))
            .and_then(|()| self.read_schedules(details, most, budget))
            .and_then(|()| self.read_groups(details, most, budget))
            .is_some()
    }

    fn read_job_queues(&self, details: &mut Details, most: usize, budget: &mut Budget) -> Option<()> {
        let after: Bound<QueueNumber> =
            details.job_queues.last().map_or(Unbounded, |last| Excluded(last.counters.queue));
        let rows = self.jobs.queues.range((after, Unbounded));
        for (number, row) in rows.take(most.saturating_sub(details.job_queues.len())) {
            budget.spend(READING_COST)?;
            details
                .job_queues
                .extend(self.queues.get(number).map(|queue| self.job_queue_reading(queue, row)));
        }
        Some(())
    }

    fn read_demand(&self, details: &mut Details, most: usize, budget: &mut Budget) -> Option<()> {
        let after = details.queue_demand.last().map_or(Unbounded, |(name, _)| Excluded(&**name));
        let names = self.names.range::<str, _>((after, Unbounded));
        for (name, number) in names.take(most.saturating_sub(details.queue_demand.len())) {
            budget.spend(LANE_COST)?;
            let demand = self.queues.get(number).and_then(|queue| self.known_demand(queue, &queue.counters));
            details.queue_demand.push((name.clone(), demand));
        }
        Some(())
    }

    fn job_queue_reading(&self, queue: &QueueState, row: &JobQueueRow) -> JobQueueReading {
        let cached = self.jobs.entries.get(&JobKey::new(row.queue, "blocked", ""));
        let blocked = cached.map(|value| if let Some(JobValue::Count(count)) = value { *count } else { 0 });
        let now = self.environment.stamp;
        JobQueueReading {
            name: queue.row.name.clone(),
            counters: queue.counters,
            held_until: row.hold_after(now).max(self.limit_hold(row, now)),
            held_groups: row.held_groups + self.limit_of(row).map_or(0, |limit| limit.held_groups),
            breakers: row
                .circuit_breaker
                .map(|_| row.breakers.views(now).iter().map(|view| view.state).collect()),
            job_warnings: self.jobs.warnings.get(&row.queue).copied().unwrap_or_default(),
            blocked: blocked.or((queue.counters.delayed == 0).then_some(0)),
            warning_size: if row.warning_size > 0 { row.warning_size } else { WARNING_SIZE_DEFAULT },
        }
    }

    fn read_schedules(&self, details: &mut Details, most: usize, budget: &mut Budget) -> Option<()> {
        let after = details.last_schedule.as_deref().map_or(Unbounded, Excluded);
        let rows = self.jobs.schedules.range::<str, _>((after, Unbounded));
        for (id, row) in rows.take(most.saturating_sub(details.schedules.len())) {
            budget.spend(READING_COST)?;
            details.last_schedule = Some(id.clone());
            details.schedules.push(ScheduleReading {
                queue: row.queue.clone(),
                key: row.spec.key.clone(),
                last_at: row.last_at,
                next_at: row.next_at,
                skipped: row.skipped.map_or(0, |skipped| skipped.count),
            });
        }
        Some(())
    }

    fn read_groups(&self, details: &mut Details, most: usize, budget: &mut Budget) -> Option<()> {
        let last = details.last_group.clone();
        let from = last.as_ref().map_or(Unbounded, |(topic, _)| Included(&**topic));
        for (topic, number) in self.topics.range::<str, _>((from, Unbounded)) {
            if details.groups.len() >= most {
                break;
            }
            let log = self.queues.get(number).and_then(QueueState::log);
            let Some(log) = log.filter(|log| !log.family.groups.is_empty()) else { continue };
            let after = last.as_ref().filter(|(own, _)| own == topic);
            let after = after.map_or(Unbounded, |(_, id)| Excluded(&**id));
            let cost = self.cost_of_group(log);
            for (id, number) in
                log.family.groups.range::<str, _>((after, Unbounded)).take(most - details.groups.len())
            {
                budget.spend(cost)?;
                details.last_group = Some((topic.clone(), id.clone()));
                let Some(group) = self.queues.get(number) else { continue };
                let counters = self.counters_of(group);
                details.group_demand.push(self.known_demand(group, &counters).unwrap_or_default());
                details.groups.push(QueueReading { counters, ..reading(group, self.waiting_on(group)) });
            }
        }
        Some(())
    }

    /// Returns the cost of counting one of a topic's groups, if it has to read every bitmap.
    pub(crate) fn cost_of_group(&self, topic: &Log) -> usize {
        let partitions = topic.family.partitions.values().filter_map(|number| self.queues.get(number)?.log());
        READING_COST + partitions.chain([topic]).map(|log| LANE_COST + log.segment_count()).sum::<usize>()
    }
}
