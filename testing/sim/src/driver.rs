//! Runs an environment on a faulty store, with delayed reads and tiny caches, to simulate jobs, pools and apps.
//!
//! The simulation checks every commit exactly once. A commit that a power cut interrupts is checked after the
//! restart, if it survived, and before the requests that caused it are forgotten.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use millpond_rules::id::CommitSequence;
use millpond_rules::time::Timestamp;
use millpond_rules::{Command, Stamp};
use millpond_runtime::CommitFailure;
use millpond_runtime::environment::{Action, Doubt, EnvironmentSettings, Leftovers, Ticket};
use millpond_store::{Lineage, MemoryDump, StoreErrorKind};

use crate::auditor::{Breach, Verdict, demand};
use crate::clock::SimClock;
use crate::disk::{Disk, retry_open};
use crate::faults::{NextFault, draw_commit_fault};
use crate::io::{Event, ReadRequest};
use crate::opening::{Opening, start};
use crate::random::{Random, Streams};
use crate::settings::draw_settings;
use crate::trace::Trace;
use crate::workload::Theme;

/// The number of steps within which the server must become idle.
const STEPS_MAX: u64 = 20_000;

/// How often each event of interest happened in a run.
pub type EventCounts = BTreeMap<&'static str, u64>;

/// The index of a backup on the driver's disk.
pub(crate) struct Backup(usize);

/// The server and its machine.
pub(crate) struct Driver {
    pub(crate) streams: Streams,
    pub(crate) clock: SimClock,
    pub(crate) settings: EnvironmentSettings,
    pub(crate) disk: Box<dyn Disk>,
    pub(crate) next_fault: NextFault,
    pub(crate) open: Opening,
    pub(crate) coverage: EventCounts,
    pub(crate) trace: Trace,
    backup: Option<Backup>,
    backups: usize,
    openings: u64,
    /// The last commit that the simulation has checked.
    checked: CommitSequence,
    /// Whether the store has a wake-up that the server has not received.
    wake: Arc<AtomicBool>,
    next_ticket: Ticket,
}

fn draw_tight_settings(random: &mut Random) -> EnvironmentSettings {
    let mut settings = draw_settings(random, Theme::Queues);
    let core = &mut settings.core;
    (core.messages, core.bytes, core.queues) = (core.messages.saturating_mul(3), u64::MAX, 100);
    core.chunk_bytes = 60;
    core.cached_rows = random.one_of(&[0, 0, 1, 3, 10, 40, 10_000]);
    if random.chance(700) {
        (core.due_per_batch, core.window_entries) = (random.size(1, 3), random.size(1, 4));
    }
    settings
}

impl Driver {
    pub(crate) fn new(seed: u64, trace: Trace, disk: Box<dyn Disk>) -> Result<Self, Breach> {
        let mut streams = Streams::new(seed);
        let settings = draw_tight_settings(&mut streams.settings);
        let (clock, next_fault) = (SimClock::default(), NextFault::default());
        let mut open = start(disk.open(), &next_fault, &clock, settings)?;
        open.environment.keep_statistics();
        let wake = Arc::new(AtomicBool::new(false));
        let woken = Arc::clone(&wake);
        disk.watch(Arc::new(move |_: &str| woken.store(true, Ordering::SeqCst)));
        Ok(Self {
            streams,
            clock,
            settings,
            disk,
            next_fault,
            open,
            coverage: EventCounts::new(),
            trace,
            backup: None,
            backups: 0,
            openings: 1,
            checked: CommitSequence::default(),
            wake,
            next_ticket: 1,
        })
    }

    pub(crate) fn now(&mut self) -> Timestamp {
        self.open.stamps.advance(self.clock.read())
    }

    pub(crate) fn dump(&self) -> Result<MemoryDump, Breach> {
        self.disk.dump()
    }

    fn last_commit(&mut self) -> Result<CommitSequence, Breach> {
        Ok(self.open.io.rows_now(&[])?.snapshot)
    }

    pub(crate) fn back_up(&mut self) -> Backup {
        self.disk.back_up();
        self.backups += 1;
        Backup(self.backups - 1)
    }

    /// Returns whether a backup would hold only checked commits. After a failed flush, SQLite's log can hold a
    /// commit that no reader sees, and that a restore would recover.
    fn can_back_up(&self) -> bool {
        !(self.disk.loses_power() && self.open.io.has_failed())
    }

    pub(crate) fn note(&mut self, event: &'static str) {
        *self.coverage.entry(event).or_default() += 1;
    }

    pub(crate) fn submit(&mut self, request: Command) -> Ticket {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.trace.note(|| format!("#{ticket} {request:?}"));
        self.open.environment.submit(ticket, request);
        ticket
    }

    /// Removes the call that a response ends.
    pub(crate) fn end_call<Call>(
        &mut self,
        calls: &mut BTreeMap<Ticket, Call>,
        ticket: Ticket,
        outcome: &dyn Debug,
    ) -> Result<Call, Breach> {
        self.trace.note(|| format!("#{ticket} returns {outcome:?}"));
        calls.remove(&ticket).ok_or_else(|| Breach(format!("#{ticket} got a second response")))
    }

    /// Starts the I/O that an action asks for. Returns any other action.
    fn start_io(&mut self, action: Action) -> Option<Action> {
        let io = &mut self.open.io;
        match action {
            Action::Commit(changes) => {
                self.trace.note_commit(&changes);
                io.commit(*changes);
            }
            Action::Rows(id, keys) => {
                self.trace.note(|| format!("read {keys:?}"));
                io.ask(id, ReadRequest::Rows(keys));
            }
            Action::Contents(id, messages) => io.ask(id, ReadRequest::Contents(messages)),
            Action::Scan(id, scan) => io.ask(id, ReadRequest::Scan(scan)),
            Action::External(id, limit) => io.ask(id, ReadRequest::External(limit)),
            other => return Some(other),
        }
        None
    }

    /// Usually runs a round, if there is work.
    pub(crate) fn round(&mut self) -> Vec<Action> {
        if self.streams.latency.chance(400) && self.wake.swap(false, Ordering::SeqCst) {
            self.open.environment.wake_external();
        }
        let (now, mut actions) = (self.now(), Vec::new());
        if self.streams.latency.chance(800) && self.open.environment.has_work(now) {
            self.trace.note(|| format!("round at {}", now.as_millis()));
            self.open.environment.step(&Stamp { now, entropy: self.streams.ids.bits() }, &mut actions);
        }
        actions
    }

    pub(crate) fn is_idle(&mut self) -> bool {
        let now = self.now();
        self.open.io.is_idle() && !self.open.environment.has_work(now) && !self.wake.load(Ordering::SeqCst)
    }

    fn reopen(&mut self) -> Result<Leftovers, Breach> {
        self.trace.note(|| "the environment is opened again".to_owned());
        self.next_fault.set(None);
        self.open.io.release();
        // Lease generations come from the time of opening.
        self.clock.pass(Duration::from_secs(1));
        self.openings += 1;
        let disk = &*self.disk;
        let mut opening =
            retry_open(disk, || start(disk.open(), &self.next_fault, &self.clock, self.settings))?;
        self.disk.heal_flushes();
        opening.environment.keep_statistics();
        Ok(std::mem::replace(&mut self.open, opening).environment.fail(Doubt::First))
    }
}

/// The clients and the model of a simulation. The provided methods run the server and inject faults.
pub(crate) trait Simulation: Sized {
    fn new(driver: Driver) -> Self;

    fn driver(&mut self) -> &mut Driver;

    fn run(&mut self) -> Verdict;

    /// Checks the store after one commit.
    fn check_commit(&mut self) -> Verdict;

    /// Checks that the store is as it was at the last checked commit. Called after a crash or a failed commit.
    fn check_recovery(&mut self) -> Verdict {
        Ok(())
    }

    /// Handles a response or notice.
    fn receive(&mut self, action: Action) -> Verdict;

    /// Reloads the stored state after a restart, and forgets the calls that will get no response.
    fn reopened(&mut self, is_lost: impl Fn(Ticket) -> bool) -> Verdict;

    /// Copies the store. A simulation whose model depends on the history copies that too.
    fn back_up(&mut self) {
        let driver = self.driver();
        driver.backup = Some(driver.back_up());
    }

    /// Restores the backup with [`Self::restore_from`], if there is one.
    fn restore(&mut self) -> Verdict {
        self.driver().backup.take().map_or(Ok(()), |backup| self.restore_from(backup))
    }

    /// Disconnects the client of the Nth long poll, if there is one.
    fn abandon(&mut self, _nth: usize) {}

    /// Injects a fault now and then, advances the clock, and takes a step.
    fn step_with_faults(&mut self) -> Verdict {
        let driver = self.driver();
        if !driver.disk.flushes_fail() && driver.disk.fail_flushes() {
            driver.trace.note(|| "the next flushes will fail".to_owned());
            driver.note("flush faults");
        }
        let can_back_up = driver.can_back_up();
        let random = &mut driver.streams.faults;
        match random.below(1_000) {
            0..5 => driver.next_fault.set(draw_commit_fault(random)),
            5..9 => self.plan_crash()?,
            9..11 => {
                driver.clock.disturb(random);
                driver.note("clock faults");
            }
            11..15 if can_back_up => self.back_up(),
            15 => {
                self.finish_power_cut()?;
                self.restore()?;
            }
            16..40 => {
                let nth = random.size(0, 2);
                self.abandon(nth);
            }
            // Runs with power cuts are slow and few, so each gets three times as many crashes.
            40..48 if driver.disk.loses_power() => self.plan_crash()?,
            _ => {}
        }
        let driver = self.driver();
        driver.clock.tick(&mut driver.streams.latency);
        self.step()
    }

    /// Crashes now, or schedules a power cut for a later write or flush.
    fn plan_crash(&mut self) -> Verdict {
        self.finish_power_cut()?;
        if self.driver().disk.arm() { Ok(()) } else { self.crash() }
    }

    /// Cuts the power now if a cut is scheduled.
    fn finish_power_cut(&mut self) -> Verdict {
        if self.driver().disk.is_armed() { self.crash() } else { Ok(()) }
    }

    /// Ensures that no planned fault strikes later.
    fn stop_faults(&mut self) -> Verdict {
        let driver = self.driver();
        driver.next_fault.set(None);
        driver.disk.heal_flushes();
        self.finish_power_cut()
    }

    /// Lets some I/O finish, and usually runs a round.
    fn step(&mut self) -> Verdict {
        for _ in 0..self.driver().streams.latency.below(12) {
            let driver = self.driver();
            let event = driver.open.io.advance(&mut driver.streams.latency);
            if driver.disk.has_failed() {
                return self.crash();
            }
            self.observe()?;
            event.map_or(Ok(()), |event| self.handle(event))?;
        }
        let actions = self.driver().round();
        self.carry_out(actions)
    }

    /// Runs the server with the clock stopped until it is idle, and returns the time.
    fn run_until_idle(&mut self) -> Result<Timestamp, Breach> {
        self.driver().trace.note(|| "the clock stops".to_owned());
        for _ in 0..STEPS_MAX {
            self.step()?;
            let driver = self.driver();
            if driver.is_idle() {
                driver.note("idle checks");
                return Ok(driver.now());
            }
        }
        Err(Breach("the server never becomes idle".to_owned()))
    }

    /// Checks the store if a commit has just been written.
    fn observe(&mut self) -> Verdict {
        let driver = self.driver();
        let last = driver.last_commit()?;
        let checked = std::mem::replace(&mut driver.checked, last);
        if last == checked {
            return Ok(());
        }
        demand!(last > checked, "commit {checked} is lost: the store is back at commit {last}");
        driver.trace.note(|| format!("commit {last} is written"));
        self.check_commit()
    }

    fn handle(&mut self, event: Event) -> Verdict {
        let (environment, mut actions) = (&mut self.driver().open.environment, Vec::new());
        match event {
            Event::Committed(commit) => environment.committed(commit, &mut actions),
            Event::Failed(failure) => return self.recover(&failure),
            Event::Rows(id, rows) => environment.rows_read(id, rows),
            Event::Contents(id, contents) => environment.contents_read(id, contents, &mut actions),
            Event::Page(id, page) => environment.page_read(id, page),
            Event::External(id, page) => environment.external_read(id, page),
        }
        self.carry_out(actions)
    }

    fn carry_out(&mut self, actions: Vec<Action>) -> Verdict {
        actions
            .into_iter()
            .try_for_each(|action| self.driver().start_io(action).map_or(Ok(()), |other| self.receive(other)))
    }

    /// Kills the server after some of its commits are written. No request gets a response.
    fn crash(&mut self) -> Verdict {
        for _ in 0..self.driver().streams.faults.below(3) {
            self.driver().open.io.write();
            if !self.driver().disk.has_failed() {
                self.observe()?;
            }
        }
        let driver = self.driver();
        driver.trace.note(|| "the server crashes".to_owned());
        driver.note("crashes");
        let (is_interrupted, checked) = (driver.disk.has_failed(), driver.checked);
        driver.disk.crash()?;
        driver.reopen()?;
        self.check_restart()?;
        let driver = self.driver();
        if is_interrupted {
            driver.note("power cuts during a write");
            driver.note(if driver.checked == checked {
                "interrupted commits lost"
            } else {
                "interrupted commits kept"
            });
        }
        self.reopened(|_| true)
    }

    /// Checks what the store holds after a crash or a failed commit.
    fn check_restart(&mut self) -> Verdict {
        self.observe()?;
        let lineage = self.driver().open.lineage;
        demand!(lineage == Lineage::Restarted, "after a restart the store opens as {lineage:?}");
        self.check_recovery()
    }

    fn restore_from(&mut self, Backup(index): Backup) -> Verdict {
        let driver = self.driver();
        driver.trace.note(|| "a backup is restored".to_owned());
        driver.note("restores");
        driver.disk.restore(index)?;
        driver.backups = index + 1;
        let now = driver.now();
        driver.clock.pass_all_history(driver.openings, now);
        driver.reopen()?;
        driver.checked = driver.last_commit()?;
        self.reopened(|_| true)
    }

    /// Handles a failed commit as the engine's driver does: the requests that were not applied carry over.
    fn recover(&mut self, failure: &CommitFailure) -> Verdict {
        demand!(failure.error.kind != StoreErrorKind::Corrupt, "an invalid commit: {failure:?}");
        self.driver().note("failed commits");
        let left = self.driver().reopen();
        if self.driver().disk.has_failed() {
            return self.crash();
        }
        let left = left?;
        self.check_restart()?;
        self.reopened(|ticket| left.doubtful.contains(&ticket) || left.later.contains(&ticket))?;
        self.driver().open.environment.resume(left);
        Ok(())
    }
}
