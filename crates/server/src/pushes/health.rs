//! Derives a trigger's health from its recent pushes, and a deployment's statistics from its triggers'.

use std::cmp::Reverse;
use std::time::Duration;

use millpond_push::record::percentile;
use millpond_rules::time::Timestamp;

use super::{PushOutcome, PushRecord, PushStatistics};

/// The number and the maximum age of the pushes that decide whether a trigger is failing.
const RECENT_PUSHES: usize = 10;
const RECENT_AGE: Duration = Duration::from_secs(3_600);
/// The fewest bad pushes that make a trigger failing.
const BAD_PUSHES_MIN: usize = 3;
/// The delivery count from which a push is bad whatever its status. Vercel's SDK returns 2xx when its handler
/// throws, so only repeated deliveries reveal that failure.
const BAD_DELIVERY_COUNT: u32 = 3;

impl PushStatistics {
    /// Returns whether most of a single trigger's recent pushes were bad.
    pub(crate) fn is_failing(&self, now: Timestamp) -> bool {
        let is_bad = |push: &&PushRecord| {
            push.outcome != PushOutcome::Succeeded || push.delivery_count >= BAD_DELIVERY_COUNT
        };
        let recent = self.last.iter().take(RECENT_PUSHES).filter(|push| now.since(push.at) < RECENT_AGE);
        let bad = recent.clone().filter(is_bad).count();
        bad >= BAD_PUSHES_MIN && 2 * bad > recent.count()
    }

    pub(crate) fn retry_depth_max(&self) -> u32 {
        self.last.iter().map(|push| push.delivery_count).max().unwrap_or(0)
    }

    pub(crate) fn last_error(&self) -> Option<String> {
        let push = self.last.iter().find(|push| push.outcome != PushOutcome::Succeeded)?;
        Some(match (push.status, &push.error) {
            (Some(status), Some(body)) => format!("HTTP {status}: {body}"),
            (Some(status), None) => format!("HTTP {status}"),
            (None, Some(error)) => error.clone(),
            (None, None) => "no response".to_owned(),
        })
    }

    pub(crate) fn count_of(&self, outcome: PushOutcome) -> u64 {
        match outcome {
            PushOutcome::Broken => self.broken,
            PushOutcome::Failed => self.failed,
            PushOutcome::GaveUp => self.gave_up,
            PushOutcome::Succeeded => self.succeeded,
            PushOutcome::Unreachable => self.unreachable,
            PushOutcome::Unwritable => self.unwritable,
        }
    }

    /// Combines the statistics of several triggers. `last` has the recent pushes of all of them.
    pub(crate) fn combine(all: Vec<Self>) -> Option<Self> {
        let mut sum = all.into_iter().reduce(|mut sum, more| {
            sum.total += more.total;
            sum.succeeded += more.succeeded;
            sum.failed += more.failed;
            sum.broken += more.broken;
            sum.gave_up += more.gave_up;
            sum.unreachable += more.unreachable;
            sum.unwritable += more.unwritable;
            sum.in_flight += more.in_flight;
            sum.duration_total += more.duration_total;
            sum.last.extend(more.last);
            sum
        })?;
        sum.last.sort_by_key(|push| Reverse(push.at));
        let reached = sum.last.iter().filter(|push| push.outcome != PushOutcome::Unreachable);
        let durations: Vec<u64> = reached.map(|push| push.duration_ms).collect();
        sum.duration_p50_ms = percentile(durations.clone(), 50);
        sum.duration_p99_ms = percentile(durations, 99);
        Some(sum)
    }
}

#[cfg(test)]
mod tests {
    use millpond_rules::id::{MessageId, Sequence};

    use super::*;

    /// Takes each push's status and delivery count, newest first.
    fn pushed(pushes: &[(u16, u32)]) -> PushStatistics {
        let record = |&(status, delivery_count)| PushRecord {
            at: Timestamp::ZERO,
            message: MessageId { sent_at: Timestamp::ZERO, sequence: Sequence(1), nonce: 0 },
            delivery_count,
            inline: true,
            duration_ms: 1,
            outcome: if status == 200 { PushOutcome::Succeeded } else { PushOutcome::Failed },
            status: Some(status),
            error: None,
        };
        PushStatistics { last: pushes.iter().map(record).collect(), ..PushStatistics::default() }
    }

    #[test]
    fn a_trigger_is_failing_while_most_recent_pushes_are_errors_or_repeats() {
        let is_failing = |pushes: &[(u16, u32)]| pushed(pushes).is_failing(Timestamp::ZERO);
        assert!(!is_failing(&[]));
        assert!(!is_failing(&[(500, 1); 2]));
        assert!(is_failing(&[(500, 1); 3]));
        assert!(!is_failing(&[(200, 2); 10]));
        assert!(is_failing(&[(200, 5), (200, 4), (200, 3), (200, 2), (200, 1)]));
        assert!(!is_failing(&[&[(200, 1); 5][..], &[(500, 9); 95]].concat()), "it has recovered");
        assert!(!pushed(&[(500, 1); 3]).is_failing(Timestamp::ZERO.plus(RECENT_AGE)));
    }
}
