//! The bodies of the requests that select jobs by filters.

use super::{JOBS_MAX, KEY, LIMIT_MAX, NAME, OUTPUT, PAGE, STATE_LIST};
use crate::limits::PAGE_TOKEN_BYTES_MAX;
use crate::shape::Shape::{self, Boolean, Integer, List, Object, QueueId, Text, Time, Uuid, Word};
use crate::shape::{Field, filters, optional, required};

const CONTAINED: Field =
    optional("data", OUTPUT, "Only jobs whose payload contains this JSON, as with PostgreSQL's `@>`.");
const IDS: Field = optional("ids", List(&Uuid, 1, JOBS_MAX), "Only these jobs.");

const SEARCHED_STATES: &[&str] =
    &["created", "retry", "active", "completed", "cancelled", "failed", "ready", "deferred", "blocked"];

const MATCHING: [Field; 15] = [
    optional("task", NAME, "Only jobs of this task."),
    optional("exclude_children", Boolean, "Leaves out the jobs that calls have sent."),
    optional("singleton_key", KEY, "Only jobs with this key."),
    optional("dedup_key", KEY, "Only jobs that were sent with this deduplication key."),
    optional("group_id", NAME, "Only jobs of this group."),
    optional("flow_id", Uuid, "Only the jobs of this flow."),
    optional("batch_id", Uuid, "Only the members of this batch."),
    optional(
        "states",
        List(&Word(SEARCHED_STATES), 1, SEARCHED_STATES.len()),
        "Only jobs in these states. `ready`, `deferred` and `blocked` divide the queued ones.",
    ),
    optional(
        "waiting_for",
        List(&Word(&["wait", "call", "sleep", "run", "none"]), 1, 5),
        "Only jobs that are suspended for these kinds of step, or with `none` are not suspended.",
    ),
    CONTAINED,
    optional("text", KEY, "Only jobs with this text in their payload, output, keys or group, in any case."),
    optional("created_after", Time, "Only jobs created at or after this time."),
    optional("created_before", Time, "Only jobs created before this time."),
    optional("finished_after", Time, "Only jobs that finished at or after this time."),
    optional("finished_before", Time, "Only jobs that finished before this time."),
];

const IN_ANY_QUEUE: [Field; 2] = [
    optional("queue", QueueId, "Only this job queue. Default: all."),
    optional("ids", List(&Uuid, 1, 10), "Only these jobs."),
];

pub(super) const PAGE_TOKEN: Field =
    optional("page_token", Text(0, PAGE_TOKEN_BYTES_MAX), "The `next_page_token` of the previous page.");

const FINDING: &[Field] = &[
    optional(
        "order",
        Word(&["oldest", "newest", "last_finished"]),
        "Which jobs come first. `last_finished` lists only finished jobs. Default: `oldest`.",
    ),
    optional("include_counts", Boolean, "Also counts all jobs of the searched queues by state."),
    optional("page_size", PAGE, "Default: 50."),
    PAGE_TOKEN,
];

/// `:find`.
pub const FIND: Shape = Object(&[
    &[IDS],
    &MATCHING,
    FINDING,
    &[optional("after", Uuid, "Only jobs that follow this one in the order. `page_token` takes precedence.")],
]);

/// `jobs:find`.
pub const FIND_ALL: Shape = Object(&[&IN_ANY_QUEUE, &MATCHING, FINDING]);

/// `jobs:cancel` and `jobs:retry`.
pub const CHANGE_ALL: Shape = Object(&[&filters(IN_ANY_QUEUE), &filters(MATCHING), &[PAGE_TOKEN]]);

/// `:purge`.
pub const PURGE: Shape = Object(&[&[required("states", STATE_LIST, "Deletes the jobs in these states.")]]);

/// `:redrive`.
pub const REDRIVE: Shape = Object(&[
    &[optional("destination", QueueId, "The queue for the new jobs. Default: each job's source queue.")],
    &filters([
        optional("source_queue", QueueId, "Only dead letters from this queue."),
        CONTAINED,
        optional("created_before", Time, "Only jobs that arrived before this time."),
        IDS,
    ]),
    &[
        optional("limit", Integer(1, LIMIT_MAX), "The most jobs to move, oldest first. Default: 1,000."),
        optional(
            "keep_blocked",
            Boolean,
            "As in pg-boss, lets each failed job go on blocking its FIFO key, and accepts an empty `data`.",
        ),
        optional("reset_options", Boolean, "Drops the options that were given when a task's job was sent."),
        optional("validate_only", Boolean, "Reports the result without changing anything."),
    ],
]);
