//! The request bodies for batches of jobs.

use super::search::PAGE_TOKEN;
use super::{AT_SEND, EDITABLE, JOBS_MAX, NAME, OPTIONS};
use crate::shape::Shape::{self, Boolean, Generation, List, Natural, Object, QueueId, Text, Uuid, Word};
use crate::shape::{Field, optional, required};
use crate::words::OnParentFailure;

const QUEUE: Field = required("queue", QueueId, "Its queue.");
const REPEAT: Field = optional(
    "repeat",
    Natural,
    "Derives its ID from its content and this number, which distinguishes equal jobs. Excludes `id`.",
);
const DIGEST: Field = optional(
    "digest",
    Text(64, 64),
    "Hexadecimal digits that stand for its content in a derived ID, and when a repeated `id` is compared.",
);

const ADDING: &[Field] = &[
    optional(
        "jobs",
        List(&Object(&[&[QUEUE, REPEAT, DIGEST], EDITABLE, AT_SEND, OPTIONS]), 0, JOBS_MAX),
        "The members to add.",
    ),
    optional("seal", Boolean, "Then seals the batch, so that its final job can run."),
];

/// Creates a batch.
pub const CREATE: Shape = Object(&[
    &[
        required(
            "final_job",
            Object(&[&[QUEUE], EDITABLE, AT_SEND, OPTIONS]),
            "The job that runs after the members. With an `id`, a repeated request finds the same batch.",
        ),
        optional("name", NAME, "A name for people, which need not be unique."),
        optional(
            "on_parent_failure",
            Word(OnParentFailure::WORDS),
            "The effect on the final job of a member that does not complete. Default: `run`.",
        ),
    ],
    ADDING,
]);

const MEMBER: Shape = Object(&[&[
    QUEUE,
    required("id", Uuid, "Its ID."),
    required("lease_generation", Generation, "Its lease."),
]]);

/// `:add`.
pub const ADD: Shape = Object(&[
    ADDING,
    &[optional(
        "member",
        MEMBER,
        "The active member that adds the jobs, which it can do after the seal too.",
    )],
]);

/// `:retry`.
pub const RETRY: Shape = Object(&[&[PAGE_TOKEN]]);
