//! A clock that starts in the past and jumps forward until it reaches the present.
//!
//! The server samples statistics once a minute, so on the system clock a new demo would have empty charts.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use millpond_runtime::Engine;
use millpond_runtime::clock::{Clock, Reading, SystemClock};

/// How far in the past the clock starts.
pub(super) const HISTORY: Duration = Duration::from_mins(30);

#[derive(Default)]
pub(super) struct DemoClock {
    system: SystemClock,
    /// The sum of the jumps, at most [`HISTORY`].
    skipped_millis: AtomicU32,
}

impl DemoClock {
    fn skipped(&self) -> Duration {
        Duration::from_millis(self.skipped_millis.load(Ordering::Relaxed).into())
    }

    pub(super) fn is_behind(&self) -> bool {
        self.skipped() < HISTORY
    }

    /// Lets whole milliseconds pass: by a jump while the clock is behind, and by sleeping after that.
    pub(super) async fn pass(&self, engine: &Engine, time: Duration) {
        let jump = time.min(HISTORY - self.skipped());
        if jump.is_zero() {
            return tokio::time::sleep(time).await;
        }
        let millis = u32::try_from(jump.as_millis()).expect("the history is shorter than 49 days");
        self.skipped_millis.fetch_add(millis, Ordering::Relaxed);
        engine.nudge();
    }
}

impl Clock for DemoClock {
    fn read(&self) -> Reading {
        let (system, skipped) = (self.system.read(), self.skipped());
        let behind = i64::try_from((HISTORY - skipped).as_millis()).expect("the history is short");
        Reading { monotonic: system.monotonic + skipped, wall_millis: system.wall_millis - behind }
    }
}
