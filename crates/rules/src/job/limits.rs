//! The limits of job commands.

use std::time::Duration;

use super::Span;

const DAY: u64 = 24 * 3600;

/// The most jobs in one command.
pub const JOBS_MAX: usize = 1_000;
/// The most dependencies in one flow.
pub const DEPENDENCIES_MAX: usize = 10_000;
/// The most queues in which a batch can have jobs.
pub const BATCH_QUEUES_MAX: usize = 1_000;
/// The most jobs that a group can start in one turn.
pub const WEIGHT_MAX: u32 = 1_000;
/// The most tiers with a weight.
pub const TIERS_MAX: usize = 100;
/// The most queued jobs of a key from which an update selects.
pub const UPDATED_MAX: usize = 10_000;
/// The largest payload.
pub const DATA_BYTES_MAX: usize = 4 << 20;
/// The largest output.
pub const OUTPUT_BYTES_MAX: usize = 1 << 20;
/// The limit on all copies together, where one command stores the same payload or output for several jobs.
pub const COPIED_BYTES_MAX: usize = 64 << 20;
/// The longest explanation of why a job has no output.
pub const OUTPUT_ERROR_BYTES_MAX: usize = 1_024;
/// The least time for which a finished job is kept if a caller waits for it, and for which a wait that has timed out
/// still counts.
pub const RESULT_KEPT_FOR: Span = Span::seconds(10);
/// The size of payloads and outputs at which a fetch or a page of jobs ends.
pub const PAGE_BYTES: u64 = 16 << 20;
/// The size of outputs and reports at which a fetch ends. Unlike payloads, they are loaded before memory is reserved.
pub const FETCHED_OUTPUT_BYTES: u64 = 1 << 20;
/// The longest queue name, group ID, tier, event name or schedule key.
pub const NAME_BYTES_MAX: usize = 255;
/// The longest singleton key.
pub const KEY_BYTES_MAX: usize = 1_024;
/// The most entries in a trace context.
pub const TRACE_ENTRIES_MAX: usize = 16;
/// The longest key of a trace context.
pub const TRACE_KEY_BYTES_MAX: usize = 64;
/// The most bytes in the keys and values of a trace context.
pub const TRACE_BYTES_MAX: usize = 8 << 10;
/// The most retries.
pub const RETRY_LIMIT_MAX: u32 = i32::MAX.cast_unsigned();
/// The longest expiry or heartbeat interval.
pub const LEASE_MAX: Span = Span::seconds(14 * DAY);
/// The longest delay, retention or throttle window: 100 years.
pub const SPAN_MAX: Span = Span::seconds(36_525 * DAY);
/// The most that a fetch can add to a job's expiry.
pub const GRACE_MAX: Span = Span::seconds(60);
/// The grace period after an outage for a job without a heartbeat, and the most by which one outlasts `expire_in`.
pub const OUTAGE_GRACE: Span = Span::seconds(10);
/// The most grace periods that a lease gets between two reports of its worker.
pub const OUTAGE_GRACES_MAX: u8 = 3;
/// The most events to which a queue can subscribe.
pub const EVENTS_MAX: usize = 1_000;
/// The most schedules in an environment.
pub const SCHEDULES_MAX: usize = 10_000;
/// The largest payload of a schedule, which stays in memory.
pub const SCHEDULE_DATA_BYTES_MAX: usize = 256 << 10;
/// How late an occurrence of a schedule can be sent before it counts as missed.
pub const SCHEDULE_LATE_MAX: Span = Span::seconds(60);
/// The most missed occurrences of a schedule that are counted for one outage.
pub const MISSED_COUNTED_MAX: usize = 1_000;
/// The backlog above which a queue warns, unless it has its own threshold.
pub const WARNING_SIZE_DEFAULT: u64 = 10_000;
/// The interval at which queues that changed are sampled.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
/// How long samples are kept by default.
pub const SAMPLE_RETENTION_DEFAULT: Span = Span::seconds(7 * DAY);
/// The shortest retention of samples.
pub const SAMPLE_RETENTION_MIN: Span = Span::seconds(DAY);
/// The longest retention of samples.
pub const SAMPLE_RETENTION_MAX: Span = Span::seconds(365 * DAY);
/// The most steps in one commit.
pub const STEPS_MAX: usize = 10_000;
/// The number of missed heartbeats in a row that count as a failure of a job with `rerun_lost`.
pub const RERUNS_MAX: u32 = 10;
/// The default cap on a retry delay that grows by `retry_factor_permille`.
pub const FACTOR_DELAY_MAX: Span = Span::seconds(24 * 3600);
/// The length of each extension of an overdue lease while storage is exhausted.
pub const HELD_WITHOUT_SPACE: Span = Span::seconds(30);
/// The most starts that a rate limit can allow in its window.
pub const RATE_MAX: u32 = 1_000_000;
/// The longest window of a rate limit.
pub const RATE_WINDOW_MAX: Span = Span::seconds(31 * DAY);
/// The longest hold of a queue, a group or a limit.
pub const HOLD_MAX: Span = Span::seconds(14 * DAY);
/// The most held groups that a queue or a limit shows.
pub const HELD_GROUPS_SHOWN: usize = 100;
/// The highest concurrency of a named limit.
pub const CONCURRENCY_MAX: u32 = 1_000_000;
/// The highest cost of a job, and the highest maximum of a named limit.
pub const COST_MAX: u64 = 1_000_000_000_000;
/// The most named limits in an environment.
pub const LIMITS_MAX: usize = 1_000;
/// How long a queue keeps its turn at a named limit after its last worker has stopped waiting.
pub const CLAIM_AFTER_WAIT: Duration = Duration::from_secs(1);
/// The same after a fetch that does not wait, so that a worker which polls has its turn too.
pub const CLAIM_AFTER_POLL: Duration = Duration::from_secs(5);
/// The same while its workers are busy, for a job that has lost a turn that way. It bounds the harm of a hung worker.
pub const CLAIM_AFTER_MISS: Duration = Duration::from_mins(15);
/// The most turns that are kept for jobs which wait for room in their group's window. Each takes about 1 KiB.
pub const PARKED_CLAIMS_MAX: usize = 16_384;
/// The largest progress value.
pub const PROGRESS_BYTES_MAX: usize = 4 << 10;
/// The length at which a log line is truncated.
pub const LOG_LINE_BYTES_MAX: usize = 4 << 10;
/// The most log text that a job keeps.
pub const LOG_BYTES_MAX: usize = 64 << 10;
/// The most log lines that a job keeps, and that one report can add.
pub const LOG_LINES_MAX: usize = 1_000;
/// The number of recent occurrences that a schedule keeps.
pub const OCCURRENCES_KEPT: usize = 10;
/// The most repairs in a job's history.
pub const REPAIRS_KEPT: usize = 10;
/// The most steps that a job can store, and the most signals.
pub const JOURNAL_STEPS_MAX: u32 = 1_000;
/// The largest size of a job's steps and signals.
pub const JOURNAL_BYTES_MAX: u64 = 16 << 20;
/// The largest replay data of a step, and the largest parsed input.
pub const REPLAY_BYTES_MAX: usize = 2 << 20;
/// What a step or a signal adds to that size besides its name and its result.
pub const STEP_OVERHEAD_BYTES: u64 = 128;
/// The most memory for the earlier steps that one command reads in order to store new ones.
pub const STEPS_LOADED_BYTES_MAX: u64 = 64 << 20;
/// The most children of one call.
pub const CALL_CHILDREN_MAX: u32 = 1_000_000;
/// The most ancestors that a job can have through calls.
pub const CALL_DEPTH_MAX: u32 = 100;
/// The largest size of the outputs that one call keeps.
pub const CALL_OUTPUT_BYTES_MAX: u64 = 64 << 20;
/// The most outcomes of a call that one search examines.
pub const OUTCOMES_EXAMINED_MAX: usize = 10_000;
/// The most tasks that one request declares for a queue.
pub const TASKS_DECLARED_MAX: usize = 2_000;
/// The most tasks that a queue keeps.
pub const TASKS_KEPT_MAX: usize = 2 * TASKS_DECLARED_MAX;
/// How long a worker without a watch counts as alive after a declaration. Workers renew theirs every 10 s.
pub const DECLARER_ALIVE_FOR: Duration = Duration::from_secs(25);
/// The default `retry_limit` of tasks.
pub const TASK_RETRY_LIMIT: u32 = 3;
/// The default `retry_delay` of tasks, which have backoff.
pub const TASK_RETRY_DELAY: Span = Span::seconds(1);
/// The default `retry_delay_max` of tasks.
pub const TASK_RETRY_DELAY_MAX: Span = Span::seconds(3600);
/// The default `heartbeat` of tasks.
pub const TASK_HEARTBEAT: Span = Span::seconds(30);
/// The largest chunk of a stream.
pub const CHUNK_BYTES_MAX: usize = 64 << 10;
/// The most chunks in one report.
pub const CHUNKS_PER_REPORT_MAX: usize = 1_000;
/// What an item of a stream adds to quotas besides its value and its step's name.
pub const CHUNK_OVERHEAD_BYTES: u64 = 64;
/// The most chunks and gaps of one run.
pub const STREAM_CHUNKS_MAX: u32 = 100_000;
/// The largest size of one run's values and step names.
pub const STREAM_BYTES_MAX: u64 = 8 << 20;
/// The size at which a stream takes no chunk of any further run. It bounds the copy for a dead letter.
pub const STREAM_TOTAL_BYTES_MAX: u64 = 32 << 20;
/// The most sources that a stream keeps. A handler has one for each step, and one between any two.
pub const STREAM_SOURCES_MAX: usize = 4 * JOURNAL_STEPS_MAX as usize;
/// The size at which a page of a stream ends, and so the most that an append rewrites.
pub const STREAM_PAGE_BYTES: u64 = 2 << 10;
/// The size of events at which a poll ends.
pub const FOLLOWED_BYTES: u64 = 1 << 20;
/// The number of replacements after which a poll stores a shortcut, and leaves the rest to the next.
pub const SUCCESSORS_MAX: usize = 100;
/// The most jobs that are counted ahead of a ready one.
pub const AHEAD_MAX: usize = 1_000;
/// The number of jobs in lanes after which that count is an estimate.
pub const LANE_JOBS_COUNTED_MAX: usize = 4 * AHEAD_MAX;
/// The interval at which that count is repeated.
pub const POSITION_INTERVAL: Duration = Duration::from_secs(1);
/// The period whose starts give the estimated start of a ready job.
pub const START_RATE_WINDOW: Duration = Duration::from_secs(300);
/// The most workflows that a fetch or a declaration lists for one queue.
pub const WORKFLOWS_MAX: usize = TASKS_DECLARED_MAX;
/// How long a job that departs from its steps waits for a release that matches them.
pub const DEPARTURE_GRACE: Duration = Duration::from_secs(600);
/// The shortest delay between its runs in that time.
pub const DEPARTURE_DELAY_MIN: Duration = Duration::from_secs(2);
/// The longest such delay.
pub const DEPARTURE_DELAY_MAX: Duration = Duration::from_secs(60);
/// The most warnings that a job keeps, and that one report can have.
pub const WARNINGS_MAX: usize = 5;
/// The longest warning.
pub const WARNING_BYTES_MAX: usize = 500;
