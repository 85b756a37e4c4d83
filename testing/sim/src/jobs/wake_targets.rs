//! A simulation of one wake-up target, whose host goes down, hangs or works nothing, while the server crashes or loses
//! its ownership through a failed commit.
//!
//! The target must be called while a job could start, and never otherwise (`checks.rs`). No job has a retry, so a call that
//! used an attempt would fail one. Jobs wait for delays, keys, a pause, a rate, the function's filter, and a named limit
//! that a polling worker of another queue competes for. A call from before a deploy must get no further job.

mod checks;
mod function;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millpond_rules::job::worker::WorkerCommand;
use millpond_rules::job::worker::wake_target::{CallKind, SetWakeTarget, WakeCall, WakeDispatch};
use millpond_rules::job::{
    JobAction, JobQueueChange, JobState, LimitSettings, NewJob, Policy, RateLimit, Span, StartTime,
};
use millpond_rules::{Command, JobCommand, Outcome};
use millpond_runtime::environment::{Action, Ticket};

use super::stored::Stored;
use super::workload::{settlement, target};
use crate::auditor::{Breach, Verdict, demand};
use crate::driver::{Driver, Simulation};
use crate::faults::draw_commit_fault;
use checks::Model;
use function::{Health, Instance, Request};

const TARGET: &str = "shop";
/// The function's queues. It leaves the jobs below priority 0.
const QUEUES: [&str; 4] = [PLAIN, "keyed", "rated", SHARED];
const PLAIN: &str = "plain";
const SHARED: &str = "shared";
/// The queue of the polling worker.
const RIVAL: &str = "rival";
/// The concurrency of the limit that those two share.
const PLACES: u32 = 2;
const STEPS: u64 = 1_200;
const IDLE_STEPS_MAX: u64 = 20_000;
const OUTAGE: Duration = Duration::from_mins(10);
const OUTAGE_CALLS_MAX: u64 = 39;

pub(crate) struct World {
    driver: Driver,
    stored: Stored,
    model: Model,
    health: Health,
    /// The polling worker, and an instance for each call.
    instances: BTreeMap<u64, Instance>,
    last_instance: u64,
    /// The requests without a response, and the instance that waits for each.
    requests: BTreeMap<Ticket, Option<(u64, Request)>>,
    /// The instances whose fetch in flight was sent after a deploy had replaced them.
    retired: BTreeSet<u64>,
    slots: usize,
    max_calls: u32,
}

impl Simulation for World {
    fn new(mut driver: Driver) -> Self {
        Self {
            slots: driver.streams.workload.size(1, 3),
            max_calls: driver.streams.workload.one_of(&[1, 2, 4]),
            driver,
            stored: Stored::default(),
            model: Model::default(),
            health: Health::Up,
            instances: BTreeMap::new(),
            last_instance: 0,
            requests: BTreeMap::new(),
            retired: BTreeSet::new(),
        }
    }

    fn driver(&mut self) -> &mut Driver {
        &mut self.driver
    }

    fn run(&mut self) -> Verdict {
        self.set_up()?;
        for _ in 0..STEPS {
            self.act()?;
            let time = self.driver.streams.latency.millis(0, 300);
            self.pass(time);
            self.step()?;
        }
        self.stop_faults()?;
        self.long_outage()?;
        self.blocked_queue()?;
        self.behind_proxy()?;
        self.drain()
    }

    fn check_commit(&mut self) -> Verdict {
        let after = Stored::read(self.driver.dump()?)?;
        self.model.committed(&self.stored, &after)?;
        self.stored = after;
        Ok(())
    }

    fn receive(&mut self, action: Action) -> Verdict {
        match action {
            Action::Answer(ticket, answer) => self.answered(ticket, &answer.outcome),
            Action::Wake(WakeDispatch::Begin(call)) => self.begin(call),
            Action::Wake(WakeDispatch::Abandon(id)) => {
                self.model.calls.remove(&id.0);
                self.instances.retain(|_, instance| !instance.hangs_in(id));
                self.driver.note("abandoned calls");
                Ok(())
            }
            other => Err(Breach(format!("unexpected {other:?}"))),
        }
    }

    fn reopened(&mut self, is_lost: impl Fn(Ticket) -> bool) -> Verdict {
        for (_, waiting) in self.requests.extract_if(.., |ticket, _| is_lost(*ticket)) {
            if let Some((number, request)) = waiting
                && let Some(instance) = self.instances.get_mut(&number)
            {
                instance.failed(request);
            }
        }
        // Their instances go on working, and may report to the new owner.
        if !self.model.calls.is_empty() {
            self.driver.note("calls that outlive their owner");
        }
        self.instances.retain(|_, instance| !instance.hangs());
        self.stored = Stored::read(self.driver.dump()?)?;
        self.model.reopened(self.driver.now());
        self.retired.clear();
        Ok(())
    }
}

impl World {
    fn set_up(&mut self) -> Verdict {
        // Finished jobs stay, and no send may be refused for them.
        self.driver.settings.core.messages = 10_000;
        self.crash()?;
        let settings = LimitSettings { concurrency: Some(PLACES), ..LimitSettings::UNLIMITED };
        self.submit(Command::Job(JobCommand::PutLimit(SHARED.into(), settings.into())));
        self.run_until_idle()?;
        for name in QUEUES.into_iter().chain([RIVAL]) {
            let mut change = JobQueueChange::default();
            change.options.retry_limit = Some(0);
            change.options.expire_in = Some(Span::seconds(3_600));
            change.rate_limit =
                (name == "rated").then_some(Some(RateLimit { max: 2, per: Span::seconds(5) }));
            change.limit = [SHARED, RIVAL].contains(&name).then_some(Some(SHARED.into()));
            let policy = if name == "keyed" { Policy::Singleton } else { Policy::Standard };
            let settings = change.into();
            self.submit(Command::Job(JobCommand::CreateQueue { queue: name.into(), policy, settings }));
        }
        self.instances.insert(0, Instance::rival());
        self.set_target();
        self.rest()
    }

    fn submit(&mut self, command: Command) {
        let ticket = self.driver.submit(command);
        self.requests.insert(ticket, None);
    }

    fn set_target(&mut self) {
        let set = SetWakeTarget {
            name: TARGET.into(),
            url: "http://shop/jobs".into(),
            max_calls: Some(self.max_calls),
            ..SetWakeTarget::default()
        };
        self.submit(Command::Worker(WorkerCommand::SetWakeTarget(set)));
    }

    fn send(&mut self, queue: &str) {
        let random = &mut self.driver.streams.workload;
        let mut job = NewJob::default();
        job.key = Some(random.one_of(&["a", "b"]).into());
        job.priority = if queue != RIVAL && random.chance(50) { -1 } else { 0 };
        job.start = random.chance(200).then(|| StartTime::After(random.millis(0, 20_000).into()));
        let jobs = vec![job; random.one_of(&[1, 1, 1, 5])];
        self.submit(Command::Job(JobCommand::Send(queue.into(), jobs)));
    }

    fn act(&mut self) -> Verdict {
        let queue = self.driver.streams.workload.one_of(&[PLAIN, PLAIN, "keyed", "rated", SHARED, RIVAL]);
        let random = &mut self.driver.streams.faults;
        match random.below(1_000) {
            0..35 => self.send(queue),
            35..38 => self.submit(Command::PauseQueue { queue: PLAIN.into() }),
            38..50 => self.submit(Command::ResumeQueue { queue: PLAIN.into() }),
            50..54 => self.health = random.one_of(&[Health::Down, Health::Hangs, Health::WorksNothing]),
            54..66 => self.health = Health::Up,
            66..68 => {
                self.set_target();
                self.driver.note("targets set again");
            }
            68..72 => self.driver.next_fault.set(draw_commit_fault(random)),
            72..78 => self.crash()?,
            78..400 => self.rest()?,
            _ => {}
        }
        Ok(())
    }

    fn begin(&mut self, call: WakeCall) -> Verdict {
        self.model.begin(&call, self.max_calls)?;
        if call.kind == CallKind::Wake && self.model.wake_calls() == self.max_calls as usize {
            self.driver.note("calls at the maximum");
        }
        let cold_start = self.driver.streams.latency.one_of(&[0, 50, 3_000]);
        let starts_at = self.driver.now().plus(Duration::from_millis(cold_start));
        self.last_instance += 1;
        self.instances.insert(self.last_instance, Instance::new(call, self.health, starts_at, self.slots));
        Ok(())
    }

    fn answered(&mut self, ticket: Ticket, outcome: &Outcome) -> Verdict {
        let waiting = self.driver.end_call(&mut self.requests, ticket, outcome)?;
        demand!(!matches!(outcome, Outcome::Rejected(_)), "{waiting:?} returned {outcome:?}");
        let now = self.driver.now();
        match waiting {
            Some((number, Request::End(_))) => _ = self.instances.remove(&number),
            Some((number, request)) => {
                if self.retired.remove(&number) {
                    demand!(outcome.jobs().is_empty(), "a call from before a deploy gets {outcome:?}");
                    self.driver.note("fetches from before a deploy");
                }
                let instance = self.instances.get_mut(&number).expect("only one that hangs is removed early");
                instance.answered(request, outcome, now, &mut self.driver.streams.workload);
            }
            None => {}
        }
        Ok(())
    }

    /// Moves the clock, and lets the instances send their requests.
    fn pass(&mut self, time: Duration) {
        self.driver.clock.pass(time);
        let now = self.driver.now();
        self.model.clock_moved(now);
        for (number, instance) in &mut self.instances {
            let Some((command, request)) = instance.request(now) else { continue };
            match request {
                Request::End(id) => self.model.end(id, now),
                Request::Fetch(_) if instance.call_id().is_some_and(|id| self.model.is_outdated(id)) => {
                    let targets = self.driver.open.environment.core().wake_targets();
                    self.retired.extend(targets.iter().all(|view| view.is_declared).then_some(*number));
                }
                _ => {}
            }
            self.requests.insert(self.driver.submit(command), Some((*number, request)));
        }
    }

    /// Runs with the clock stopped until nothing happens, and then checks that no call is due.
    fn rest(&mut self) -> Verdict {
        for _ in 0..IDLE_STEPS_MAX {
            self.pass(Duration::ZERO);
            if self.driver.is_idle() && !self.release_lost_leases() {
                return self.check_calls();
            }
            self.step()?;
        }
        Err(Breach("the server and the function never become idle".to_owned()))
    }

    /// Returns the jobs of fetches whose responses were lost, as their workers would. Returns whether there are any.
    fn release_lost_leases(&mut self) -> bool {
        let is_held = |id| self.instances.values().any(|instance| instance.holds(id));
        let lost = self.stored.jobs.values().filter(|job| job.lease().is_some() && !is_held(job.row.id));
        let lost: Vec<_> = lost.cloned().collect();
        for job in &lost {
            let mut target = target(job.row.id);
            target.generation = Some(job.delivery.lease_generation);
            let release = settlement(JobAction::Release, vec![target]);
            self.submit(Command::Job(JobCommand::Settle((*job.queue).into(), release)));
        }
        !lost.is_empty()
    }

    fn rest_for(&mut self, time: Duration) -> Verdict {
        for _ in 0..time.as_secs() {
            self.pass(Duration::from_secs(1));
            self.rest()?;
        }
        Ok(())
    }

    fn long_outage(&mut self) -> Verdict {
        self.submit(Command::ResumeQueue { queue: PLAIN.into() });
        self.drain()?;
        self.health = self.driver.streams.faults.one_of(&[
            Health::Down,
            Health::Hangs,
            Health::WorksNothing,
            Health::Blocked,
        ]);
        let before = self.model.call_count;
        self.submit(Command::Job(JobCommand::Send(PLAIN.into(), vec![NewJob::default(); 20])));
        self.rest()?;
        self.rest_for(OUTAGE)?;
        let calls = self.model.call_count - before;
        demand!(calls <= OUTAGE_CALLS_MAX, "a target that is {:?} gets {calls} calls", self.health);
        self.driver.note("long outages");
        Ok(())
    }

    /// Checks that the backoff of a queue without room delays no call for another.
    fn blocked_queue(&mut self) -> Verdict {
        self.drain()?;
        self.health = Health::Blocked;
        self.submit(Command::Job(JobCommand::Send(PLAIN.into(), vec![NewJob::default(); 20])));
        self.rest()?;
        self.rest_for(Duration::from_secs(20))?;
        self.submit(Command::Job(JobCommand::Send("keyed".into(), vec![NewJob::default()])));
        let before = self.model.call_count;
        self.rest()?;
        let is_called = self.model.call_count > before || !self.model.calls.is_empty();
        demand!(is_called, "a blocked queue delays the call for another");
        self.driver.note("calls beside a blocked queue");
        Ok(())
    }

    /// Checks that calls which outlast their requests are no failures, and still count against the maximum.
    fn behind_proxy(&mut self) -> Verdict {
        self.drain()?;
        self.health = Health::BehindProxy;
        self.submit(Command::Job(JobCommand::Send(PLAIN.into(), vec![NewJob::default(); 20])));
        self.rest()?;
        for _ in 0..30 {
            self.rest_for(Duration::from_secs(1))?;
            let targets = self.driver.open.environment.core().wake_targets();
            demand!(targets.iter().all(|view| view.failure.is_none()), "a proxy causes {targets:?}");
        }
        Ok(())
    }

    /// Checks that a healthy function works every job that it accepts, and is then left alone.
    fn drain(&mut self) -> Verdict {
        self.health = Health::Up;
        for _ in 0..1_000 {
            self.rest_for(Duration::from_secs(1))?;
            let is_done = self
                .stored
                .jobs
                .values()
                .all(|job| job.state() == JobState::Completed || job.delivery.priority < 0);
            if is_done && self.instances.len() == 1 {
                return self.rest_for(Duration::from_secs(40));
            }
        }
        Err(Breach(format!("jobs are left: {:?}", self.stored.jobs)))
    }
}
