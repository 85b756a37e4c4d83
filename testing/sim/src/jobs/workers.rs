//! A simulation of workers that watch, fetch and report, through outages that outlast their heartbeats.
//!
//! No job has a retry. A job may fail only if the process that held it has died, and no job may start twice. Responses
//! to fetches are lost, fetches arrive after they were abandoned, and idle processes freeze.

mod checks;
mod process;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millpond_rules::job::worker::{WAKE_TIMEOUT, WorkerId};
use millpond_rules::job::{JobId, JobQueueChange, NewJob, Policy, Span};
use millpond_rules::time::Timestamp;
use millpond_rules::{Command, JobCommand, Outcome};
use millpond_runtime::environment::{Action, EnvironmentAnswer, Ticket};

use super::stored::Stored;
use crate::auditor::{Breach, Verdict, demand};
use crate::driver::{Driver, Simulation};
use crate::faults::draw_commit_fault;
use process::{Call, Process};

/// The first has a heartbeat. The second has none, and keys that hold jobs back.
const QUEUES: [&str; 2] = ["beating", "keyed"];
const PROCESSES: usize = 3;
/// The number of steps with faults.
const STEPS: u64 = 2_500;
/// The time between outages, in which every healthy worker reports.
const RECOVERY: Duration = Duration::from_secs(5);
/// The number of steps within which the server and the workers must become idle.
const IDLE_STEPS_MAX: u64 = 20_000;

pub(crate) struct World {
    driver: Driver,
    stored: Stored,
    processes: BTreeMap<WorkerId, Process>,
    /// The requests without a response, and the process that waits for each.
    calls: BTreeMap<Ticket, Option<(WorkerId, Call)>>,
    /// Fetches that the network delays, with their arrival times.
    delayed: Vec<(Timestamp, Command)>,
    /// The names of the processes that have died.
    dead: BTreeSet<Box<str>>,
    started: BTreeSet<JobId>,
    processes_started: u32,
    next_outage_at: Timestamp,
    has_faults: bool,
}

impl Simulation for World {
    fn new(driver: Driver) -> Self {
        Self {
            driver,
            stored: Stored::default(),
            processes: BTreeMap::new(),
            calls: BTreeMap::new(),
            delayed: Vec::new(),
            dead: BTreeSet::new(),
            started: BTreeSet::new(),
            processes_started: 0,
            next_outage_at: Timestamp::ZERO,
            has_faults: true,
        }
    }

    fn driver(&mut self) -> &mut Driver {
        &mut self.driver
    }

    fn run(&mut self) -> Verdict {
        self.set_up()?;
        for _ in 0..STEPS {
            if self.driver.streams.workload.chance(25) {
                self.send();
            }
            self.inject_fault()?;
            let time = self.driver.streams.latency.millis(0, 20);
            self.advance(time)?;
        }
        self.drain()
    }

    fn check_commit(&mut self) -> Verdict {
        self.stored = Stored::read(self.driver.dump()?)?;
        checks::holders(&self.stored)?;
        checks::attempts(&self.stored, &self.dead)?;
        if self.stored.jobs.values().any(|job| job.lease().is_some() && job.row.outage_graces > 0) {
            self.driver.note("commits with a lease in its grace period");
        }
        Ok(())
    }

    fn receive(&mut self, action: Action) -> Verdict {
        let Action::Answer(ticket, EnvironmentAnswer { outcome, .. }) = action else {
            return Err(Breach(format!("unexpected {action:?}")));
        };
        let Some((id, call)) = self.driver.end_call(&mut self.calls, ticket, &outcome)? else {
            if matches!(outcome, Outcome::Rejected(_)) {
                self.driver.note("late fetches refused");
            }
            return Ok(());
        };
        let now = self.driver.now();
        let is_dropped =
            self.has_faults && !outcome.jobs().is_empty() && self.driver.streams.faults.chance(150);
        let Some(process) = self.processes.get_mut(&id) else { return Ok(()) };
        if is_dropped {
            process.failed(call);
            self.driver.note("dropped fetch responses");
            return Ok(());
        }
        for job in outcome.jobs() {
            demand!(self.started.insert(job.row.id), "a job starts twice: {job:?}");
        }
        process.answered(call, &outcome, &self.stored, now, &mut self.driver.streams.workload)
    }

    fn reopened(&mut self, is_lost: impl Fn(Ticket) -> bool) -> Verdict {
        for ticket in self.calls.keys().copied().filter(|ticket| is_lost(*ticket)).collect::<Vec<_>>() {
            if let Some((id, call)) = self.calls.remove(&ticket).flatten()
                && let Some(process) = self.processes.get_mut(&id)
            {
                process.failed(call);
            }
        }
        self.stored = Stored::read(self.driver.dump()?)?;
        Ok(())
    }
}

impl World {
    fn set_up(&mut self) -> Verdict {
        for (name, policy, heartbeat, expire_in) in
            [(QUEUES[0], Policy::Standard, Some(4), 3_600), (QUEUES[1], Policy::Singleton, None, 6)]
        {
            let mut change = JobQueueChange::default();
            change.options.retry_limit = Some(0);
            change.options.heartbeat = Some(heartbeat.map(Span::seconds));
            change.options.expire_in = Some(Span::seconds(expire_in));
            self.submit(
                Command::Job(JobCommand::CreateQueue { queue: name.into(), policy, settings: change.into() }),
                None,
            );
        }
        self.run_until_idle()?;
        (0..PROCESSES).for_each(|_| self.start_process());
        Ok(())
    }

    fn start_process(&mut self) {
        self.processes_started += 1;
        let process = Process::new(self.processes_started, self.driver.streams.workload.size(1, 3));
        self.processes.insert(process.worker.id, process);
    }

    fn submit(&mut self, command: Command, call: Option<(WorkerId, Call)>) {
        let ticket = self.driver.submit(command);
        self.calls.insert(ticket, call);
    }

    fn send(&mut self) {
        let random = &mut self.driver.streams.workload;
        let mut job = NewJob::default();
        job.key = Some(random.one_of(&["a", "b", "c"]).into());
        let jobs = vec![job; random.one_of(&[1, 1, 1, 3])];
        let command = Command::Job(JobCommand::Send(random.one_of(&QUEUES).into(), jobs));
        self.submit(command, None);
    }

    /// Lets the processes send their requests, and the network deliver those that it has delayed.
    fn run_processes(&mut self) {
        let now = self.driver.now();
        let mut requests = Vec::new();
        for (id, process) in &mut self.processes {
            for (command, call) in process.requests(now) {
                let faults = &mut self.driver.streams.faults;
                if self.has_faults && matches!(call, Call::Fetch(..)) && faults.chance(100) {
                    self.delayed.push((now.plus(faults.millis(0, 1_500)), command));
                    process.failed(call);
                } else {
                    requests.push((command, Some((*id, call))));
                }
            }
        }
        requests
            .extend(self.delayed.extract_if(.., |(at, _)| *at <= now).map(|(_, command)| (command, None)));
        requests.into_iter().for_each(|(command, call)| self.submit(command, call));
    }

    fn pass(&mut self, time: Duration) {
        self.driver.clock.pass(time);
        let now = self.driver.now();
        self.driver.open.environment.check_for_stall(now);
        self.run_processes();
    }

    fn advance(&mut self, time: Duration) -> Verdict {
        self.pass(time);
        self.step()
    }

    fn inject_fault(&mut self) -> Verdict {
        let now = self.driver.now();
        let random = &mut self.driver.streams.faults;
        let (length, nth) = (random.millis(3_000, 40_000), random.size(0, PROCESSES - 1));
        match random.below(2_000) {
            0 => self.kill_process(nth),
            1..8 => {
                self.processes.values_mut().nth(nth).into_iter().for_each(|own| own.freeze(now.plus(length)))
            }
            8..24 => self.check_wakes()?,
            24..44 if now >= self.next_outage_at => self.outage(length)?,
            _ => {}
        }
        Ok(())
    }

    /// Replaces a process. A proxy keeps its requests open.
    fn kill_process(&mut self, nth: usize) {
        let id = self.processes.keys().nth(nth).copied();
        self.dead.extend(id.and_then(|id| self.processes.remove(&id)).map(|process| process.worker.name()));
        self.driver.note("dead processes");
        self.start_process();
    }

    fn outage(&mut self, length: Duration) -> Verdict {
        match self.driver.streams.faults.below(4) {
            0 => {
                self.driver.clock.pass(length);
                self.crash()?;
            }
            1 => {
                self.driver.clock.pass(length);
                self.driver.note("frozen servers");
            }
            kind => {
                // The store hangs, and then either continues or fails its commit.
                for _ in 0..length.as_millis() / 100 {
                    self.pass(Duration::from_millis(100));
                    let actions = self.driver.round();
                    self.carry_out(actions)?;
                }
                self.driver.note("hanging stores");
                if kind == 3 {
                    self.driver.next_fault.set(draw_commit_fault(&mut self.driver.streams.faults));
                }
            }
        }
        self.next_outage_at = self.driver.now().plus(RECOVERY);
        Ok(())
    }

    /// Runs the server and the processes with the clock stopped. A watch that returns without cause would never let
    /// them become idle.
    fn rest(&mut self) -> Verdict {
        for _ in 0..IDLE_STEPS_MAX {
            self.pass(Duration::ZERO);
            if self.driver.is_idle() {
                return Ok(());
            }
            self.step()?;
        }
        Err(Breach("the workers never become idle".to_owned()))
    }

    /// Checks that no job waits while a process has a free slot, once every unresponsive one has had its turn.
    fn check_wakes(&mut self) -> Verdict {
        // A fetch that the network delays would use up the turn of a worker that was woken.
        self.has_faults = false;
        let mut waiting = None;
        for _ in 0..=PROCESSES + self.dead.len() {
            self.rest()?;
            let now = self.driver.now();
            let has_slot =
                |index: &usize| self.processes.values().any(|process| process.can_fetch(*index, now));
            let mut queues = (0..QUEUES.len()).filter(has_slot);
            waiting = queues.find_map(|index| self.stored.runnable(QUEUES[index], now)).cloned();
            if waiting.is_none() {
                break;
            }
            self.driver.note("wakes passed on");
            self.pass(WAKE_TIMEOUT);
        }
        self.has_faults = true;
        demand!(waiting.is_none(), "no idle worker was woken for {waiting:?}");
        Ok(())
    }

    /// Stops the faults, and checks that every job ends, also those of dead processes.
    fn drain(&mut self) -> Verdict {
        self.has_faults = false;
        self.stop_faults()?;
        for _ in 0..2_000 {
            self.rest()?;
            if self.stored.jobs.values().all(|job| job.state() > millpond_rules::job::JobState::Active) {
                return Ok(());
            }
            self.pass(Duration::from_millis(400));
        }
        Err(Breach(format!("jobs are left: {:?}", self.stored.jobs)))
    }
}
