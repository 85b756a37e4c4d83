//! Queues and their messages: sending, leasing, settling, retries and dead letters.
//!
//! A message is two rows with the same sequence: an immutable [`MessageRow`] and a [`DeliveryRow`]. Topics, jobs and apps
//! build on these.

pub(crate) mod browse;
pub(crate) mod browsing;
pub(crate) mod claim;
pub(crate) mod claim_cache;
pub(crate) mod command;
pub(crate) mod create;
pub(crate) mod delete;
pub(crate) mod delete_message;
pub(crate) mod delivery;
pub(crate) mod get_message;
pub(crate) mod lease;
pub(crate) mod list;
pub(crate) mod message;
pub(crate) mod move_messages;
pub(crate) mod open_data;
pub(crate) mod outcome;
pub(crate) mod pause;
pub(crate) mod presence;
pub(crate) mod purge;
pub(crate) mod quarantine;
pub(crate) mod repeat_lease;
pub(crate) mod retry;
pub(crate) mod revive;
pub(crate) mod row;
pub(crate) mod send;
pub(crate) mod settle;
pub mod spec;
pub(crate) mod state;
pub(crate) mod undo;
pub(crate) mod update;
pub(crate) mod upload;
pub(crate) mod view;
pub(crate) mod waiters;

pub use command::{
    Browse, CreateQueue, Cursor, DeleteQueue, Holder, Lease, LeaseRef, Listed, MessageRef, MoveMessages,
    NewMessage, OpenData, PinId, PurgeTarget, Require, Revive, Send, Settle, SettleAction, Settlement,
    UpdateQueue,
};
pub use delivery::{DeadLetter, DeadReason, DeliveryRow, DeliveryState, DueKey, Hold, ReadyKey};
pub use message::{ChunkRow, Data, DataKind, MessageContent, MessageRow};
pub use outcome::{
    Browsed, DataView, DeadLetterProblem, Grant, QueueView, Sent, Stale, Tally, Why, WhyStale, etag,
};
pub use repeat_lease::RepeatLease;
pub use row::{CountersRow, QueueRow, Role};
pub use upload::{AppendUpload, BeginUpload, FinishUpload, UploadRow};
