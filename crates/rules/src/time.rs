//! Timestamps, in milliseconds since the Unix epoch (UTC).
//!
//! The core never reads a clock. The time arrives with each command in a [`crate::Stamp`].

use std::time::Duration;

const DAY_MILLIS: i64 = 86_400_000;

/// Milliseconds since 1970-01-01T00:00:00Z.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, serde::Serialize, serde::Deserialize,
)]
pub struct Timestamp(i64);

impl Timestamp {
    /// The epoch, which is also the lowest key of every index by time.
    pub const ZERO: Self = Self(0);
    /// Later than every time that can be stored (year 292,000); stands for "never".
    pub const NEVER: Self = Self(i64::MAX / 1_000);

    /// Creates a timestamp from milliseconds since the epoch.
    #[must_use]
    pub const fn from_millis(millis: i64) -> Self {
        Self(millis)
    }

    /// Returns the number of the UTC day since the epoch.
    #[must_use]
    pub const fn day(self) -> i64 {
        self.0.div_euclid(DAY_MILLIS)
    }

    /// Returns the next 00:00 UTC.
    #[must_use]
    pub const fn next_midnight(self) -> Self {
        Self((self.day() + 1) * DAY_MILLIS)
    }

    /// Returns the milliseconds since the epoch.
    #[must_use]
    pub const fn as_millis(self) -> i64 {
        self.0
    }

    /// Returns this time plus `duration`, rounded up to a whole millisecond and capped below [`Self::NEVER`].
    #[must_use]
    pub fn plus(self, duration: Duration) -> Self {
        let millis = i64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(i64::MAX);
        Self(self.0.saturating_add(millis).min(Self::NEVER.0))
    }

    /// Returns the start of the window of this length that holds this time. Windows are aligned to the epoch.
    #[must_use]
    pub fn floor(self, window: Duration) -> Self {
        Self(self.0 - self.0.rem_euclid(i64::try_from(window.as_millis()).unwrap_or(i64::MAX).max(1)))
    }

    /// Returns the time elapsed since `earlier`, or zero if that is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }
}
