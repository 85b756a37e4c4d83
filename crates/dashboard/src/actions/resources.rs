//! The table of actions on queues, topics, groups, subscriptions, schedules and deployments.

use millpond_api::words::Policy;

use super::field::{Field, Kind, PAYLOAD, QUEUE, RESOURCE, TIER_WEIGHTS};
use super::outcome::Returns;
use super::{ACTION, Action, Affects};

const NAME: Field = Field::input("id", "Name", "Letters, digits, _ and -.").of(Kind::Name).required();
const SCHEDULE_KEY: Field = Field::given("key", "Key").of(Kind::Key);
const SUBSCRIPTION: Field = Field::given("id", "Subscription");
const DEAD_LETTER_QUEUE: Field = Field::input(
    "dead_letter_queue",
    "Dead-letter queue",
    "An existing plain queue. By default, dead letters stay here.",
);
const FORCE_QUEUE: Field =
    Field::input("force", "Force", "Delete it even if it is in use, for example as a dead-letter queue.")
        .of(Kind::Flag);

const DELETE: Action = Action { is_destructive: true, affects: Affects::One, ..ACTION };
const DELETE_WITH_CONTENTS: Action = Action {
    request: "DELETE $resource?force=$force",
    affects: Affects::Stored("total"),
    next: Some(""),
    ..DELETE
};

pub(super) const ACTIONS: &[Action] = &[
    Action {
        name: "pause",
        title: "Pause",
        operation: "queues.pause",
        request: "POST $resource:pause",
        fields: &[RESOURCE],
        kinds: &["queue", "group"],
        done: "Paused",
        ..ACTION
    },
    Action {
        name: "resume",
        title: "Resume",
        operation: "queues.resume",
        request: "POST $resource:resume",
        fields: &[RESOURCE],
        kinds: &["queue", "group"],
        done: "Resumed",
        ..ACTION
    },
    Action {
        name: "create-queue",
        title: "Create queue",
        explanation: "A queue delivers each message to one worker at a time, until it is acked.",
        request: "POST queues?queue_id=$id",
        body: r#"{"spec":{"max_deliveries":$max_deliveries,"visibility_timeout":$visibility_timeout,
            "retention":$retention,"concurrency_max":$concurrency_max,"dead_letter_queue":$dead_letter_queue}}"#,
        fields: &[
            Field::input("id", "Name", "1 to 63 of a-z, 0-9 and -, with no - at either end.")
                .of(Kind::Name)
                .required(),
            Field::input("max_deliveries", "Attempt limit", "1 to 100. Default: 5.").of(Kind::Number),
            Field::input("visibility_timeout", "Lease duration", "1s to 12h. Default: 30s."),
            Field::input("retention", "Retention", "60s to 14d. Default: 4d."),
            Field::input("concurrency_max", "Concurrency limit", "The most messages in flight.")
                .of(Kind::Number),
            DEAD_LETTER_QUEUE,
        ],
        done: "Created the queue",
        next: Some("queues/$id"),
        ..ACTION
    },
    Action {
        name: "create-job-queue",
        title: "Create job queue",
        explanation: "A job queue adds stored results, singleton keys, flows and schedules.",
        request: "POST jobQueues?queue_id=$id",
        body: r#"{"policy":$policy,"retry_limit":$retry_limit,"retry_delay":$retry_delay,
            "fair":$fair,"tier_weights":$tier_weights,"expire_in":$expire_in,"dead_letter":$dead_letter_queue}"#,
        returns: Returns::Unused,
        fields: &[
            Field::input("id", "Name", "1 to 255 letters, digits, _, ., ~ and -.").of(Kind::Name).required(),
            Field::input("policy", "Policy", "Limits the jobs that share a singleton key.")
                .among(Kind::Select, Policy::WORDS)
                .required(),
            Field::input(
                "fair",
                "Fair",
                "Serves its groups in turn. It needs the standard policy, and cannot be edited.",
            )
            .of(Kind::Flag),
            TIER_WEIGHTS,
            Field::input("retry_limit", "Retry limit", "Retries after the first attempt. Default: 2.")
                .of(Kind::Number),
            Field::input("retry_delay", "Retry delay", "Default: 0s."),
            Field::input("expire_in", "Attempt timeout", "1s to 14d. Default: 15m."),
            Field::input(
                "dead_letter_queue",
                "Dead-letter queue",
                "An existing job queue. It gets a copy of each job that fails for good.",
            ),
        ],
        done: "Created the job queue",
        next: Some("queues/$id"),
        ..ACTION
    },
    Action {
        name: "reset-setting",
        title: "Reset setting",
        explanation: "It returns to its declared value, or else to the default.",
        request: "PATCH jobQueues/$queue",
        body: r#"{"reset":[$setting]}"#,
        returns: Returns::Unused,
        fields: &[QUEUE, Field::given("setting", "Setting").required()],
        done: "Removed the override",
        ..ACTION
    },
    Action {
        name: "create-topic",
        title: "Create topic",
        explanation: "Each consumer group of a topic receives all its messages.",
        request: "POST topics?topic_id=$id",
        body: r#"{"spec":{"retention":$retention}}"#,
        fields: &[NAME, Field::input("retention", "Retention", "60s to 30d. Default: 7d.")],
        done: "Created the topic",
        next: Some("topics/$id"),
        ..ACTION
    },
    Action {
        name: "create-group",
        title: "Create group",
        request: "POST $resource/groups?group_id=$id",
        body: r#"{"start":$start,"spec":{"max_deliveries":$max_deliveries,"dead_letter_queue":$dead_letter_queue}}"#,
        fields: &[
            RESOURCE,
            NAME,
            Field::input("start", "Start", "With latest, the group skips the existing messages.")
                .among(Kind::Select, &["earliest", "latest"])
                .required(),
            Field::input(
                "max_deliveries",
                "Attempt limit",
                "By default, a message is retried until it expires.",
            )
            .of(Kind::Number),
            DEAD_LETTER_QUEUE,
        ],
        kinds: &["topic"],
        done: "Created the group",
        next: Some("$resource/groups/$id"),
        ..ACTION
    },
    Action {
        name: "delete-queue",
        title: "Delete queue",
        fields: &[RESOURCE, FORCE_QUEUE],
        kinds: &["queue"],
        done: "Deleted the queue",
        ..DELETE_WITH_CONTENTS
    },
    Action {
        name: "delete-job-queue",
        title: "Delete job queue",
        explanation: "Its schedules are deleted too.",
        request: "DELETE jobQueues/$queue?force=$force",
        returns: Returns::Unused,
        fields: &[QUEUE, FORCE_QUEUE],
        noun: "job",
        done: "Deleted the job queue",
        ..DELETE_WITH_CONTENTS
    },
    Action {
        name: "delete-topic",
        title: "Delete topic",
        explanation: "Its groups and partitions are deleted too.",
        fields: &[
            RESOURCE,
            Field::input("force", "Force", "Delete it even if it has subscriptions, and delete those too.")
                .of(Kind::Flag),
        ],
        kinds: &["topic"],
        done: "Deleted the topic",
        next: Some("topics"),
        ..DELETE_WITH_CONTENTS
    },
    Action {
        name: "delete-group",
        title: "Delete group",
        explanation: "Its progress and dead letters are discarded. The topic keeps its messages. If the group \
                      has a trigger, it is created again and the retained messages are pushed again.",
        request: "DELETE $resource",
        fields: &[RESOURCE],
        kinds: &["group"],
        done: "Deleted the group",
        ..DELETE_WITH_CONTENTS
    },
    Action {
        name: "create-subscription",
        title: "Create subscription",
        explanation: "A subscription copies a topic's matching events into a queue.",
        request: "POST subscriptions?subscription_id=$id",
        body: r#"{"spec":{"topic":$topic,"queue":$queue,"types":$types,"sources":$sources}}"#,
        fields: &[
            NAME,
            Field::input("queue", "Queue", "An existing queue.").required(),
            Field::input("topic", "Topic", "Default: the topic named default."),
            Field::input("types", "Event types", "Separated by commas. A trailing * matches a prefix.")
                .of(Kind::List),
            Field::input("sources", "Sources", "Separated by commas.").of(Kind::List),
        ],
        done: "Created the subscription",
        ..ACTION
    },
    Action {
        name: "delete-subscription",
        title: "Delete subscription",
        explanation: "Later events are no longer copied to its queue.",
        request: "DELETE subscriptions/$id",
        fields: &[SUBSCRIPTION],
        noun: "subscription",
        done: "Deleted the subscription",
        ..DELETE
    },
    Action {
        name: "create-schedule",
        title: "Create schedule",
        explanation: "It replaces the queue's schedule with the same key, if there is one.",
        scopes: &["events:write", "events:publish"],
        request: "POST jobQueues/$queue:schedule",
        body: r#"{"key":$key,"expression":$expression,"time_zone":$time_zone,"job":{"data":$data}}"#,
        returns: Returns::Unused,
        fields: &[
            Field::input("queue", "Job queue", "An existing job queue.").required(),
            Field::input("expression", "Expression", "Cron, such as 30 2 * * *, or an RFC 5545 rule.")
                .required(),
            Field::input("key", "Key", "Distinguishes the schedules of one queue."),
            Field::input("time_zone", "Time zone", "Such as Europe/Berlin. Default: UTC."),
            PAYLOAD,
        ],
        done: "Saved the schedule",
        ..ACTION
    },
    Action {
        name: "run-schedule",
        title: "Run schedule now",
        scopes: &["events:read", "events:publish"],
        request: "POST jobQueues/$queue:send",
        body: r#"{"jobs":[$job]}"#,
        returns: Returns::JobsSent,
        fields: &[QUEUE, SCHEDULE_KEY, Field::derived("job").of(Kind::Json)],
        done: "Sent the schedule's job",
        ..ACTION
    },
    Action {
        name: "pause-schedule",
        title: "Pause schedule",
        operation: "jobQueues.pauseSchedule",
        request: "POST jobQueues/$queue:pauseSchedule",
        body: r#"{"key":$key}"#,
        returns: Returns::Unused,
        fields: &[QUEUE, SCHEDULE_KEY],
        done: "Paused the schedule",
        ..ACTION
    },
    Action {
        name: "resume-schedule",
        title: "Resume schedule",
        operation: "jobQueues.resumeSchedule",
        request: "POST jobQueues/$queue:resumeSchedule",
        body: r#"{"key":$key}"#,
        returns: Returns::Unused,
        fields: &[QUEUE, SCHEDULE_KEY],
        done: "Resumed the schedule",
        ..ACTION
    },
    Action {
        name: "delete-schedule",
        title: "Delete schedule",
        explanation: "Jobs that it has already sent are kept.",
        request: "POST jobQueues/$queue:unschedule",
        body: r#"{"key":$key}"#,
        returns: Returns::Unused,
        fields: &[QUEUE, SCHEDULE_KEY],
        noun: "schedule",
        done: "Deleted the schedule",
        ..DELETE
    },
    Action {
        name: "stop-deployment",
        title: "Stop deployment",
        explanation: "Its triggers are deleted, and its messages stay until they expire. If it is the current \
                      deployment, the previous one becomes current.",
        request: "DELETE deployments/$id",
        fields: &[Field::given("id", "Deployment")],
        affects: Affects::Triggers,
        noun: "trigger",
        done: "Stopped the deployment",
        ..DELETE
    },
];
