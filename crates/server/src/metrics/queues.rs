//! Queue metrics, collected on each scrape.
//!
//! Open environments are read a bounded number of queues at a time, and the engine remembers the counts of
//! closed ones. A scrape opens only the environments that the engine has not seen yet. Queues get their
//! own series up to a limit, in name order; environment totals cover all queues.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use millpond_api::access::Parent;
use millpond_rules::queue::CountersRow;
use millpond_rules::time::Timestamp;
use millpond_rules::{Command, QueueReading, Reach};
use millpond_runtime::{Cause, Conditions, Engine, SurveyPage};
use tokio::time::{Instant, timeout, timeout_at};

use super::names;
use super::text::{Family, Text};

/// The number of queues that an environment reads in one step.
const PAGE_QUEUES: usize = 250;
/// The maximum number of environments in a scrape.
const ENVIRONMENTS_MAX: usize = 1_000;
/// The timeouts for reading one environment, and for reading all of them.
pub(super) const ENVIRONMENT_WAIT_MAX: Duration = Duration::from_secs(1);
const SURVEY_WAIT_MAX: Duration = Duration::from_secs(5);
/// The part of that time in which environments are opened.
const OPENING_WAIT_MAX: Duration = Duration::from_secs(2);

/// Reads one of a queue's counts.
type Count = fn(&CountersRow) -> u64;

const STATES: [(&str, Count); 5] = [
    ("completed", |counters| counters.completed),
    ("dead", |counters| counters.dead),
    ("delayed", |counters| counters.delayed),
    ("leased", |counters| counters.leased),
    ("ready", |counters| counters.ready),
];

/// In the order of [`names::TOTALS`].
const TOTALS: [Count; 6] = [
    |counters| counters.total_sent,
    |counters| counters.total_delivered,
    |counters| counters.total_undone,
    |counters| counters.total_acked,
    |counters| counters.total_dead,
    |counters| counters.total_expired,
];

/// The queue statistics collected by one scrape.
#[derive(Debug)]
pub(crate) struct Queues {
    now: Timestamp,
    environments: Vec<Environment>,
    queues_left_out: u64,
    environments_left_out: u64,
}

#[derive(Debug, Default)]
struct Environment {
    name: Box<str>,
    /// `None` if the environment is closed, so its storage is not monitored.
    space_low: Option<bool>,
    space_exhausted: Option<bool>,
    clock_ahead: Duration,
    /// The queues that get their own series.
    queues: Vec<QueueReading>,
    sums: Sums,
}

#[derive(Debug, Default)]
struct Sums {
    queues: u64,
    paused: u64,
    waiting: u64,
    states: [u64; STATES.len()],
    totals: [u64; TOTALS.len()],
    ready_since: Option<Timestamp>,
}

/// The environment totals last reported. Counters must not decrease, but their sums do when a queue is deleted.
#[derive(Debug, Default)]
pub(crate) struct MonotonicTotals {
    environments: HashMap<Box<str>, ReportedTotals>,
}

#[derive(Clone, Copy, Debug)]
struct ReportedTotals {
    summed: [u64; TOTALS.len()],
    shown: [u64; TOTALS.len()],
}

impl Queues {
    /// Reads the environments within `parent`. At most `most` queues get their own series.
    pub(crate) async fn survey(
        engine: &Engine,
        parent: &Parent,
        reach: &Reach,
        most: usize,
        monotonic_totals: &mut MonotonicTotals,
    ) -> Self {
        let until = Instant::now() + SURVEY_WAIT_MAX;
        // If the store does not respond, the environments that the engine knows are still reported.
        let unseen =
            timeout(ENVIRONMENT_WAIT_MAX, engine.environments_unseen()).await.ok().and_then(Result::ok);
        let unseen: BTreeSet<Box<str>> = unseen.into_iter().flatten().map(String::into_boxed_str).collect();
        // In this order, an environment that closes or opens meanwhile is in at least one of the lists.
        let names = engine.environments_remembered().into_iter().chain(engine.environments_open());
        let names: BTreeSet<Box<str>> =
            names.chain(unseen.iter().cloned()).filter(|name| parent.contains(name)).collect();
        let mut seen = Self {
            now: engine.now(),
            environments: Vec::new(),
            queues_left_out: 0,
            environments_left_out: number(names.len().saturating_sub(ENVIRONMENTS_MAX)),
        };
        let mut room = most;
        let mut names: Vec<_> = names.into_iter().take(ENVIRONMENTS_MAX).collect();
        // Waiting for these would use up the time of the others.
        let mut hung = engine.problems();
        hung.retain(|problem| matches!(problem.cause, Cause::WriteHangs | Cause::OpenHangs));
        let skipped = names.extract_if(.., |name| hung.iter().any(|problem| problem.environment == *name));
        seen.environments_left_out += number(skipped.count());
        open(engine, names.iter().filter(|name| unseen.contains(*name))).await;
        for name in names {
            let until = until.min(Instant::now() + ENVIRONMENT_WAIT_MAX);
            let Ok(Some(mut environment)) =
                timeout_at(until, Environment::look(engine, name, reach, room)).await
            else {
                seen.environments_left_out += 1;
                continue;
            };
            room -= environment.queues.len();
            seen.queues_left_out += environment.sums.queues - number(environment.queues.len());
            if !reach.is_limited() {
                monotonic_totals.raise(&environment.name, &mut environment.sums.totals);
            }
            seen.environments.push(environment);
        }
        if parent.is_server() {
            monotonic_totals.forget(&seen.environments);
        }
        seen
    }

    /// Returns the environments that responded.
    pub(super) fn environments(&self) -> Vec<Box<str>> {
        self.environments.iter().map(|environment| environment.name.clone()).collect()
    }

    pub(super) fn write(&self, reach: &Reach, text: &mut Text) {
        if !reach.is_limited() {
            self.write_environments(text);
        }
        self.write_queues(text);
        text.only(&names::QUEUES_LEFT_OUT, self.queues_left_out);
        text.only(&names::ENVIRONMENTS_LEFT_OUT, self.environments_left_out);
    }

    fn write_environments(&self, text: &mut Text) {
        let mut flag = |family: &Family, value: fn(&Environment) -> Option<bool>| {
            text.begin(family);
            for environment in &self.environments {
                if let Some(is_set) = value(environment) {
                    text.sample(family, &[("environment", &environment.name)], u8::from(is_set));
                }
            }
        };
        flag(&names::ENVIRONMENT_SPACE_LOW, |environment| environment.space_low);
        flag(&names::ENVIRONMENT_SPACE_EXHAUSTED, |environment| environment.space_exhausted);
        let mut family = |family: &Family, value: &dyn Fn(&Environment) -> f64| {
            text.begin(family);
            for environment in &self.environments {
                text.sample(family, &[("environment", &environment.name)], value(environment));
            }
        };
        family(&names::ENVIRONMENT_CLOCK_AHEAD, &|environment| environment.clock_ahead.as_secs_f64());
        family(&names::ENVIRONMENT_QUEUES, &|environment| environment.sums.queues as f64);
        family(&names::ENVIRONMENT_QUEUES_PAUSED, &|environment| environment.sums.paused as f64);
        family(&names::ENVIRONMENT_WAITING_CALLS, &|environment| environment.sums.waiting as f64);
        family(&names::ENVIRONMENT_OLDEST_READY_AGE, &|environment| {
            environment.sums.ready_since.map_or(0.0, |since| self.age(since))
        });
        for (index, (_, of_environment)) in names::TOTALS.iter().enumerate() {
            family(of_environment, &|environment| {
                environment.sums.totals.get(index).map_or(0.0, |total| *total as f64)
            });
        }
        text.begin(&names::ENVIRONMENT_MESSAGES);
        for environment in &self.environments {
            for ((state, _), count) in STATES.iter().zip(environment.sums.states) {
                let labels = [("environment", &*environment.name), ("state", state)];
                text.sample(&names::ENVIRONMENT_MESSAGES, &labels, count);
            }
        }
    }

    fn write_queues(&self, text: &mut Text) {
        let mut family = |family: &Family, value: &dyn Fn(&QueueReading) -> Option<f64>| {
            text.begin(family);
            for environment in &self.environments {
                for queue in &environment.queues {
                    let labels = [("environment", &*environment.name), ("queue", &*queue.name)];
                    if let Some(value) = value(queue) {
                        text.sample(family, &labels, value);
                    }
                }
            }
        };
        family(&names::QUEUE_PAUSED, &|queue| Some(f64::from(u8::from(queue.paused))));
        family(&names::QUEUE_WAITING_CALLS, &|queue| Some(queue.waiting as f64));
        family(&names::QUEUE_OLDEST_READY_AGE, &|queue| match queue.ready_since {
            Some(since) => Some(self.age(since)),
            // If messages are ready but the oldest has not been loaded yet, omit the age rather than report a
            // wrong one.
            None => (queue.counters.ready == 0).then_some(0.0),
        });
        family(&names::QUEUE_CONSUMER_AGE, &|queue| Some(consumer_age(queue, self.now)));
        for ((of_queue, _), count) in names::TOTALS.iter().zip(TOTALS) {
            family(of_queue, &|queue| Some(count(&queue.counters) as f64));
        }
        text.begin(&names::QUEUE_MESSAGES);
        for environment in &self.environments {
            for queue in &environment.queues {
                for (state, count) in STATES {
                    let labels =
                        [("environment", &*environment.name), ("queue", &*queue.name), ("state", state)];
                    text.sample(&names::QUEUE_MESSAGES, &labels, count(&queue.counters));
                }
            }
        }
    }

    /// Returns the seconds elapsed since `since`, which may briefly be ahead of the wall clock.
    fn age(&self, since: Timestamp) -> f64 {
        self.now.since(since).as_millis() as f64 / 1_000.0
    }
}

/// Opens environments one at a time, for a limited time. The next scrape continues with the rest.
async fn open(engine: &Engine, names: impl Iterator<Item = &Box<str>>) {
    let until = Instant::now() + OPENING_WAIT_MAX;
    for name in names {
        // One that cannot be opened is counted as left out.
        if timeout_at(until, engine.submit(name, Command::Tick)).await.is_err() {
            return;
        }
    }
}

/// Returns the seconds since a queue's or group's last lease request, or 0 during a long poll.
pub(super) fn consumer_age(queue: &QueueReading, now: Timestamp) -> f64 {
    let seen = if queue.waiting > 0 { now } else { queue.consumer_seen_at.unwrap_or(queue.created_at) };
    now.since(seen).as_millis() as f64 / 1_000.0
}

impl Environment {
    /// Sums all queues of an environment and keeps the first `room` of them. Returns `None` if it is closed
    /// and has no cached counts, or its store fails.
    async fn look(engine: &Engine, name: Box<str>, reach: &Reach, room: usize) -> Option<Self> {
        let Conditions { space_exhausted, clock_ahead, .. } = engine.survey_conditions(&name).await?;
        let mut seen = Self { name: name.clone(), space_exhausted, clock_ahead, ..Self::default() };
        let mut after = None;
        loop {
            let read_heads = seen.queues.len() < room;
            let page = SurveyPage { after, most: PAGE_QUEUES, read_heads };
            let Some(survey) = engine.survey(&name, page).await else { break };
            seen.space_low = Some(survey.space_low);
            let last = survey.queues.last().map(|queue| queue.name.clone());
            let is_last_page = survey.queues.len() < PAGE_QUEUES;
            survey
                .queues
                .into_iter()
                .filter(|queue| reach.contains(&queue.name))
                .for_each(|queue| seen.add(queue, room));
            if is_last_page {
                return Some(seen);
            }
            after = last;
        }
        let closed = engine.closed_survey(&name)?;
        let mut seen = Self { name, clock_ahead, ..Self::default() };
        closed
            .iter()
            .filter(|queue| reach.contains(&queue.name))
            .for_each(|queue| seen.add(queue.clone(), room));
        Some(seen)
    }

    fn add(&mut self, queue: QueueReading, room: usize) {
        self.sums.add(&queue);
        if self.queues.len() < room {
            self.queues.push(queue);
        }
    }
}

impl Sums {
    fn add(&mut self, queue: &QueueReading) {
        self.queues += 1;
        self.paused += u64::from(queue.paused);
        self.waiting += queue.waiting;
        self.ready_since = self.ready_since.into_iter().chain(queue.ready_since).min();
        for (sum, (_, count)) in self.states.iter_mut().zip(STATES) {
            *sum += count(&queue.counters);
        }
        for (sum, count) in self.totals.iter_mut().zip(TOTALS) {
            *sum += count(&queue.counters);
        }
    }
}

impl MonotonicTotals {
    /// Makes an environment's totals monotonic: a decrease since the last scrape is ignored, and later
    /// increases are added.
    fn raise(&mut self, name: &str, totals: &mut [u64; TOTALS.len()]) {
        let summed = *totals;
        let Some(known) = self.environments.get_mut(name) else {
            self.environments.insert(name.into(), ReportedTotals { summed, shown: summed });
            return;
        };
        for ((shown, before), now) in known.shown.iter_mut().zip(known.summed).zip(summed) {
            *shown += now.saturating_sub(before);
        }
        known.summed = summed;
        *totals = known.shown;
    }

    /// Evicts environments that are no longer reported, once there are many.
    fn forget(&mut self, shown: &[Environment]) {
        if self.environments.len() > 4 * ENVIRONMENTS_MAX {
            let shown: BTreeSet<&str> = shown.iter().map(|environment| &*environment.name).collect();
            self.environments.retain(|name, _| shown.contains(&**name));
        }
    }
}

fn number(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_totals_never_decrease() {
        let mut monotonic_totals = MonotonicTotals::default();
        let mut show = |sum: u64| {
            let mut totals = [sum; TOTALS.len()];
            monotonic_totals.raise("e", &mut totals);
            totals[0]
        };
        assert_eq!([show(100), show(130)], [100, 130]);
        // A queue with a count of 90 is deleted, and the others keep counting.
        assert_eq!([show(40), show(45), show(45)], [130, 135, 135]);
    }
}
