//! A simulation of jobs: random commands of every kind, from clients and from SQL, under every fault.
//!
//! After each commit, the stored rows must be consistent (`entries.rs`), and every change must have a cause among the
//! unanswered requests (`history.rs`). Responses must agree with what was stored (`ledger.rs`). From time to time the
//! clock stops and the server must finish all work that is due (`liveness.rs`).

mod commands;
mod entries;
mod failure;
mod history;
mod ledger;
mod liveness;
mod requests;
mod sql;
mod statistics;
mod stored;
mod workload;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use millpond_core::time::Timestamp;
use millpond_core::{Command, JobOutcome, Outcome, Stamp};
use millpond_engine::environment::{Action, EnvironmentSettings, Ticket};
use millpond_store::{MemoryDisk, StoreFactory};

use crate::auditor::{Breach, Verdict};
use crate::clock::SimClock;
use crate::faults::NextFault;
use crate::invariants;
use crate::io::{Event, Question};
use crate::opening::{ENVIRONMENT, Opening, open};
use crate::random::{Random, Streams};
use crate::settings::draw_settings;
use crate::trace::Trace;
use crate::workload::Theme;
use history::Commit;
use ledger::Ledger;
use requests::{Call, Causes, Request};
use sql::Transaction;
use stored::Stored;
use workload::Workload;

/// The number of steps with faults.
const STEPS: u64 = 1_500;
/// The number of steps between checks of the server's memory.
const CHECK_EVERY: u64 = 50;

/// How often each event of interest happened in a run.
pub type JobCoverage = BTreeMap<&'static str, u64>;

pub(crate) struct World {
    streams: Streams,
    clock: SimClock,
    settings: EnvironmentSettings,
    disk: MemoryDisk,
    next_fault: NextFault,
    open: Opening,
    openings: u64,
    backup: Option<(MemoryDisk, Ledger)>,
    /// Whether the store has a wake-up that the server has not received.
    wake: Arc<AtomicBool>,
    calls: BTreeMap<Ticket, Call>,
    next_ticket: Ticket,
    transactions: Vec<Transaction>,
    workload: Workload,
    stored: Stored,
    ledger: Ledger,
    pub(crate) coverage: JobCoverage,
    pub(crate) trace: Trace,
}

fn draw_job_settings(random: &mut Random) -> EnvironmentSettings {
    let mut settings = draw_settings(random, Theme::Queues);
    let core = &mut settings.core;
    (core.messages, core.bytes, core.queues) = (core.messages.saturating_mul(3), u64::MAX, 100);
    core.chunk_bytes = 60;
    core.cached_rows = [0, 0, 1, 3, 10, 40, 10_000][random.size(0, 6)];
    if random.chance(700) {
        (core.due_per_batch, core.window_entries) = (random.size(1, 3), random.size(1, 4));
    }
    settings
}

impl World {
    pub(crate) fn new(seed: u64, trace: Trace) -> Result<Self, Breach> {
        let mut streams = Streams::new(seed);
        let settings = draw_job_settings(&mut streams.settings);
        let (disk, clock, next_fault) = (MemoryDisk::new(), SimClock::default(), NextFault::default());
        let mut open = open(&disk, &next_fault, &clock, settings)?;
        open.environment.keep_statistics();
        let wake = Arc::new(AtomicBool::new(false));
        let woken = Arc::clone(&wake);
        disk.watch(Arc::new(move |_: &str| woken.store(true, Ordering::SeqCst)));
        Ok(Self {
            workload: Workload::new(streams.workload.clone()),
            streams,
            clock,
            settings,
            disk,
            next_fault,
            open,
            openings: 1,
            backup: None,
            wake,
            calls: BTreeMap::new(),
            next_ticket: 1,
            transactions: Vec::new(),
            stored: Stored::default(),
            ledger: Ledger::default(),
            coverage: JobCoverage::new(),
            trace,
        })
    }

    pub(crate) fn run(&mut self) -> Verdict {
        self.workload.set_up().into_iter().for_each(|request| self.submit(request));
        self.rest()?;
        for step in 1..=STEPS {
            self.act()?;
            self.inject_fault()?;
            self.clock.tick(&mut self.streams.latency);
            self.step()?;
            if self.streams.faults.chance(15) {
                self.rest()?;
            }
            if step.is_multiple_of(CHECK_EVERY) {
                invariants::check(&self.open.environment, &self.stored.dump, &self.settings)?;
            }
        }
        self.drain()
    }

    fn act(&mut self) -> Verdict {
        let now = self.now();
        match self.streams.ids.below(10) {
            // Without this bound, a server with a tiny cache falls ever further behind its clients.
            0..5 if self.calls.len() < 16 => {
                let request = self.workload.request(&self.stored, now);
                self.submit(request);
            }
            5 => return self.use_sql(),
            _ => {}
        }
        Ok(())
    }

    fn now(&mut self) -> Timestamp {
        self.open.stamps.advance(self.clock.read())
    }

    fn note(&mut self, event: &'static str) {
        *self.coverage.entry(event).or_default() += 1;
    }

    fn submit(&mut self, request: Request) {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.trace.note(|| format!("#{ticket} {request:?}"));
        match request.clone() {
            Request::Queue(command) => self.open.environment.submit(ticket, command),
            Request::Job(command) => self.open.environment.submit_job(ticket, command),
        }
        self.calls.insert(ticket, Call::new(request, &self.stored));
    }

    /// Lets some I/O finish, and usually runs a round.
    fn step(&mut self) -> Verdict {
        for _ in 0..self.streams.latency.below(12) {
            let event = self.open.io.advance(&mut self.streams.latency);
            self.observe()?;
            event.map_or(Ok(()), |event| self.handle(event))?;
        }
        if self.streams.latency.chance(400) && self.wake.swap(false, Ordering::SeqCst) {
            self.open.environment.wake_external();
        }
        let (now, mut actions) = (self.now(), Vec::new());
        if self.streams.latency.chance(800) && self.open.environment.has_work(now) {
            self.trace.note(|| format!("round at {}", now.as_millis()));
            self.open.environment.step(&Stamp { now, entropy: self.streams.ids.bits() }, &mut actions);
        }
        actions.into_iter().try_for_each(|action| self.carry_out(action))
    }

    /// Checks the store if a commit has just been written.
    fn observe(&mut self) -> Verdict {
        if self.disk.last_commit(ENVIRONMENT) == self.stored.dump.commit {
            return Ok(());
        }
        let after = Stored::read(&self.disk)?;
        self.trace.note(|| format!("commit {} is written", after.dump.commit));
        entries::check(&after)?;
        statistics::check(&after)?;
        let causes = Causes::new(self.calls.values(), &self.stored, &after);
        let commit = Commit { before: &self.stored, after: &after, causes: &causes };
        commit.check(&mut self.coverage)?;
        self.workload.check_group_limits(&after)?;
        self.ledger.committed(&commit, &mut self.coverage)?;
        self.transactions.iter().try_for_each(|open| open.check(&after))?;
        self.stored = after;
        Ok(())
    }

    fn handle(&mut self, event: Event) -> Verdict {
        let (environment, mut actions) = (&mut self.open.environment, Vec::new());
        match event {
            Event::Committed(commit) => environment.committed(commit, &mut actions),
            Event::Failed(failure) => return self.recover(&failure),
            Event::Rows(id, rows) => environment.rows_read(id, rows),
            Event::Contents(id, contents) => environment.contents_read(id, contents, &mut actions),
            Event::Page(id, page) => environment.page_read(id, page),
            Event::External(id, page) => environment.external_read(id, page),
        }
        actions.into_iter().try_for_each(|action| self.carry_out(action))
    }

    fn carry_out(&mut self, action: Action) -> Verdict {
        let io = &mut self.open.io;
        match action {
            Action::Commit(changes) => {
                self.trace.note_commit(&changes);
                io.commit(*changes);
            }
            Action::Rows(id, keys) => {
                self.trace.note(|| format!("read {keys:?}"));
                io.ask(id, Question::Rows(keys));
            }
            Action::Contents(id, messages) => io.ask(id, Question::Contents(messages)),
            Action::Scan(id, scan) => io.ask(id, Question::Scan(scan)),
            Action::External(id, limit) => io.ask(id, Question::External(limit)),
            Action::Answer(ticket, answer) => return self.answered(ticket, &answer.outcome),
            Action::JobAnswer(ticket, outcome) => return self.job_answered(ticket, &outcome),
            Action::Alert(_) | Action::EventAnswer(..) | Action::Push(_) => {
                return Err(Breach(format!("unexpected {action:?}")));
            }
        }
        Ok(())
    }

    fn end_call(&mut self, ticket: Ticket, outcome: &dyn std::fmt::Debug) -> Result<Call, Breach> {
        self.trace.note(|| format!("#{ticket} returns {outcome:?}"));
        self.calls.remove(&ticket).ok_or_else(|| Breach(format!("#{ticket} got a second response")))
    }

    fn answered(&mut self, ticket: Ticket, outcome: &Outcome) -> Verdict {
        let call = self.end_call(ticket, outcome)?;
        self.ledger.plain_response(&call, outcome)
    }

    fn job_answered(&mut self, ticket: Ticket, outcome: &JobOutcome) -> Verdict {
        let call = self.end_call(ticket, outcome)?;
        self.ledger.response(&call, outcome, &mut self.coverage)?;
        let leases = outcome.leases();
        if leases.is_empty() {
            return Ok(());
        }
        if call.abandoned || self.streams.faults.chance(80) {
            self.note("undone leases");
            self.open.environment.notify(Command::Undo(leases));
        } else {
            self.ledger.delivered(&leases);
            self.workload.hold(&call.request, outcome.jobs());
        }
        Ok(())
    }
}
