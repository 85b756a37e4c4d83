//! Builds the in-memory state from what the store holds.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::hash::NumberMap;
use super::rows::Rows;
use super::sweeps::Sweeps;
use super::tasks::Tasks;
use super::totals::Totals;
use super::window_sizes::WindowSizes;
use crate::alert::state::Alerts;
use crate::app::state::App;
use crate::change::LowWater;
use crate::evidence::histories::Histories;
use crate::id::{CommitSequence, Incarnation, Sequence};
use crate::job::state::Jobs;
use crate::jump::ClockJump;
use crate::limits::CoreSettings;
use crate::outcome::Effect;
use crate::planted;
use crate::queue::claim_cache::Claims;
use crate::queue::state::QueueState;
use crate::queue::upload::state::Uploads;
use crate::queue::{CountersRow, QueueRow};
use crate::row::EnvironmentRow;
use crate::state::{Batch, Core};
use crate::time::Timestamp;
use crate::topic::fan_outs::FanOuts;
use crate::topic::retire::Retirement;
use crate::topic::subscription_index::Subscriptions;
use crate::topic::trigger::index::Triggers;
use crate::topic::{RunRow, SecretRow, SegmentRow, TriggerRow};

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
            reach: crate::Reach::default(),
            rows: Rows::settled_at(open.commit),
            window_sizes: WindowSizes::default(),
            totals: Totals::default(),
            dedup: BTreeMap::new(),
            retry_keys: None,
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
            server_paused_at: None,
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
        core.admit_logs(&open.segments, &open.runs);
        core
    }

    fn admit_logs(&mut self, segments: &[SegmentRow], runs: &[RunRow]) {
        for segment in segments {
            if let Some(log) = self.queues.get_mut(&segment.log).and_then(QueueState::log_mut) {
                log.admit_segment(segment);
            }
        }
        for run in runs {
            if let Some(cursor) = self.queues.get_mut(&run.cursor).and_then(QueueState::cursor_mut) {
                cursor.admit_run(run.first, run.last);
            }
        }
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
}
