//! The request bodies and fields of rate limits, holds and circuit breakers.

use super::{DAY, NAME};
use crate::shape::Shape::{
    self, Boolean, Duration, Integer, List, Object, QueueId, Switch, Time, WideInteger,
};
use crate::shape::{Field, clearable, optional, required};

const COST_MAX: i64 = 1_000_000_000_000;
const LIMITS_MAX: usize = 1_000;

pub(super) const COST: Field = clearable(
    "cost",
    WideInteger(0, COST_MAX),
    "What each start uses of its queue's `limit`. Default: 1. Null clears it.",
);

const PER: Shape = Duration(1, 31 * DAY);
const COUNT_RESUMES: Field = optional(
    "count_resumes",
    Boolean,
    "Whether the limit applies to a job that resumes between its steps. Default: true.",
);

pub(super) const RATE_LIMIT: Shape = Object(&[&[
    required("max", Integer(1, 1_000_000), "The most jobs that start in any window."),
    required("per", PER, "The length of the window."),
    COUNT_RESUMES,
]]);

const SETTINGS: &[Field] = &[
    optional(
        "max",
        WideInteger(1, COST_MAX),
        "The highest total cost of the starts in any window. Only a limit with a concurrency can omit its rate.",
    ),
    optional("per_group", Boolean, "Gives each group its own window. Jobs without a group share one."),
    optional("per", PER, "The length of the window. It is required with `max`."),
    COUNT_RESUMES,
    clearable(
        "concurrency",
        Integer(1, 1_000_000),
        "The most active jobs in all its queues. Null clears it. Default: unchanged.",
    ),
    clearable(
        "group_concurrency",
        Integer(1, 1_000_000),
        "The most active jobs of each group in all its queues. Null clears it. Default: unchanged.",
    ),
];

/// Creates or replaces a named limit.
pub const SET: Shape = Object(&[SETTINGS]);

pub(super) const DECLARED: Field = optional(
    "limits",
    List(&Object(&[&[required("name", QueueId, "The limit.")], SETTINGS]), 0, LIMITS_MAX),
    "The named limits, each once. `mode` applies to them as it does to queues.",
);

const HOLDING: &[Field] = &[
    optional("delay", Duration(0, 14 * DAY), "Starts no job for this long. Give this, `until` or `clear`."),
    optional("until", Time, "Starts no job before this time, at most 14 days ahead."),
    optional("clear", Boolean, "Ends the hold."),
    optional("group_id", NAME, "Holds only this group."),
];

/// `:hold` of a limit.
pub const HOLD: Shape = Object(&[HOLDING]);

/// `:hold` of a job queue.
pub const HOLD_QUEUE: Shape = Object(&[
    HOLDING,
    &[optional("limit", Boolean, "Holds every queue that uses this one's limit. Excludes `group_id`.")],
]);

pub(super) const CIRCUIT_BREAKER: Field = clearable(
    "circuit_breaker",
    Switch(&[&[
        optional("failures", Integer(2, 100), "The jobs that must fail alike in a row. Default: 5."),
        optional("max_open", Duration(1, 14 * DAY), "The longest time that it stays open. Default: 3600s."),
    ]]),
    "Holds jobs during an outage, without using their retries. Null or false clears it.",
);

pub(super) const OUTAGE: Field = optional(
    "outage",
    Boolean,
    "Whether the error means an outage. Default: a circuit breaker compares it with those of other jobs.",
);

/// `:closeBreaker`.
pub const CLOSE_BREAKER: Shape =
    Object(&[&[optional("group_id", NAME, "Closes only this group's breaker. Default: all.")]]);
