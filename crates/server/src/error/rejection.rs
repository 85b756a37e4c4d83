//! Maps the core's rejections to API errors.
//!
//! The detail of `byte_limit` counts the declared sizes of uploads in flight as bytes already held.

use millpond_api::name::{Kind, check_id};
use millpond_api::{ErrorCode, time};
use millpond_rules::Rejection;
use millpond_rules::app::limits::DAILY_OPERATIONS;
use millpond_rules::queue::DeadLetterProblem;
use millpond_rules::time::Timestamp;
use millpond_rules::topic::TriggersOf;

use super::{ApiError, RETRY_UNAVAILABLE_MS};
use crate::routes::convert::name::called;

impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> Self {
        let of_state = |detail| Self::new(ErrorCode::InvalidState, detail);
        match rejection {
            Rejection::AlreadySettled { message } => Self::new(
                ErrorCode::MessageSettled,
                format!("the group has already settled message {message}"),
            ),
            Rejection::BeyondExpiry { expires_at, requested } => beyond_expiry(expires_at, requested),
            Rejection::ByteLimit { held, more, limit } => {
                room(ErrorCode::ByteLimit, "bytes", held, more, limit)
            }
            Rejection::ConcurrencyReached { in_flight, limit } => concurrency(in_flight, limit),
            Rejection::DeadLettersElsewhere { queue, to } => {
                of_state(format!("dead letters of {queue} go to {to}: redrive them from there"))
            }
            Rejection::DeadLetterQueueInvalid { name, problem } => dead_letter_queue_invalid(&name, problem),
            Rejection::DedupLimit { limit } => {
                let detail = format!("the limit of {limit} idempotency keys is reached");
                Self::limited(ErrorCode::DedupLimit, detail, limit)
            }
            Rejection::EtagMismatch { current } => etag_mismatch(current),
            Rejection::IdempotencyKeyReused { key } => {
                let detail = format!("idempotency key {key} was used for another request");
                Self::new(ErrorCode::IdempotencyKeyReused, detail).about("idempotency-key")
            }
            Rejection::LeaseStale { stale } => {
                let stale: Vec<_> = stale.iter().map(|lease| lease.message.to_string()).collect();
                Self::lease_stale(&stale)
            }
            Rejection::MessageDelayed { message, until } => {
                let until = time::render(until.as_millis());
                let detail = format!("message {message} is not visible before {until}");
                Self::new(ErrorCode::MessageDelayed, detail)
            }
            Rejection::MessageLeased { message, .. } => of_state(format!("message {message} is leased")),
            Rejection::MessageLimit { held, more, limit } => {
                room(ErrorCode::MessageLimit, "messages", held, more, limit)
            }
            Rejection::MessageNotFound { message } => {
                Self::new(ErrorCode::MessageNotFound, format!("message {message} does not exist"))
            }
            Rejection::OutOfRange { field, value, limit } => out_of_range(field, value, limit),
            Rejection::Paused { name } => of_state(format!("{} is paused", called(&name).1)),
            Rejection::QueueAlreadyExists { name } => already_exists(&name),
            Rejection::QueueInUse { by } => of_state(in_use(&by)),
            Rejection::QueueLimit { what, limit } => queue_limit(what, limit),
            Rejection::QueueNotFound { name } => invalid_or_not_found(&name),
            Rejection::RunLimit { limit } => run_limit(limit),
            Rejection::StorageFull => storage_full(),
            Rejection::TriggerAlreadyExists { id } => {
                Self::new(ErrorCode::TriggerAlreadyExists, format!("trigger {id} already exists"))
                    .about("trigger_id")
            }
            Rejection::TriggerLimit { limit } => trigger_limit(limit),
            Rejection::TriggerNotFound { of } => trigger_not_found(&of),
            Rejection::TriggerOverlaps { id, other } => trigger_overlaps(&id, &other),
            Rejection::Unsuited { name, wanted } => Self::new(
                ErrorCode::UnsuitedResource,
                format!("{name} does not support this operation, expected {wanted}"),
            ),
            Rejection::UploadLimit { what, limit } => upload_limit(what, limit),
            Rejection::UploadLost => upload_lost(),
            Rejection::Unsupported => Self::internal("the store cannot keep records"),
            Rejection::EventConflict(index) => {
                let field = format!("events[{index}]");
                let detail = format!(
                    "{field} has the source and id of an earlier event, but another type, subject or data"
                );
                Self::new(ErrorCode::EventConflict, detail).about(&field)
            }
            Rejection::SubscriptionAlreadyExists(id) => {
                Self::new(ErrorCode::SubscriptionAlreadyExists, format!("subscription {id} already exists"))
            }
            Rejection::SubscriptionLimit(limit) => {
                let detail = format!("the environment has {limit} subscriptions, which is the limit");
                Self::limited(ErrorCode::SubscriptionLimit, detail, limit)
            }
            Rejection::SubscriptionNotFound(id) => {
                Self::new(ErrorCode::SubscriptionNotFound, format!("subscription {id} does not exist"))
            }
            Rejection::JobConflict(id, refusal) => {
                let detail =
                    format!("job {id} conflicts with job {} ({})", refusal.existing, refusal.reason.word());
                Self::new(ErrorCode::JobConflict, detail)
            }
            Rejection::BatchStale(number) => {
                Self::new(ErrorCode::LeaseStale, format!("batch {number} is no longer held"))
            }
            Rejection::FetchRepeated(number) => {
                let detail = format!(
                    "fetch_number {number} was abandoned or used before; give each fetch a new number"
                );
                Self::new(ErrorCode::InvalidState, detail).about("fetch_number")
            }
            Rejection::NoAlert => {
                let detail = "alerts have no recipient or webhook, or today's limit of 1,000 is reached";
                Self::new(ErrorCode::InvalidState, detail)
            }
            Rejection::OtherApp(name) => {
                let detail =
                    format!("the environment runs the app {name:?}; use another environment, or replace it");
                Self::new(ErrorCode::InvalidState, detail).about("name")
            }
            Rejection::JobStale(id) => {
                Self::new(ErrorCode::LeaseStale, format!("job {id} is no longer in that attempt"))
            }
            Rejection::VersionNotFound(number) => {
                Self::new(ErrorCode::VersionNotFound, format!("version {number} does not exist"))
            }

            Rejection::WaiterLimit { limit } => {
                Self::overloaded("too many lease requests are waiting".into(), limit)
            }
        }
    }
}

impl ApiError {
    /// Converts the rejection of a job command. Job queues have other names and fields than plain queues.
    pub(crate) fn of_job_rejection(rejection: Rejection) -> Self {
        match rejection {
            Rejection::QueueNotFound { name } => not_found(&name),
            Rejection::DeadLetterQueueInvalid { name, problem } => {
                dead_letter_queue_invalid(&name, problem).under(|_| "dead_letter".to_owned())
            }
            other => other.into(),
        }
    }
}

/// Plain calls accept a job queue's less restricted id only if that queue exists.
fn invalid_or_not_found(name: &str) -> ApiError {
    match check_id(name) {
        Err(fault) if called(name).0 == Kind::Queue => fault.at("queue", name).into(),
        _ => not_found(name),
    }
}

fn etag_mismatch(current: String) -> ApiError {
    let mut error =
        ApiError::new(ErrorCode::EtagMismatch, format!("the current etag is {current}")).about("etag");
    error.current_etag = Some(current.into());
    error
}

/// Reports a duplicate name with the code for its kind of resource. The core uses one rejection for all kinds.
fn already_exists(name: &str) -> ApiError {
    let (kind, called) = called(name);
    let code = match kind {
        Kind::Group => ErrorCode::GroupAlreadyExists,
        // Partitions are only created implicitly, by a send, so they have no code of their own.
        Kind::Partition | Kind::Queue => ErrorCode::QueueAlreadyExists,
        Kind::Topic => ErrorCode::TopicAlreadyExists,
    };
    ApiError::new(code, format!("{called} already exists"))
}

fn beyond_expiry(expires_at: Timestamp, requested: Timestamp) -> ApiError {
    let [expires_at, requested] = [expires_at, requested].map(|at| time::render(at.as_millis()));
    let detail = format!("the lease would last until {requested}, but the message expires at {expires_at}");
    ApiError::limited(ErrorCode::BeyondExpiry, detail, expires_at).about("visibility_timeout")
}

fn concurrency(in_flight: u64, limit: u32) -> ApiError {
    let detail = format!("{in_flight} messages are in flight, limit {limit}");
    ApiError::quota(ErrorCode::ConcurrencyLimit, detail, u64::from(limit))
}

fn dead_letter_queue_invalid(name: &str, problem: DeadLetterProblem) -> ApiError {
    let why = match problem {
        DeadLetterProblem::Missing => "which does not exist",
        DeadLetterProblem::Itself => "which is the queue itself",
        DeadLetterProblem::Circle => "which would create a dead-letter cycle",
    };
    let field = "spec.dead_letter_queue";
    ApiError::field(field, name, format!("{field} is {name}, {why}"))
}

/// Describes what still refers to a queue or topic.
fn in_use(by: &str) -> String {
    if let Some(version) = by.strip_prefix("app/versions/") {
        return format!("version {version} of the app declares it; use force to delete it anyway");
    }
    if let Some(id) = by.strip_prefix("subscriptions/") {
        return format!("the topic has subscriptions, such as {id}; use force to delete them with it");
    }
    let by = by.strip_prefix("triggers/").map_or(by.to_owned(), |id| format!("trigger {id}"));
    format!("it is the dead-letter queue of {by}; use force to delete it anyway")
}

fn not_found(name: &str) -> ApiError {
    let (kind, called) = called(name);
    let code = match kind {
        Kind::Group => ErrorCode::GroupNotFound,
        Kind::Partition => ErrorCode::PartitionNotFound,
        Kind::Queue => ErrorCode::QueueNotFound,
        Kind::Topic => ErrorCode::TopicNotFound,
    };
    ApiError::new(code, format!("{called} does not exist"))
}

/// Two of the core's ranges have codes of their own: a payload's size, and the fan-out backlog.
fn out_of_range(field: &'static str, value: String, limit: String) -> ApiError {
    if field == "fan_out_backlog" {
        let detail = format!("{value} messages are waiting to be copied for subscriptions, limit {limit}");
        return ApiError::limited(ErrorCode::ServerOverloaded, detail, limit)
            .retry_after_ms(RETRY_UNAVAILABLE_MS);
    }
    let detail = format!("{field} is {value}, expected {limit}");
    let mut error = ApiError::field(field, value, detail);
    error.problem.limit = Some(limit);
    if field == "data" {
        error.problem.code = ErrorCode::PayloadTooLarge;
    }
    error
}

fn queue_limit(what: &str, limit: usize) -> ApiError {
    if what == DAILY_OPERATIONS {
        let detail = format!(
            "this send would exceed the cap of {limit} operations per day, which resets at 00:00 UTC"
        );
        return ApiError::limited(ErrorCode::QueueOpsCap, detail, limit);
    }
    let of = if matches!(what, "groups" | "partitions") { "topic" } else { "environment" };
    let detail = format!("the {of} has {limit} {what}, which is the limit");
    ApiError::limited(ErrorCode::QueueLimit, detail, limit)
}

fn room(code: ErrorCode, what: &str, held: u64, more: u64, limit: u64) -> ApiError {
    let detail = format!("the environment holds {held} {what} and this request adds {more}, limit {limit}");
    ApiError::quota(code, detail, limit)
}

fn run_limit(limit: usize) -> ApiError {
    let detail =
        format!("the group has reached the limit of {limit} ranges of messages received out of order");
    ApiError::limited(ErrorCode::RunLimit, detail, limit)
}

fn trigger_limit(limit: usize) -> ApiError {
    let detail = format!("the environment would have more than {limit} triggers");
    ApiError::limited(ErrorCode::TriggerLimit, detail, limit)
}

fn trigger_not_found(of: &TriggersOf) -> ApiError {
    let (code, detail) = match of {
        TriggersOf::Deployment(id) => {
            (ErrorCode::DeploymentNotFound, format!("deployment {id} has no triggers"))
        }
        TriggersOf::Id(id) => (ErrorCode::TriggerNotFound, format!("trigger {id} does not exist")),
    };
    ApiError::new(code, detail)
}

fn trigger_overlaps(id: &str, other: &str) -> ApiError {
    let detail = format!("trigger {other} has the same group as trigger {id} and overlapping topics");
    ApiError::new(ErrorCode::TriggerOverlaps, detail).about("topic")
}

fn upload_limit(what: &str, limit: u64) -> ApiError {
    let detail = format!("too many {what} are being uploaded, limit {limit}");
    ApiError::quota(ErrorCode::UploadLimit, detail, limit)
}

fn storage_full() -> ApiError {
    let detail = "storage is too full to accept new data; finished jobs free no space until they are purged";
    ApiError::new(ErrorCode::StorageFull, detail).retry_after_ms(RETRY_UNAVAILABLE_MS)
}

fn upload_lost() -> ApiError {
    let detail = "the upload was aborted because it stalled or the store was reopened";
    ApiError::retryable(ErrorCode::RequestTimeout, detail.to_owned())
}
