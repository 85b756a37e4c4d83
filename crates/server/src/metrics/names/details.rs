//! The metrics of groups, jobs, schedules, limits, regions and pushes.

use super::{Counter, Family, Gauge, family};

// Consumer groups.
pub(crate) const GROUP_MESSAGES: Family =
    family("millpond_group_messages", Gauge, "Messages that the group has not acked, by state.");
pub(crate) const GROUP_PAUSED: Family =
    family("millpond_group_paused", Gauge, "1 if an operator has paused the group, else 0.");
pub(crate) const GROUP_CONSUMER_AGE: Family = family(
    "millpond_group_consumer_age_seconds",
    Gauge,
    "Seconds since the group's last lease request, or since creation if there was none; 0 during a long poll.",
);
pub(crate) const GROUP_DELIVERED: Family =
    family("millpond_group_messages_delivered_total", Counter, "Leases granted to the group.");
pub(crate) const GROUP_ACKED: Family =
    family("millpond_group_messages_acked_total", Counter, "Messages acked by the group.");
pub(crate) const GROUP_DEAD: Family = family(
    "millpond_group_messages_dead_total",
    Counter,
    "Messages that reached the group's attempt limit: dead-lettered, moved or dropped.",
);

// Demand.
pub(crate) const QUEUE_DEMAND: Family = family(
    "millpond_queue_demand",
    Gauge,
    "Active jobs or messages, plus those that pauses and limits would let start.",
);
pub(crate) const GROUP_DEMAND: Family = family(
    "millpond_group_demand",
    Gauge,
    "Leased messages, plus those that pauses and limits would let start.",
);

// Regions.
pub(crate) const REGION_UP: Family =
    family("millpond_region_up", Gauge, "1 if the other region passed its last health check, else 0.");
pub(crate) const REGION_DEFERRED: Family = family(
    "millpond_region_deferred_messages",
    Gauge,
    "Sends that this region holds for the other, by state.",
);

// Jobs and schedules.
pub(crate) const JOBS: Family = family("millpond_jobs", Gauge, "Jobs in the job queue, by state.");
pub(crate) const JOB_WARNING_SIZE: Family = family(
    "millpond_job_queue_warning_size",
    Gauge,
    "Queued jobs above which the job queue warns of a backlog.",
);
pub(crate) const JOB_WARNINGS: Family = family(
    "millpond_job_warnings_total",
    Counter,
    "Warnings about steps that jobs have stored, since the environment was opened.",
);
pub(crate) const SCHEDULE_NEXT: Family = family(
    "millpond_schedule_next_time_seconds",
    Gauge,
    "The schedule's next occurrence in seconds since the Unix epoch; in the past if it is late.",
);
pub(crate) const SCHEDULE_LAST: Family = family(
    "millpond_schedule_last_time_seconds",
    Gauge,
    "The schedule's last occurrence that sent a job, in seconds since the Unix epoch.",
);
pub(crate) const SCHEDULE_SKIPPED: Family =
    family("millpond_schedule_skipped_total", Counter, "Occurrences of the schedule that sent no job.");

// Limits, holds and circuit breakers.
pub(crate) const LIMIT_MAX: Family =
    family("millpond_limit_max", Gauge, "The highest total cost that the limit allows in a window.");
pub(crate) const LIMIT_USED: Family = family(
    "millpond_limit_used",
    Gauge,
    "The total cost in the limit's window, or in that of its fullest group.",
);
pub(crate) const LIMIT_ACTIVE: Family =
    family("millpond_limit_active", Gauge, "The active jobs in all the limit's queues.");
pub(crate) const LIMIT_CONCURRENCY: Family = family(
    "millpond_limit_concurrency",
    Gauge,
    "The most active jobs that the limit allows, if it has a concurrency.",
);
pub(crate) const LIMIT_HELD: Family = family("millpond_limit_held", Gauge, "1 if the limit is held, else 0.");
pub(crate) const LIMIT_HELD_GROUPS: Family =
    family("millpond_limit_held_groups", Gauge, "Groups that are held in all queues of the limit.");
pub(crate) const JOB_QUEUE_HELD: Family =
    family("millpond_job_queue_held", Gauge, "1 if the job queue or its limit is held, else 0.");
pub(crate) const JOB_QUEUE_HELD_GROUPS: Family =
    family("millpond_job_queue_held_groups", Gauge, "Holds of groups, in the job queue or its limit.");
pub(crate) const JOB_QUEUE_BREAKERS: Family = family(
    "millpond_job_queue_breakers",
    Gauge,
    "Circuit breakers of the job queue and its groups that are not closed, by state.",
);

// Environments.
pub(crate) const DAMAGED: Family = family(
    "millpond_environment_messages_damaged_total",
    Counter,
    "Deliveries withheld because a stored payload or step is damaged, since the environment was opened.",
);
pub(crate) const DETAILS_LEFT_OUT: Family = family(
    "millpond_metrics_details_left_out",
    Gauge,
    "Groups, job queues, schedules and limits omitted from this scrape because of the series limit.",
);

// Pushes.
pub(crate) const PUSHES: Family = family("millpond_pushes_total", Counter, "Completed pushes, by outcome.");
pub(crate) const PUSHES_IN_FLIGHT: Family =
    family("millpond_pushes_in_flight", Gauge, "Pushes awaiting a response.");
pub(crate) const PUSH_DURATION: Family =
    family("millpond_push_duration_seconds_total", Counter, "Total duration of completed pushes.");
pub(crate) const PUSH_DURATION_MAX: Family = family(
    "millpond_push_duration_max_seconds",
    Gauge,
    "Longest duration among the trigger's last 100 pushes.",
);
pub(crate) const PUSH_RETRY_DEPTH: Family =
    family("millpond_push_retry_depth", Gauge, "Highest delivery count among the trigger's last 100 pushes.");
pub(crate) const TRIGGER_FAILING: Family = family(
    "millpond_trigger_failing",
    Gauge,
    "1 if most of the trigger's recent pushes failed or were repeated deliveries, else 0.",
);
pub(crate) const TRIGGERS_LEFT_OUT: Family = family(
    "millpond_metrics_triggers_left_out",
    Gauge,
    "Triggers omitted from this scrape because of the series limit.",
);
