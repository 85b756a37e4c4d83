//! The request bodies for steps and signals.

use super::{BODY_BYTES_MAX, CENTURY, COUNT_MAX, NAME, OUTPUT};
use crate::shape::Shape::{self, Duration, Generation, Integer, Json, List, Object, Text, Uuid, Word};
use crate::shape::{clearable, filters, optional, required};

// The core checks the limits on a name and a result, so that one job's fault does not fail the steps of others.
const STEP: Shape = Object(&[&[
    required("id", Uuid, "The job."),
    required("lease_generation", Generation, "Its lease."),
    optional("kind", Word(&["run", "sleep", "wait"]), "Default: `run`."),
    required("name", Text(0, 4_096), "The step's name. It is refused unless it has 1 to 255 bytes."),
    optional("occurrence", Integer(1, COUNT_MAX), "Which use of that kind and name it is. Default: 1."),
    clearable("result", Json(BODY_BYTES_MAX), "What a run returned: any JSON. It is refused above 1 MiB."),
    optional(
        "duration",
        Duration(0, CENTURY),
        "How long a run took, the length of a sleep, or the timeout of a wait.",
    ),
]]);

/// `:step`.
pub const STORE: Shape =
    Object(&[&[required("steps", List(&STEP, 1, 100), "Steps of any jobs in the queue.")]]);

/// `:signal`.
pub const SIGNAL: Shape = Object(&[&[
    required("name", NAME, "The name for which the job waits."),
    clearable("data", OUTPUT, "What the wait returns: any JSON of up to 1 MiB."),
    optional("idempotency_key", NAME, "Skips the signal if the job has one with this name and key."),
]]);

/// `:wake`.
pub const WAKE: Shape =
    Object(&[&filters([optional("name", NAME, "Only the sleeps and waits with this name.")])]);
