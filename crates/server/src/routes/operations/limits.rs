//! Operations on named limits and circuit breakers.

use millpond_api::ErrorCode::*;

use super::{DELETE, GET, Operation, POST, PUT};
use crate::operation::Mount::Environment;
use crate::operation::Permission::{Consumes, Manages, Reads};
use crate::operation::errors;
use crate::routes::handlers::jobs::{limits, queues};

const LIMITS: &str = "limits";
const ONE: &str = "limits/{limit}";

pub(super) fn all() -> Vec<Operation> {
    let rows = [
        Operation::new(GET, Environment, "limits", "list_limits", Reads, handler!(limits::list))
            .named(LIMITS, "limits.list", "List named limits")
            .returns("LimitList"),
        Operation::new(GET, Environment, ONE, "get_limit", Reads, handler!(limits::get))
            .named(LIMITS, "limits.get", "Get a named limit and its use")
            .returns("Limit")
            .codes(&[LimitNotFound]),
        Operation::new(PUT, Environment, ONE, "set_limit", Manages, handler!(limits::set))
            .named(LIMITS, "limits.set", "Create or replace a named limit")
            .description("Its window keeps its starts. The settings stay until their declaration changes.")
            .body("LimitInput")
            .returns("Limit")
            .codes(&[QueueLimit]),
        Operation::new(DELETE, Environment, ONE, "delete_limit", Manages, handler!(limits::delete))
            .named(LIMITS, "limits.delete", "Delete a named limit that no queue uses")
            .returns("Empty")
            .codes(errors::BODY)
            .codes(&[InvalidState, LimitNotFound]),
        Operation::new(
            POST,
            Environment,
            "limits/{limit}:hold",
            "hold_limit",
            Consumes,
            handler!(limits::hold),
        )
        .named(LIMITS, "limits.hold", "Start no job under a limit until a given time")
        .description("It never shortens an earlier hold. Sends and active jobs continue.")
        .body("LimitHoldInput")
        .returns("Limit")
        .codes(&[LimitNotFound]),
        Operation::new(
            POST,
            Environment,
            "jobQueues/{job_queue}:closeBreaker",
            "close_breaker",
            Manages,
            handler!(queues::close_breaker),
        )
        .named("job queues", "jobQueues.closeBreaker", "Close a job queue's circuit breakers")
        .description("It also succeeds if none is open.")
        .optional_body("JobCloseBreakerInput")
        .returns("JobQueue")
        .codes(&[QueueNotFound, UnsuitedResource]),
    ];
    rows.map(Operation::uses_engine).into()
}
