//! Tracks a worker's leases: when to extend each one and when to consider it lost.
//!
//! Deadlines use the worker's monotonic clock, so server clock skew does not matter. An extension is timed
//! from the start of its request, which never overestimates the lease. The initial grant is timed from the
//! response instead, because the request may have been a long poll.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::message::Lease;

/// The maximum number of leases in one request.
pub(super) const LEASES_PER_CALL_MAX: usize = 100;
/// The minimum delay before a failed extension is retried.
const RENEW_RETRY_MIN: Duration = Duration::from_millis(100);

/// One lease.
#[derive(Debug)]
struct Hold {
    renew_at: Instant,
    /// When the lease counts as lost, unless it is extended first.
    ends_at: Instant,
    state: HoldState,
    lost: CancellationToken,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HoldState {
    /// Extended periodically.
    Held,
    /// An extension is in flight.
    Renewing,
    /// At its maximum duration. It expires unless it is settled first.
    Last,
    /// Expired or being settled, so no longer extended. The entry stays until the server reports the outcome.
    Over,
}

/// All leases of a worker.
#[derive(Debug)]
pub(super) struct Holds {
    timeout: Duration,
    holds: HashMap<Lease, Hold>,
}

impl Holds {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { timeout, holds: HashMap::new() }
    }

    /// Returns how long each lease lasts from its grant or its last extension.
    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Tracks a new lease. The returned token is cancelled if the lease is lost.
    pub(super) fn add(&mut self, lease: Lease, now: Instant) -> CancellationToken {
        let lost = CancellationToken::new();
        let hold = Hold {
            renew_at: now + self.timeout / 3,
            ends_at: now + self.timeout,
            state: HoldState::Held,
            lost: lost.clone(),
        };
        self.holds.insert(lease, hold);
        lost
    }

    /// Returns the time of the next extension or expiry.
    pub(super) fn next_at(&self) -> Option<Instant> {
        let next = self.holds.values().filter_map(|hold| match hold.state {
            HoldState::Held => Some(hold.renew_at.min(hold.ends_at)),
            HoldState::Renewing | HoldState::Last => Some(hold.ends_at),
            HoldState::Over => None,
        });
        next.min()
    }

    /// Returns the leases that have expired, and cancels their tokens.
    pub(super) fn run_out(&mut self, now: Instant) -> Vec<Lease> {
        let mut lost = Vec::new();
        for (lease, hold) in &mut self.holds {
            if hold.ends_at <= now && hold.state != HoldState::Over {
                hold.state = HoldState::Over;
                hold.lost.cancel();
                lost.push(lease.clone());
            }
        }
        lost
    }

    /// Returns the leases to extend now in one request, including those that are nearly due.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<Lease> {
        let held = |hold: &Hold, by: Instant| hold.state == HoldState::Held && hold.renew_at <= by;
        if !self.holds.values().any(|hold| held(hold, now)) {
            return Vec::new();
        }
        let nearly = now + self.timeout / 12;
        let due = self.holds.iter_mut().filter(|(_, hold)| held(hold, nearly)).take(LEASES_PER_CALL_MAX);
        due.map(|(lease, hold)| {
            hold.state = HoldState::Renewing;
            lease.clone()
        })
        .collect()
    }

    /// Records an extension's response. Returns the leases that were lost, and cancels their tokens.
    pub(super) fn renewed(&mut self, leases: &[Lease], stale: &[Lease], begun: Instant) -> Vec<Lease> {
        let mut lost = Vec::new();
        for lease in leases {
            let Some(hold) = self.holds.get_mut(lease) else { continue };
            if hold.state != HoldState::Renewing {
                continue;
            }
            if stale.contains(lease) {
                hold.lost.cancel();
                self.holds.remove(lease);
                lost.push(lease.clone());
                continue;
            }
            hold.state = HoldState::Held;
            hold.ends_at = begun + self.timeout;
            hold.renew_at = begun + self.timeout / 3;
        }
        lost
    }

    /// Schedules a retry of a failed extension. `asked` is the server's `Retry-After`, which is capped at
    /// half of the remaining time so that the retry happens before the lease expires.
    pub(super) fn not_renewed(&mut self, leases: &[Lease], now: Instant, asked: Duration) {
        let pause = (self.timeout / 12).max(RENEW_RETRY_MIN);
        for lease in leases {
            if let Some(hold) = self.holds.get_mut(lease)
                && hold.state == HoldState::Renewing
            {
                let half = hold.ends_at.saturating_duration_since(now) / 2;
                hold.state = HoldState::Held;
                hold.renew_at = now + pause.max(asked.min(half));
            }
        }
    }

    /// Stops extending leases that have reached their maximum duration.
    pub(super) fn not_renewable(&mut self, leases: &[Lease]) {
        for lease in leases {
            if let Some(hold) = self.holds.get_mut(lease)
                && hold.state == HoldState::Renewing
            {
                hold.state = HoldState::Last;
            }
        }
    }

    /// Returns the time until the first of these leases expires.
    pub(super) fn left(&self, leases: &[Lease], now: Instant) -> Duration {
        let ends = leases.iter().filter_map(|lease| self.ends_at(lease)).min();
        ends.unwrap_or(now).saturating_duration_since(now)
    }

    /// Stops extending a lease that is being settled. Returns `false` if it is known to be lost.
    pub(super) fn settling(&mut self, lease: &Lease) -> bool {
        let Some(hold) = self.holds.get_mut(lease) else { return false };
        hold.state = HoldState::Over;
        true
    }

    /// Returns the deadline for settling a lease.
    pub(super) fn ends_at(&self, lease: &Lease) -> Option<Instant> {
        self.holds.get(lease).map(|hold| hold.ends_at)
    }

    /// Stops tracking a lease. Returns `true` unless it was reported as lost.
    pub(super) fn remove(&mut self, lease: &Lease) -> bool {
        self.holds.remove(lease).is_some_and(|hold| !hold.lost.is_cancelled())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(12);

    fn lease(number: u64) -> Lease {
        Lease { message_id: format!("msg_{number}"), lease_generation: number, delivery: None }
    }

    /// Returns a tracker with one lease that was granted at `begin`.
    fn held() -> (Holds, CancellationToken, Instant) {
        let (mut holds, begin) = (Holds::new(TIMEOUT), Instant::now());
        let lost = holds.add(lease(1), begin);
        (holds, lost, begin)
    }

    fn after(begin: Instant, seconds: u64) -> Instant {
        begin + Duration::from_secs(seconds)
    }

    #[test]
    fn a_lease_is_extended_every_third_of_its_timeout() {
        let (mut holds, lost, begin) = held();
        assert_eq!(holds.next_at(), Some(after(begin, 4)));
        assert!(holds.take_due(begin).is_empty());
        assert_eq!(holds.take_due(after(begin, 4)), [lease(1)]);
        assert!(holds.take_due(after(begin, 4)).is_empty(), "one extension at a time");
        assert!(holds.renewed(&[lease(1)], &[], after(begin, 4)).is_empty());
        assert_eq!(holds.next_at(), Some(after(begin, 8)));
        assert!(holds.run_out(after(begin, 15)).is_empty() && !lost.is_cancelled());
        assert_eq!(holds.run_out(after(begin, 16)), [lease(1)]);
        assert!(lost.is_cancelled());
    }

    #[test]
    fn nearly_due_leases_join_an_extension() {
        let (mut holds, _, begin) = held();
        holds.add(lease(2), after(begin, 1));
        holds.add(lease(3), after(begin, 2));
        let mut due = holds.take_due(after(begin, 4));
        due.sort();
        assert_eq!(due, [lease(1), lease(2)]);
    }

    #[test]
    fn a_stale_lease_is_lost_at_once() {
        let (mut holds, lost, begin) = held();
        holds.take_due(after(begin, 4));
        assert_eq!(holds.renewed(&[lease(1)], &[lease(1)], begin), [lease(1)]);
        assert!(lost.is_cancelled() && !holds.settling(&lease(1)));
    }

    #[test]
    fn a_failed_extension_is_retried_until_the_lease_expires() {
        let (mut holds, lost, begin) = held();
        holds.take_due(after(begin, 4));
        assert_eq!(holds.next_at(), Some(after(begin, 12)), "it may hang");
        holds.not_renewed(&[lease(1)], after(begin, 5), Duration::ZERO);
        assert_eq!(holds.next_at(), Some(after(begin, 6)));
        assert_eq!(holds.take_due(after(begin, 6)), [lease(1)]);
        assert_eq!(holds.run_out(after(begin, 12)), [lease(1)]);
        assert!(lost.is_cancelled());
        assert_eq!(holds.next_at(), None);
        assert!(holds.settling(&lease(1)), "whether it is lost is for the server to say");
        assert!(!holds.remove(&lease(1)), "its function was told");
    }

    #[test]
    fn retry_after_is_honoured_as_far_as_the_lease_allows() {
        let (mut holds, _, begin) = held();
        for (asked, renew_at) in [(0, 5), (2, 6), (60, 8)] {
            holds.take_due(after(begin, 4).max(holds.next_at().expect("it is held")));
            holds.not_renewed(&[lease(1)], after(begin, 4), Duration::from_secs(asked));
            assert_eq!(holds.next_at(), Some(after(begin, renew_at)), "{asked} s");
        }
    }

    #[test]
    fn a_lease_at_its_maximum_duration_is_held_until_it_expires() {
        let (mut holds, lost, begin) = held();
        holds.take_due(after(begin, 4));
        holds.not_renewable(&[lease(1)]);
        assert!(holds.take_due(after(begin, 11)).is_empty() && holds.run_out(after(begin, 11)).is_empty());
        assert_eq!(holds.next_at(), Some(after(begin, 12)));
        assert_eq!(holds.run_out(after(begin, 12)), [lease(1)]);
        assert!(lost.is_cancelled());
    }

    #[test]
    fn a_lease_being_settled_is_neither_extended_nor_reported_lost() {
        let (mut holds, lost, begin) = held();
        holds.take_due(after(begin, 4));
        assert!(holds.settling(&lease(1)));
        assert!(holds.renewed(&[lease(1)], &[lease(1)], begin).is_empty(), "the ack came first");
        assert!(holds.run_out(after(begin, 100)).is_empty() && !lost.is_cancelled());
        assert_eq!((holds.next_at(), holds.ends_at(&lease(1))), (None, Some(after(begin, 12))));
        assert!(holds.remove(&lease(1)));
    }
}
