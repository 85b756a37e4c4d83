//! Input limits.
//!
//! Exceeding a limit fails the whole request and stores nothing. Only page sizes are clamped, because later
//! pages return the rest. Relations between limits are asserted at compile time.

use std::time::Duration;

/// Bytes of one annotation's value.
pub const ANNOTATION_VALUE_BYTES_MAX: usize = 4_096;
/// Entries in `meta.annotations`.
pub const ANNOTATIONS_MAX: usize = 64;
/// Bytes of one attribute's name. CloudEvents advises 20; some extensions in use are longer.
pub const ATTRIBUTE_NAME_BYTES_MAX: usize = 64;
/// Bytes of one attribute's value, other than `id`.
pub const ATTRIBUTE_VALUE_BYTES_MAX: usize = 4_096;
/// Multiplier of the backoff, in thousandths.
pub const BACKOFF_FACTOR_THOUSANDTHS_MAX: u32 = 100_000;
/// Bounds of the random factor of the backoff, in thousandths.
pub const BACKOFF_JITTER_THOUSANDTHS_MAX: u32 = 10_000;
/// Longest wait that a backoff may compute.
pub const BACKOFF_MAX: Duration = Duration::from_hours(24);
/// Bytes of a body sent in binary mode.
pub const BINARY_BODY_BYTES_MAX: usize = 100 << 20;
/// Bytes of a JSON request body.
pub const CALL_BYTES_MAX: usize = 1 << 20;
/// Messages of one queue leased at once, as set by `concurrency_max`.
pub const CONCURRENCY_MAX: u32 = 1_000_000;
/// Dead letters on one page.
pub const DEAD_LETTERS_PAGE_MAX: u32 = 100;
/// Delay of a send or a nack, and a queue's default delay.
pub const DELAY_MAX: Duration = Duration::from_hours(12);
/// Bytes of a deployment ID. Its triggers' IDs append a hyphen and a number.
pub const DEPLOYMENT_ID_BYTES_MAX: usize = 250;
/// Bytes of `meta.display_name`.
pub const DISPLAY_NAME_BYTES_MAX: usize = 128;
/// Bytes of an event's `id`.
pub const EVENT_ID_BYTES_MAX: usize = 1_024;
/// Bytes of one event in a JSON format, as sent, including whitespace and escapes.
pub const EVENT_JSON_BYTES_MAX: usize = 256 << 10;
/// Events in one request. For a settle request, the total across its sends.
pub const EVENTS_PER_CALL_MAX: usize = 100;
/// Extension attributes of one event.
pub const EXTENSIONS_MAX: usize = 64;
/// Bytes of a list's `filter`.
pub const FILTER_BYTES_MAX: usize = 1_024;
/// Terms of a list's `filter`.
pub const FILTER_TERMS_MAX: usize = 16;
/// How long finished messages are kept.
pub const FINISHED_RETENTION_MAX: Duration = Duration::from_hours(14 * 24);
/// Bytes of an id inside a resource name.
pub const ID_BYTES_MAX: usize = 63;
/// Nesting depth of a JSON payload. Client parsers have depth limits, and a lease response adds four levels.
pub const JSON_DEPTH_MAX: usize = 60;
/// Bytes of a label's or an annotation's key.
pub const LABEL_KEY_BYTES_MAX: usize = 63;
/// Bytes of a label's value.
pub const LABEL_VALUE_BYTES_MAX: usize = 63;
/// Entries in `meta.labels`.
pub const LABELS_MAX: usize = 64;
/// Messages of one queue that may be leased at once, as set by `leased_max`.
pub const LEASED_MAX: u32 = 1_000_000;
/// Bytes of content in a lease response with more than one message. Messages that do not fit stay in the
/// queue. A payload over 256 KiB is replaced by `data_url`.
pub const LEASE_RESPONSE_BYTES_MAX: usize = 8 << 20;
/// Messages in one lease request.
pub const LEASE_MESSAGES_MAX: u32 = 100;
/// Leases in one ack, nack or extend request. For a settle request, the total of all three.
pub const LEASES_PER_CALL_MAX: usize = 100;
/// Consecutive lost leases that a queue can be configured to tolerate.
pub const LOST_IN_A_ROW_MAX: u32 = 100;
/// Deliveries of one message.
pub const MAX_DELIVERIES_MAX: u32 = 100;
/// Bytes of a message id.
pub const MESSAGE_ID_BYTES_MAX: usize = 128;
/// Message IDs in one replay or redrive.
pub const MESSAGE_IDS_PER_CALL_MAX: usize = 100;
/// The longest error of a nack.
pub const NACK_ERROR_BYTES_MAX: usize = 2_048;
/// The default page size of a list.
pub const PAGE_SIZE_DEFAULT: u32 = 50;
/// Bytes of a page token.
pub const PAGE_TOKEN_BYTES_MAX: usize = 512;
/// The default number of messages in a peek.
pub const PEEK_MESSAGES_DEFAULT: u32 = 10;
/// Messages of one peek.
pub const PEEK_MESSAGES_MAX: u32 = 100;
/// Recent pushes kept individually per trigger.
pub const PUSHES_KEPT_MAX: usize = 100;
/// Queues on one page.
pub const QUEUES_PAGE_MAX: u32 = 1_000;
/// Shortest retention of a queue.
pub const RETENTION_MIN: Duration = Duration::from_secs(60);
/// Longest retention of a queue.
pub const RETENTION_MAX: Duration = Duration::from_hours(14 * 24);
/// The default grace period during which a rotated secret still signs.
pub const SECRET_GRACE_DEFAULT: Duration = Duration::from_secs(86_400);
/// Longest grace period of a rotated secret.
pub const SECRET_GRACE_MAX: Duration = Duration::from_hours(30 * 24);
/// Characters of an invalid value that an error includes.
pub const SHOWN_VALUE_CHARS_MAX: usize = 100;
/// Bytes of a trigger's target.
pub const TARGET_BYTES_MAX: usize = 2_048;
/// Bytes of the id of a topic, a group, a partition or a trigger.
pub const TOPIC_ID_BYTES_MAX: usize = 255;
/// Deliveries of one message, as set by a trigger.
pub const TRIGGER_DELIVERIES_MAX: u32 = 1_000_000;
/// Shortest retry delay after a failed push.
pub const TRIGGER_RETRY_AFTER_MIN: Duration = Duration::from_millis(1);
/// Longest retry delay after a failed push, and longest initial delay of a trigger.
pub const TRIGGER_WAIT_MAX: Duration = Duration::from_hours(24);
/// Triggers per environment, and therefore per deployment.
pub const TRIGGERS_MAX: usize = 1_000;
/// Shortest time to live of a message.
pub const TTL_MIN: Duration = Duration::from_secs(1);
/// Longest time to live of a message.
pub const TTL_MAX: Duration = RETENTION_MAX;
/// Paths in one `update_mask`.
pub const UPDATE_MASK_PATHS_MAX: usize = 32;
/// Bytes of a batch request body in the Vercel API.
pub const VERCEL_BATCH_BYTES_MAX: usize = 8 << 20;
/// Messages in a batch request in the Vercel API.
pub const VERCEL_BATCH_MESSAGES_MAX: usize = 100;
/// Bytes of a key of the runtime cache.
pub const VERCEL_CACHE_KEY_BYTES_MAX: usize = 1_024;
/// Bytes of a tag of the runtime cache.
pub const VERCEL_CACHE_TAG_BYTES_MAX: usize = 256;
/// Tags per runtime cache value, and per request that invalidates by tag.
pub const VERCEL_CACHE_TAGS_MAX: usize = 128;
/// Longest TTL of a runtime cache value. A value without a TTL stays until it is evicted.
pub const VERCEL_CACHE_TTL_MAX: Duration = Duration::from_hours(365 * 24);
/// Shortest TTL of a runtime cache value.
pub const VERCEL_CACHE_TTL_MIN: Duration = Duration::from_secs(1);
/// Bytes of a value of the runtime cache.
pub const VERCEL_CACHE_VALUE_BYTES_MAX: usize = 2 << 20;
/// Longest delay in the Vercel API.
pub const VERCEL_DELAY_MAX: Duration = Duration::from_hours(7 * 24);
/// Characters of an idempotency key in the Vercel API.
pub const VERCEL_KEY_CHARS_MAX: usize = 256;
/// Bytes of a topic, consumer group or deployment name in the Vercel API.
pub const VERCEL_NAME_BYTES_MAX: usize = 255;
/// Bytes of the headers of one part of a batch.
pub const VERCEL_PART_HEADER_BYTES_MAX: usize = 64 << 10;
/// Headers of one part of a batch.
pub const VERCEL_PART_HEADERS_MAX: usize = 64;
/// Messages of one receive.
pub const VERCEL_RECEIVE_MESSAGES_MAX: u32 = 10;
/// Bytes of content in a receive response with more than one message. Messages that do not fit are not leased.
pub const VERCEL_RECEIVE_BYTES_MAX: u64 = 8 << 20;
/// The default message retention in the Vercel API.
pub const VERCEL_RETENTION_DEFAULT: Duration = Duration::from_secs(86_400);
/// Longest message retention in the Vercel API.
pub const VERCEL_RETENTION_MAX: Duration = Duration::from_hours(7 * 24);
/// Shortest message retention in the Vercel API.
pub const VERCEL_RETENTION_MIN: Duration = Duration::from_secs(60);
/// Bytes of the request body that extends or releases a lease in the Vercel API.
pub const VERCEL_VISIBILITY_BODY_BYTES_MAX: usize = 64 << 10;
/// The default visibility timeout in the Vercel API.
pub const VERCEL_VISIBILITY_DEFAULT: Duration = Duration::from_secs(60);
/// Longest visibility timeout in the Vercel API.
pub const VERCEL_VISIBILITY_MAX: Duration = Duration::from_secs(3_600);
/// Shortest visibility timeout.
pub const VISIBILITY_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// Longest visibility timeout.
pub const VISIBILITY_TIMEOUT_MAX: Duration = Duration::from_hours(12);
/// Longest time that a lease request waits for messages, or for a batch to fill.
pub const WAIT_MAX: Duration = Duration::from_secs(20);

/// The maximum number of active access keys.
pub const ACCESS_KEYS_MAX: usize = 10_000;
/// The maximum number of queue patterns of a key.
pub const KEY_QUEUES_MAX: usize = 100;
/// The maximum lifetime of an access key that expires.
pub const ACCESS_KEY_TTL_MAX: Duration = Duration::from_hours(3_650 * 24);
/// The highest rate limit of an access key, in requests per second.
pub const RATE_LIMIT_MAX: u32 = 1_000_000;
/// The maximum number of types, and of sources, in a subscription.
pub const SUBSCRIPTION_ENTRIES_MAX: usize = 64;
/// The maximum length of a subscription's type or source, in bytes.
pub const SUBSCRIPTION_ENTRY_BYTES_MAX: usize = 512;
/// The maximum retention of a topic.
pub const TOPIC_RETENTION_MAX: Duration = Duration::from_hours(30 * 24);

const _: () = {
    assert!(EVENT_JSON_BYTES_MAX >= 64 << 10, "CloudEvents asks intermediaries to carry 64 KiB");
    assert!(EVENT_JSON_BYTES_MAX < CALL_BYTES_MAX);
    assert!(CALL_BYTES_MAX < BINARY_BODY_BYTES_MAX);
    assert!(EXTENSIONS_MAX * ATTRIBUTE_VALUE_BYTES_MAX <= EVENT_JSON_BYTES_MAX);
    assert!(EVENT_ID_BYTES_MAX <= ATTRIBUTE_VALUE_BYTES_MAX);
    assert!(
        LEASE_MESSAGES_MAX as usize <= LEASES_PER_CALL_MAX,
        "what one lease call takes, one ack call ends"
    );
    assert!(PAGE_SIZE_DEFAULT <= DEAD_LETTERS_PAGE_MAX && DEAD_LETTERS_PAGE_MAX <= QUEUES_PAGE_MAX);
    assert!(PEEK_MESSAGES_DEFAULT <= PEEK_MESSAGES_MAX);
    assert!(ID_BYTES_MAX <= TOPIC_ID_BYTES_MAX);
    assert!(TOPIC_ID_BYTES_MAX * 3 / 2 < PAGE_TOKEN_BYTES_MAX, "a token holds an id");
    assert!(TRIGGERS_MAX < 10_000 && DEPLOYMENT_ID_BYTES_MAX + "-9999".len() == TOPIC_ID_BYTES_MAX);
    assert!(SECRET_GRACE_DEFAULT.as_secs() <= SECRET_GRACE_MAX.as_secs());
    assert!(DELAY_MAX.as_secs() < RETENTION_MAX.as_secs());
    assert!(VISIBILITY_TIMEOUT_MAX.as_secs() < RETENTION_MAX.as_secs());
    assert!(VERCEL_BATCH_MESSAGES_MAX <= EVENTS_PER_CALL_MAX);
    assert!(VERCEL_RETENTION_MAX.as_secs() <= RETENTION_MAX.as_secs());
    assert!(VERCEL_VISIBILITY_MAX.as_secs() <= VISIBILITY_TIMEOUT_MAX.as_secs());
};
