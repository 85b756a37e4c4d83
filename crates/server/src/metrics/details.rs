//! Metrics of groups, job queues and schedules, collected on each scrape in steps of bounded cost.
//!
//! Each kind has at most as many members with series as queues do. The rest are only counted.

use std::time::Duration;

use millpond_api::words::BreakerState;
use millpond_rules::time::Timestamp;
use millpond_rules::{JobQueueReading, QueueReading, Reach, ScheduleReading, requests};
use millpond_runtime::Engine;
use tokio::time::{Instant, timeout_at};

use super::limits::Limits;
use super::names::details as names;
use super::queues::{ENVIRONMENT_WAIT_MAX, consumer_age};
use super::text::{Family, Label, Text};

/// The time for all environments. With that for queues, it stays below Prometheus's default timeout of 10 s.
const SURVEY_WAIT_MAX: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct Details {
    now: Timestamp,
    environments: Vec<(Box<str>, millpond_rules::Details)>,
    limits: Limits,
    /// Environments that did not respond in time.
    missed: usize,
}

impl Details {
    pub(super) async fn survey(
        engine: &Engine,
        environments: Vec<Box<str>>,
        reach: &Reach,
        mut room: usize,
    ) -> Self {
        let until = Instant::now() + SURVEY_WAIT_MAX;
        let mut seen =
            Self { now: engine.now(), environments: Vec::new(), limits: Limits::new(room), missed: 0 };
        let mut queue_room = room;
        for name in environments {
            let until = until.min(Instant::now() + ENVIRONMENT_WAIT_MAX);
            let surveyed = if reach.is_limited() { super::METRICS_QUEUES_MAX } else { room };
            let Ok(Some(mut own)) = timeout_at(until, engine.survey_details(&name, surveyed)).await else {
                seen.missed += 1;
                continue;
            };
            if reach.is_limited() {
                own.confine(reach, room);
            }
            own.queue_demand.truncate(queue_room);
            queue_room -= own.queue_demand.len();
            // A demand that is not counted in time has no series in this scrape.
            let _ = timeout_at(until, count_demand(engine, &name, &mut own.queue_demand)).await;
            if own.has_limits {
                seen.limits.survey(engine, &name, reach, until).await;
            }
            room -= own.groups.len().max(own.job_queues.len()).max(own.schedules.len());
            seen.environments.push((name, own));
        }
        seen
    }

    pub(super) fn write(&self, reach: &Reach, text: &mut Text) {
        self.write_groups(text);
        self.write_jobs(text);
        self.write_holds(text);
        self.limits.write(text);
        self.write_demand(text);
        self.write_schedules(text, &names::SCHEDULE_NEXT, |schedule| schedule.next_at.map(seconds));
        self.write_schedules(text, &names::SCHEDULE_LAST, |schedule| schedule.last_at.map(seconds));
        self.write_schedules(text, &names::SCHEDULE_SKIPPED, |schedule| Some(schedule.skipped as f64));
        text.begin(&names::DAMAGED);
        for (environment, own) in self.environments.iter().filter(|_| !reach.is_limited()) {
            text.sample(&names::DAMAGED, &[("environment", environment)], own.damaged);
        }
        let left_out = self.environments.iter().map(|(_, own)| own.total.saturating_sub(own.count()));
        text.only(&names::DETAILS_LEFT_OUT, left_out.sum::<usize>() + self.missed + self.limits.left_out);
    }

    fn groups(&self) -> impl Iterator<Item = ([Label<'_>; 3], &QueueReading)> {
        self.environments.iter().flat_map(|(environment, own)| {
            own.groups.iter().filter_map(move |group| {
                let (topic, id) = group.name.strip_prefix("topics/")?.split_once("/groups/")?;
                Some(([("environment", &**environment), ("topic", topic), ("group", id)], group))
            })
        })
    }

    fn write_groups(&self, text: &mut Text) {
        text.begin(&names::GROUP_MESSAGES);
        for ([environment, topic, id], QueueReading { counters, .. }) in self.groups() {
            for (state, count) in [
                ("dead", counters.dead),
                ("delayed", counters.delayed),
                ("leased", counters.leased),
                ("ready", counters.ready),
            ] {
                text.sample(&names::GROUP_MESSAGES, &[environment, topic, id, ("state", state)], count);
            }
        }
        let mut family = |family: &Family, value: &dyn Fn(&QueueReading) -> f64| {
            text.begin(family);
            self.groups().for_each(|(labels, group)| text.sample(family, &labels, value(group)));
        };
        family(&names::GROUP_PAUSED, &|group| f64::from(u8::from(group.paused)));
        family(&names::GROUP_CONSUMER_AGE, &|group| consumer_age(group, self.now));
        family(&names::GROUP_DELIVERED, &|group| group.counters.total_delivered as f64);
        family(&names::GROUP_ACKED, &|group| group.counters.total_acked as f64);
        family(&names::GROUP_DEAD, &|group| group.counters.total_dead as f64);
    }

    fn write_demand(&self, text: &mut Text) {
        text.begin(&names::QUEUE_DEMAND);
        for (environment, own) in &self.environments {
            for (queue, demand) in
                own.queue_demand.iter().filter_map(|(queue, demand)| Some((queue, (*demand)?)))
            {
                text.sample(&names::QUEUE_DEMAND, &[("environment", environment), ("queue", queue)], demand);
            }
        }
        text.begin(&names::GROUP_DEMAND);
        let demand =
            self.environments.iter().flat_map(|(_, own)| own.group_demand.iter().take(own.groups.len()));
        self.groups()
            .zip(demand)
            .for_each(|((labels, _), demand)| text.sample(&names::GROUP_DEMAND, &labels, demand));
    }

    fn job_queues(&self) -> impl Iterator<Item = ([Label<'_>; 2], &JobQueueReading)> {
        self.environments.iter().flat_map(|(environment, own)| {
            own.job_queues
                .iter()
                .map(move |queue| ([("environment", &**environment), ("queue", &*queue.name)], queue))
        })
    }

    fn write_jobs(&self, text: &mut Text) {
        text.begin(&names::JOBS);
        for ([environment, name], queue) in self.job_queues() {
            for (state, count) in job_states(queue) {
                text.sample(&names::JOBS, &[environment, name, ("state", state)], count);
            }
        }
        text.begin(&names::JOB_WARNING_SIZE);
        self.job_queues()
            .for_each(|(labels, queue)| text.sample(&names::JOB_WARNING_SIZE, &labels, queue.warning_size));
        text.begin(&names::JOB_WARNINGS);
        self.job_queues()
            .for_each(|(labels, queue)| text.sample(&names::JOB_WARNINGS, &labels, queue.job_warnings));
    }

    fn write_holds(&self, text: &mut Text) {
        let mut family = |family: &Family, value: &dyn Fn(&JobQueueReading) -> u64| {
            text.begin(family);
            self.job_queues().for_each(|(labels, queue)| text.sample(family, &labels, value(queue)));
        };
        family(&names::JOB_QUEUE_HELD, &|queue| (queue.held_until > Some(self.now)).into());
        family(&names::JOB_QUEUE_HELD_GROUPS, &|queue| queue.held_groups);
        text.begin(&names::JOB_QUEUE_BREAKERS);
        for ([environment, name], queue) in self.job_queues() {
            let Some(breakers) = &queue.breakers else { continue };
            for &state in BreakerState::WORDS {
                let count = breakers.iter().filter(|own| own.word() == state).count();
                text.sample(&names::JOB_QUEUE_BREAKERS, &[environment, name, ("state", state)], count);
            }
        }
    }

    fn write_schedules(&self, text: &mut Text, family: &Family, value: fn(&ScheduleReading) -> Option<f64>) {
        text.begin(family);
        for (environment, own) in &self.environments {
            for schedule in &own.schedules {
                let labels =
                    [("environment", &**environment), ("queue", &schedule.queue), ("key", &schedule.key)];
                if let Some(value) = value(schedule) {
                    text.sample(family, &labels, value);
                }
            }
        }
    }
}

/// Fills in the demand of job queues whose keys, groups or rate limits hold jobs back. Each takes a command of its own, so
/// that other requests run in between.
async fn count_demand(
    engine: &Engine,
    environment: &str,
    queues: &mut [(Box<str>, Option<u64>)],
) -> Option<()> {
    for (name, demand) in queues.iter_mut().filter(|(_, demand)| demand.is_none()) {
        let request = requests::demand(vec![name.clone()], None);
        let answer = engine.submit(environment, request.command).await.ok()?;
        *demand = answer.read(request.reader).ok()?.ok()?.outcome.pop()?;
    }
    Some(())
}

fn seconds(time: Timestamp) -> f64 {
    time.as_millis() as f64 / 1_000.0
}

/// Omits `blocked` and `deferred` while only their sum is known.
fn job_states(queue: &JobQueueReading) -> impl Iterator<Item = (&'static str, u64)> {
    let counters = &queue.counters;
    let delayed =
        queue.blocked.map(|count| [("blocked", count), ("deferred", counters.delayed.saturating_sub(count))]);
    let others = [
        ("ready", counters.ready),
        ("active", counters.leased),
        ("completed", counters.completed),
        ("cancelled", counters.cancelled),
        ("failed", counters.dead),
    ];
    delayed.into_iter().flatten().chain(others)
}
