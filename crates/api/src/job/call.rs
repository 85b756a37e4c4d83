//! The request body with which a job calls others.

use super::step::{REPLAY, STARTED_AFTER, WORKFLOW};
use super::{AT_SEND, CENTURY, COUNT_MAX, EDITABLE, JOBS_MAX, OPTIONS};
use crate::shape::Shape::{self, Boolean, Duration, Generation, Integer, List, Object, QueueId, Text};
use crate::shape::{optional, required};

/// The values of the `state` by which children are listed.
pub const LISTED_STATES: [&str; 7] =
    ["pending", "completed", "failed", "cancelled", "expired", "deleted", "unsuccessful"];

const CHILD: Shape = Object(&[&[required("queue", QueueId, "Its queue.")], EDITABLE, AT_SEND, OPTIONS]);

/// `:call`.
pub const CALL: Shape = Object(&[&[
    required("lease_generation", Generation, "The lease of the job that calls."),
    required("name", Text(0, 4_096), "The call's name. It is refused unless it has 1 to 255 bytes."),
    optional("occurrence", Integer(1, COUNT_MAX), "Which use of that name it is. Default: 1."),
    required("total", Integer(0, COUNT_MAX), "The number of its children. It is refused above 1,000,000."),
    optional("offset", Integer(0, COUNT_MAX), "The position of the first of `jobs`. Default: 0."),
    required("jobs", List(&CHILD, 0, JOBS_MAX), "The children. Those below `call.started` are ignored."),
    optional("timeout", Duration(0, CENTURY), "How long the call waits. Default: no limit."),
    optional("detached", Boolean, "Lets the children run on when the call or its job ends."),
    REPLAY,
    WORKFLOW,
    STARTED_AFTER,
]]);
