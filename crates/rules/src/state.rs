//! An environment's in-memory state, kept in step with commands, commits and reads.
//!
//! `apply/` makes the decisions and this module does the bookkeeping. Every change to a delivery goes through
//! [`Core::write_row`] or [`Core::erase_row`], so no command can forget an index or counter.

mod alerts;
mod app;
mod browsing;
mod check;
mod claims;
mod cursor;
mod fan_outs;
mod group;
mod hash;
mod histories;
mod holders;
mod job_entries;
mod jobs;
mod lanes;
mod log;
mod losses;
mod queue;
mod reads;
mod records;
mod roster;
mod rows;
mod seal;
mod statistics;
mod subscriptions;
mod survey;
mod tasks;
mod timed;
mod totals;
mod triggers;
mod uploads;
mod waiters;
mod window;
mod window_sizes;
mod writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::change::{ChunkRange, LeaseKey, LowWater, MessageCopy};
use crate::command::WaiterId;
use crate::evidence::EvidenceRow;
use crate::external::ExternalId;
use crate::id::{CommitSequence, Incarnation, LogNumber, QueueNumber, Sequence};
use crate::jump::ClockJump;
use crate::limits::CoreSettings;
use crate::outcome::Effect;
use crate::planted;
use crate::record::RecordKey;
use crate::row::{
    ChunkRow, CountersRow, DedupKey, DedupRow, DeliveryRow, EnvironmentRow, MessageContent, QueueRow, RunRow,
    SecretRow, SegmentRow, TriggerRow,
};
use crate::stamp::Stamp;
use crate::time::Timestamp;

use crate::apply::Retirement;
use alerts::Alerts;
pub(crate) use alerts::DeliveryKey;
use app::App;
pub(crate) use app::Fate;
use browsing::Browsing;
pub use check::Violation;
use claims::Claims;
pub(crate) use claims::SqlSettlement;
pub(crate) use cursor::RunChange;
use fan_outs::FanOuts;
pub(crate) use group::Named;
use hash::NumberMap;
use histories::Histories;
use jobs::Jobs;
pub(crate) use lanes::{Lane, Pick, Picked};
pub(crate) use queue::{Part, QueueState};
use reads::Sweeps;
pub use reads::{ScanTicket, WantedScan};
pub(crate) use roster::{Entry, Reservation};
pub(crate) use rows::Resident;
use rows::Rows;
use subscriptions::Subscriptions;
pub use survey::{Details, JobQueueReading, QueueReading, ScheduleReading};
pub(crate) use tasks::{Task, Tasks};
pub(crate) use totals::Totals;
pub(crate) use triggers::Triggers;
use uploads::Uploads;
pub(crate) use uploads::WaitingUpload;
pub(crate) use waiters::Waiter;
use window_sizes::WindowSizes;

/// The stored state from which the core opens an environment.
#[derive(Clone, Debug)]
pub struct OpenState {
    /// The last commit of the store.
    pub commit: CommitSequence,
    /// The environment's row, `Default` if there is none.
    pub environment: EnvironmentRow,
    /// All queues with their counters.
    pub queues: Vec<(QueueRow, CountersRow)>,
    /// All segments of all logs.
    pub segments: Vec<SegmentRow>,
    /// All runs of all cursors.
    pub runs: Vec<RunRow>,
    /// All triggers.
    pub triggers: Vec<TriggerRow>,
    /// The push signing secret, `Default` if there is none yet.
    pub secret: SecretRow,
    /// The stored low-water marks.
    pub low_water: Vec<LowWater>,
    /// Whether the data is a restored copy, whose leases are void.
    pub restored: bool,
    /// The wall clock.
    pub now: Timestamp,
}

/// The state of one environment, and the rules that change it.
#[derive(Debug)]
pub struct Core {
    pub(crate) settings: CoreSettings,
    pub(crate) environment: EnvironmentRow,
    pub(crate) queues: NumberMap<QueueNumber, QueueState>,
    /// Queues by name.
    pub(crate) names: BTreeMap<Box<str>, QueueNumber>,
    /// Topics by ID.
    pub(crate) topics: BTreeMap<Box<str>, QueueNumber>,
    /// The time of the next scan for unused groups and partitions, and the topic after which it resumes.
    pub(crate) retirement: Retirement,
    pub(crate) triggers: Triggers,
    pub(crate) secret: SecretRow,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) fan_outs: FanOuts,
    pub(crate) tasks: Tasks,
    pub(crate) jobs: Jobs,
    pub(crate) app: App,
    pub(crate) alerts: Alerts,
    pub(crate) evidence: NumberMap<QueueNumber, Arc<EvidenceRow>>,
    pub(crate) histories: Histories,
    /// Whether the store supports records.
    pub(crate) keeps_records: bool,
    pub(crate) rows: Rows,
    window_sizes: WindowSizes,
    /// The totals of all queues.
    pub(crate) totals: Totals,
    pub(crate) dedup: BTreeMap<DedupKey, ResidentDedup>,
    dedup_unsettled: VecDeque<(CommitSequence, DedupKey)>,
    /// The next time at which each queue may have due work.
    pub(crate) wakes: BTreeSet<(Timestamp, QueueNumber)>,
    /// The deadline of each waiting request.
    pub(crate) deadlines: BTreeSet<(Timestamp, WaiterId)>,
    pub(crate) waiting_in: BTreeMap<WaiterId, QueueNumber>,
    /// The number of waiting requests that belong to triggers.
    pub(crate) pushes_waiting: usize,
    /// Peek requests that are waiting for a page.
    pub(crate) browses: BTreeMap<WaiterId, Browsing>,
    pub(crate) sweeps: Sweeps,
    pub(crate) uploads: Uploads,
    pub(crate) claims: Claims,
    /// Whether lease expiry is suspended until the external commands from before this opening are applied.
    pub(crate) defer_leases: bool,
    pub(crate) space_low: bool,
    pub(crate) space_exhausted: bool,
    pub(crate) jump: ClockJump,
    busy: bool,
    /// Whether the last batch left due rows unprocessed.
    pub(crate) more_due: bool,
    /// Queues whose waiters the last batch could not finish serving.
    pub(crate) serve_next_batch: Vec<QueueNumber>,
    /// The last sealed commit; the batch that is being applied becomes the next.
    sealed: CommitSequence,
    pub(crate) batch: Batch,
}

#[derive(Debug)]
pub(crate) struct ResidentDedup {
    pub(crate) row: Option<DedupRow>,
    pub(crate) changed_in: CommitSequence,
    pub(crate) touched: bool,
}

impl ResidentDedup {
    /// Returns whether it matches the store.
    pub(crate) fn is_clean(&self) -> bool {
        !self.touched && self.changed_in == CommitSequence::default()
    }
}

/// The changes since the last seal.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) rows: Vec<Sequence>,
    /// New messages, with the number of their chunks.
    pub(crate) messages: Vec<(Sequence, Arc<MessageContent>, u32)>,
    pub(crate) queues: Vec<QueueNumber>,
    pub(crate) queues_removed: Vec<QueueNumber>,
    pub(crate) dedup: Vec<DedupKey>,
    pub(crate) uploads: Vec<Sequence>,
    pub(crate) chunks: Vec<ChunkRow>,
    pub(crate) chunks_removed: Vec<ChunkRange>,
    pub(crate) effects: Vec<Effect>,
    /// Queues whose waiters may be served.
    pub(crate) queues_to_serve: Vec<QueueNumber>,
    /// The scans to request from the store.
    pub(crate) scans: Vec<WantedScan>,
    /// Logs that were emptied.
    pub(crate) logs_cleared: Vec<QueueNumber>,
    pub(crate) runs_put: BTreeMap<(QueueNumber, LogNumber), LogNumber>,
    pub(crate) runs_removed: BTreeSet<(QueueNumber, LogNumber)>,
    pub(crate) copies: Vec<MessageCopy>,
    /// Triggers created or removed.
    pub(crate) triggers: BTreeSet<Box<str>>,
    pub(crate) secret_touched: bool,
    /// Records written or removed.
    pub(crate) records: BTreeSet<RecordKey>,
    /// The copies made for subscriptions so far.
    pub(crate) routed: Totals,
    /// The first fan-out that this batch began. Its message, and those of later ones, are not stored yet.
    pub(crate) first_fan_out: Option<Sequence>,
    /// The external commands that were applied.
    pub(crate) external_taken: Vec<ExternalId>,
    /// Ended leases of queues that can be settled from SQL.
    pub(crate) claims_removed: Vec<LeaseKey>,
    /// Expired leases that cannot end until their claims are read.
    pub(crate) claims_wanted: Vec<LeaseKey>,
    /// Whether the environment's row needs a commit even if nothing else changed.
    pub(crate) environment_touched: bool,
    /// The number of due rows processed so far.
    pub(crate) due_done: usize,
}

impl Core {
    /// Opens an environment without writing anything. The first commit stores the new incarnation, before any of
    /// its leases is returned to a client.
    #[must_use]
    pub fn open(settings: CoreSettings, open: OpenState) -> Self {
        let mut environment = open.environment;
        environment.incarnation = environment.incarnation.next().max(Incarnation::by_clock(open.now));
        // Sequences start at 1: a watermark of 0 means that nothing was purged.
        environment.next_sequence = environment.next_sequence.max(Sequence(1));
        // A store's restore marker stays until an incarnation commits and replaces it with its own floor.
        let floor = environment.incarnation.generation_floor();
        let restored =
            (open.restored || environment.leases_void_below > floor) && !planted!(RestoreForgotten);
        if restored {
            environment.leases_void_below = floor;
        }
        let mut core = Self {
            settings,
            environment,
            queues: NumberMap::default(),
            names: BTreeMap::new(),
            topics: BTreeMap::new(),
            retirement: Retirement::soon(open.now),
            triggers: Triggers::stored(open.triggers),
            secret: open.secret,
            subscriptions: Subscriptions::default(),
            fan_outs: FanOuts::default(),
            tasks: Tasks::default(),
            jobs: Jobs::default(),
            app: App::default(),
            alerts: Alerts::default(),
            evidence: NumberMap::default(),
            histories: Histories::default(),
            keeps_records: false,
            rows: Rows::settled_at(open.commit),
            window_sizes: WindowSizes::default(),
            totals: Totals::default(),
            dedup: BTreeMap::new(),
            dedup_unsettled: VecDeque::new(),
            wakes: BTreeSet::new(),
            deadlines: BTreeSet::new(),
            waiting_in: BTreeMap::new(),
            pushes_waiting: 0,
            browses: BTreeMap::new(),
            sweeps: Sweeps::new(),
            uploads: Uploads::new(),
            claims: Claims::default(),
            defer_leases: false,
            space_low: false,
            space_exhausted: false,
            jump: ClockJump::default(),
            busy: false,
            more_due: false,
            serve_next_batch: Vec::new(),
            sealed: open.commit,
            batch: Batch { environment_touched: restored, ..Batch::default() },
        };
        core.resume_after_stall(open.now.max(core.environment.stamp));
        if !core.triggers.is_empty() {
            core.batch.effects.push(Effect::TriggersChanged);
        }
        core.admit_queues(open.queues, open.low_water);
        for segment in &open.segments {
            if let Some(log) = core.queues.get_mut(&segment.log).and_then(QueueState::log_mut) {
                log.admit_segment(segment);
            }
        }
        for run in &open.runs {
            if let Some(cursor) = core.queues.get_mut(&run.cursor).and_then(QueueState::cursor_mut) {
                cursor.admit_run(run.first, run.last);
            }
        }
        core
    }

    /// Skips every lease generation that incarnation `before` could have issued. Call it before the first command.
    pub fn begin_after(&mut self, before: Incarnation) {
        self.environment.incarnation = self.environment.incarnation.max(before.next());
    }

    fn admit_queues(&mut self, mut queues: Vec<(QueueRow, CountersRow)>, low_water: Vec<LowWater>) {
        let mut marks: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for mark in low_water {
            marks.entry(mark.order.queue()).or_default().push(mark);
        }
        for mark in marks.remove(&None).unwrap_or_default() {
            self.sweeps.begin_at(mark.order, mark.after);
        }
        // Parents were created before their children, so this loads them first.
        queues.sort_unstable_by_key(|(row, _)| row.number);
        for (row, counters) in queues {
            let mut queue = QueueState::stored(row, counters);
            for mark in marks.remove(&Some(queue.number())).unwrap_or_default() {
                queue.begin_at(mark.order, mark.after);
            }
            self.admit_queue(queue);
        }
    }

    fn admit_queue(&mut self, mut queue: QueueState) {
        let number = queue.number();
        queue.row.deleted |= self.is_orphan(&queue.row);
        queue.row.sweep_owed |= queue.row.deleted;
        if !queue.row.deleted {
            self.totals.add(queue.totals());
        }
        if queue.row.deleted || queue.row.sweep_owed {
            self.sweeps.begin_gone(number);
        }
        let void = self.environment.leases_void_below.0 > 0 && queue.counters.leased > 0;
        if void && !queue.row.deleted {
            self.sweeps.begin_void(number);
        }
        self.insert_queue(queue);
        self.follow(number);
        self.refresh_wake(number);
    }

    /// Returns the environment's row as the next commit will write it.
    #[must_use]
    pub fn environment(&self) -> &EnvironmentRow {
        &self.environment
    }

    /// Returns the commit number that the current batch will get.
    #[must_use]
    pub fn next_commit(&self) -> CommitSequence {
        self.sealed.next()
    }

    /// Returns the queue with this name.
    pub(crate) fn queue_named(&self, name: &str) -> Option<&QueueState> {
        self.queues.get(&self.number_of(name)?)
    }

    pub(crate) fn queue_mut(&mut self, number: QueueNumber) -> Option<&mut QueueState> {
        self.queues.get_mut(&number)
    }

    /// Allocates a sequence.
    pub(crate) fn allocate_sequence(&mut self) -> Sequence {
        let drawn = self.environment.next_sequence;
        self.environment.next_sequence = drawn.next();
        drawn
    }

    /// Marks a queue's row as dirty.
    pub(crate) fn touch_queue(&mut self, number: QueueNumber) {
        if let Some(queue) = self.queues.get_mut(&number) {
            if !queue.row_touched && !queue.counters_touched {
                self.batch.queues.push(number);
            }
            queue.row_touched = true;
            queue.counters_touched = true;
        }
    }

    fn touch_counters(queue: &mut QueueState, batch: &mut Batch) {
        if !queue.row_touched && !queue.counters_touched {
            batch.queues.push(queue.row.number);
        }
        queue.counters_touched = true;
    }

    /// Suspends or resumes lease expiry. It must stay suspended until the external commands from before this
    /// opening are applied.
    pub fn set_defer_leases(&mut self, wait: bool) {
        if self.defer_leases == wait {
            return;
        }
        self.defer_leases = wait;
        let numbers: Vec<_> = self.queues.keys().copied().collect();
        for number in numbers {
            self.refresh_wake(number);
            self.recheck_fetches(number);
        }
    }

    /// Records that a queue has work due at `due`.
    pub(crate) fn note_wake(&mut self, number: QueueNumber, due: Timestamp) {
        let Some(queue) = self.queues.get_mut(&number) else { return };
        if let Some(known) = queue.next_wake {
            if known <= due {
                return;
            }
            self.wakes.remove(&(known, number));
        }
        queue.next_wake = Some(due);
        self.wakes.insert((due, number));
    }

    /// Recomputes a queue's wake time from its windows, and refills those that are empty while the store has rows.
    pub(crate) fn refresh_wake(&mut self, number: QueueNumber) {
        let Some(queue) = self.queues.get_mut(&number) else { return };
        if let Some(known) = queue.next_wake.take() {
            self.wakes.remove(&(known, number));
        }
        if queue.row.deleted {
            return;
        }
        // A job queue's task sets the time again when it finishes.
        if let Some(due) = queue.first_due(!self.defer_leases).filter(|_| !self.tasks.has(Task::Due(number)))
        {
            queue.next_wake = Some(due);
            self.wakes.insert((due, number));
        }
        self.refill_due(number);
    }

    /// Returns when [`crate::Command::Tick`] next has work. A time in the past means immediately.
    #[must_use]
    pub fn next_due(&self) -> Option<Timestamp> {
        let wake = self.wakes.first().map(|(due, _)| *due);
        let deadline = self.deadlines.first().map(|(due, _)| *due);
        let sweep = self.sweeps.next_due(self.rows.settled, !self.defer_leases);
        let left =
            (self.more_due || !self.fan_outs.is_empty() && !self.space_exhausted).then_some(Timestamp::ZERO);
        let retirement = (!self.topics.is_empty()).then_some(self.retirement.due_at);
        [
            wake,
            deadline,
            sweep,
            left,
            retirement,
            self.uploads.next_due(),
            self.jobs.next_due(&self.tasks),
            self.alerts.next_due(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns when a closed environment must be reopened: [`Self::next_due`] without the work that only matters
    /// while it is open.
    #[must_use]
    pub fn next_due_when_closed(&self) -> Option<Timestamp> {
        let wake = self.wakes.first().map(|(due, _)| *due);
        // No request drives pushes: they long-poll, which needs the environment to be open.
        let at_once = (self.has_triggered_topics() || !self.fan_outs.is_empty()).then_some(Timestamp::ZERO);
        let sweep = self.sweeps.next_due(self.rows.settled, !self.defer_leases);
        [
            wake,
            at_once,
            sweep,
            self.uploads.next_due(),
            self.jobs.next_due_when_closed(&self.tasks),
            self.alerts.next_due(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Sets whether commands are waiting, which lowers the limit on due work per batch.
    pub fn set_busy(&mut self, busy: bool) {
        self.busy = busy;
    }

    /// Returns the maximum number of due rows per batch.
    pub(crate) fn due_allowance(&self) -> usize {
        if self.busy { self.settings.due_per_busy_batch } else { self.settings.due_per_batch }.max(1)
    }

    /// Counts one due row against the batch's limit. Returns `false` if the limit is reached.
    pub(crate) fn take_due(&mut self) -> bool {
        if self.batch.due_done >= self.due_allowance() {
            self.more_due = true;
            return false;
        }
        self.batch.due_done += 1;
        true
    }

    /// Marks a queue's counters as dirty.
    pub(crate) fn touch_counters_of(&mut self, number: QueueNumber) {
        if let Some(queue) = self.queues.get_mut(&number) {
            Self::touch_counters(queue, &mut self.batch);
        }
    }

    /// Adds a queue and indexes its name.
    pub(crate) fn insert_queue(&mut self, queue: QueueState) {
        let number = queue.number();
        if !queue.row.deleted {
            self.index_name(&queue.row.clone());
        }
        self.queues.insert(number, queue);
    }

    /// Returns a delivery's next lease generation, which is at least this incarnation's floor.
    pub(crate) fn next_generation(&self, row: &DeliveryRow) -> crate::id::LeaseGeneration {
        row.lease_generation.next().max(self.environment.incarnation.generation_floor())
    }

    /// Sets the environment's time back. Call it before the first command, and discard the core after sealing it.
    pub fn rewind(&mut self, now: Timestamp) {
        self.environment.stamp = now;
        self.batch.environment_touched = true;
        self.rewind_schedules(now);
    }

    pub(crate) fn set_stamp(&mut self, stamp: &Stamp) {
        assert!(stamp.now >= self.environment.stamp, "the stamp ran backwards");
        self.environment.stamp = stamp.now;
    }
}
