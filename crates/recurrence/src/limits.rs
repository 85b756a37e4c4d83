//! The limits that bound the work of one call.

pub(crate) const MAX_EXPRESSION_BYTES: usize = 4096;

/// 0001-01-01T00:00:00Z.
pub(crate) const FIRST_SECOND: i64 = -62_135_596_800;

/// 4999-12-31T23:59:59Z. croner does not search beyond the year 5000.
pub(crate) const LAST_SECOND: i64 = 95_617_583_999;

/// The largest `COUNT`. Parsing visits every counted occurrence to find the last one.
pub(crate) const MAX_COUNT: i64 = 5_000;

/// The largest `INTERVAL`, small enough that no period arithmetic overflows.
pub(crate) const MAX_INTERVAL: i64 = 1_000_000_000;

/// The work limit of one call. A step costs about as much as testing one candidate time.
pub(crate) const MAX_STEPS: usize = 12_000;

/// The steps charged for looking up a time zone transition.
pub(crate) const TRANSITION_STEPS: usize = 6;

const _: () = assert!(2 * (MAX_COUNT as usize) < MAX_STEPS);
