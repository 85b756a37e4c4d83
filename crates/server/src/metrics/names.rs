//! The name, type and help of every metric. A test checks `docs/reference/metrics.md` against them.

pub(super) mod details;

use super::text::Family;
use super::text::Kind::{self, Counter, Gauge, Histogram};

const fn family(name: &'static str, kind: Kind, help: &'static str) -> Family {
    Family { name, kind, help }
}

pub(super) const BUILD_INFO: Family =
    family("millpond_build_info", Gauge, "Always 1; the label holds the version.");

// Requests and connections.
pub(super) const HTTP_REQUESTS: Family = family(
    "millpond_http_requests_total",
    Counter,
    "Completed requests by verb and status class; hung_up means the client disconnected first.",
);
pub(super) const HTTP_REQUEST_DURATION: Family = family(
    "millpond_http_request_duration_seconds",
    Histogram,
    "Seconds from the end of the request headers to the response, including long polling.",
);
pub(super) const HTTP_REQUESTS_IN_FLIGHT: Family =
    family("millpond_http_requests_in_flight", Gauge, "Requests in flight.");
pub(super) const HTTP_REQUEST_BODY_BYTES: Family =
    family("millpond_http_request_body_bytes_total", Counter, "Request body bytes read.");
pub(super) const HTTP_RESPONSE_BODY_BYTES: Family =
    family("millpond_http_response_body_bytes_total", Counter, "Response body bytes.");
pub(super) const HTTP_REFUSED: Family =
    family("millpond_http_refused_total", Counter, "Error responses by code.");
pub(super) const HTTP_SLOW_REQUESTS: Family = family(
    "millpond_http_slow_requests_total",
    Counter,
    "Requests slower than one second, excluding body transfer and long polling.",
);
pub(super) const HTTP_CONNECTIONS: Family = family("millpond_http_connections", Gauge, "Open connections.");
pub(super) const HTTP_CONNECTIONS_MAX: Family =
    family("millpond_http_connections_max", Gauge, "Maximum number of open connections.");
pub(super) const HTTP_CONNECTIONS_ACCEPTED: Family =
    family("millpond_http_connections_accepted_total", Counter, "Connections accepted.");
pub(super) const HTTP_CONNECTIONS_REFUSED: Family = family(
    "millpond_http_connections_refused_total",
    Counter,
    "Connections refused at the connection limit.",
);

// The engine.
pub(super) const COMMANDS: Family = family("millpond_commands_total", Counter, "Commands completed.");
pub(super) const COMMANDS_WAITING: Family =
    family("millpond_commands_waiting", Gauge, "Commands in flight, including long polls.");
pub(super) const COMMANDS_OVERLOADED: Family = family(
    "millpond_commands_overloaded_total",
    Counter,
    "Commands refused because their environment was overloaded, by exhausted resource.",
);
pub(super) const COMMITS: Family = family("millpond_commits_total", Counter, "Durable commits.");
pub(super) const COMMIT_ROWS: Family =
    family("millpond_commit_rows_total", Counter, "Rows written or removed by commits.");
pub(super) const COMMIT_COMMANDS: Family =
    family("millpond_commit_commands", Histogram, "Commands per commit.");
pub(super) const COMMIT_WAIT: Family =
    family("millpond_commit_wait_seconds", Histogram, "Seconds that a commit waits for its writer thread.");
pub(super) const COMMIT_DURATION: Family = family(
    "millpond_commit_duration_seconds",
    Histogram,
    "Seconds that a commit takes on its writer thread, including the flush.",
);
pub(super) const COMMIT_FLUSH: Family = family(
    "millpond_commit_flush_seconds",
    Histogram,
    "Seconds that a commit spends writing and flushing its log.",
);
pub(super) const WRITER_JOBS: Family =
    family("millpond_writer_jobs", Gauge, "Queued commits and free-space checks, divided among the writers.");
pub(super) const WRITER_BUSY: Family =
    family("millpond_writer_busy_seconds_total", Counter, "Seconds that a writer thread has been busy.");
pub(super) const ENVIRONMENTS: Family = family(
    "millpond_environments",
    Gauge,
    "Environments by state: open, or failed (not yet reopened after a storage failure).",
);
pub(super) const ENVIRONMENTS_REOPENED: Family =
    family("millpond_environments_reopened_total", Counter, "Environments reopened after a failure.");
pub(super) const ENVIRONMENT_FAILURES: Family = family(
    "millpond_environment_failures_total",
    Counter,
    "Failures that closed an environment or prevented it from opening, by kind.",
);
pub(super) const RECEIPTS_UNDONE: Family =
    family("millpond_receipts_undone_total", Counter, "Lease responses that did not reach their client.");
pub(super) const GRANTS_UNDONE: Family = family(
    "millpond_grants_undone_total",
    Counter,
    "Messages in undelivered lease responses, requeued without counting a delivery.",
);
pub(super) const EXTERNAL_REFUSED: Family = family(
    "millpond_external_refused_total",
    Counter,
    "Messages sent from SQL that were refused at intake, by reason.",
);
pub(super) const EXTERNAL_SKIPPED: Family = family(
    "millpond_external_skipped_total",
    Counter,
    "SQL writes to jobs that were skipped because the job had changed since the statement.",
);
pub(super) const VACUUM_BLOCKER_AGE: Family = family(
    "millpond_vacuum_blocker_age_seconds",
    Gauge,
    "Age in seconds of the transaction or replication slot that keeps PostgreSQL from vacuuming the tables.",
);

// Environments and queues.
pub(super) const ENVIRONMENT_UNHEALTHY: Family = family(
    "millpond_environment_unhealthy",
    Gauge,
    "1 while an environment is stalled or has failed, by state and cause; absent while it is fine.",
);
pub(super) const ENVIRONMENT_COMMITS_LOST: Family = family(
    "millpond_environment_commits_lost_total",
    Counter,
    "Acknowledged commits that were missing when the environment opened; absent if there were none.",
);
pub(super) const ENVIRONMENT_COMMANDS_SET_ASIDE: Family = family(
    "millpond_environment_commands_set_aside_total",
    Counter,
    "Commands from SQL that could not be read and were set aside; absent if there were none.",
);
pub(super) const ENVIRONMENT_SPACE_LOW: Family = family(
    "millpond_environment_space_low",
    Gauge,
    "1 if an open environment refuses sends because storage is full, else 0.",
);
pub(super) const ENVIRONMENT_SPACE_EXHAUSTED: Family = family(
    "millpond_environment_space_exhausted",
    Gauge,
    "1 if an open environment has also paused its jobs because storage is full, else 0.",
);
pub(super) const ENVIRONMENT_CLOCK_AHEAD: Family = family(
    "millpond_environment_clock_ahead_seconds",
    Gauge,
    "Seconds by which the environment's time is ahead of the wall clock.",
);
pub(super) const ENVIRONMENT_QUEUES: Family =
    family("millpond_environment_queues", Gauge, "Queues in the environment.");
pub(super) const ENVIRONMENT_QUEUES_PAUSED: Family =
    family("millpond_environment_queues_paused", Gauge, "Paused queues in the environment.");
pub(super) const ENVIRONMENT_MESSAGES: Family =
    family("millpond_environment_messages", Gauge, "Messages in all queues of the environment, by state.");
pub(super) const ENVIRONMENT_WAITING_CALLS: Family = family(
    "millpond_environment_waiting_calls",
    Gauge,
    "Waiting long polls in all queues of the environment.",
);
pub(super) const ENVIRONMENT_OLDEST_READY_AGE: Family = family(
    "millpond_environment_oldest_ready_age_seconds",
    Gauge,
    "Greatest age in seconds of the next message to deliver in any queue; 0 if none is ready.",
);
pub(super) const QUEUE_MESSAGES: Family =
    family("millpond_queue_messages", Gauge, "Messages in the queue, by state.");
pub(super) const QUEUE_WAITING_CALLS: Family =
    family("millpond_queue_waiting_calls", Gauge, "Waiting long polls in the queue.");
pub(super) const QUEUE_PAUSED: Family =
    family("millpond_queue_paused", Gauge, "1 if an operator has paused the queue, else 0.");
pub(super) const QUEUE_OLDEST_READY_AGE: Family = family(
    "millpond_queue_oldest_ready_age_seconds",
    Gauge,
    "Seconds since the next message became ready (order visible) or was sent (order sent); 0 \
     if none is ready.",
);
pub(super) const QUEUE_CONSUMER_AGE: Family = family(
    "millpond_queue_consumer_age_seconds",
    Gauge,
    "Seconds since the last lease request, or since creation if there was none; 0 during a long poll.",
);

/// The lifetime counters of queues, each per queue and summed per environment.
pub(super) const TOTALS: [(Family, Family); 6] = [
    (
        family("millpond_queue_messages_sent_total", Counter, "Messages sent or moved in."),
        family(
            "millpond_environment_messages_sent_total",
            Counter,
            "Messages sent or moved in, across all queues.",
        ),
    ),
    (
        family("millpond_queue_messages_delivered_total", Counter, "Leases granted."),
        family(
            "millpond_environment_messages_delivered_total",
            Counter,
            "Leases granted, across all queues.",
        ),
    ),
    (
        family(
            "millpond_queue_messages_undone_total",
            Counter,
            "Leases revoked because the response was not delivered.",
        ),
        family(
            "millpond_environment_messages_undone_total",
            Counter,
            "Undelivered leases revoked, across all queues.",
        ),
    ),
    (
        family("millpond_queue_messages_acked_total", Counter, "Messages acked."),
        family("millpond_environment_messages_acked_total", Counter, "Messages acked, across all queues."),
    ),
    (
        family(
            "millpond_queue_messages_dead_total",
            Counter,
            "Messages that reached the attempt limit: dead-lettered, moved or dropped.",
        ),
        family(
            "millpond_environment_messages_dead_total",
            Counter,
            "Messages that reached the attempt limit, across all queues.",
        ),
    ),
    (
        family("millpond_queue_messages_expired_total", Counter, "Messages removed on expiry."),
        family(
            "millpond_environment_messages_expired_total",
            Counter,
            "Messages removed on expiry, across all queues.",
        ),
    ),
];

// Series omitted from the scrape.
pub(super) const QUEUES_LEFT_OUT: Family = family(
    "millpond_metrics_queues_left_out",
    Gauge,
    "Queues over the per-queue series limit, counted only in their environment's totals.",
);
pub(super) const ENVIRONMENTS_LEFT_OUT: Family = family(
    "millpond_metrics_environments_left_out",
    Gauge,
    "Environments omitted from this scrape because of a timeout or the limit.",
);

// The runtime cache.
pub(super) const CACHE_VALUES: Family =
    family("millpond_cache_values", Gauge, "Values in the runtime cache.");
pub(super) const CACHE_BYTES: Family = family(
    "millpond_cache_bytes",
    Gauge,
    "Bytes of keys, values and tags in the runtime cache, including overhead.",
);
pub(super) const CACHE_BYTES_MAX: Family =
    family("millpond_cache_bytes_max", Gauge, "Capacity of the runtime cache in bytes; 0 if it is disabled.");
pub(super) const CACHE_HITS: Family = family("millpond_cache_hits_total", Counter, "Runtime cache hits.");
pub(super) const CACHE_MISSES: Family =
    family("millpond_cache_misses_total", Counter, "Runtime cache misses, including expired values.");

// The process, under the standard Prometheus names.
pub(super) const PROCESS_RESIDENT_MEMORY: Family =
    family("process_resident_memory_bytes", Gauge, "Resident memory, in bytes.");
pub(super) const PROCESS_CPU: Family = family("process_cpu_seconds_total", Counter, "CPU time in seconds.");
pub(super) const PROCESS_OPEN_FDS: Family = family("process_open_fds", Gauge, "Open file descriptors.");
pub(super) const PROCESS_MAX_FDS: Family =
    family("process_max_fds", Gauge, "Maximum number of open file descriptors.");
pub(super) const PROCESS_START_TIME: Family =
    family("process_start_time_seconds", Gauge, "Process start time in seconds since the Unix epoch.");
