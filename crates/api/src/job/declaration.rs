//! The request body that declares queues and tasks.

use super::step::WORKFLOWS_MAX;
use super::{JOBS_MAX, NAME, OPTIONS, POLICY, PRIORITY, QUEUE, limit};
use crate::shape::Shape::{self, Boolean, List, Map, Object, QueueId, Uuid, Word};
use crate::shape::{Field, optional, required};

/// The settings that an operator can override.
pub const RESETTABLE: &[&str] = &[
    "retry_limit",
    "retry_delay",
    "retry_backoff",
    "retry_delay_max",
    "expire_in",
    "retention",
    "delete_after",
    "delete_failed_after",
    "heartbeat",
    "dead_letter",
    "retry_factor_permille",
    "on_complete",
    "on_failure",
    "on_failure_task",
    "rerun_lost",
    "cost",
    "policy",
    "fair",
    "tier_weights",
    "concurrency_max",
    "rate_limit",
    "group_rate_limit",
    "limit",
    "circuit_breaker",
    "warning_size",
];

/// The settings that a job can have.
const OF_JOBS: &[&str] = &[
    "priority",
    "retry_limit",
    "retry_delay",
    "retry_backoff",
    "retry_delay_max",
    "expire_in",
    "retention",
    "delete_after",
    "delete_failed_after",
    "heartbeat",
    "dead_letter",
    "retry_factor_permille",
    "on_complete",
    "on_failure",
    "on_failure_task",
    "rerun_lost",
    "cost",
];

pub(super) const DECLARED_OPTIONS: Field = optional(
    "declared_options",
    List(&Word(OF_JOBS), 0, OF_JOBS.len()),
    "The options that come from the task's declaration. A manual retry or a redrive updates them, and keeps the others.",
);

/// The most tasks in all the queues of one declaration. The server keeps each in memory.
pub const TASKS_MAX: usize = 100_000;

const DECLARATION: Shape = Object(&[&[
    required("queue", QueueId, "The job queue."),
    optional(
        "options",
        Object(&[&[POLICY, PRIORITY], OPTIONS, QUEUE]),
        "Replaces its declared options. Without it they stay, unless they came with one of these tasks.",
    ),
    optional(
        "tasks",
        Map(&Object(&[&[PRIORITY], OPTIONS]), 2_000),
        "The options of jobs by the `task` in their payload. Other tasks keep theirs.",
    ),
    optional(
        "handler",
        NAME,
        "The one of `tasks` that takes every job's payload as it is. It is listed under the queue's name.",
    ),
    optional(
        "unlisted",
        Boolean,
        "Lists its `tasks` only for a request that names this queue, since they belong to others.",
    ),
    optional("keep_defaults", Boolean, "Keeps an existing queue from moving to the defaults of tasks."),
    optional(
        "workflows",
        List(&NAME, 0, WORKFLOWS_MAX),
        "The names of its workflows. One that is not in `tasks` has the remaining jobs. `apply` cannot change a task into a workflow while its unfinished jobs have steps.",
    ),
]]);

/// `jobs:declare`.
pub const DECLARE: Shape = Object(&[&[
    optional("worker_id", Uuid, "The ID with which the worker watches and fetches."),
    required(
        "mode",
        Word(&["ensure", "apply", "renew"]),
        "`ensure` only creates queues, `apply` also changes them, and `renew` changes only what no living worker has declared.",
    ),
    required(
        "queues",
        List(&DECLARATION, 0, JOBS_MAX),
        "The queues, each once, with at most 100,000 tasks in all.",
    ),
    limit::DECLARED,
]]);
