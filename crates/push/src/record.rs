//! A trigger's last 100 pushes and its totals. They are kept in memory and reset by a restart or
//! redeployment.

use std::collections::VecDeque;
use std::time::Duration;

use millpond_rules::id::MessageId;
use millpond_rules::time::Timestamp;

/// The number of recent pushes that are kept individually.
pub const RECORDS_MAX: usize = 100;

/// One push.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// When it ended.
    pub at: Timestamp,
    /// The message.
    pub message: MessageId,
    /// The message's delivery count, including this push.
    pub delivery_count: u32,
    /// Whether the payload was inline.
    pub inline: bool,
    /// The duration of the request.
    pub duration: Duration,
    /// The outcome.
    pub ended: Ended,
}

/// The outcome of a push.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The connection broke after part of the request was sent.
    Broken {
        /// The error message.
        error: String,
    },
    /// The target responded with a status other than 2xx.
    Failed {
        /// The status.
        status: u16,
        /// The start of the response body.
        body: String,
    },
    /// No response arrived before the lease ended.
    GaveUp,
    /// The target responded with 2xx. The handler is responsible for settling the message.
    Succeeded {
        /// The status.
        status: u16,
    },
    /// The target was not reached, so the push does not count as a delivery.
    Unreachable {
        /// The error message.
        error: String,
    },
    /// The message cannot be encoded as a push.
    Unwritable {
        /// The error message.
        error: String,
    },
}

impl Ended {
    /// Returns the outcome's name.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Broken { .. } => "broken",
            Self::Failed { .. } => "failed",
            Self::GaveUp => "gave_up",
            Self::Succeeded { .. } => "succeeded",
            Self::Unreachable { .. } => "unreachable",
            Self::Unwritable { .. } => "unwritable",
        }
    }
}

/// Total pushes by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// [`Ended::Broken`].
    pub broken: u64,
    /// [`Ended::Failed`].
    pub failed: u64,
    /// [`Ended::GaveUp`].
    pub gave_up: u64,
    /// [`Ended::Succeeded`].
    pub succeeded: u64,
    /// [`Ended::Unreachable`].
    pub unreachable: u64,
    /// [`Ended::Unwritable`].
    pub unwritable: u64,
    /// The total duration of all requests.
    pub duration: Duration,
}

/// A trigger's push statistics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// The number of pushes in flight.
    pub in_flight: usize,
    /// The totals by outcome.
    pub totals: Totals,
    /// The most recent pushes, newest first.
    pub last: Vec<Record>,
}

impl Statistics {
    /// Returns a percentile (0 to 100) of the duration of the recent pushes that reached their target.
    #[must_use]
    pub fn percentile(&self, percent: usize) -> Option<Duration> {
        let reached = self.last.iter().filter(|record| !matches!(record.ended, Ended::Unreachable { .. }));
        percentile(reached.map(|record| record.duration).collect(), percent)
    }
}

/// Returns the value that `percent` (0 to 100) of the values do not exceed, or `None` if there are none.
#[must_use]
pub fn percentile<T: Ord + Copy>(mut values: Vec<T>, percent: usize) -> Option<T> {
    values.sort_unstable();
    let last = values.len().checked_sub(1)?;
    values.get((last * percent.min(100)).div_ceil(100)).copied()
}

#[derive(Debug, Default)]
pub(crate) struct Records {
    totals: Totals,
    last: VecDeque<Record>,
}

impl Records {
    pub(crate) fn add(&mut self, record: Record) {
        let totals = &mut self.totals;
        let count = match record.ended {
            Ended::Broken { .. } => &mut totals.broken,
            Ended::Failed { .. } => &mut totals.failed,
            Ended::GaveUp => &mut totals.gave_up,
            Ended::Succeeded { .. } => &mut totals.succeeded,
            Ended::Unreachable { .. } => &mut totals.unreachable,
            Ended::Unwritable { .. } => &mut totals.unwritable,
        };
        *count += 1;
        totals.duration += record.duration;
        self.last.truncate(RECORDS_MAX - 1);
        self.last.push_front(record);
    }

    pub(crate) fn statistics(&self, in_flight: usize) -> Statistics {
        Statistics { in_flight, totals: self.totals, last: self.last.iter().cloned().collect() }
    }
}

#[cfg(test)]
mod tests {
    use millpond_rules::id::Sequence;

    use super::*;

    fn record(number: u64, ended: Ended) -> Record {
        Record {
            at: Timestamp::from_millis(0),
            message: MessageId { sent_at: Timestamp::ZERO, sequence: Sequence(number), nonce: 0 },
            delivery_count: 1,
            inline: true,
            duration: Duration::from_millis(number),
            ended,
        }
    }

    #[test]
    fn the_last_hundred_are_kept_and_all_are_counted() {
        let mut records = Records::default();
        for number in 1..=250 {
            records.add(record(number, Ended::Succeeded { status: 200 }));
        }
        records.add(record(9_999, Ended::Unreachable { error: "refused".to_owned() }));
        let seen = records.statistics(3);
        assert_eq!((seen.in_flight, seen.totals.succeeded, seen.totals.unreachable), (3, 250, 1));
        let sequences: Vec<_> = seen.last.iter().map(|record| record.message.sequence.0).collect();
        assert_eq!((sequences.len(), sequences[0], sequences[1], sequences[99]), (100, 9_999, 250, 152));
        let percentile = |percent| seen.percentile(percent).map(|duration| duration.as_millis());
        assert_eq!([percentile(0), percentile(50), percentile(100)], [Some(152), Some(201), Some(250)]);
        assert_eq!(Statistics::default().percentile(50), None);
    }
}
