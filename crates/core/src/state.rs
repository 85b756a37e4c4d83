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
mod job_tasks;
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
pub(crate) use claims::Beside;
use claims::Claims;
pub(crate) use cursor::RunChange;
use fan_outs::FanOuts;
pub(crate) use group::Named;
use hash::NumberMap;
use histories::Histories;
pub(crate) use job_tasks::{Task, Tasks};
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
pub(crate) use totals::Totals;
pub(crate) use triggers::Triggers;
pub(crate) use uploads::InLine;
use uploads::Uploads;
pub(crate) use waiters::Waiter;
use window_sizes::WindowSizes;

/// What the core starts from.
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
    /// What pushes are signed with, `Default` if there is nothing yet.
    pub secret: SecretRow,
    /// The beginnings of orders that the store has kept.
    pub low_water: Vec<LowWater>,
    /// The data is an older copy: leases found in it belong to nobody.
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
    /// Topics by id.
    pub(crate) topics: BTreeMap<Box<str>, QueueNumber>,
    /// When unused groups and partitions are looked for again, and behind which topic.
    pub(crate) retirement: Retirement,
    pub(crate) triggers: Triggers,
    pub(crate) secret: SecretRow,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) fan_outs: FanOuts,
    pub(crate) jobs: Jobs,
    pub(crate) app: App,
    pub(crate) alerts: Alerts,
    pub(crate) evidence: NumberMap<QueueNumber, Arc<EvidenceRow>>,
    pub(crate) histories: Histories,
    /// Whether the store supports records.
    pub(crate) keeps_records: bool,
    pub(crate) rows: Rows,
    window_sizes: WindowSizes,
    /// What all queues hold together.
    pub(crate) totals: Totals,
    pub(crate) dedup: BTreeMap<DedupKey, ResidentDedup>,
    dedup_unsettled: VecDeque<(CommitSequence, DedupKey)>,
    /// When which queue has to be looked at.
    pub(crate) wakes: BTreeSet<(Timestamp, QueueNumber)>,
    /// When which waiting call has to be answered.
    pub(crate) deadlines: BTreeSet<(Timestamp, WaiterId)>,
    pub(crate) waiting_in: BTreeMap<WaiterId, QueueNumber>,
    /// Those of them that wait for what they push.
    pub(crate) pushes_waiting: usize,
    /// Calls that look at messages and wait for a page.
    pub(crate) browses: BTreeMap<WaiterId, Browsing>,
    pub(crate) sweeps: Sweeps,
    pub(crate) uploads: Uploads,
    pub(crate) claims: Claims,
    /// Leases do not end by time: what was written beside the owner before it came is not taken in yet.
    pub(crate) leases_wait: bool,
    pub(crate) space_low: bool,
    pub(crate) space_exhausted: bool,
    pub(crate) jump: ClockJump,
    busy: bool,
    /// The last batch left due rows over.
    pub(crate) more_due: bool,
    /// Queues whose waiters the last batch could not serve to the end.
    pub(crate) restir: Vec<QueueNumber>,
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
    /// It is as the store has it.
    pub(crate) fn is_clean(&self) -> bool {
        !self.touched && self.changed_in == CommitSequence::default()
    }
}

/// What the commands since the last seal changed.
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
    pub(crate) stirred: Vec<QueueNumber>,
    /// Pages that memory asks for.
    pub(crate) scans: Vec<WantedScan>,
    /// Logs that are empty from now on.
    pub(crate) logs_cleared: Vec<QueueNumber>,
    pub(crate) runs_put: BTreeMap<(QueueNumber, LogNumber), LogNumber>,
    pub(crate) runs_removed: BTreeSet<(QueueNumber, LogNumber)>,
    pub(crate) copies: Vec<MessageCopy>,
    /// Triggers made or removed.
    pub(crate) triggers: BTreeSet<Box<str>>,
    pub(crate) secret_touched: bool,
    /// Records written or removed.
    pub(crate) records: BTreeSet<RecordKey>,
    /// The copies made for subscriptions so far.
    pub(crate) routed: Totals,
    /// The first fan-out that this batch began. Its message, and those of later ones, are not stored yet.
    pub(crate) first_fan_out: Option<Sequence>,
    /// Commands of others that were taken in.
    pub(crate) external_taken: Vec<ExternalId>,
    /// Leases that ended, where they could be settled from beside.
    pub(crate) claims_removed: Vec<LeaseKey>,
    /// Leases that ran out and can end once these are known.
    pub(crate) claims_wanted: Vec<LeaseKey>,
    /// The environment's row changed by itself.
    pub(crate) environment_touched: bool,
    /// Due rows worked off so far.
    pub(crate) due_done: usize,
}

impl Core {
    /// Takes over an environment. Nothing is written yet: the first commit carries the new incarnation, before any
    /// lease of it is answered.
    #[must_use]
    pub fn open(settings: CoreSettings, open: OpenState) -> Self {
        let mut environment = open.environment;
        environment.incarnation = environment.incarnation.next().max(Incarnation::by_clock(open.now));
        // Sequences start at 1: a watermark of 0 means that nothing was purged.
        environment.next_sequence = environment.next_sequence.max(Sequence(1));
        // What a store marked when it found a restored copy ends at the first opening that commits.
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
            leases_wait: false,
            space_low: false,
            space_exhausted: false,
            jump: ClockJump::default(),
            busy: false,
            more_due: false,
            restir: Vec::new(),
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

    /// Gives no generation that the opening `before` could have given. Called before the first command.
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
        // What belongs to another was made after it.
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

    /// The environment's row as the next commit will write it.
    #[must_use]
    pub fn environment(&self) -> &EnvironmentRow {
        &self.environment
    }

    /// The commit that the batch being applied will be.
    #[must_use]
    pub fn next_commit(&self) -> CommitSequence {
        self.sealed.next()
    }

    /// The queue of a name.
    pub(crate) fn queue_named(&self, name: &str) -> Option<&QueueState> {
        self.queues.get(&self.number_of(name)?)
    }

    pub(crate) fn queue_mut(&mut self, number: QueueNumber) -> Option<&mut QueueState> {
        self.queues.get_mut(&number)
    }

    /// Draws a sequence.
    pub(crate) fn draw_sequence(&mut self) -> Sequence {
        let drawn = self.environment.next_sequence;
        self.environment.next_sequence = drawn.next();
        drawn
    }

    /// The row of a queue will be written.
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

    /// Whether leases end by time. They do not before everything is taken in that was written beside the owner before it came.
    pub fn set_leases_wait(&mut self, wait: bool) {
        if self.leases_wait == wait {
            return;
        }
        self.leases_wait = wait;
        let numbers: Vec<_> = self.queues.keys().copied().collect();
        for number in numbers {
            self.refresh_wake(number);
            self.jobs.stir(number);
        }
    }

    /// Something of a queue is due at `due`.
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

    /// Sets the time at which a queue has to be looked at from what its windows hold; asks for pages where they
    /// hold nothing although the store does.
    pub(crate) fn refresh_wake(&mut self, number: QueueNumber) {
        let Some(queue) = self.queues.get_mut(&number) else { return };
        if let Some(known) = queue.next_wake.take() {
            self.wakes.remove(&(known, number));
        }
        if queue.row.deleted {
            return;
        }
        // A job queue's task sets the time again when it finishes.
        if let Some(due) =
            queue.first_due(!self.leases_wait).filter(|_| !self.jobs.tasks.has(Task::Due(number)))
        {
            queue.next_wake = Some(due);
            self.wakes.insert((due, number));
        }
        self.refill_due(number);
    }

    /// When [`crate::Command::Tick`] has something to do. A time in the past means at once.
    #[must_use]
    pub fn next_due(&self) -> Option<Timestamp> {
        let wake = self.wakes.first().map(|(due, _)| *due);
        let deadline = self.deadlines.first().map(|(due, _)| *due);
        let sweep = self.sweeps.next_due(self.rows.settled, !self.leases_wait);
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
            self.jobs.next_due(),
            self.alerts.next_due(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// When a closed environment has to be opened again by itself: as [`Self::next_due`], without what only
    /// matters while it is open.
    #[must_use]
    pub fn next_due_when_closed(&self) -> Option<Timestamp> {
        let wake = self.wakes.first().map(|(due, _)| *due);
        // Pushes go on by themselves: whoever makes them waits in an environment that is open.
        let at_once = (self.has_fed_topics() || !self.fan_outs.is_empty()).then_some(Timestamp::ZERO);
        let sweep = self.sweeps.next_due(self.rows.settled, !self.leases_wait);
        [
            wake,
            at_once,
            sweep,
            self.uploads.next_due(),
            self.jobs.next_due_when_closed(),
            self.alerts.next_due(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Commands wait, or do not: how much of what is due the next batches may work off.
    pub fn set_busy(&mut self, busy: bool) {
        self.busy = busy;
    }

    /// Due rows that one batch may work off.
    pub(crate) fn due_allowance(&self) -> usize {
        if self.busy { self.settings.due_per_busy_batch } else { self.settings.due_per_batch }.max(1)
    }

    /// Whether one more due row may be worked off in this batch.
    pub(crate) fn take_due(&mut self) -> bool {
        if self.batch.due_done >= self.due_allowance() {
            self.more_due = true;
            return false;
        }
        self.batch.due_done += 1;
        true
    }

    /// The counters of a queue will be written.
    pub(crate) fn touch_counters_of(&mut self, number: QueueNumber) {
        if let Some(queue) = self.queues.get_mut(&number) {
            Self::touch_counters(queue, &mut self.batch);
        }
    }

    /// Takes a queue's state in, under its name.
    pub(crate) fn insert_queue(&mut self, queue: QueueState) {
        let number = queue.number();
        if !queue.row.deleted {
            self.enter_name(&queue.row.clone());
        }
        self.queues.insert(number, queue);
    }

    /// The highest generation given so far plus one, at least this incarnation's floor.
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
