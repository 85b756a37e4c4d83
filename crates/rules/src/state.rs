//! An environment's in-memory state, kept in step with commands, commits and reads.
//!
//! Each subject's rules make the decisions and this module does the bookkeeping. Every change to a delivery goes through
//! [`Core::write_row`] or [`Core::erase_row`], so no command can forget an index or counter.

mod batch;
mod check;
mod due;
pub(crate) mod hash;
mod memory;
mod open;
pub(crate) mod reads;
mod records;
mod retry_keys;
mod rows;
mod seal;
mod survey;
mod sweeps;
mod tasks;
mod timed;
mod totals;
pub(crate) mod window;
pub(crate) mod window_sizes;
mod writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::command::WaiterId;
use crate::evidence::EvidenceRow;
use crate::id::{CommitSequence, QueueNumber, Sequence};
use crate::jump::ClockJump;
use crate::limits::CoreSettings;
use crate::queue::DeliveryRow;
use crate::row::{DedupKey, DedupRow, EnvironmentRow};
use crate::stamp::Stamp;
use crate::time::Timestamp;
use crate::topic::SecretRow;

use crate::alert::state::Alerts;
use crate::app::state::App;
use crate::evidence::histories::Histories;
use crate::job::state::Jobs;
use crate::queue::browsing::Browsing;
use crate::queue::claim_cache::Claims;
use crate::queue::state::QueueState;
use crate::queue::upload::state::Uploads;
use crate::topic::fan_outs::FanOuts;
use crate::topic::retire::Retirement;
use crate::topic::subscription_index::Subscriptions;
use crate::topic::trigger::index::Triggers;
pub(crate) use batch::Batch;
pub use check::Violation;
use hash::NumberMap;
pub use memory::MemoryLimits;
pub use open::OpenState;
pub use reads::{ScanTicket, WantedScan};
pub(crate) use rows::Resident;
use rows::Rows;
pub use survey::{Details, JobQueueReading, QueueReading, ScheduleReading};
use sweeps::Sweeps;
pub(crate) use tasks::{Task, Tasks};
pub(crate) use totals::Totals;
use window_sizes::WindowSizes;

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
    /// The reach of the command that is running.
    pub(crate) reach: crate::Reach,
    pub(crate) rows: Rows,
    window_sizes: WindowSizes,
    /// The totals of all queues.
    pub(crate) totals: Totals,
    pub(crate) dedup: BTreeMap<DedupKey, ResidentDedup>,
    retry_keys: Option<retry_keys::RetryKeys>,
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
    pub(crate) server_paused_at: Option<Timestamp>,
    pub(crate) space_low: bool,
    pub(crate) space_exhausted: bool,
    pub(crate) jump: ClockJump,
    pub(crate) busy: bool,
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

impl Core {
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

    /// Returns a delivery that is in memory, as those of the current batch are until it is sealed.
    #[must_use]
    pub fn cached_row(&self, delivery: Sequence) -> Option<&DeliveryRow> {
        self.rows.live(delivery)
    }

    /// Returns whether this is the name of a consumer group.
    #[must_use]
    pub fn is_group(&self, name: &str) -> bool {
        self.queue_named(name).is_some_and(|queue| queue.group().is_some())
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
