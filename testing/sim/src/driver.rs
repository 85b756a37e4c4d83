//! The driver of every simulation: one environment on a faulty store, with a simulated clock and delayed I/O.

mod pause;
mod simulation;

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
use millpond_store::MemoryDump;

use crate::auditor::Breach;
use crate::clock::SimClock;
use crate::disk::{Disk, retry_open};
use crate::faults::NextFault;
use crate::io::{Event, ReadRequest};
use crate::opening::{Features, Opening, start};
use crate::random::{Random, Streams};
use crate::settings::draw_settings;
use crate::trace::Trace;
use crate::workload::Theme;

pub(crate) use pause::pause_server;
pub(crate) use simulation::Simulation;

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
    features: Features,
    backup: Option<Backup>,
    backups: usize,
    pub(crate) openings: u64,
    /// The last commit that the simulation has checked.
    checked: CommitSequence,
    /// Whether the store has a wake-up that the server has not received.
    wake: Arc<AtomicBool>,
    next_ticket: Ticket,
    /// The number of polls without a response, while the server is paused.
    paused_polls: Option<usize>,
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
    /// Creates a driver with tiny caches, whose environment keeps statistics.
    pub(crate) fn new(seed: u64, trace: Trace, disk: Box<dyn Disk>) -> Result<Self, Breach> {
        let mut streams = Streams::new(seed);
        let settings = draw_tight_settings(&mut streams.settings);
        Self::start(streams, settings, Features::Statistics, trace, disk)
    }

    pub(crate) fn start(
        streams: Streams,
        settings: EnvironmentSettings,
        features: Features,
        trace: Trace,
        disk: Box<dyn Disk>,
    ) -> Result<Self, Breach> {
        let (clock, next_fault) = (SimClock::default(), NextFault::default());
        let open = start(disk.open(), &next_fault, &clock, settings, features)?;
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
            features,
            backup: None,
            backups: 0,
            openings: 1,
            checked: CommitSequence::default(),
            wake,
            next_ticket: 1,
            paused_polls: None,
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
    pub(crate) fn start_io(&mut self, action: Action) -> Option<Action> {
        let io = &mut self.open.io;
        match action {
            Action::Commit(changes) => {
                self.trace.note_commit(&changes);
                io.commit(*changes);
            }
            Action::Rows(id, keys) => {
                self.trace.note(|| format!("read {id}: {keys:?}"));
                io.ask(id, ReadRequest::Rows(keys));
            }
            Action::Contents(id, messages) => io.ask(id, ReadRequest::Contents(messages)),
            Action::Scan(id, scan) => {
                self.trace.note(|| format!("read {id}: {scan:?}"));
                io.ask(id, ReadRequest::Scan(scan));
            }
            Action::External(id, limit) => io.ask(id, ReadRequest::External(limit)),
            other => return Some(other),
        }
        None
    }

    /// Gives the result of a commit or read to the environment. Returns its actions, or the failure of a commit.
    pub(crate) fn deliver(&mut self, event: Event) -> Result<Vec<Action>, CommitFailure> {
        let (environment, mut actions) = (&mut self.open.environment, Vec::new());
        match event {
            Event::Committed(commit) => {
                self.trace.note(|| format!("durable {commit}"));
                environment.committed(commit, &mut actions);
            }
            Event::Failed(failure) => {
                self.trace.note(|| format!("failed: {:?}, unknown: {}", failure.error.kind, failure.unknown));
                return Err(failure);
            }
            Event::Rows(id, rows) => {
                self.trace.note(|| format!("rows {id}: claims {:?}", rows.claims));
                environment.rows_read(id, rows);
            }
            Event::Contents(id, contents) => environment.contents_read(id, contents, &mut actions),
            Event::Page(id, page) => {
                self.trace.note(|| format!("page {id}: {} rows of {}", page.deliveries.len(), page.snapshot));
                environment.page_read(id, page);
            }
            Event::External(id, page) => {
                self.trace.note(|| format!("intake {id}: {} of {}", page.commands.len(), page.snapshot));
                environment.external_read(id, page);
            }
        }
        Ok(actions)
    }

    /// Usually runs a round, if there is work.
    pub(crate) fn round(&mut self) -> Vec<Action> {
        if self.streams.latency.chance(400) && self.wake.swap(false, Ordering::SeqCst) {
            self.open.environment.wake_external();
        }
        let now = self.now();
        if self.streams.latency.chance(800) { self.round_at(now) } else { Vec::new() }
    }

    /// Runs a round, if there is work.
    pub(crate) fn round_at(&mut self, now: Timestamp) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.open.environment.has_work(now) {
            self.trace.note(|| format!("round at {}", now.as_millis()));
            self.open.environment.step(&Stamp { now, entropy: self.streams.ids.bits() }, &mut actions);
        }
        actions
    }

    pub(crate) fn is_idle(&mut self) -> bool {
        let now = self.now();
        self.open.io.is_idle() && !self.open.environment.has_work(now) && !self.wake.load(Ordering::SeqCst)
    }

    /// Opens the environment a second later, since lease generations come from the time of opening. Returns the
    /// unfinished work of its predecessor.
    pub(crate) fn reopen(&mut self) -> Result<Leftovers, Breach> {
        self.clock.pass(Duration::from_secs(1));
        self.reopen_at_once()
    }

    pub(crate) fn reopen_at_once(&mut self) -> Result<Leftovers, Breach> {
        self.next_fault.set(None);
        self.open.io.release();
        self.openings += 1;
        let disk = &*self.disk;
        let opening = retry_open(disk, || {
            start(disk.open(), &self.next_fault, &self.clock, self.settings, self.features)
        })?;
        self.disk.heal();
        self.trace.note(|| format!("opened as {:?} at {:?}", opening.lineage, opening.environment.stamp()));
        Ok(std::mem::replace(&mut self.open, opening).environment.fail(Doubt::First))
    }
}
