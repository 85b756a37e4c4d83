//! The request bodies and limits of the operations on failures.

use crate::shape::Shape::{self, Object, Text, Time};
use crate::shape::optional;

/// The number of failures that a listing examines by default.
pub const EXAMINED_DEFAULT: u32 = 1_000;
/// The most failures that a listing examines.
pub const EXAMINED_MAX: u32 = 10_000;
/// The length of an error's ID.
pub const ERROR_ID_BYTES: usize = 16;

/// Selects the failures to retry or delete.
pub const SELECTION: Shape = Object(&[&[
    optional(
        "error_id",
        Text(ERROR_ID_BYTES, ERROR_ID_BYTES),
        "Only the failures of this group. Default: all.",
    ),
    optional("end_time", Time, "Only those that failed at or before this time. Default: now."),
]]);

/// Every body, by the name of its OpenAPI component.
pub const BODIES: [(&str, Shape); 1] = [("FailureSelectionInput", SELECTION)];
