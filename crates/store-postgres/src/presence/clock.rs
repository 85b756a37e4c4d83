//! Follows the database's clock. Between samples it advances with the monotonic clock, so a jump of this machine's wall
//! clock does not move it. A sample that cannot tell the two clocks apart takes this machine's time, so that with the
//! database on the same machine, no time is in the future.
//!
//! Invariant: a jump that this machine's wall clock contradicts by over [`CLOCK_SKEW_MAX`] is not followed. The time
//! goes on from before the jump until either clock has been corrected.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use millpond_rules::limits::CLOCK_SKEW_MAX;
use millpond_store::{Outage, StoreError};

use super::lock;
use crate::row::get;
use crate::session::Session;

/// The number of samples taken before the clock is first read.
pub(super) const CLOCK_SAMPLES_FIRST: usize = 3;
/// The number of samples kept: one minute's worth.
const CLOCK_SAMPLES: usize = 6;
/// The interval of samples while the renewals agree with the estimate.
const SAMPLE_EVERY: Duration = Duration::from_secs(10);
/// Skew above this is logged.
pub(crate) const SKEW_WARNING: Duration = Duration::from_secs(5);
/// The error of comparing two times that were rounded to milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);

/// An estimate of the database's clock.
#[derive(Debug)]
pub(crate) struct DatabaseClock {
    begun: Instant,
    /// The database's time at `begun`, in Unix microseconds.
    origin: AtomicI64,
    samples: Mutex<Samples>,
}

impl DatabaseClock {
    pub(super) fn new() -> Self {
        Self { begun: Instant::now(), origin: AtomicI64::new(host_micros()), samples: Mutex::default() }
    }

    /// Returns the time in Unix milliseconds.
    pub(crate) fn now_millis(&self) -> i64 {
        self.origin.load(Ordering::Relaxed).saturating_add(micros(self.begun.elapsed())) / 1_000
    }

    /// Returns how far the time is ahead of this machine's wall clock, in milliseconds.
    pub(crate) fn offset_millis(&self) -> i64 {
        self.now_millis().saturating_sub(host_micros() / 1_000)
    }

    /// Returns whether a sample is due, or the database's time in a response that has just arrived contradicts the
    /// estimate. `sent_at` is the estimate from before the request. Both are in Unix milliseconds.
    pub(super) fn needs_sample(&self, sent_at: i64, database: i64) -> bool {
        let possible = sent_at - millis(ROUNDING)..=self.now_millis() + millis(ROUNDING);
        !possible.contains(&database) || lock(&self.samples).is_due(self.begun.elapsed())
    }

    /// Reads the database's clock, and updates the estimate.
    pub(super) fn sample(&self, session: &mut Session) -> Result<(), StoreError> {
        let sql = "select (extract(epoch from clock_timestamp()) * 1000000)::bigint";
        // First, so that it does not count as part of the round trip.
        session.prepare(&[sql])?;
        let sent = self.begun.elapsed();
        let rows = session.query_prepared(sql, &[], "reading the database's clock")?;
        let host = host_micros();
        let received = self.begun.elapsed();
        let database: i64 = rows.first().map_or(Ok(host), |row| get(row, 0))?;
        let sample = Sample::new(sent..received, database, host);
        let origin = lock(&self.samples).add(sample, sent);
        self.origin.store(origin, Ordering::Relaxed);
        Ok(())
    }
}

/// One reading of the database's clock, which can be off by up to its round trip.
#[derive(Clone, Copy, Debug)]
struct Sample {
    round_trip: Duration,
    /// The [`DatabaseClock::origin`] that it implies.
    origin: i64,
    /// How far the database's clock is ahead of this machine's, in microseconds.
    skew: i64,
}

impl Sample {
    /// Takes the span of the query, the time that it returned, and this machine's time at its end, in Unix microseconds.
    fn new(query: Range<Duration>, database: i64, host: i64) -> Self {
        let round_trip = query.end.saturating_sub(query.start);
        let age = host.saturating_sub(database);
        let clocks_agree = (0..=micros(round_trip)).contains(&age);
        let skew = if clocks_agree { 0 } else { micros(round_trip / 2).saturating_sub(age) };
        Self { round_trip, origin: host.saturating_add(skew).saturating_sub(micros(query.end)), skew }
    }

    fn jump_since(&self, earlier: &Self) -> Duration {
        Duration::from_micros(self.origin.abs_diff(earlier.origin))
    }

    fn skew_size(&self) -> Duration {
        Duration::from_micros(self.skew.unsigned_abs())
    }

    /// A jump that brings the clocks together is a correction, and one that both make is a sleep of this machine.
    fn is_contradicted_since(&self, earlier: &Self) -> bool {
        self.jump_since(earlier) > CLOCK_SKEW_MAX && self.skew_size() > earlier.skew_size() + CLOCK_SKEW_MAX
    }
}

#[derive(Debug, Default)]
struct Samples {
    /// The samples since the last jump that was followed, oldest first.
    followed: VecDeque<Sample>,
    /// Whether the skew was worth a warning at the last of them.
    is_skewed: bool,
    contradicted: Outage,
    /// When the next sample is due. One that was not followed does not postpone it.
    due_at: Duration,
}

impl Samples {
    fn is_due(&self, now: Duration) -> bool {
        now >= self.due_at
    }

    /// Adds a sample that was taken at `now`, and returns the origin by the one with the shortest round trip.
    fn add(&mut self, sample: Sample, now: Duration) -> i64 {
        if self.followed.back().is_some_and(|last| sample.is_contradicted_since(last)) {
            self.due_at = now;
            if let Some(lasted) = self.contradicted.failed(now) {
                tracing::error!(database_ahead_ms = sample.skew / 1_000, ?lasted, "{JUMP_IGNORED}");
            }
        } else {
            if let Some(lasted) = self.contradicted.over(now) {
                tracing::warn!(?lasted, "following the database's clock again");
            }
            self.follow(sample);
            self.due_at = now + SAMPLE_EVERY;
        }
        self.followed.iter().min_by_key(|sample| sample.round_trip).unwrap_or(&sample).origin
    }

    fn follow(&mut self, sample: Sample) {
        self.followed
            .retain(|kept| sample.jump_since(kept) <= kept.round_trip + sample.round_trip + ROUNDING);
        self.followed.push_back(sample);
        if self.followed.len() > CLOCK_SAMPLES {
            self.followed.pop_front();
        }
        let is_skewed = sample.skew_size() > SKEW_WARNING + sample.round_trip;
        if is_skewed && !self.is_skewed {
            tracing::warn!(
                database_ahead_ms = sample.skew / 1_000,
                "clock skew detected between this machine and the database"
            );
        }
        self.is_skewed = is_skewed;
    }
}

const JUMP_IGNORED: &str = "ignoring a jump of the database's clock that this machine's clock contradicts; correct the \
     wrong clock or, if the database's is right, restart the server with MILLPOND_TRUST_DATABASE_CLOCK=true";

fn host_micros() -> i64 {
    micros(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000_000;

    /// Takes how many days the database's clock and this machine's are ahead at each sample. Returns how many the
    /// estimate is. Each round trip is longer than the last, so a new sample never wins by its precision.
    fn estimates(clocks: &[(i64, i64)]) -> Vec<i64> {
        let mut samples = Samples::default();
        let add = |(&(database, host), number): (&(i64, i64), u64)| {
            let round_trip = Duration::from_millis(number);
            let sample = Sample { round_trip, origin: database * DAY, skew: (database - host) * DAY };
            samples.add(sample, Duration::from_secs(60 * number)) / DAY
        };
        clocks.iter().zip(1..).map(add).collect()
    }

    #[test]
    fn a_jump_of_one_clock_is_ignored_in_either_direction() {
        for jumped in [(15, 0), (-15, 0), (0, 15), (0, -15)] {
            assert_eq!(estimates(&[(0, 0), jumped, jumped, jumped, (0, 0)]), [0; 5], "{jumped:?}");
        }
    }

    #[test]
    fn a_jump_is_followed_once_both_clocks_have_made_it() {
        assert_eq!(estimates(&[(0, 0), (15, 0), (15, 15)]), [0, 0, 15]);
        assert_eq!(estimates(&[(0, 0), (0, 15), (15, 15)]), [0, 0, 15]);
        assert_eq!(estimates(&[(0, -3), (2, -1)]), [0, 2], "a sleep under constant skew");
    }

    #[test]
    fn a_correction_is_followed_at_once() {
        assert_eq!(estimates(&[(15, 0), (0, 0)]), [15, 0]);
        assert_eq!(estimates(&[(-15, 0), (0, 0)]), [-15, 0]);
    }

    #[test]
    fn a_renewal_that_contradicts_the_estimate_prompts_a_sample() {
        let clock = DatabaseClock::new();
        lock(&clock.samples).due_at = Duration::MAX;
        let sent_at = clock.now_millis();
        assert_eq!(
            [-DAY, 0, DAY].map(|jump| clock.needs_sample(sent_at, sent_at + jump / 1_000)),
            [true, false, true]
        );
    }

    #[test]
    fn a_sample_takes_this_machines_time_unless_the_databases_differs() {
        let query = Duration::from_micros(700)..Duration::from_micros(8_700);
        let origin = |database| Sample::new(query.clone(), DAY + database, DAY + 8_700).origin - DAY;
        assert_eq!([700, 1_500, 8_700].map(origin), [0; 3], "whenever the query ran");
        assert_eq!([-5_300, 14_700].map(origin), [-10_000, 10_000], "by the middle of the round trip");
    }

    #[test]
    fn the_sample_with_the_shortest_round_trip_is_used() {
        let mut samples = Samples::default();
        let origins = [(40, 15), (2, 1), (90, -40)].map(|(round_trip, origin)| {
            let sample = Sample { round_trip: Duration::from_millis(round_trip), origin, skew: origin };
            samples.add(sample, Duration::ZERO)
        });
        assert_eq!(origins, [15, 1, 1]);
    }
}
