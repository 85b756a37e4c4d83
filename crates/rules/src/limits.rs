//! The limits that the core enforces. Relations between them are checked at compile time.

use std::time::Duration;

/// The maximum lease duration, including all extensions.
pub const LEASE_MAX: Duration = Duration::from_hours(12);
/// The minimum lease duration.
pub const LEASE_MIN: Duration = Duration::from_secs(1);
/// The maximum number of messages per lease request.
pub const LEASE_MESSAGES_MAX: u32 = 100;
/// The maximum time that a lease request waits for messages, or an upload for capacity.
pub const WAIT_MAX: Duration = Duration::from_secs(20);
/// The default cap on concurrent leases per queue.
pub const LEASED_DEFAULT: u32 = 100_000;
/// The highest configurable cap on concurrent leases per queue.
pub const LEASED_MAX: u32 = 1_000_000;
/// The maximum number of messages per send.
pub const SEND_MESSAGES_MAX: usize = 100;
/// The maximum number of messages per browse page.
pub const BROWSE_MESSAGES_MAX: usize = 1_000;
/// The maximum number of messages per move or revive command, which bounds the size of its commit.
pub const MOVE_MESSAGES_MAX: usize = 1_000;
/// The maximum number of settlements per command.
pub const SETTLEMENTS_MAX: usize = 100;
/// The maximum delay of a send or nack.
pub const DELAY_MAX: Duration = Duration::from_hours(7 * 24);
/// The most by which two clocks can differ before one of them counts as wrong.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_secs(3600);
/// The highest configurable attempt limit.
pub const ATTEMPTS_MAX: u32 = 100;
/// The minimum retention.
pub const RETENTION_MIN: Duration = Duration::from_secs(60);
/// The default retention of a queue.
pub const RETENTION_DEFAULT: Duration = Duration::from_hours(4 * 24);
/// The default retention of a topic. Messages may set a shorter time to live.
pub const TOPIC_RETENTION_DEFAULT: Duration = Duration::from_hours(7 * 24);
/// The maximum retention of a topic.
pub const TOPIC_RETENTION_MAX: Duration = Duration::from_hours(30 * 24);
/// The maximum retention of a queue, including that of finished messages.
pub const RETENTION_MAX: Duration = Duration::from_hours(14 * 24);
/// The maximum time for which an idempotency key is kept.
pub const IDEMPOTENCY_WINDOW_MAX: Duration = Duration::from_hours(24);
/// The prefix of idempotency keys that a client generates only to make its own retries safe.
pub const RETRY_KEY_PREFIX: &str = "millpond-retry-";
/// The lowest text above every key with [`RETRY_KEY_PREFIX`].
pub const RETRY_KEYS_END: &str = "millpond-retry.";
/// How long a key with [`RETRY_KEY_PREFIX`] is kept. Clients key every send, so a day of these would outweigh the messages.
pub const RETRY_KEY_WINDOW: Duration = Duration::from_secs(600);
/// The prefix of the keys that the server derives for a lease, ack or nack. They are kept as long as retry keys, and are
/// exempt from the limit on keys, so that workers can always drain a queue and never block its producers.
pub const WORKER_KEY_PREFIX: &str = "\0worker-";
/// The prefix of the key under which another region passes on one message. It is kept for a day beyond the message's
/// expiry, because that region may repeat the send until then, by its own clock. It is exempt from the limit on keys.
pub const SEND_ID_PREFIX: &str = "\0send-";
/// The maximum length of an idempotency key, in bytes.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;
/// The maximum backoff, before jitter.
pub const BACKOFF_MAX: Duration = Duration::from_hours(24);
/// The maximum number of queues per list page.
pub const LISTED_QUEUES_MAX: usize = 1_000;
/// The maximum length of a queue name, in bytes.
pub const NAME_BYTES_MAX: usize = 63;
/// The maximum length of a topic, group or partition ID, in bytes.
pub const TOPIC_NAME_BYTES_MAX: usize = 255;
/// How long a group remembers an ack, so that a client can retry one whose response was lost.
pub const ACK_REMEMBERED_FOR: Duration = Duration::from_mins(10);
/// How long an unread group is kept, unless the topic's retention is longer. Groups are created on first use,
/// so abandoned ones would otherwise accumulate.
pub const GROUP_UNUSED_MAX: Duration = Duration::from_hours(7 * 24);
/// The maximum number of triggers per environment and per command.
pub const TRIGGERS_MAX: usize = 1_000;
/// The maximum retry delay and initial delay of a trigger.
pub const TRIGGER_WAIT_MAX: Duration = Duration::from_hours(24);
/// The minimum retry delay of a trigger.
pub const RETRY_AFTER_MIN: Duration = Duration::from_millis(1);
/// The maximum length of a target URL, in bytes.
pub const TARGET_BYTES_MAX: usize = 2_048;
/// The highest configurable `max_deliveries` of a trigger.
pub const PUSH_DELIVERIES_MAX: u32 = 1_000_000;
/// The maximum grace period of a rotated signing secret.
pub const SECRET_GRACE_MAX: Duration = Duration::from_hours(30 * 24);
/// The maximum number of subscriptions per environment.
pub const SUBSCRIPTIONS_MAX: usize = 1_000;
/// The maximum number of types, and of sources, in a subscription.
pub const FILTER_ENTRIES_MAX: usize = 64;
/// The maximum length of a subscription's type or source, in bytes.
pub const FILTER_ENTRY_BYTES_MAX: usize = 512;
/// The content that one commit copies for subscriptions, in bytes. `due_per_batch` limits the number of copies.
pub const FAN_OUT_BATCH_BYTES: u64 = 4 << 20;
/// The number of pending copies at which sends that need more are refused until the fan-out catches up.
pub const FAN_OUT_BACKLOG_MAX: u64 = 200_000;
/// The maximum size of a queue's annotations, in bytes.
pub const ANNOTATIONS_BYTES_MAX: usize = 16 * 1024;
/// The maximum stored size of a message's attributes, in bytes.
pub const ATTRIBUTES_BYTES_MAX: usize = 1024 * 1024;
/// The largest payload stored in the message's row. Larger ones are stored in chunks.
pub const DATA_INLINE_BYTES_MAX: usize = 64 * 1024;
/// The chunk size, which is also the largest payload of a plain send. Larger ones need an upload.
pub const CHUNK_BYTES: usize = 256 * 1024;
/// The maximum payload size, in bytes.
pub const DATA_BYTES_MAX: u64 = 100 << 20;
/// How long an upload can go without a new chunk before it is cancelled.
pub const UPLOAD_STALL_MAX: Duration = Duration::from_secs(60);
/// The longest chain of dead-letter queues followed when checking for a cycle.
pub const DEAD_LETTER_CHAIN_MAX: usize = 16;

const _: () = assert!(LEASE_MIN.as_millis() < LEASE_MAX.as_millis());
const _: () = assert!(RETENTION_DEFAULT.as_millis() <= RETENTION_MAX.as_millis());
const _: () = assert!(LEASED_DEFAULT <= LEASED_MAX);
const _: () = assert!(DATA_INLINE_BYTES_MAX < CHUNK_BYTES && (CHUNK_BYTES as u64) < DATA_BYTES_MAX);
// One command must be able to replay or redrive a full page of dead letters.
const _: () = assert!(BROWSE_MESSAGES_MAX <= MOVE_MESSAGES_MAX);

/// Configurable limits and quotas for each environment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CoreSettings {
    /// The most entries cached at the head of each index of each queue. Range: 1 to 1,000,000. Default: 10,000.
    pub window_entries: usize,
    /// The number of recently leased delivery rows cached outside the windows. Default: 200,000.
    ///
    /// The windows of all queues share about as many rows again. Each keeps at least `window_entries / 500` entries,
    /// and enough for the batches that its consumers wait for.
    pub cached_rows: usize,
    /// The maximum number of due rows (expired leases, ended delays, expiry and sweeps) per batch. Default:
    /// 1,000.
    pub due_per_batch: usize,
    /// The same limit while commands are waiting, so that background work adds little latency. Default: 25.
    pub due_per_busy_batch: usize,
    /// The maximum number of stored idempotency keys; beyond it, calls with a new key are refused. Keys live on disk, so by
    /// default only storage limits them.
    pub dedup_keys: u64,
    /// The quota on messages in any state. Sends beyond it are rejected. Default: unlimited.
    pub messages: u64,
    /// The quota on the total size of attributes and payloads. Sends beyond it are rejected. Default:
    /// unlimited.
    pub bytes: u64,
    /// The maximum content size of a browse page; the first message is always included. Concurrent requests
    /// have no shared bound. Default: 8 MiB.
    pub browse_bytes: u64,
    /// The maximum number of queues. Default: 20,000.
    pub queues: usize,
    /// The maximum number of topics. Default: 20,000.
    pub topics: usize,
    /// The maximum number of groups per topic. Default: 4,000.
    pub groups: usize,
    /// The maximum number of partitions per topic. Default: 1,000.
    pub partitions: usize,
    /// The maximum number of triggers, at most [`TRIGGERS_MAX`]. Default: 1,000.
    pub triggers: usize,
    /// The maximum number of separate offset ranges that a group can lease by ID from one log. Default:
    /// 10,000.
    pub runs: usize,
    /// The maximum number of acks that each group remembers for [`ACK_REMEMBERED_FOR`]. Default: 100,000.
    pub remembered_acks: usize,
    /// The maximum number of concurrent long polls. Default: 20,000.
    pub waiters: usize,
    /// The largest payload stored in the message's row, at most `chunk_bytes`. Default: 64 KiB.
    pub inline_bytes: usize,
    /// The chunk size. It must never change for an existing environment; only tests override it. Default: 256
    /// KiB.
    pub chunk_bytes: usize,
    /// The maximum number of uploads in progress or waiting to start. Default: 64.
    pub uploads: usize,
    /// The maximum total size of uploads in progress. Default: 256 MiB.
    pub upload_bytes: u64,
    /// The maximum number of orphaned chunks deleted per batch, reduced to a quarter while commands are
    /// waiting. Default: 16.
    pub chunks_per_batch: u32,
}

impl Default for CoreSettings {
    fn default() -> Self {
        Self {
            window_entries: 10_000,
            cached_rows: 200_000,
            due_per_batch: 1_000,
            due_per_busy_batch: 25,
            dedup_keys: u64::MAX,
            messages: u64::MAX,
            bytes: u64::MAX,
            browse_bytes: 8 * 1024 * 1024,
            queues: 20_000,
            topics: 20_000,
            groups: 4_000,
            partitions: 1_000,
            triggers: TRIGGERS_MAX,
            runs: 10_000,
            remembered_acks: 100_000,
            waiters: 20_000,
            inline_bytes: DATA_INLINE_BYTES_MAX,
            chunk_bytes: CHUNK_BYTES,
            uploads: 64,
            upload_bytes: 256 << 20,
            chunks_per_batch: 16,
        }
    }
}
