//! Measures clock skew between the database and this machine. SQL functions use the database's clock, so skew
//! shifts their times relative to the server's. It is reported in the log, not by `why`.

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use millpond_store::StoreError;

use crate::row::get;
use crate::session::Session;

/// The number of samples taken before the first offset is reported.
pub(super) const CLOCK_SAMPLES_FIRST: usize = 3;
/// The number of samples kept: one minute's worth.
const CLOCK_SAMPLES: usize = 60;
/// Skew above this is logged.
const SKEW_MILLIS_MAX: u64 = 5_000;

/// Samples of the database's clock. Each can be off by half its round trip, so the one with the shortest is used.
#[derive(Debug, Default)]
pub(super) struct ClockSamples {
    /// Round-trip times and offsets, oldest first.
    samples: VecDeque<(Duration, i64)>,
    /// Whether the skew exceeded the limit at the last sample.
    is_skewed: bool,
}

impl ClockSamples {
    /// Takes a sample, and returns how far the database's clock is ahead, in milliseconds.
    pub(super) fn add(&mut self, session: &Session) -> Result<i64, StoreError> {
        let begun = Instant::now();
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let sql = "select (extract(epoch from clock_timestamp()) * 1000)::bigint";
        let rows = session.query(sql, &[], "reading the database's clock")?;
        let round_trip = begun.elapsed();
        let own = i64::try_from((wall + round_trip / 2).as_millis()).unwrap_or(i64::MAX);
        let database: i64 = rows.first().map_or(Ok(own), |row| get(row, 0))?;
        self.samples.push_back((round_trip, database.saturating_sub(own)));
        if self.samples.len() > CLOCK_SAMPLES {
            self.samples.pop_front();
        }
        let (error, offset) = self.samples.iter().min().copied().unwrap_or_default();
        let is_skewed = u128::from(offset.unsigned_abs()) > u128::from(SKEW_MILLIS_MAX) + error.as_millis();
        if is_skewed && !self.is_skewed {
            tracing::warn!(database_ahead_ms = offset, "clock skew detected; using the database's clock");
        }
        self.is_skewed = is_skewed;
        Ok(offset)
    }
}
