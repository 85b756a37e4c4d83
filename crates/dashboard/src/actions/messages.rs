//! The table of actions on messages and jobs.

use super::field::{Field, Kind, PAYLOAD, QUEUE, RESOURCE};
use super::outcome::Returns;
use super::{ACTION, Action, Affects};

const PUBLISH: &[&str] = &["events:publish"];
const MESSAGE: Field = Field::given("id", "Message");
const DELAY: Field = Field::input("delay", "Delay", "Such as 30s or 5m.");
const END_TIME: Field = Field::filter("end_time", "");
const DESTINATION: Field = Field::input(
    "destination",
    "Destination queue",
    "Leave it empty to return each to its source. Any that did not come from elsewhere are then skipped.",
);
const REQUIRED_DESTINATION: Field = Field::input(
    "destination",
    "Destination queue",
    "Another queue. To keep failures in this queue, use Retry on its Failures tab.",
)
.required();

const ON_FAILURES: Action = Action {
    body: r#"{"error_id":$error_id,"end_time":$end_time,"exclude_copies":$exclude_copies,"roots_only":$roots_only}"#,
    fields: &[
        RESOURCE,
        Field::filter("error_id", ""),
        END_TIME,
        Field::given("exclude_copies", "").of(Kind::Flag),
        Field::filter("roots_only", "").of(Kind::Json),
    ],
    kinds: &["queue", "group"],
    affects: Affects::Failures,
    noun: "failure",
    ..ACTION
};
const ON_MESSAGE: Action = Action {
    body: r#"{"message_ids":[$id]}"#,
    fields: &[RESOURCE, MESSAGE],
    kinds: &["queue", "group"],
    affects: Affects::One,
    ..ACTION
};
const ON_JOB: Action = Action {
    body: r#"{"jobs":[{"id":$id}]}"#,
    returns: Returns::JobsAffected,
    fields: &[QUEUE, Field::given("id", "Job")],
    affects: Affects::One,
    noun: "job",
    ..ACTION
};
const REDRIVE: Action = Action {
    name: "redrive",
    title: "Redrive dead letters",
    explanation: "They move to another queue with their IDs, and get a full set of attempts.",
    operation: "deadLetters.redrive",
    request: "POST $resource:redrive",
    body: r#"{"destination":$destination,"end_time":$end_time}"#,
    fields: &[RESOURCE, END_TIME, REQUIRED_DESTINATION],
    kinds: &["queue"],
    affects: Affects::Failures,
    done: "Redrove",
    ..ACTION
};
const REDRIVE_JOBS: Action = Action {
    name: "redrive-jobs",
    title: "Redrive queued jobs",
    explanation: "Each queued job is replaced by a new one in another queue, up to 100,000 at a time.",
    operation: "jobQueues.redrive",
    request: "POST jobQueues/$queue:redrive",
    body: r#"{"destination":$destination,"limit":100000}"#,
    returns: Returns::JobsRedriven,
    fields: &[QUEUE, REQUIRED_DESTINATION],
    affects: Affects::Stored("queued"),
    noun: "job",
    done: "Redrove",
    ..ACTION
};

pub(super) const ACTIONS: &[Action] = &[
    Action {
        name: "send",
        title: "Send message",
        scopes: PUBLISH,
        request: "POST $resource:send",
        body: r#"{"delay":$delay,"events":[{"id":$event_id,"source":"/dashboard","type":$type,"data":$data}]}"#,
        fields: &[
            RESOURCE,
            Field::derived("event_id"),
            PAYLOAD,
            Field::input("type", "Event type", "Subscriptions route by it.").required(),
            DELAY,
        ],
        kinds: &["queue", "topic"],
        done: "Sent the message",
        ..ACTION
    },
    Action {
        name: "send-job",
        title: "Send job",
        scopes: PUBLISH,
        request: "POST jobQueues/$queue:send",
        body: r#"{"jobs":[{"data":$data,"delay":$delay,"priority":$priority,"singleton_key":$singleton_key}]}"#,
        returns: Returns::JobsSent,
        fields: &[
            QUEUE,
            PAYLOAD,
            DELAY,
            Field::input("priority", "Priority", "Higher runs first. Default: 0.").of(Kind::Number),
            Field::input("singleton_key", "Singleton key", "The key to which the queue's policy applies."),
        ],
        done: "Sent the job",
        ..ACTION
    },
    Action {
        name: "retry-failures",
        title: "Retry failures",
        explanation: "Each is delivered again. Dead letters that were moved here return to their source.",
        operation: "failures.retry",
        request: "POST $resource/failures:retry",
        done: "Retried",
        ..ON_FAILURES
    },
    Action {
        name: "delete-failures",
        title: "Delete failures",
        explanation: "Their payloads and attempts are deleted. Later failures are not affected.",
        is_destructive: true,
        request: "POST $resource/failures:delete",
        done: "Deleted",
        ..ON_FAILURES
    },
    Action {
        name: "replay-message",
        title: "Retry message",
        operation: "deadLetters.replay",
        request: "POST $resource:replay",
        done: "Retried",
        ..ON_MESSAGE
    },
    Action {
        name: "return-message",
        title: "Return message to its source",
        needs_all_queues: true,
        operation: "deadLetters.redrive",
        request: "POST $resource:redrive",
        kinds: &["queue"],
        done: "Returned",
        ..ON_MESSAGE
    },
    Action {
        name: "delete-message",
        title: "Delete message",
        is_destructive: true,
        request: "DELETE $resource/messages/$id",
        done: "Deleted the message",
        ..ON_MESSAGE
    },
    Action {
        name: "retry-job",
        title: "Retry job",
        operation: "jobQueues.retry",
        request: "POST jobQueues/$queue:retry",
        done: "Retried",
        ..ON_JOB
    },
    Action {
        name: "restart-job",
        title: "Retry job from the start",
        explanation: "Its stored steps are deleted, so each runs again with a new idempotency key.",
        is_destructive: true,
        operation: "jobQueues.retry",
        request: "POST jobQueues/$queue:retry",
        body: r#"{"jobs":[{"id":$id,"discard_steps":true}]}"#,
        done: "Retried",
        ..ON_JOB
    },
    Action {
        name: "retry-step",
        title: "Retry job and step",
        explanation: "The step runs again with the same idempotency key. Steps that reacted to its failure, such as \
                      a refund, are not undone.",
        operation: "jobQueues.retry",
        request: "POST jobQueues/$queue:retry",
        body: r#"{"jobs":[{"id":$id,"steps":[$name]}]}"#,
        fields: &[QUEUE, Field::given("id", "Job"), Field::filter("name", "Step")],
        done: "Retried",
        ..ON_JOB
    },
    Action {
        name: "wake-job",
        title: "Stop waiting",
        explanation: "A sleep ends now. A wait or a call times out, which fails the job unless its code handles that. \
                      Unless a call is detached, its unfinished jobs and their descendants are cancelled, which \
                      runs their on_failure tasks.",
        operation: "jobs.wake",
        request: "POST jobQueues/$queue/jobs/$id:wake",
        body: r#"{"name":$name}"#,
        returns: Returns::Unused,
        fields: &[QUEUE, Field::given("id", "Job"), Field::filter("name", "Step")],
        done: "Ended the wait",
        ..ACTION
    },
    Action {
        name: "resume-job",
        title: "Resume job",
        operation: "jobQueues.resume",
        request: "POST jobQueues/$queue:resume",
        done: "Resumed",
        ..ON_JOB
    },
    Action {
        name: "cancel-job",
        title: "Cancel job",
        operation: "jobQueues.cancel",
        request: "POST jobQueues/$queue:cancel",
        done: "Cancelled",
        ..ON_JOB
    },
    Action {
        name: "release-job",
        title: "Release job",
        explanation: "It returns to the queue without using an attempt, and its handler is aborted.",
        // Without a fence, the server reports the release to the job's worker.
        operation: "jobQueues.release",
        request: "POST jobQueues/$queue:release",
        done: "Released",
        ..ON_JOB
    },
    Action {
        name: "return-job",
        title: "Return job to its source",
        operation: "jobQueues.redrive",
        request: "POST jobQueues/$queue:redrive",
        body: r#"{"ids":[$id]}"#,
        returns: Returns::JobsRedriven,
        done: "Returned",
        ..ON_JOB
    },
    Action {
        name: "run-job",
        title: "Run job now",
        operation: "jobQueues.updateJobs",
        request: "POST jobQueues/$queue:update",
        body: r#"{"id":$id,"job":{"delay":"0s"}}"#,
        returns: Returns::JobsUpdated,
        done: "Rescheduled",
        ..ON_JOB
    },
    Action {
        name: "copy-job",
        title: "Run job again",
        explanation: "This sends a new job with the same payload, priority, key and group, and the queue's settings.",
        scopes: &["events:read", "events:publish"],
        request: "POST jobQueues/$queue:send",
        body: r#"{"jobs":[$job]}"#,
        returns: Returns::JobsSent,
        fields: &[QUEUE, Field::given("id", "Job"), Field::derived("job").of(Kind::Json)],
        done: "Sent the job again",
        ..ACTION
    },
    Action {
        name: "delete-job",
        title: "Delete job",
        explanation: "Jobs of its flow that wait for it may never run. A copy in a dead-letter queue is kept.",
        is_destructive: true,
        request: "POST jobQueues/$queue:delete",
        done: "Deleted",
        ..ON_JOB
    },
    Action { fields: &[RESOURCE, END_TIME, DESTINATION], in_ordinary_queue: Some(&REDRIVE), ..REDRIVE },
    Action { fields: &[QUEUE, DESTINATION], in_ordinary_queue: Some(&REDRIVE_JOBS), ..REDRIVE_JOBS },
    Action {
        name: "purge",
        title: "Purge messages",
        explanation: "This deletes the ready and delayed messages, including dead letters that were moved here. \
                      Messages in flight are kept.",
        is_destructive: true,
        request: "POST $resource:purge",
        body: r#"{"target":"waiting"}"#,
        fields: &[RESOURCE],
        kinds: &["queue", "group"],
        affects: Affects::Stored("queued"),
        done: "Purged",
        ..ACTION
    },
    Action {
        name: "purge-topic",
        title: "Purge topic",
        explanation: "Groups that have not received these messages never will. Every group's pending retries and \
                      dead letters are deleted too.",
        is_destructive: true,
        request: "POST $resource:purge",
        fields: &[RESOURCE],
        kinds: &["topic"],
        affects: Affects::Stored("queued"),
        done: "Purged",
        ..ACTION
    },
    Action {
        name: "purge-jobs",
        title: "Purge jobs",
        is_destructive: true,
        request: "POST jobQueues/$queue:purge",
        body: r#"{"states":$state}"#,
        returns: Returns::JobsPurged,
        fields: &[QUEUE, Field::given("state", "State").of(Kind::JobState).required()],
        affects: Affects::Stored("$state"),
        noun: "job",
        done: "Purged",
        ..ACTION
    },
];
