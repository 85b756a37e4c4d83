//! Table tests of the core, written as transcripts (`check.rs`), with one subject per file.

mod check;

mod attempts;
mod browse;
mod claims;
mod concurrency;
mod dead_letters;
mod external;
mod idempotency;
mod large_data;
mod leases;
mod list_queues;
mod messages;
mod once;
mod pause_and_why;
mod purge_and_delete;
mod quotas;
mod redrive;
mod replay;
mod retention;
mod settle_held_leases;
mod settle_lost_leases;
mod settled_from_sql;
mod topics;
mod topics_by_id;
mod topics_far_behind;
mod topics_partitions;
mod triggers;
mod triggers_push;
mod update_queue;
mod uploads;
mod waiters;
mod windows;
