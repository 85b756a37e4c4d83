//! A slot: one environment's state, pending input and scheduling status (`turn.rs`).
//!
//! Invariant: only the thread that has the turn accesses the state. Input that arrives meanwhile causes
//! another turn.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use millpond_rules::id::{CommitSequence, MessageId};
use millpond_rules::job::{JobEntry, JobValue};
use millpond_rules::queue::MessageContent;
use millpond_rules::record::Record;
use millpond_rules::{ChangeSet, Command, DeliveryChange, Outcome, Page, Rows};
use millpond_store::{ExternalPage, Outage, Store, StoreError, StoreReader};
use tokio::sync::oneshot;

use crate::clock::StampClock;
use crate::commit::CommitFailure;
use crate::driver::backup::CopyJob;
use crate::driver::conditions::Space;
use crate::driver::in_place::Kept;
use crate::driver::pools::{ReadJob, WriteJob};
use crate::driver::survey::{Asked, Seen};
use crate::driver::turn::Turn;
use crate::driver::writers::WriteQueue;
use crate::driver::{WeakShared, lock};
use crate::environment::{Environment, EnvironmentAnswer, Leftovers, ReadId, Ticket};
use crate::health::{Cause, Health, Running};
use crate::{Answer, EngineError, EngineSettings};

pub(crate) type Reply = oneshot::Sender<Result<Answer, EngineError>>;

/// A command with its caller.
pub(crate) struct Mail {
    pub(crate) command: Arc<Command>,
    pub(crate) sender: Reply,
    pub(crate) bytes: usize,
    /// The memory that its caller has reserved for the response.
    pub(crate) reserved_bytes: u64,
}

/// An I/O result, or a request that is valid for only one opening. Each is tagged with its opening, and
/// those of an earlier opening are ignored.
pub(crate) enum Event {
    Committed(CommitSequence, Result<(), CommitFailure>),
    Rows(ReadId, Result<Rows, StoreError>),
    Contents(ReadId, Result<Vec<Option<Arc<MessageContent>>>, StoreError>),
    Page(ReadId, Result<Page, StoreError>),
    External(ReadId, Result<ExternalPage, StoreError>),
    /// A download found a damaged chunk of this message.
    Damaged(MessageId),
    /// A caller asks for the contents of a large response.
    Load(Ticket, Box<Outcome>, oneshot::Sender<EnvironmentAnswer>),
    /// The store panicked.
    Panicked,
    Space(Space),
}

/// The reason for discarding an environment's in-memory state.
pub(crate) enum Failure {
    Commit(CommitFailure),
    Read(StoreError),
    /// An invariant of the core or the engine was violated, so the in-memory state cannot be trusted.
    Panic,
}

/// The input submitted since the last turn.
#[derive(Default)]
pub(crate) struct PendingInput {
    pub(crate) mails: Vec<(Ticket, Mail)>,
    pub(crate) notices: Vec<Command>,
    pub(crate) abandoned: Vec<Ticket>,
    pub(crate) events: Vec<(u64, Event)>,
    pub(crate) asked: Vec<Asked>,
    pub(crate) copies: Vec<CopyJob>,
    pub(crate) close: Vec<oneshot::Sender<()>>,
    /// Whether external commands may have arrived.
    pub(crate) woken: bool,
    /// Close the environment if it is idle and this is still the same opening of it.
    pub(crate) close_if_idle: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Inbox {
    pub(crate) brought: PendingInput,
    next_ticket: Ticket,
}

impl Inbox {
    /// Returns the number of pending commands and notices.
    fn waiting(&self) -> usize {
        self.brought.mails.len() + self.brought.notices.len() + self.brought.abandoned.len()
    }

    fn is_empty(&self) -> bool {
        let PendingInput { mails, notices, close, woken, .. } = &self.brought;
        mails.is_empty() && notices.is_empty() && close.is_empty() && !woken
    }
}

/// The state owned by the thread that has the turn.
pub(crate) struct State {
    pub(crate) phase: Phase,
    pub(crate) callers: HashMap<Ticket, Caller>,
    /// The number of the current opening.
    pub(crate) opening: u64,
    pub(crate) closing: Vec<oneshot::Sender<()>>,
    pub(crate) space_low: bool,
    pub(crate) clock_ahead: Outage,
    /// The rate limits on logging a commit that did not fit, and exhausted space. Neither outage is ever ended: on a
    /// full disk the environment keeps recovering and failing again.
    pub(crate) commit_full: Outage,
    pub(crate) space_exhausted: Outage,
    /// The rate limit on logging damage that is met again after each reopening.
    pub(crate) damage: Outage,
    pub(crate) last_work: Duration,
    /// When the latest alarm fires, on the monotonic clock. Stamps would not do: while they run slower, an
    /// alarm fires before its work is due and must be set again.
    pub(crate) armed: Option<Duration>,
    pub(crate) kept: Kept,
    /// A failure that the next turn handles first, because closing the store waits for the write in flight.
    pub(crate) postponed: Option<Failure>,
}

pub(crate) struct Caller {
    pub(crate) sender: Reply,
    pub(crate) bytes: usize,
    /// Whether its command is cancelled without a response if it leaves.
    pub(crate) waits: bool,
}

pub(crate) enum Phase {
    /// Not loaded.
    Closed,
    Open(Box<OpenEnvironment>),
    /// The store failed, and is reopened at `retry_at`.
    Failed(Box<Failed>),
}

pub(crate) struct OpenEnvironment {
    pub(crate) environment: Environment,
    pub(crate) clock: StampClock,
    /// The acquisition of the ownership lease under which it was opened.
    pub(crate) hold: Option<u64>,
    /// Survey responses whose commit is not durable yet.
    pub(crate) seen: Vec<Seen>,
    /// The callers that wait for the contents of a large response.
    pub(crate) loads: BTreeMap<Ticket, oneshot::Sender<EnvironmentAnswer>>,
}

impl OpenEnvironment {
    pub(crate) fn new(environment: Environment, clock: StampClock, hold: Option<u64>) -> Self {
        Self { environment, clock, hold, seen: Vec::new(), loads: BTreeMap::new() }
    }
}

pub(crate) struct Failed {
    pub(crate) left: Leftovers,
    pub(crate) attempts: u32,
    pub(crate) since: Duration,
    pub(crate) retry_at: Duration,
    pub(crate) outage: Outage,
    pub(crate) error: EngineError,
}

/// Free space is measured after this many stored bytes, because the reserve can fill up within a second.
const STORED_BYTES: usize = 4 * 1024 * 1024;

pub(crate) struct Slot {
    pub(crate) name: Box<str>,
    pub(crate) writes: Mutex<WriteQueue>,
    pub(crate) shared: WeakShared,
    pub(crate) inbox: Mutex<Inbox>,
    pub(crate) state: Mutex<State>,
    pub(crate) store: Mutex<Option<(u64, Box<dyn Store>)>>,
    /// The commit that a caller is about to write itself. It stays locked until the commit has ended.
    pub(crate) kept_commit: Mutex<Option<WriteJob>>,
    /// Whether the last commit was [brief](super::Wait::Brief).
    pub(crate) commits_briefly: AtomicBool,
    pub(crate) readers: Mutex<Vec<(u64, Box<dyn StoreReader>)>>,
    /// The bytes stored since free space was last measured.
    unmeasured: AtomicUsize,
    turn: Turn,
    /// The number of accepted commands without a response, and the bytes of their sends.
    taken_commands: AtomicUsize,
    taken_bytes: AtomicUsize,
    /// The number of pending commands that justifies a turn. With fewer, the end of a commit runs the slot.
    pub(crate) enough: AtomicUsize,
    open: AtomicBool,
    failed: AtomicBool,
    pub(crate) health: Health,
    /// The environment is being deleted, or has been. Opening it would create it again.
    deleted: AtomicBool,
    /// The environment has passed to another server, and takes no commands until it has been closed.
    leaving: AtomicBool,
    /// The number of backups that are running or about to start.
    pub(crate) copies: Arc<AtomicUsize>,
    /// The current outage of free-space measurements, if any.
    pub(crate) unmeasurable: Mutex<Outage>,
    /// The time until which space counts as exhausted, regardless of measurements.
    pub(crate) full_until: Mutex<Duration>,
    /// One permit for each byte of outputs that responses can hold while they wait for a reservation.
    pub(crate) waiting_outputs: tokio::sync::Semaphore,
}

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Slot").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Slot {
    pub(crate) fn new(name: &str, shared: WeakShared) -> Self {
        let state = State {
            phase: Phase::Closed,
            callers: HashMap::new(),
            opening: 0,
            closing: Vec::new(),
            space_low: false,
            clock_ahead: Outage::default(),
            commit_full: Outage::default(),
            space_exhausted: Outage::default(),
            damage: Outage::default(),
            last_work: Duration::ZERO,
            armed: None,
            kept: Kept::Refused,
            postponed: None,
        };
        Self {
            name: name.into(),
            writes: Mutex::default(),
            shared,
            inbox: Mutex::new(Inbox::default()),
            state: Mutex::new(state),
            store: Mutex::new(None),
            kept_commit: Mutex::new(None),
            commits_briefly: AtomicBool::new(false),
            readers: Mutex::new(Vec::new()),
            unmeasured: AtomicUsize::new(0),
            turn: Turn::new(),
            taken_commands: AtomicUsize::new(0),
            taken_bytes: AtomicUsize::new(0),
            enough: AtomicUsize::new(0),
            open: AtomicBool::new(false),
            failed: AtomicBool::new(false),
            health: Health::default(),
            deleted: AtomicBool::new(false),
            leaving: AtomicBool::new(false),
            copies: Arc::default(),
            unmeasurable: Mutex::default(),
            full_until: Mutex::default(),
            waiting_outputs: tokio::sync::Semaphore::new(crate::budget::WAITING_BYTES_MAX),
        }
    }

    /// Accepts a command unless the mailbox is full. Returns its ticket and the number of pending commands.
    pub(crate) fn push(&self, mail: Mail, settings: &EngineSettings) -> Result<(Ticket, usize), EngineError> {
        let mut inbox = lock(&self.inbox);
        let (commands, bytes) = (&self.taken_commands, &self.taken_bytes);
        if commands.load(Ordering::Relaxed) >= settings.mailbox_commands {
            return Err(EngineError::Overloaded { what: "commands", limit: settings.mailbox_commands });
        }
        if mail.bytes > 0 && bytes.load(Ordering::Relaxed) + mail.bytes > settings.mailbox_bytes {
            return Err(EngineError::Overloaded { what: "bytes", limit: settings.mailbox_bytes });
        }
        commands.fetch_add(1, Ordering::Relaxed);
        bytes.fetch_add(mail.bytes, Ordering::Relaxed);
        let ticket = inbox.next_ticket;
        inbox.next_ticket += 1;
        inbox.brought.mails.push((ticket, mail));
        Ok((ticket, inbox.waiting()))
    }

    /// Releases a command's mailbox capacity. It is lock-free because it runs for every response,
    /// concurrently with new submissions.
    pub(crate) fn release_capacity(&self, bytes: usize) {
        self.taken_commands.fetch_sub(1, Ordering::Relaxed);
        self.taken_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Submits a command that needs no response.
    pub(crate) fn notify(self: &Arc<Self>, command: Command) {
        self.put(|brought| brought.notices.push(command));
    }

    /// Signals that external commands may have arrived. Never runs the slot inline, because the caller may be
    /// inside a store operation.
    pub(crate) fn wake(self: &Arc<Self>) {
        lock(&self.inbox).brought.woken = true;
        self.queue();
    }

    /// Queues a read. It is dropped if the engine is gone.
    pub(crate) fn read(&self, job: ReadJob) {
        if let Some(shared) = self.shared.upgrade() {
            shared.read(job);
        }
    }

    /// Asks for the contents of an outcome. The receiver fails if that opening of the environment has ended.
    pub(crate) fn load(
        self: &Arc<Self>,
        opening: u64,
        outcome: Outcome,
    ) -> oneshot::Receiver<EnvironmentAnswer> {
        let (sender, receiver) = oneshot::channel();
        let mut inbox = lock(&self.inbox);
        let ticket = inbox.next_ticket;
        inbox.next_ticket += 1;
        inbox.brought.events.push((opening, Event::Load(ticket, Box::new(outcome), sender)));
        drop(inbox);
        self.run_soon();
        receiver
    }

    pub(crate) fn abandon(self: &Arc<Self>, ticket: Ticket) {
        self.put(|brought| brought.abandoned.push(ticket));
    }

    /// Submits a survey.
    pub(crate) fn look(self: &Arc<Self>, asked: Asked) {
        lock(&self.inbox).brought.asked.push(asked);
        self.run_soon();
    }

    pub(crate) fn bring(&self, opening: u64, event: Event) {
        lock(&self.inbox).brought.events.push((opening, event));
    }

    /// Closes the environment once the accepted commands have finished.
    pub(crate) fn close(self: &Arc<Self>, closed: oneshot::Sender<()>) {
        lock(&self.inbox).brought.close.push(closed);
        self.run_soon();
    }

    pub(crate) fn close_if_idle(self: &Arc<Self>, opening: u64) {
        lock(&self.inbox).brought.close_if_idle = Some(opening);
        self.run_soon();
    }

    fn put(self: &Arc<Self>, bring: impl FnOnce(&mut PendingInput)) {
        let mut inbox = lock(&self.inbox);
        bring(&mut inbox.brought);
        let waiting = inbox.waiting();
        drop(inbox);
        self.poke(waiting);
    }

    /// Runs an idle slot inline after a submission, unless `waiting` is low enough to leave that to the end
    /// of a commit.
    pub(crate) fn poke(self: &Arc<Self>, waiting: usize) {
        if waiting >= self.enough.load(Ordering::SeqCst) {
            self.run_soon();
        }
    }

    /// Runs an idle slot inline, or on an apply thread if its environment must be opened first.
    pub(crate) fn run_soon(self: &Arc<Self>) {
        if self.open.load(Ordering::Acquire) {
            self.run_here();
        } else {
            self.queue();
        }
    }

    /// Runs an idle slot inline. If another thread is running it, that thread takes another turn.
    pub(crate) fn run_here(self: &Arc<Self>) {
        if self.turn.take() {
            self.run_turns();
        }
    }

    /// Queues the slot for an apply thread, since opening its environment can be slow.
    pub(crate) fn queue(self: &Arc<Self>) {
        if self.turn.queue() {
            self.send_to_apply_threads();
        }
    }

    fn send_to_apply_threads(self: &Arc<Self>) {
        if let Some(shared) = self.shared.upgrade() {
            let _ = shared.run.send(Arc::clone(self));
        }
    }

    /// Runs the slot on a thread that took it from the run queue.
    pub(crate) fn run_queued(self: &Arc<Self>) {
        if !self.is_open()
            && let Some(shared) = self.shared.upgrade()
        {
            shared.make_room_to_open();
        }
        if self.turn.take_queued() {
            self.run_turn();
            while !self.turn.end() {
                self.run_turn();
            }
        }
    }

    /// As [`Slot::run_here`], and returns the I/O that the caller must do.
    pub(super) fn run_keeping(self: &Arc<Self>) -> Kept {
        if !self.turn.take() {
            return Kept::Refused;
        }
        if !self.is_open() {
            self.run_turns();
            return Kept::Refused;
        }
        lock(&self.state).kept = Kept::Offered;
        self.run_turn();
        let kept = std::mem::take(&mut lock(&self.state).kept);
        if !self.turn.end() {
            self.run_turns();
        }
        kept
    }

    fn run_turn(self: &Arc<Self>) {
        if let Some(shared) = self.shared.upgrade()
            && catch_unwind(AssertUnwindSafe(|| self.run(&shared))).is_err()
        {
            self.survive_panic(&shared);
        }
    }

    /// Runs turns while the environment is open, and leaves any others to an apply thread. Opening can hang, and this
    /// thread may be one that serves requests.
    fn run_turns(self: &Arc<Self>) {
        while self.is_open() {
            self.run_turn();
            if self.turn.end() {
                return;
            }
        }
        self.turn.hand_over();
        self.send_to_apply_threads();
    }

    /// Times a store operation until the result is dropped.
    pub(super) fn watch(&self, cause: Cause) -> Option<Running<'_>> {
        Some(self.health.begin(cause, self.shared.upgrade()?.clock.read().monotonic))
    }

    /// Counts the bytes that a commit stored, and returns whether free space should be measured.
    pub(crate) fn note_stored(&self, changes: &ChangeSet) -> bool {
        let stored = data_bytes(changes);
        let is_time = self.unmeasured.fetch_add(stored, Ordering::Relaxed) + stored >= STORED_BYTES;
        if is_time {
            self.unmeasured.store(0, Ordering::Relaxed);
        }
        is_time
    }

    pub(crate) fn set_open(&self, open: bool) {
        if open {
            self.health.note_open();
        }
        self.open.store(open, Ordering::Release);
    }

    pub(crate) fn is_open(&self) -> bool {
        self.open.load(Ordering::Acquire)
    }

    /// Returns `false` if it was already marked.
    pub(crate) fn mark_deleted(&self) -> bool {
        !self.deleted.swap(true, Ordering::AcqRel)
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.deleted.load(Ordering::Acquire)
    }

    /// Closes the environment for another server, once the accepted commands have finished.
    pub(crate) fn leave(self: &Arc<Self>) {
        if (self.is_open() || self.has_failed()) && !self.leaving.swap(true, Ordering::AcqRel) {
            self.queue();
        }
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Acquire)
    }

    /// Ends [`Slot::leave`], and returns whether it was in progress.
    pub(super) fn has_left(&self) -> bool {
        self.is_leaving() && self.leaving.swap(false, Ordering::AcqRel)
    }

    pub(crate) fn set_failed(&self, failed: bool) {
        self.failed.store(failed, Ordering::Release);
    }

    /// Returns whether the store has failed and has not been reopened.
    pub(crate) fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// Returns the number of accepted commands without a response.
    pub(crate) fn taken_commands(&self) -> usize {
        self.taken_commands.load(Ordering::Relaxed)
    }

    /// Counts the revoked leases of one response.
    pub(crate) fn count_undone(&self, grants: usize) {
        if let Some(shared) = self.shared.upgrade() {
            shared.counters.undone(grants);
        }
    }

    /// Returns whether the slot is closed and has no pending input.
    pub(crate) fn is_forgettable(&self) -> bool {
        let Ok(state) = self.state.try_lock() else { return false };
        matches!(state.phase, Phase::Closed)
            && self.taken_commands.load(Ordering::Relaxed) == 0
            && lock(&self.inbox).is_empty()
    }
}

/// Estimates the bytes of the payloads, copies and outputs that a commit adds.
fn data_bytes(changes: &ChangeSet) -> usize {
    let messages = changes.deliveries.iter().map(|change| match change {
        DeliveryChange::Insert(row) if !row.is_progress() => usize::try_from(row.size_bytes).unwrap_or(0),
        _ => 0,
    });
    let outputs = changes.records_put.iter().map(|record| match record {
        Record::Job(JobEntry { value: value @ JobValue::Child(_), .. }) => value.held_bytes(),
        Record::Job(JobEntry { value: JobValue::Text(text), .. }) => text.len(),
        _ => 0,
    });
    messages.chain(outputs).chain(changes.chunks.iter().map(|chunk| chunk.data.len())).sum()
}
