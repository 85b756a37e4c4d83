//! Millpond's queue rules as a deterministic state machine, with no I/O, clock, randomness or `async`.
//!
//! [`Core::submit`] takes a [`Command`] and a [`Stamp`] and returns an [`Outcome`]. Changes accumulate until
//! [`Core::seal`] returns them as one [`ChangeSet`]. Memory holds a window at the head of each stored index
//! (`state/window.rs`), never a whole backlog. If a command needs rows that are not cached, it waits for
//! them without changing anything (`apply/tasks.rs`).
//!
//! Invariants, which the simulator verifies with [`Core::check`]:
//! - a delivery is in exactly the index for its state, and a window holds every key up to its edge;
//! - counters match a full scan of the rows;
//! - a delivery's `lease_generation` only increases;
//! - no lease is granted beyond a queue's limits (asserted at grant time, as lowering a limit revokes none);
//! - every chunk belongs to a message or is tracked by an upload row (`queue/upload/state.rs`).

#![warn(missing_docs)]
#![cfg_attr(not(test), warn(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing))]

pub mod alert;
pub mod app;
mod apply;
pub mod change;
pub mod command;
pub mod evidence;
pub mod external;
pub mod id;
pub mod job;
mod jump;
pub mod limits;
pub mod outcome;
pub mod planted;
pub mod queue;
mod reach;
pub mod record;
mod recount;
pub mod remembered;
pub mod requests;
pub mod row;
mod split;
mod stamp;
pub mod topic;
pub use stamp::mix;
mod state;
pub mod time;

pub use crate::topic::event::{EventCommand, EventOutcome};
pub use apply::Needs;
pub use change::{
    ChangeSet, ChunkRange, Claim, DeliveryChange, LeaseKey, LowWater, MessageCopy, Page, ProgressKey, RowKey,
    Rows, Scan, StoredOrder,
};
pub use command::Command;
pub use external::{External, ExternalCommand, ExternalId};
pub use job::{JobCommand, JobOutcome};
pub use jump::ClockJump;
pub use limits::CoreSettings;
pub use outcome::{Effect, Outcome, Rejection};
pub use reach::Reach;
pub use stamp::Stamp;
pub use state::{
    Core, Details, JobQueueReading, MemoryLimits, OpenState, QueueReading, ScanTicket, ScheduleReading,
    Violation, WantedScan,
};
