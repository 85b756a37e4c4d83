//! What is stored of jobs and their queues, and the keys and indexes that find it.

pub(super) mod entry;
pub(super) mod id;
pub(super) mod index;
pub(super) mod row;
pub(super) mod settings;
pub(super) mod status;
