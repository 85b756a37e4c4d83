//! Notices that this process keeps being stalled, as in a container whose CPU is throttled.
//!
//! A thread measures how much it oversleeps. It does no other work, so a busy server or a slow database does not count.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use millpond_store::{StoreError, StoreErrorKind};

use super::lock;

const TICK: Duration = Duration::from_millis(50);
/// Shorter delays are normal on a busy machine.
const STALL_MIN: Duration = Duration::from_millis(40);
/// The most that one stall counts for, so that a single pause does not make a server late.
const STALL_MAX: Duration = Duration::from_millis(1_500);
const WINDOW: Duration = Duration::from_secs(10);
/// The stalls in one window that make a server late, and those that a healthy one may have. The gap keeps ownership from
/// moving between hosts that are about equally slow.
const LATE_FROM: Duration = Duration::from_secs(4);
const HEALTHY_UP_TO: Duration = Duration::from_secs(1);
/// How long a server stays late, because throttling often ends only while its container handles a request.
const LATE_FOR: Duration = Duration::from_secs(60);

/// The recent stalls. Its times count from the start of the measurement.
#[derive(Default)]
pub(super) struct Stalls {
    /// The end and the length of each.
    recent: VecDeque<(Duration, Duration)>,
    ticked_at: Duration,
    late_until: Duration,
}

impl Stalls {
    /// Measures until the result is dropped.
    pub(super) fn measure() -> Result<Arc<Mutex<Self>>, StoreError> {
        let stalls = Arc::<Mutex<Self>>::default();
        let (weak, begun) = (Arc::downgrade(&stalls), Instant::now());
        let run = move || {
            while let Some(stalls) = weak.upgrade() {
                lock(&stalls).tick(begun.elapsed());
                std::thread::sleep(TICK);
            }
        };
        let failed =
            |error| StoreError::new(StoreErrorKind::Unavailable, "starting a thread").with_source(error);
        std::thread::Builder::new().name("millpond-stalls".to_owned()).spawn(run).map_err(failed)?;
        Ok(stalls)
    }

    /// Returns `None` if the process is neither late nor known to be healthy.
    pub(super) fn is_late(&self) -> Option<bool> {
        if self.ticked_at < self.late_until {
            return Some(true);
        }
        (self.ticked_at >= WINDOW && self.total() <= HEALTHY_UP_TO).then_some(false)
    }

    fn tick(&mut self, now: Duration) {
        let stall = now.saturating_sub(std::mem::replace(&mut self.ticked_at, now) + TICK);
        if stall >= STALL_MIN {
            self.recent.push_back((now, stall.min(STALL_MAX)));
        }
        self.recent.retain(|(at, _)| now < *at + WINDOW);
        if self.total() >= LATE_FROM {
            self.late_until = now + LATE_FOR;
        }
    }

    fn total(&self) -> Duration {
        self.recent.iter().map(|(_, stall)| *stall).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes runs of ticks: how many, and the milliseconds from one to the next.
    fn is_late_after(runs: &[(usize, u64)]) -> Option<bool> {
        let mut stalls = Stalls::default();
        for millis in runs.iter().flat_map(|&(count, millis)| std::iter::repeat_n(millis, count)) {
            stalls.tick(stalls.ticked_at + Duration::from_millis(millis));
        }
        stalls.is_late()
    }

    #[test]
    fn only_repeated_stalls_make_a_server_late() {
        assert_eq!(is_late_after(&[(5, 950)]), Some(true));
        assert_eq!(is_late_after(&[(100, 100)]), Some(true));
        assert_eq!(is_late_after(&[(200, 50), (1, 60_000)]), None);
        assert_eq!(is_late_after(&[(200, 80)]), Some(false));
    }

    #[test]
    fn a_server_is_healthy_only_after_it_has_run_well_for_a_while() {
        assert_eq!(is_late_after(&[(100, 50)]), None);
        assert_eq!(is_late_after(&[(5, 950), (1_000, 50)]), Some(true));
        assert_eq!(is_late_after(&[(5, 950), (1_400, 50)]), Some(false));
    }
}
