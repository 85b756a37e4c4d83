//! The request bodies of schedules.

use super::{ANNOTATIONS, CENTURY, JOB, NAME};
use crate::shape::Shape::{self, Boolean, Duration, Object, Text, Word};
use crate::shape::{Field, filters, optional, required};
use crate::words::Missed;

const SCHEDULE_KEY: Field =
    optional("key", Text(0, 255), "Distinguishes the schedules of one queue. Default: empty.");

/// `:schedule`.
pub const SCHEDULE: Shape = Object(&[&[
    SCHEDULE_KEY,
    required(
        "expression",
        Text(1, 4_096),
        "A cron expression of five or six fields, or an RFC 5545 recurrence rule.",
    ),
    optional("time_zone", NAME, "An IANA time zone. Default: `UTC`."),
    optional(
        "missed",
        Word(Missed::WORDS),
        "Whether occurrences missed by over 60 s send a job. Default: `skip`.",
    ),
    optional(
        "every_occurrence",
        Boolean,
        "Sends a job for each occurrence that is up to 60 s late, instead of only for the latest.",
    ),
    optional(
        "min_interval",
        Duration(0, CENTURY),
        "Allows one job in each window of this length. Default: 0s.",
    ),
    optional("look_back", Duration(0, 60), "Also sends an occurrence that was this recently. Default: 0s."),
    optional(
        "job",
        JOB,
        "The job to send, without `id` or `trace_context`, and with at most 256 KiB of data.",
    ),
    ANNOTATIONS,
]]);

/// `:unschedule`, `:pauseSchedule` and `:resumeSchedule`.
pub const UNSCHEDULE: Shape = Object(&[&filters([SCHEDULE_KEY])]);
