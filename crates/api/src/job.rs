//! The request bodies of the job API.

pub mod batch;
pub mod call;
pub mod declaration;
pub mod limit;
mod schedule;
mod search;
pub mod step;
pub mod stream;

pub use schedule::{SCHEDULE, UNSCHEDULE};
pub use search::{CHANGE_ALL, FIND, FIND_ALL, PURGE, REDRIVE};

use crate::limits::{ANNOTATION_VALUE_BYTES_MAX, ANNOTATIONS_MAX, LEASED_MAX};
use crate::shape::Shape::{
    self, Boolean, Counter, Duration, Generation, Integer, Json, List, Map, Object, QueueId, Signed, Text,
    Time, Uuid, Word,
};
use crate::shape::{Field, clearable, optional, required};
use crate::words::{JobState, OnParentFailure, Policy};

/// The largest request body.
pub const BODY_BYTES_MAX: usize = 16 << 20;
/// The most jobs in a request or a page.
pub const JOBS_MAX: usize = 1_000;
/// The most jobs that one redrive moves, and the most samples in a response.
pub const LIMIT_MAX: u32 = 100_000;

const DAY: u64 = 86_400;
const CENTURY: u64 = 36_525 * DAY;
const COUNT_MAX: u32 = i32::MAX.cast_unsigned();

const NAME: Shape = Text(1, 255);
const KEY: Shape = Text(1, 1_024);
const DATA: Shape = Json(4 << 20);
const OUTPUT: Shape = Json(1 << 20);
const PAGE: Shape = Integer(1, JOBS_MAX as u32);
const STATE_LIST: Shape = List(&Word(JobState::WORDS), 1, JobState::WORDS.len());
const ANNOTATIONS: Field = optional(
    "annotations",
    Map(&Text(0, ANNOTATION_VALUE_BYTES_MAX), ANNOTATIONS_MAX),
    "Data for clients, replaced as a whole.",
);

const OPTIONS: &[Field] = &[
    optional("retry_limit", Integer(0, COUNT_MAX), "Retries after the first attempt. Default: 2."),
    optional(
        "retry_delay",
        Duration(0, CENTURY),
        "The delay before a retry. Default: 0s, or 1s with backoff.",
    ),
    optional("retry_backoff", Boolean, "Doubles the delay with each retry, and adds up to 100% jitter."),
    clearable("retry_delay_max", Duration(0, CENTURY), "The longest delay with backoff. Null clears it."),
    optional("expire_in", Duration(1, 14 * DAY), "How long an attempt may take. Default: 900s."),
    optional(
        "retention",
        Duration(1, CENTURY),
        "How long a job may wait after its start time. Default: 14 days.",
    ),
    optional(
        "delete_after",
        Duration(0, CENTURY),
        "How long a finished job is kept; 0s keeps it. Default: 7 days.",
    ),
    clearable(
        "delete_failed_after",
        Duration(0, CENTURY),
        "Replaces `delete_after` for a failed or cancelled job; 0s keeps it. Null clears it.",
    ),
    clearable("heartbeat", Duration(1, 14 * DAY), "The longest time between heartbeats. Null clears it."),
    clearable("dead_letter", QueueId, "The job queue that receives a copy of a failed job. Null clears it."),
    clearable(
        "retry_factor_permille",
        Integer(1_000, 1_000_000),
        "Replaces `retry_backoff`: multiplies the delay by this many thousandths with each retry, with ±50% jitter.",
    ),
    clearable(
        "on_complete",
        QueueId,
        "The job queue that receives a copy when the job ends. Null clears it.",
    ),
    clearable(
        "on_failure",
        QueueId,
        "The job queue that receives a copy when the job fails for good, is cancelled or expires.",
    ),
    clearable(
        "on_failure_task",
        NAME,
        "Replaces the `task` in that copy's payload. With it, `on_failure` can be the same queue.",
    ),
    optional("rerun_lost", Boolean, "A missed heartbeat reruns the job without using an attempt."),
    limit::COST,
];

const GROUP: Shape = Object(&[&[
    required("id", NAME, "The group, such as a tenant."),
    optional("tier", NAME, "Selects a weight in `tier_weights`, and a limit in a fetch's `group_limit`."),
]]);

const PRIORITY: Field = optional("priority", Signed, "Higher priorities are fetched first. Default: 0.");

/// The fields that an update can change, besides the options.
const EDITABLE: &[Field] = &[
    clearable("data", DATA, "The payload: any JSON of up to 4 MiB."),
    PRIORITY,
    optional("start_at", Time, "When the job may start. Excludes `delay`."),
    optional("delay", Duration(0, CENTURY), "How long from now the job may start."),
    clearable("group", GROUP, "The concurrency key."),
    optional("singleton_key", KEY, "The key to which the queue's policy and `throttle` apply."),
    optional(
        "trace_context",
        Map(&Text(0, 8 << 10), 16),
        "The sender's trace context, such as `traceparent`; at most 8 KiB.",
    ),
];

const AT_SEND: &[Field] = &[
    optional("id", Uuid, "Unique in the queue, so that a send can be retried safely. Default: a new UUIDv7."),
    optional("throttle", Duration(1, CENTURY), "Allows one job per key in each window of this length."),
    optional("debounce", Boolean, "If the throttle window is taken, defers the job to the next one."),
    optional(
        "debounce_delay",
        Duration(0, CENTURY),
        "Defers the job, or replaces the key's job that has never started and restarts its delay.",
    ),
    optional(
        "debounce_delay_max",
        Duration(0, CENTURY),
        "The longest that `debounce_delay` can defer a job, from its first send. Default: no limit.",
    ),
    optional("dedup_key", KEY, "Refuses the job while another job of the queue holds this key."),
    optional(
        "dedup_window",
        Duration(1, CENTURY),
        "How long it holds `dedup_key`. Default: until it finishes.",
    ),
    declaration::DECLARED_OPTIONS,
];

const SEND_ID: Field = optional(
    "send_id",
    Uuid,
    "A UUID for this send. A repeat with the same `id` and `send_id` succeeds as the first request did.",
);

pub(crate) const JOB: Shape = Object(&[EDITABLE, AT_SEND, OPTIONS]);
const REPEATABLE_JOB: Shape = Object(&[EDITABLE, AT_SEND, OPTIONS, &[SEND_ID]]);

const QUEUE: &[Field] = &[
    optional("fair", Boolean, "Serves the groups of a standard queue in turn. An update cannot change it."),
    clearable(
        "tier_weights",
        Map(&Integer(1, 1_000), 100),
        "The jobs that a group of a fair queue starts per turn, by tier. Default: 1. Null clears them.",
    ),
    clearable("concurrency_max", Integer(1, LEASED_MAX), "The most active jobs. Null clears it."),
    clearable("rate_limit", limit::RATE_LIMIT, "The limit on the starts of all jobs. Null clears it."),
    clearable(
        "group_rate_limit",
        limit::RATE_LIMIT,
        "The limit on the starts of each group. Null clears it.",
    ),
    clearable("limit", QueueId, "The named limit that its jobs share with other queues. Null clears it."),
    limit::CIRCUIT_BREAKER,
    optional(
        "warning_size",
        Integer(0, COUNT_MAX),
        "The backlog above which the queue warns; 0 means 10,000.",
    ),
];

const POLICY: Field =
    optional("policy", Word(Policy::WORDS), "The restriction on jobs that share a key. Default: `standard`.");
const RESET: Field = optional(
    "reset",
    List(&Word(declaration::RESETTABLE), 0, declaration::RESETTABLE.len()),
    "The settings that return to their declared value, or else their default.",
);

/// Creates a job queue.
pub const CREATE_QUEUE: Shape = Object(&[&[POLICY], OPTIONS, QUEUE, &[ANNOTATIONS]]);

/// Updates a job queue.
pub const UPDATE_QUEUE: Shape = Object(&[OPTIONS, QUEUE, &[ANNOTATIONS, RESET]]);

/// `:send`.
pub const SEND: Shape = Object(&[&[
    required("jobs", List(&REPEATABLE_JOB, 1, JOBS_MAX), "The jobs."),
    optional(
        "after",
        Uuid,
        "Fails with `job_not_found` unless the queue has this job. Orders concurrent requests.",
    ),
]]);

const GROUP_LIMIT: Shape = Object(&[&[
    required("default", Integer(1, COUNT_MAX), "The limit for jobs without a listed tier."),
    optional("tiers", Map(&Integer(1, COUNT_MAX), 100), "The limits by tier."),
]]);

/// The fields that select the jobs of a fetch or a watch.
pub(crate) const FILTERS: &[Field] = &[
    optional("ignore_start_at", Boolean, "Fetches deferred jobs too."),
    optional("min_priority", Signed, "The lowest priority to fetch."),
    optional("max_priority", Signed, "The highest priority to fetch."),
    optional("group_limit", GROUP_LIMIT, "The most active jobs per group, across all workers."),
    optional("ignore_groups", List(&NAME, 0, JOBS_MAX), "Skips jobs of these groups."),
    step::WORKFLOWS,
];

pub(crate) const WORKER: Shape = Object(&[&[
    required("id", Uuid, "A random UUID, which the process chooses when it starts."),
    required("host", Text(1, 255), "The name of its host."),
    required("process_id", Integer(0, u32::MAX), "Its process ID."),
]]);

const FETCHING: &[Field] = &[
    optional(
        "max_jobs",
        Integer(0, JOBS_MAX as u32),
        "Default: 1. With 0, only `settled_by_sql` has an effect.",
    ),
    optional("wait", Duration(0, 20), "How long to wait for the first job. Default: 0s."),
    optional("include_metadata", Boolean, "Returns every field of each job."),
    optional(
        "grace",
        Duration(0, 60),
        "Added to each job's expiry, so that a worker can report its own timeout.",
    ),
    optional("settled_by_sql", Boolean, "Allows the queue's jobs to be settled from SQL from now on."),
    optional(
        "complete",
        TARGETS_WITH_OUTPUTS,
        "Active jobs to complete too. Cannot be combined with `wait`.",
    ),
    optional(
        "worker",
        WORKER,
        "The worker that will hold the jobs. Needs `fetch_number`, and cannot be combined with `wait`.",
    ),
    optional(
        "fetch_number",
        Counter,
        "A number that the worker uses for no other fetch, so that it can abandon this one.",
    ),
    optional(
        "ignores_cancellations",
        Boolean,
        "Declares that the worker's watch will have no `cancellations_after`, so no job waits for its aborted handlers.",
    ),
    optional("include_limit_delay", Boolean, "Returns `limit_delay` if a rate limit leaves the fetch empty."),
];

/// `:fetch`.
pub const FETCH: Shape = Object(&[FETCHING, FILTERS]);

const TARGET: &[Field] = &[
    required("id", Uuid, "The job."),
    optional("lease_generation", Generation, "Skips the job unless it is active under this lease."),
    optional("retry_count", Integer(0, COUNT_MAX), "Skips the job unless it is active in this attempt."),
];

const OWN_OUTPUT: Field = optional("output", OUTPUT, "This job's output.");
const OUTPUT_ERROR: Field =
    optional("output_error", Text(1, 1_024), "Why the job's result could not be stored. Excludes `output`.");
const NULL_OUTPUT: Field = optional(
    "null_output",
    Boolean,
    "Marks the result as an explicit null. Excludes `output` and `output_error`.",
);
const OWN_DELAY: Field = optional("delay", Duration(0, CENTURY), "This job's delay.");
const ABORT: Field =
    optional("abort", Boolean, "Aborts the handler despite a fence, because the caller is not its worker.");
const TIMED_OUT: Field = optional(
    "timed_out",
    Boolean,
    "The worker's own timeout ended the attempt, so its handler may still run.",
);
const SHARED_OUTPUT: Field =
    optional("output", OUTPUT, "The output of jobs that have none of their own: any JSON of up to 1 MiB.");

const RUNNING_STEP: Shape = Object(&[&[
    required("name", NAME, "Its name."),
    optional("occurrence", Integer(1, COUNT_MAX), "Which use of that name it is. Default: 1."),
    required("elapsed", Duration(0, CENTURY), "The time since it started."),
]]);

const REPORTED: &[Field] = &[
    optional("number", Counter, "Increases with each report under a lease, so that a retry adds nothing."),
    optional("progress", Json(4 << 10), "Replaces the progress: any JSON of up to 4 KiB."),
    optional("logs", List(&Text(0, BODY_BYTES_MAX), 0, 1_000), "Lines to append, truncated at 4 KiB."),
    optional("dropped_count", Integer(0, COUNT_MAX), "The lines that the worker dropped before these."),
    stream::CHUNKS,
    optional(
        "warnings",
        List(&Text(1, 500), 0, 5),
        "Warnings about the handler's use of steps. The job keeps its first 5 distinct ones.",
    ),
    optional(
        "running_steps",
        List(&RUNNING_STEP, 0, 20),
        "Replaces the steps that the job shows as running while this lease lasts.",
    ),
];
const LAST_REPORT: Field =
    optional("report", Object(&[REPORTED]), "A last report, to store first. Needs `lease_generation`.");

const TARGETS_WITH_OUTPUTS: Shape =
    List(&Object(&[TARGET, &[OWN_OUTPUT, OUTPUT_ERROR, NULL_OUTPUT, LAST_REPORT]]), 1, JOBS_MAX);

/// `:complete`.
pub const COMPLETE: Shape = Object(&[&[
    required("jobs", TARGETS_WITH_OUTPUTS, "The jobs."),
    SHARED_OUTPUT,
    optional("include_queued", Boolean, "Completes queued jobs too."),
]]);

const FAILED_STEP: Field = optional(
    "failed_step",
    Integer(0, COUNT_MAX),
    "The number of the wait whose outcome fails the job, so that its next run waits again. Needs a fence.",
);

const FAILED_STEPS: Field = optional(
    "failed_steps",
    List(&Integer(0, COUNT_MAX), 0, 1_000),
    "The numbers of the failed runs and ended waits that the next run repeats, unless they are final. Needs a fence.",
);

const DEPARTED: Field = optional(
    "departed",
    Boolean,
    "The run did not repeat the job's stored steps. For 10 minutes this releases the job, and then it fails it for good. Needs a fence, and overrides `terminal` and `delay`.",
);

/// `:fail`.
pub const FAIL: Shape = Object(&[&[
    required(
        "jobs",
        List(
            &Object(&[
                TARGET,
                &[OWN_OUTPUT, OWN_DELAY, ABORT, TIMED_OUT, FAILED_STEP, FAILED_STEPS],
                &[DEPARTED, limit::OUTAGE, LAST_REPORT],
            ]),
            1,
            JOBS_MAX,
        ),
        "The jobs.",
    ),
    SHARED_OUTPUT,
    optional("terminal", Boolean, "Skips the remaining retries."),
    optional("delay", Duration(0, CENTURY), "Replaces the delay before this retry. Excludes `terminal`."),
]]);

const WAIT_FOR: Field = optional(
    "wait_for",
    List(&Integer(0, COUNT_MAX), 1, 1_000),
    "Suspends the job until one of the steps with these numbers ends. Excludes `delay`.",
);

const RESUME_AFTER: Field = optional(
    "resume_after",
    Duration(0, CENTURY),
    "Resumes the job after this time at the latest, without ending a step. Needs `wait_for`.",
);

/// `:release`.
pub const RELEASE: Shape = Object(&[&[
    required(
        "jobs",
        List(
            &Object(&[TARGET, &[OWN_DELAY, ABORT, WAIT_FOR, RESUME_AFTER, FAILED_STEPS, LAST_REPORT]]),
            1,
            JOBS_MAX,
        ),
        "The jobs.",
    ),
    optional("delay", Duration(0, CENTURY), "How long the jobs wait before they run again. Default: 0s."),
]]);

/// `:report`.
pub const REPORT: Shape = Object(&[
    &[
        required("id", Uuid, "The job."),
        required(
            "lease_generation",
            Generation,
            "Skips the job unless it is active under this lease, or was aborted in it.",
        ),
    ],
    REPORTED,
]);

/// `:cancel`.
pub const CANCEL: Shape = Object(&[&[
    required("jobs", List(&Object(&[TARGET]), 1, JOBS_MAX), "The jobs."),
    optional("finish_active", Boolean, "Lets an active job finish, and cancels it only instead of a retry."),
]]);

const STEP: Shape = Object(&[&[
    required("queue", QueueId, "The step's queue. A step has exactly one of the other fields."),
    optional("send", JOB, "Sends a job, unless its ID exists."),
    optional("cancel", Uuid, "Cancels this job, as `:cancel` does with `finish_active`."),
    optional("cancel_all", Boolean, "Cancels the queued jobs of a standard queue, in the background."),
    optional(
        "complete",
        Object(&[TARGET, &[optional("output", OUTPUT, "Its result."), OUTPUT_ERROR, NULL_OUTPUT]]),
        "Completes an active job. With a fence, the request fails unless the job is in that attempt.",
    ),
]]);

/// `jobs:commit`.
pub const COMMIT: Shape = Object(&[&[required("steps", List(&STEP, 1, 10_000), "The steps, in order.")]]);

const CALL: Shape = Object(&[&[
    required("queue", QueueId, "The job queue."),
    required(
        "verb",
        Word(&["send", "fetch", "complete", "fail", "release", "touch", "report", "step", "call", "steps"]),
        "The operation on that queue, or with `call` and `steps` on one of its jobs.",
    ),
    optional("job", Uuid, "The job of `call` and `steps`."),
    required(
        "body",
        Shape::Body,
        "The operation's request body, or the query parameters of `steps`. A fetch cannot have `wait`.",
    ),
]]);

/// The body of `steps` in `jobs:combine`.
pub const COMBINED_STEPS: Shape =
    Object(&[&[optional("known", Text(1, 64), "The `known` of an earlier response.")]]);

/// `jobs:combine`.
pub const COMBINE: Shape = Object(&[&[required("calls", List(&CALL, 1, 100), "The calls.")]]);

const DISCARD_STEPS: Field = optional("discard_steps", Boolean, "Runs the job's steps again.");

const RETRIED_STEPS: Field = optional(
    "steps",
    List(&NAME, 0, 1_000),
    "The names of failed or timed-out steps to run again, even if they are final. Only for a retry without `discard_steps`.",
);

/// `:retry` and `:resume`.
pub const REQUEUE: Shape = Object(&[&[required(
    "jobs",
    List(&Object(&[TARGET, &[DISCARD_STEPS, RETRIED_STEPS]]), 1, JOBS_MAX),
    "The jobs.",
)]]);

/// The other changes of state.
pub const TARGETS: Shape = Object(&[&[required("jobs", List(&Object(&[TARGET]), 1, JOBS_MAX), "The jobs.")]]);

/// `:update`.
pub const UPDATE: Shape = Object(&[&[
    optional("id", Uuid, "Selects a job by ID. Excludes `singleton_key`."),
    optional("singleton_key", KEY, "Selects jobs by key."),
    optional(
        "match",
        Word(&["newest", "oldest", "all"]),
        "Which of the key's queued jobs. Default: `newest`.",
    ),
    optional("upsert", Boolean, "Sends a job if none matches."),
    optional(
        "job",
        Object(&[EDITABLE, OPTIONS]),
        "The changes. `singleton_key` applies only to an upsert by ID, and `trace_context` only to a new job.",
    ),
]]);

const IN_FLOW: &[Field] = &[
    required("ref", NAME, "Names the job within its flow."),
    required("queue", QueueId, "Its queue."),
    optional("depends_on", List(&NAME, 0, JOBS_MAX), "The `ref` of each job that must complete first."),
    optional(
        "on_parent_failure",
        Word(OnParentFailure::WORDS),
        "The effect of a parent that fails, is cancelled or is deleted. Default: `block`.",
    ),
];

/// `jobs:flow`.
pub const FLOW: Shape = Object(&[&[required(
    "jobs",
    List(&Object(&[IN_FLOW, EDITABLE, AT_SEND, OPTIONS, &[SEND_ID]]), 1, JOBS_MAX),
    "The jobs.",
)]]);

const EVENT: Field = required("event", NAME, "The event's name.");

/// `:subscribe` and `:unsubscribe`.
pub const SUBSCRIBE: Shape = Object(&[&[EVENT]]);

/// `jobs:publish`.
pub const PUBLISH: Shape = Object(&[&[
    EVENT,
    optional("job", REPEATABLE_JOB, "The job that each subscribed queue receives."),
    optional(
        "id_seed",
        Uuid,
        "Determines a separate job ID for each queue, so a repeat stores nothing. Excludes `job.id`.",
    ),
]]);

/// `jobs:supervise`.
pub const SUPERVISE: Shape = Object(&[&[
    optional("sample", Boolean, "Then writes a sample of each job queue's statistics."),
    optional("queue", QueueId, "Only this queue."),
    optional(
        "statistics_retention",
        Duration(DAY, 365 * DAY),
        "Sets how long samples are kept. Default: 7 days.",
    ),
]]);

/// Every body, by the name of its OpenAPI component.
pub const BODIES: [(&str, Shape); 40] = [
    ("JobBatchAddInput", batch::ADD),
    ("JobBatchInput", batch::CREATE),
    ("JobBatchRetryInput", batch::RETRY),
    ("JobCancelInput", CANCEL),
    ("JobChangeAllInput", CHANGE_ALL),
    ("JobCloseBreakerInput", limit::CLOSE_BREAKER),
    ("JobCombineInput", COMBINE),
    ("JobCommitInput", COMMIT),
    ("JobCompleteInput", COMPLETE),
    ("JobDeclareInput", declaration::DECLARE),
    ("JobFailInput", FAIL),
    ("JobFetchInput", FETCH),
    ("JobFindAllInput", FIND_ALL),
    ("JobFindInput", FIND),
    ("JobFlowInput", FLOW),
    ("JobFollowInput", stream::FOLLOW),
    ("JobHoldInput", limit::HOLD_QUEUE),
    ("JobPublishInput", PUBLISH),
    ("JobPurgeInput", PURGE),
    ("JobQueueInput", CREATE_QUEUE),
    ("JobQueueUpdateInput", UPDATE_QUEUE),
    ("JobRedriveInput", REDRIVE),
    ("JobReleaseInput", RELEASE),
    ("JobRepairInput", step::REPAIR),
    ("JobReportInput", REPORT),
    ("JobRequeueInput", REQUEUE),
    ("JobSampleWaitingInput", step::SAMPLE_WAITING),
    ("JobScheduleInput", SCHEDULE),
    ("JobSendInput", SEND),
    ("JobSignalInput", step::SIGNAL),
    ("JobCallInput", call::CALL),
    ("JobStepsInput", step::STORE),
    ("JobSubscribeInput", SUBSCRIBE),
    ("JobSuperviseInput", SUPERVISE),
    ("JobTargetsInput", TARGETS),
    ("JobUnscheduleInput", UNSCHEDULE),
    ("JobUpdateInput", UPDATE),
    ("JobWakeInput", step::WAKE),
    ("LimitHoldInput", limit::HOLD),
    ("LimitInput", limit::SET),
];
