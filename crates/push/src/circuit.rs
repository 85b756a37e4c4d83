//! A circuit breaker for unreachable targets. It backs off exponentially from 1 s to 60 s with 50% jitter,
//! then admits one probe.
//!
//! The caller supplies the time and randomness; this module never sleeps.

use std::time::Duration;

use millpond_rules::time::Timestamp;

/// The backoff after the first failure.
const WAIT_FIRST: Duration = Duration::from_secs(1);
const WAIT_MAX: Duration = Duration::from_secs(60);
/// How long to wait for a probe's result before admitting another, because its task may have been dropped.
const PROBE_MAX: Duration = Duration::from_secs(10);

/// Whether the circuit breaker admits a push.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    /// The circuit is closed: pushes proceed.
    Allow,
    /// The circuit is half-open: one push may proceed, after calling [`Circuit::begin_probe`].
    Probe,
    /// The circuit is open or a probe is in flight: wait until this time or a state change.
    Wait(Timestamp),
}

#[derive(Debug, Default)]
pub(crate) struct Circuit {
    down: Option<Down>,
}

#[derive(Debug)]
struct Down {
    since: Timestamp,
    error: String,
    wait: Duration,
    next_try: Timestamp,
    probed_until: Option<Timestamp>,
}

impl Circuit {
    pub(crate) fn admit(&self, now: Timestamp) -> Admission {
        match &self.down {
            None => Admission::Allow,
            Some(down) if down.next_try > now => Admission::Wait(down.next_try),
            Some(Down { probed_until: Some(until), .. }) if *until > now => Admission::Wait(*until),
            Some(_) => Admission::Probe,
        }
    }

    /// Starts a probe. Returns `false` if another is already in flight.
    pub(crate) fn begin_probe(&mut self, now: Timestamp) -> bool {
        let admitted = self.admit(now) == Admission::Probe;
        if let Some(down) = &mut self.down
            && admitted
        {
            down.probed_until = Some(now.plus(PROBE_MAX));
        }
        admitted
    }

    /// Records that a push started at `began` did not reach the target, and returns whether the failure
    /// counts. Pushes that started before the next retry was due count as one failure.
    pub(crate) fn failed(&mut self, began: Timestamp, now: Timestamp, error: &str, entropy: u64) -> bool {
        let wait = match &self.down {
            Some(down) if began < down.next_try => return false,
            Some(down) => (down.wait * 2).min(WAIT_MAX),
            None => WAIT_FIRST,
        };
        let since = self.down.as_ref().map_or(now, |down| down.since);
        let millis = u64::try_from(wait.as_millis()).unwrap_or(0);
        let drawn = Duration::from_millis(millis / 2 + entropy % (millis / 2 + 1));
        let next_try = now.plus(drawn);
        self.down = Some(Down { since, error: error.to_owned(), wait, next_try, probed_until: None });
        true
    }

    /// Closes the circuit because the target was reached. Returns whether it was down.
    pub(crate) fn reached(&mut self) -> bool {
        self.down.take().is_some()
    }

    /// Returns when the outage began, the last error and the time of the next attempt.
    pub(crate) fn trouble(&self) -> Option<(Timestamp, &str, Timestamp)> {
        self.down.as_ref().map(|down| (down.since, &*down.error, down.next_try))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: i64) -> Timestamp {
        Timestamp::from_millis(millis)
    }

    #[test]
    fn an_open_circuit_admits_single_probes_with_backoff_until_the_target_recovers() {
        let mut circuit = Circuit::default();
        assert_eq!(circuit.admit(at(0)), Admission::Allow);
        let mut now = at(0);
        let mut waits = Vec::new();
        for _ in 0..9 {
            assert!(circuit.failed(now, now, "refused", u64::MAX));
            // Pushes that were already in flight do not count.
            assert!(!circuit.failed(now, now.plus(PROBE_MAX), "refused", 0));
            let Admission::Wait(until) = circuit.admit(now) else { panic!("it has to wait") };
            waits.push(until.since(now).as_millis());
            now = until;
            assert!(circuit.begin_probe(now) && !circuit.begin_probe(now));
        }
        assert!(
            waits
                .iter()
                .zip([1, 2, 4, 8, 16, 32, 60, 60, 60])
                .all(|(wait, seconds)| { (seconds * 500..=seconds * 1_000).contains(wait) }),
            "{waits:?}"
        );
        assert_eq!(circuit.trouble().map(|(since, error, _)| (since, error)), Some((at(0), "refused")));
        assert_eq!(circuit.admit(now), Admission::Wait(now.plus(PROBE_MAX)));
        assert!(circuit.begin_probe(now.plus(PROBE_MAX)), "a probe that was dropped");
        assert!(circuit.reached() && !circuit.reached());
        assert_eq!(circuit.admit(now), Admission::Allow);
    }
}
