//! Operations that explain work that was not done: `why` for a message, failures by error, and the overview.

use millpond_api::ErrorCode::{self, *};
use millpond_api::failures::EXAMINED_MAX;
use millpond_api::json_schema::{boolean, integer, words};
use serde_json::json;

use super::parameters::or_empty;
use super::{GET, Handler, Operation, POST};
use crate::operation::Mount::Environment;
use crate::operation::Permission::{Manages, Reads};
use crate::routes::handlers::{demand, failures, overview, why};

const FAILURES: &str = "failures";
const OF_QUEUE: &[ErrorCode] = &[QueueNotFound];
const OF_GROUP: &[ErrorCode] = &[GroupNotFound];

pub(super) fn all() -> Vec<Operation> {
    [messages(), of_queues(), of_groups(), vec![overview(), features(), demand()]]
        .into_iter()
        .flatten()
        .map(Operation::uses_engine)
        .collect()
}

fn demand() -> Operation {
    Operation::new(GET, Environment, "demand", "get_demand", Reads, handler!(demand::get))
        .named("queues", "demand.get", "Count the work that queues could be running")
        .description("The active jobs or messages, plus those that pauses and limits would let start. Scale workers by it.")
        .query("queues", json!({ "type": "string" }), "Up to 100 comma-separated queues, job queues or `topics/T/groups/G`.")
        .required()
        .query("workflows", json!({ "type": "string" }), "The workers' workflows as comma-separated `NAME:VERSION`, to omit the jobs that they cannot take. Default: every job counts.")
        .returns("Demand")
        .codes(&[MissingField])
}

fn messages() -> Vec<Operation> {
    let explain = |path, label, handler| {
        Operation::new(GET, Environment, path, label, Reads, handler)
            .description("Succeeds even if it is no longer stored.")
            .returns("MessageWhy")
    };
    vec![
        explain("queues/{queue}/messages/{message}:why", "why_message", handler!(Queue, why::of_message))
            .named("messages", "messages.why", "Explain what became of a message")
            .codes(&[MessageNotFound, QueueNotFound]),
        explain(
            "topics/{topic}/groups/{group}/messages/{message}:why",
            "group_why_message",
            handler!(Group, why::of_message),
        )
        .named("messages", "groups.messages.why", "Explain what became of a message in a group")
        .codes(&[GroupNotFound, MessageNotFound]),
        Operation::new(
            GET,
            Environment,
            "messages/{message}:locate",
            "locate_message",
            Reads,
            handler!(why::locate),
        )
        .named("messages", "messages.locate", "Find the queue or topic that holds a message")
        .returns("MessageLocation")
        .codes(&[MessageNotFound]),
        explain("jobQueues/{job_queue}/jobs/{job}:why", "why_job", handler!(why::of_job))
            .named("jobs", "jobs.why", "Explain what became of a job")
            .codes(&[QueueNotFound, UnsuitedResource]),
    ]
}

fn list(path: &'static str, label: &'static str, handler: Handler) -> Operation {
    Operation::new(GET, Environment, path, label, Reads, handler)
        .description("Groups dead letters or failed jobs by the first line of their last error.")
        .query("limit", integer(1..=EXAMINED_MAX), "How many to examine, oldest first. Default 1,000.")
        .query(
            "error_id",
            json!({ "type": "string" }),
            "Returns only this group, with up to 100 of its messages.",
        )
        .query("exclude_copies", boolean(), millpond_api::failures::EXCLUDE_COPIES)
        .query("roots_only", boolean(), millpond_api::failures::ROOTS_ONLY)
        .returns("FailureList")
}

fn resolve(path: &'static str, label: &'static str, handler: Handler) -> Operation {
    Operation::new(POST, Environment, path, label, Manages, handler)
        .description(
            "Covers all selected failures. An interrupted request may be partly applied and can be repeated.",
        )
        .optional_body("FailureSelectionInput")
        .returns("FailuresResolved")
}

fn of_queues() -> Vec<Operation> {
    let operations = [
        list("queues/{queue}/failures", "list_failures", handler!(Queue, failures::list)).named(
            FAILURES,
            "failures.list",
            "List a queue's failures by error",
        ),
        resolve(
            "queues/{queue}/failures:retry",
            "retry_failures",
            handler!(Queue, failures::resolve::<false>),
        )
        .named(FAILURES, "failures.retry", "Retry a queue's failures"),
        resolve(
            "queues/{queue}/failures:delete",
            "delete_failures",
            handler!(Queue, failures::resolve::<true>),
        )
        .named(FAILURES, "failures.delete", "Delete a queue's failures"),
    ];
    operations.map(|operation| operation.codes(OF_QUEUE)).into()
}

fn of_groups() -> Vec<Operation> {
    let (retry, delete) =
        (handler!(Group, failures::resolve::<false>), handler!(Group, failures::resolve::<true>));
    let operations = [
        list(
            "topics/{topic}/groups/{group}/failures",
            "group_list_failures",
            handler!(Group, failures::list),
        )
        .named(FAILURES, "groups.failures.list", "List a group's failures by error"),
        resolve("topics/{topic}/groups/{group}/failures:retry", "group_retry_failures", retry).named(
            FAILURES,
            "groups.failures.retry",
            "Retry a group's failures",
        ),
        resolve("topics/{topic}/groups/{group}/failures:delete", "group_delete_failures", delete).named(
            FAILURES,
            "groups.failures.delete",
            "Delete a group's failures",
        ),
    ];
    operations.map(|operation| operation.codes(OF_GROUP)).into()
}

fn overview() -> Operation {
    Operation::new(GET, Environment, "overview", "overview", Reads, handler!(overview::get))
        .named("queues", "overview.get", "List queues and groups, those that need attention first")
        .description(
            "Examines at most 50,000 queues and groups, and fewer groups if they have many partitions.",
        )
        .query("search", json!({ "type": "string" }), "Only names that contain this, in any case.")
        .query("kind", words(["group", "job_queue", "queue", ""]), "Only this kind.")
        .query("attention", boolean(), "Only those that need attention.")
        .query("urgent", boolean(), "Only those whose work is stuck or failing now.")
        .query("urgent_first", boolean(), "Sorts by `urgent` instead of `attention`.")
        .query("exclude_internal", boolean(), "Omits the queues that only serve work pools, unless urgent.")
        .query("offset", or_empty(integer(0..=u32::MAX)), "The number of matches to skip.")
        .query("page_size", json!({ "type": "integer", "minimum": 0 }), "Default 50, at most 100.")
        .returns("Overview")
}

fn features() -> Operation {
    Operation::new(GET, Environment, "features", "list_features", Reads, handler!(overview::features))
        .named("queues", "features.list", "List the features that the environment uses")
        .description(
            "Any of `jobs`, `limits`, `pools`, `schedules`, `subscriptions`, `topics`, `triggers` and `server_paused`.",
        )
        .returns("Features")
}
