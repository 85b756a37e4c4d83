//! Jobs, job queues, schedules and statistics. The request bodies come from the tables in [`crate::job`].

use serde_json::{Value, json};

use super::queues::next_page_token;
use super::{about, answer, answer_with, boolean, component, count, time, uuid, words};
use crate::job::{BODIES, PARENT_FAILURES, POLICIES, STATES};

type Fields = Vec<(&'static str, Value)>;

pub(super) fn all() -> Vec<(&'static str, Value)> {
    let page = |field, of| answer(vec![(field, array(of)), ("next_page_token", next_page_token())]);
    let ids = || ("ids", array(uuid()));
    let reference = member(Vec::new(), vec![("output", json!({})), ("output_error", string())]);
    let deleted = about(number(), "The parents that completed with an output and have been deleted, if any.");
    let destinations =
        array(answer(vec![("queue", string()), ("count", number()), ("conflict_count", number())]));
    let redriven = each(&["redriven_count", "unroutable_count", "conflict_count"], number);
    let responses = vec![
        ("BlockedKeyList", page("keys", string())),
        ("Job", job()),
        ("JobFlow", answer(vec![("flow_id", uuid()), ("ids", map(uuid()))])),
        ("JobFlowStatus", flow()),
        ("JobList", job_list()),
        ("JobQueue", job_queue()),
        ("JobQueueList", page("job_queues", component("JobQueue"))),
        (
            "JobReferences",
            answer_with(
                vec![("jobs", array(reference))],
                vec![("next_page_token", next_page_token()), ("deleted_output_count", deleted)],
            ),
        ),
        ("JobSchedule", schedule()),
        ("JobScheduleList", page("schedules", component("JobSchedule"))),
        ("JobsAffected", answer(vec![ids()])),
        ("JobsCommitted", answer(vec![("affected_counts", array(number()))])),
        (
            "JobsFetched",
            answer_with(vec![("jobs", array(component("Job")))], vec![("completed_ids", array(uuid()))]),
        ),
        ("JobsPurged", answer(vec![("deleted_count", number())])),
        ("JobsRedriven", answer([redriven, vec![("destinations", destinations)]].concat())),
        ("JobsSent", answer(vec![("results", array(sent()))])),
        (
            "JobsUpdated",
            answer_with(vec![ids(), ("updated_count", number()), ("inserted_count", number())], refusal()),
        ),
        ("Sample", sample()),
        ("SampleList", answer(vec![("samples", array(component("Sample")))])),
    ];
    BODIES.iter().map(|(name, shape)| (*name, shape.schema())).chain(responses).collect()
}

pub(super) fn string() -> Value {
    json!({ "type": "string" })
}

pub(super) fn number() -> Value {
    json!({ "type": "integer" })
}

fn seconds() -> Value {
    json!({ "type": ["number", "null"] })
}

pub(super) fn array(items: Value) -> Value {
    json!({ "type": "array", "items": items })
}

fn map(members: Value) -> Value {
    json!({ "type": "object", "additionalProperties": members })
}

pub(super) fn each(names: &[&'static str], schema: fn() -> Value) -> Fields {
    names.iter().map(|name| (*name, schema())).collect()
}

fn settings() -> Fields {
    let texts = [
        "retry_delay",
        "retry_delay_max",
        "expire_in",
        "retention",
        "delete_after",
        "heartbeat",
        "dead_letter",
        "on_complete",
    ];
    let others = vec![
        ("policy", words(POLICIES.iter().copied())),
        ("retry_limit", number()),
        ("retry_backoff", boolean()),
        ("retry_factor_permille", number()),
        ("rerun_lost", boolean()),
    ];
    [others, each(&texts, string)].concat()
}

/// Returns the schema of a job in a flow, with further fields.
fn member(always: Fields, sometimes: Fields) -> Value {
    let own = vec![("queue", string()), ("id", uuid()), ("state", words(STATES.iter().copied()))];
    answer_with([own, always].concat(), [vec![("ref", string())], sometimes].concat())
}

fn job_list() -> Value {
    let counts = answer_with(
        each(&["queued", "ready", "active", "completed", "cancelled", "failed", "total"], number),
        each(&["deferred", "blocked"], number),
    );
    answer_with(
        vec![("jobs", array(component("Job"))), ("next_page_token", next_page_token())],
        vec![
            ("examined_count", about(number(), "The jobs that were compared with the filters.")),
            (
                "counts",
                about(counts, "`deferred` and `blocked` are absent if over 1,000 queues have such jobs."),
            ),
        ],
    )
}

fn flow() -> Value {
    let fields = vec![
        ("blocked", about(boolean(), "Whether it waits for a parent.")),
        ("depends_on", about(array(string()), "The `ref` of each stored parent.")),
        ("on_parent_failure", words(PARENT_FAILURES.iter().copied())),
    ];
    answer(vec![
        ("id", uuid()),
        (
            "jobs",
            array(member(
                fields,
                vec![("start_at", about(time(), "When it may start, if that is in the future."))],
            )),
        ),
    ])
}

fn report() -> Fields {
    let line = answer(vec![("time", time()), ("attempt", number()), ("text", string())]);
    vec![
        ("progress", about(json!({}), "The last progress that any attempt reported.")),
        ("logs", about(array(line), "The newest log lines, oldest first. Lists and fetches omit them.")),
        ("logs_dropped_count", about(number(), "The log lines that were not kept.")),
    ]
}

fn job() -> Value {
    let always = vec![
        ("id", uuid()),
        ("queue", string()),
        ("state", words(STATES.iter().copied())),
        (
            "data",
            about(json!({}), "The payload. A plain message's text is a string, and its bytes are base64."),
        ),
        ("priority", number()),
        ("retry_count", about(number(), "The number of attempts after the first.")),
    ];
    let source =
        vec![("queue", string()), ("id", uuid()), ("create_time", time()), ("retry_count", number())];
    let others = vec![
        ("lease_generation", about(count(), "The fence of an active job's lease.")),
        ("group", answer_with(vec![("id", string())], vec![("tier", string())])),
        ("blocked", about(boolean(), "Whether it waits for a parent.")),
        ("blocking", about(boolean(), "Whether children wait for it.")),
        ("pending_dependencies", number()),
        ("worker", about(string(), "The worker that holds an active job, if it identified itself.")),
        ("error", about(string(), "The first line of its last error, in the results of a search.")),
        ("flow_id", uuid()),
        ("ref", about(string(), "Its name in its flow.")),
        ("on_parent_failure", about(words(PARENT_FAILURES.iter().copied()), "Absent if it is `block`.")),
        ("trace_context", about(map(string()), "Its sender's trace context.")),
        ("output", about(json!({}), "The result, or the last error.")),
        ("output_error", about(string(), "Why its result could not be stored.")),
        (
            "source",
            about(
                answer_with(
                    source,
                    vec![
                        ("output", json!({})),
                        ("output_error", string()),
                        ("state", words(STATES.iter().copied())),
                    ],
                ),
                "The job that ended, for a dead letter or a notification.",
            ),
        ),
        ("attempts", super::evidence::attempts()),
        ("root_id", about(uuid(), "The first job in its chain of dead letters and redrives.")),
        (
            "redriven_as",
            about(
                answer(vec![("queue", string()), ("id", uuid())]),
                "The job that a redrive of its dead letter created. It then cannot be retried.",
            ),
        ),
    ];
    let times = [
        "create_time",
        "start_at",
        "keep_until",
        "throttle_time",
        "dedup_until",
        "start_time",
        "heartbeat_time",
        "finish_time",
    ];
    let texts = each(&["message_id", "singleton_key", "dedup_key"], string);
    let sometimes = [others, settings(), report(), each(&times, time), texts];
    about(
        answer_with(always, sometimes.concat()),
        "A job. A fetch without `include_metadata` omits most optional fields.",
    )
}

fn refusal() -> Fields {
    vec![
        (
            "reason",
            about(
                words(["duplicate_id", "duplicate_key", "policy", "throttled"]),
                "Why the job was not created.",
            ),
        ),
        ("existing_id", about(uuid(), "The job that is in its way.")),
    ]
}

fn sent() -> Value {
    answer_with(vec![("queue", string()), ("id", uuid()), ("created", boolean())], refusal())
}

fn job_queue() -> Value {
    let counts = [
        "queued_count",
        "deferred_count",
        "blocked_count",
        "ready_count",
        "active_count",
        "completed_count",
        "cancelled_count",
        "failed_count",
        "total_count",
    ];
    let status = vec![
        ("ready_oldest_seconds", seconds()),
        ("paused", boolean()),
        ("backlog_warning", about(boolean(), "Whether `queued_count` exceeds the warning size.")),
        (
            "active_keys",
            about(array(string()), "The first 1,000 keys with an active job, if the policy allows one."),
        ),
        ("why", component("Why")),
    ];
    let sometimes = vec![
        ("redriven_count", about(number(), "The failed jobs that have been redriven, if there are any.")),
        ("pause_time", about(time(), "When it was paused.")),
        ("held_until", about(time(), "The end of its hold.")),
        ("last_sample", component("Sample")),
    ];
    let status = answer_with([each(&counts, number), status].concat(), sometimes);
    let rates =
        each(&["rate_limit", "group_rate_limit"], || answer(vec![("max", number()), ("per", string())]));
    let sometimes = [settings(), rates, vec![("concurrency_max", number())]].concat();
    let spec = answer_with(vec![("warning_size", number()), ("annotations", map(string()))], sometimes);
    let subscription = answer(vec![("event", string()), ("create_time", time()), ("update_time", time())]);
    let others = vec![
        ("spec", spec),
        ("events", array(string())),
        ("subscriptions", about(array(subscription), "The `events`, and when it first and last subscribed.")),
        ("status", status),
    ];
    answer(
        [each(&["name", "id", "uid"], string), each(&["create_time", "update_time"], time), others].concat(),
    )
}

fn schedule() -> Value {
    let reason = || words(["missed", "duplicate_key", "policy", "throttled"]);
    let outcome = words(["sent", "completed", "failed", "cancelled", "skipped"]);
    let occurrence = answer_with(
        vec![("time", time()), ("outcome", outcome)],
        vec![("job_id", uuid()), ("skip_reason", reason())],
    );
    let others = vec![
        ("kind", words(["cron", "rrule"])),
        ("missed", words(["skip", "once"])),
        ("every_occurrence", boolean()),
        ("job", json!({ "type": "object" })),
        ("annotations", map(string())),
        ("skipped_count", about(number(), "The occurrences that sent no job.")),
        ("paused", boolean()),
        ("recent", about(array(occurrence), "The last 10 occurrences, newest first.")),
    ];
    let texts = each(&["queue", "key", "expression", "time_zone", "min_interval"], string);
    let last = vec![
        ("last_time", about(time(), "The last occurrence that sent a job.")),
        ("upcoming", about(array(time()), "Its next occurrences, if a list asks for them.")),
        ("last_job_id", uuid()),
        ("last_skip_reason", reason()),
    ];
    let sometimes = [each(&["next_time", "pause_time", "last_skip_time"], time), last];
    answer_with([texts, others, each(&["create_time", "update_time"], time)].concat(), sometimes.concat())
}

fn sample() -> Value {
    let counts = [
        "queued_count",
        "deferred_count",
        "ready_count",
        "active_count",
        "failed_count",
        "total_count",
        "created_delta",
        "completed_delta",
        "failed_delta",
    ];
    let bins =
        || about(array(number()), "48 counts: below 10 ms, then each bin √2 times as wide as the last.");
    let always =
        vec![("time", time()), ("backlog_warning", boolean()), ("wait_bins", bins()), ("run_bins", bins())];
    let percentile = answer(each(&["p", "wait_seconds", "run_seconds"], seconds));
    let sometimes = vec![
        ("ready_oldest_seconds", about(seconds(), "Absent for a consumer group.")),
        (
            "delta_seconds",
            about(seconds(), "The time that the deltas cover. Absent after a gap of over two hours."),
        ),
        ("percentiles", array(percentile)),
    ];
    answer_with([always, each(&counts, number)].concat(), sometimes)
}
