//! The main simulation. Each seed determines one *world*: clients, one environment, its store and their
//! faults, all on a single thread.
//!
//! A phase with faults is followed by a drain without them, in which every lease must end and every count
//! must reach zero.

mod drain;
mod failure;
mod pages;
mod responses;
mod round;
mod walks;

use std::collections::{BTreeMap, BTreeSet};

use millpond_rules::Command;
use millpond_rules::time::Timestamp;
use millpond_runtime::environment::Ticket;
use millpond_runtime::{BulkDone, BulkWalk};
use millpond_store::MemoryDump;

use crate::auditor::{Auditor, Breach, Submitted, Verdict};
use crate::coverage::Coverage;
use crate::disk::{Disk, mark_orphans};
use crate::driver::Driver;
use crate::faults::Fault;
use crate::invariants;
use crate::opening::Features;
use crate::random::Streams;
use crate::settings::draw_settings;
use crate::trace::Trace;
use crate::workload::{Kind, Scene, Theme, Workload};

/// The number of steps between invariant checks.
const CHECK_EVERY: u64 = 24;
/// The number of steps between surveys.
const LOOK_EVERY: u64 = 16;
/// The probability per step of starting a replay or redrive, in permille.
const WALK_CHANCE: u64 = 60;
/// The number of commands between full comparisons on an idle server.
const REST_EVERY: u64 = 150;

/// The model's state at the time of a backup.
struct Backup {
    auditor: Auditor,
    unanswered: Vec<Submitted>,
    stamp: Timestamp,
}

/// An event scheduled for after a given number of commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Planned {
    Backup,
    Crash,
    Restore,
    Takeover,
}

/// The state of one run.
pub(crate) struct World {
    pub(crate) driver: Driver,
    highest_stamp: Timestamp,
    /// The number of commands in the phase with faults.
    commands: u64,
    pending_fault: Option<Fault>,
    /// Whether another owner has taken over, which the next commit will detect.
    is_fenced: bool,
    auditor: Auditor,
    workload: Workload,
    tickets: BTreeMap<Ticket, Submitted>,
    /// The tickets whose clients have disconnected.
    abandoned: BTreeSet<Ticket>,
    /// The replays and redrives in progress, by the ticket of their current step.
    walks: BTreeMap<Ticket, BulkWalk>,
    /// The result of the last one that finished.
    walked: Option<BulkDone>,
    index: u64,
    steps: u64,
    submitted: u64,
    faults_on: bool,
    /// A restored copy has not committed yet. Until its incarnation is stored, only a correct clock prevents
    /// the reuse of lease generations.
    trusts_clock: bool,
    plan: Vec<(u64, Planned)>,
    backups: Vec<Backup>,
    pub(crate) coverage: Coverage,
}

fn make_plan(streams: &mut Streams, commands: u64) -> Vec<(u64, Planned)> {
    let random = &mut streams.faults;
    let mut plan: Vec<_> = (0..random.between(3, 5)).map(|_| Planned::Crash).collect();
    plan.extend((0..random.between(2, 4)).map(|_| Planned::Takeover));
    plan.extend((0..random.between(2, 4)).map(|_| Planned::Restore));
    let mut plan: Vec<_> = plan.into_iter().map(|what| (random.between(60, commands), what)).collect();
    let part = commands * 5 / 24;
    plan.extend((0..4).map(|number| {
        let begin = 40 + number * part;
        (random.between(begin, begin + part - 10), Planned::Backup)
    }));
    plan.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
    plan
}

impl World {
    /// Creates a seed's world, which runs `commands` commands on `disk`.
    pub(crate) fn new(seed: u64, trace: Trace, disk: Box<dyn Disk>, commands: u64) -> Result<Self, Breach> {
        let mut streams = Streams::new(seed);
        let theme = Theme::draw(&mut streams.settings);
        let settings = draw_settings(&mut streams.settings, theme);
        let commands = commands * theme.length_factor();

        let plan = make_plan(&mut streams, commands);

        Ok(Self {
            driver: Driver::start(streams, settings, Features::Plain, trace, disk)?,
            highest_stamp: Timestamp::ZERO,
            commands,
            pending_fault: None,
            is_fenced: false,

            auditor: Auditor::new(settings.core),
            workload: Workload::new(theme),
            tickets: BTreeMap::new(),
            abandoned: BTreeSet::new(),
            walks: BTreeMap::new(),
            walked: None,

            index: 1,
            steps: 0,
            submitted: 0,

            faults_on: true,
            trusts_clock: false,
            plan,
            backups: Vec::new(),
            coverage: Coverage::expected(),
        })
    }

    /// Runs all phases.
    pub(crate) fn live(&mut self) -> Verdict {
        self.driver.trace.note(|| format!("{:?}, settings {:?}", self.workload.theme, self.driver.settings));
        while self.auditor.names.len() < self.workload.theme.names_to_begin_with() {
            self.submit_kind(Kind::CreateQueue);
            self.rest()?;
        }
        let mut next_rest = REST_EVERY;
        // The last commands can be submitted after a step's faults, so a planned event may still be due.
        while self.submitted < self.commands || !self.plan.is_empty() {
            self.step(true)?;
            if self.submitted >= next_rest {
                next_rest += REST_EVERY;
                self.rest()?;
            }
        }
        self.heal()?;
        self.rest()?;
        self.drain()
    }

    /// Runs one step: advances the clock, submits commands, delivers I/O results and may inject a fault.
    fn step(&mut self, busy: bool) -> Verdict {
        self.steps += 1;
        self.driver.clock.tick(&mut self.driver.streams.latency);
        if busy {
            for _ in 0..self.driver.streams.workload.below(4) {
                let kind = Kind::draw(&mut self.driver.streams.workload, self.workload.theme);
                self.submit_kind(kind);
            }
            if let Some(command) = self.workload.background.next_request() {
                self.submit(command);
            }
            if self.driver.streams.workload.chance(WALK_CHANCE) {
                self.start_a_walk();
            }
            self.break_something()?;
            if self.driver.disk.has_failed() {
                return self.crash();
            }
        }
        for _ in 0..self.driver.streams.latency.below(6) {
            if let Some(event) = self.driver.open.io.advance(&mut self.driver.streams.latency) {
                self.handle(event)?;
            }
            if self.driver.disk.has_failed() {
                return self.crash();
            }
        }
        if self.driver.streams.latency.chance(800) {
            self.step_environment()?;
        }
        if busy && self.driver.streams.latency.chance(300) {
            self.read_on()?;
        }
        if self.steps.is_multiple_of(LOOK_EVERY) {
            self.look()?;
        }
        if self.steps.is_multiple_of(CHECK_EVERY) {
            self.check()?;
        }
        Ok(())
    }

    /// Surveys all queues, as a metrics scrape does. Its reads may change only the cache.
    fn look(&mut self) -> Verdict {
        let mut actions = Vec::new();
        let (_, queues) = self.driver.open.environment.survey(None, usize::MAX, true, &mut actions);
        if let Some(queue) =
            queues.iter().find(|queue| queue.counters.ready == 0 && queue.ready_since.is_some())
        {
            return Err(Breach(format!("none is ready, and one has been for long: {queue:?}")));
        }
        self.coverage.look(&actions);
        self.carry_out(actions)
    }

    fn step_environment(&mut self) -> Verdict {
        let now = self.driver.now();
        self.highest_stamp = self.highest_stamp.max(now);
        if !self.driver.open.environment.has_work(now) {
            return Ok(());
        }
        let actions = self.driver.round_at(now);
        self.carry_out(actions)
    }

    /// Returns all stored data.
    fn dump(&self) -> Result<MemoryDump, Breach> {
        let mut dump = self.driver.disk.dump()?;
        mark_orphans(&mut dump);
        Ok(dump)
    }

    /// Checks the invariants of the in-memory state against the store.
    fn check(&mut self) -> Verdict {
        invariants::check(&self.driver.open.environment, &self.dump()?, &self.driver.settings)
    }

    fn submit_kind(&mut self, kind: Kind) {
        let waits = |one: &&Submitted| matches!(one.command, Command::Browse(_) | Command::Lease(_));
        let waiting = self.tickets.values().filter(waits);
        let waiting: Vec<Ticket> = waiting.map(|one| one.ticket).collect();
        let mut scene = Scene {
            random: &mut self.driver.streams.workload,
            auditor: &self.auditor,
            workload: &mut self.workload,
            waiting: &waiting,
        };
        let command = scene.generate(kind);
        // With none of those waiting, the ID is random, and can be that of an upload.
        let is_upload = |one: &Submitted| matches!(one.command, Command::BeginUpload(_));
        if let Command::CancelWait(waiter) = &command
            && (waiting.contains(&waiter.0) || self.tickets.get(&waiter.0).is_some_and(is_upload))
        {
            self.abandoned.insert(waiter.0);
        }
        self.submit(command);
    }

    fn submit(&mut self, mut command: Command) -> Ticket {
        self.auditor.keep_copies_from_groups(&mut command);

        self.index += 1;
        self.submitted += 1;
        self.coverage.command(Kind::of(&command));

        let stamp = self.driver.open.environment.stamp();
        let ticket = self.driver.submit(command.clone());
        self.tickets.insert(ticket, Submitted { ticket, command, index: self.index, stamp });
        ticket
    }

    /// Runs until nothing is in flight, then compares the whole model with the store.
    fn rest(&mut self) -> Verdict {
        self.close_readings();
        for round in 0.. {
            if round > 20_000 {
                return Err(Breach(format!("it never comes to rest: {:?}", self.tickets.values().next())));
            }
            self.step(false)?;
            let now = self.driver.open.stamps.advance(self.driver.clock.read());
            let owed = self.tickets.keys().any(|ticket| !self.abandoned.contains(ticket));
            let reads = !self.workload.readings.is_empty();
            let quiet = self.driver.open.environment.is_quiet() && self.driver.open.io.is_idle();
            let still = quiet && !reads && !self.driver.open.environment.has_work(now);
            if reads {
                // These downloads were requested earlier and have only just opened.
                self.close_readings();
            }
            if !owed && still {
                break;
            }
            if owed && still {
                return Err(Breach(format!("never answered: {:?}", self.tickets.values().next())));
            }
        }
        // An abandoned request may have been granted a lease before it was cancelled.
        let left: Vec<Submitted> = std::mem::take(&mut self.tickets).into_values().collect();
        self.abandoned.clear();
        self.walks.clear();
        self.index += 1;
        self.auditor.check_push_notices(true)?;
        self.auditor.note_taking(std::iter::empty());
        let dump = self.dump()?;
        self.auditor.compare(&dump, &left, self.driver.open.environment.stamp(), self.index)?;
        self.auditor.compare_chunks(&dump, self.driver.open.environment.stamp(), true)?;
        self.check()?;
        if self.faults_on {
            self.compare_pages(&dump)?;
        }
        self.compare_counts(&dump)
    }
}
