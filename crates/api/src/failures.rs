//! The request bodies and limits of the operations on failures.

use crate::shape::Shape::{self, Boolean, Object, Text, Time};
use crate::shape::{filters, optional};

/// The number of failures that a listing examines by default.
pub const EXAMINED_DEFAULT: u32 = 1_000;
/// The most failures that a listing examines.
pub const EXAMINED_MAX: u32 = 10_000;
/// The length of an error's ID.
pub const ERROR_ID_BYTES: usize = 16;

/// The description of `exclude_copies`.
pub const EXCLUDE_COPIES: &str =
    "Leaves out the dead letters of jobs that their own queue still lists as failures. Default: false.";

/// The description of `roots_only`.
pub const ROOTS_ONLY: &str =
    "Leaves out the jobs that a retry of their failed callers would run again. Default: false.";

/// Selects the failures to retry or delete.
pub const SELECTION: Shape = Object(&[&filters([
    optional(
        "error_id",
        Text(ERROR_ID_BYTES, ERROR_ID_BYTES),
        "Only the failures of this group. Default: all.",
    ),
    optional("end_time", Time, "Only those that failed at or before this time. Default: now."),
    optional("exclude_copies", Boolean, EXCLUDE_COPIES),
    optional("roots_only", Boolean, ROOTS_ONLY),
])]);

/// Every body, by the name of its OpenAPI component.
pub const BODIES: [(&str, Shape); 1] = [("FailureSelectionInput", SELECTION)];
