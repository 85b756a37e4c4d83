//! Queue and trigger policies. Every behaviour in which the supported systems differ is a field here.
//!
//! Only the core interprets these fields. No API layer implements queue rules of its own.

use std::time::Duration;

/// The policies of a queue. `Default` gives the native API's behaviour, which follows Sylphx.
///
/// Updates are not retroactive. Each policy is read at a specific point:
///
/// - on send: `delay`, `retention`;
/// - when a message becomes ready: `fresh_first`, `order`;
/// - on lease: `concurrency_max`, `leased_max`, `visibility_timeout`;
/// - on nack or lease expiry: `at_limit`, `attempt_limit`, `backoff`, `lost_lease`;
/// - on ack: `finished_retention`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueueSpec {
    /// What happens to a message that is out of attempts. Default: [`AtLimit::DeadLetterSet`].
    pub at_limit: AtLimit,
    /// The attempt limit per message, or `None` for no limit. Default: 5 deliveries.
    pub attempt_limit: Option<AttemptLimit>,
    /// The delay before a retry, unless the nack specifies one. Default: `None`, which retries immediately.
    pub backoff: Option<Backoff>,
    /// The maximum number of messages in flight, enforced exactly and across restarts. Range: 1 to 1,000,000.
    /// Default: no limit.
    pub concurrency_max: Option<u32>,
    /// The delay for sends that specify none. Range: 0 to 7 days, and less than `retention`. Default: 0.
    pub delay: Duration,
    /// How long a finished message stays readable. Range: 0 to 14 days. Default: 0, which deletes it
    /// immediately.
    pub finished_retention: Duration,
    /// Whether to deliver new messages before retries. After it is turned off, retries that are already ready
    /// stay behind new messages until their next delivery. Default: `false`.
    pub fresh_first: bool,
    /// A cap on concurrent leases, so that long leases left by crashed workers cannot exhaust memory. Range:
    /// 1 to 1,000,000. Default: 100,000.
    pub leased_max: u32,
    /// How expired leases are handled.
    pub lost_lease: LostLease,
    /// The order of ready messages with equal priority. Default: [`Order::Visible`].
    pub order: Order,
    /// How long a message is kept after it is sent. Range: 60 s to 14 days (30 for a topic), or `None` for
    /// no expiry (queues only). Default: 4 days.
    pub retention: Option<Duration>,
    /// The lease duration, unless a lease request overrides it. Range: 1 s to 12 h. Default: 30 s.
    pub visibility_timeout: Duration,
}

impl QueueSpec {
    /// Returns the server's defaults for groups: those of [`QueueSpec::topic`], with a dead-letter set.
    #[must_use]
    pub fn group() -> Self {
        Self { at_limit: AtLimit::DeadLetterSet, ..Self::topic() }
    }

    /// Returns defaults that suit topics and groups, and follow Vercel: 7 days of retention, 60 s leases, no
    /// attempt limit, and new messages before retries.
    #[must_use]
    pub fn topic() -> Self {
        Self {
            at_limit: AtLimit::Drop,
            attempt_limit: None,
            fresh_first: true,
            retention: Some(crate::limits::TOPIC_RETENTION_DEFAULT),
            visibility_timeout: Duration::from_secs(60),
            ..Self::default()
        }
    }
}

impl Default for QueueSpec {
    fn default() -> Self {
        Self {
            at_limit: AtLimit::DeadLetterSet,
            attempt_limit: Some(AttemptLimit { max: 5, counts: Counted::Deliveries }),
            backoff: None,
            concurrency_max: None,
            delay: Duration::ZERO,
            finished_retention: Duration::ZERO,
            fresh_first: false,
            leased_max: crate::limits::LEASED_DEFAULT,
            lost_lease: LostLease { backs_off: false, in_a_row_max: None, spends_attempt: true },
            order: Order::Visible,
            retention: Some(crate::limits::RETENTION_DEFAULT),
            visibility_timeout: Duration::from_secs(30),
        }
    }
}

/// A limit on attempts per message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AttemptLimit {
    /// The count at which a message is out of attempts. Range: 1 to 100.
    pub max: u32,
    /// The counter that the limit applies to.
    pub counts: Counted,
}

/// The counter that an [`AttemptLimit`] applies to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Counted {
    /// Leases granted.
    Deliveries,
    /// Failed attempts.
    Failures,
}

/// The action for a message that is out of attempts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AtLimit {
    /// Delete the message.
    Drop,
    /// Keep the message in its own queue's dead-letter set.
    DeadLetterSet,
    /// Move the message to another queue in the environment and reset its counters.
    MoveTo {
        /// The name of the dead-letter queue.
        queue: Box<str>,
        /// The fallback if that queue has been deleted.
        otherwise: Gone,
    },
}

/// The action for a message whose dead-letter queue has been deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Gone {
    /// Delete the message.
    Drop,
    /// Keep the message in its own queue's dead-letter set.
    DeadLetterSet,
}

/// Exponential backoff: `initial` × factor^(failures − 1), capped at `max`, then multiplied by uniform
/// jitter. The randomness comes from the batch's stamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Backoff {
    /// The delay after the first failure. Range: 0 to 24 h.
    pub initial: Duration,
    /// The multiplier for each further failure, in thousandths; 2,000 doubles the delay. Range: 1,000 to
    /// 100,000.
    pub factor_permille: u32,
    /// The maximum delay before jitter. Range: `initial` to 24 h.
    pub max: Duration,
    /// The lowest and highest jitter multiplier, in thousandths. The highest is 1 to 10,000, and the lowest 0
    /// up to that. `(1_000, 1_000)` disables jitter.
    pub jitter_permille: (u32, u32),
}

impl Backoff {
    /// Returns a constant backoff without jitter.
    #[must_use]
    pub fn fixed(wait: Duration) -> Self {
        Self { initial: wait, factor_permille: 1_000, max: wait, jitter_permille: (1_000, 1_000) }
    }
}

/// The policy for leases that expire without an ack or nack.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LostLease {
    /// Whether backoff applies. Default: `false`, which makes the message ready immediately.
    pub backs_off: bool,
    /// The number of consecutive expired leases after which a message is out of attempts, regardless of other
    /// limits. Range: 1 to 100. Default: no limit.
    pub in_a_row_max: Option<u32>,
    /// Whether an expired lease counts as a failed attempt. Default: `true`.
    pub spends_attempt: bool,
}

/// The time that orders ready messages of equal priority.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Order {
    /// When the message became visible (Runlot, Sylphx, Vercel).
    Visible,
    /// When the message was sent, so a retry keeps its position (pg-boss).
    Sent,
}
