//! Timeouts for ack, nack and extend requests. A hung request must leave time for a retry before the lease
//! expires.

use std::time::Duration;

use crate::call::RESPONSE_TIMEOUT;

/// The minimum timeout of an extension. A server that takes this long is slow, not down.
const EXTENSION_MIN: Duration = Duration::from_millis(200);
/// The minimum timeout of a settlement. The lease may still be valid on the server after it has expired by
/// the worker's clock.
const SETTLING_MIN: Duration = Duration::from_secs(5);

/// Returns the timeout of an extension whose first lease expires in `left`.
pub(super) fn of_extension(left: Duration) -> Duration {
    (left / 2).clamp(EXTENSION_MIN, RESPONSE_TIMEOUT)
}

/// Returns the timeout of an ack or nack whose last lease expires in `left`.
pub(super) fn of_settling(left: Duration) -> Duration {
    (left / 2).clamp(SETTLING_MIN, RESPONSE_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_leaves_half_of_the_remaining_time_for_a_retry() {
        let seconds = Duration::from_secs;
        assert_eq!(of_extension(seconds(20)), seconds(10));
        assert_eq!(of_extension(seconds(3_600)), RESPONSE_TIMEOUT);
        assert_eq!(of_extension(Duration::ZERO), EXTENSION_MIN);
        assert_eq!((of_settling(seconds(20)), of_settling(Duration::ZERO)), (seconds(10), SETTLING_MIN));
    }
}
