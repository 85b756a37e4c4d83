//! The search for an occurrence across offset changes. Patterns see local times at one fixed offset, so all
//! daylight saving behaviour is decided here.

use std::ops::RangeInclusive;

use crate::limits::{MAX_STEPS, TRANSITION_STEPS};
use crate::zone::{Segment, Zone};

/// A set of local times.
pub(crate) trait Pattern {
    /// Returns the first match in `from..=to`, on a clock that is `offset` seconds ahead of UTC.
    fn first_local(&self, from: i64, to: i64, offset: i64, search: &mut Search) -> Option<i64>;

    /// Returns whether a local time occurs again after clocks move back.
    fn repeats_in_overlap(&self) -> bool;

    /// Returns whether a local time in a gap of this many seconds occurs after the gap instead.
    fn moves_out_of_gap(&self, length: i64) -> bool;
}

/// The remaining work limit and the caches of one call, for one pattern and zone.
pub(crate) struct Search {
    steps: usize,
    segment: Option<Segment>,
    /// Local times whose first match is known to be the end of the range.
    pub(crate) known_match: Option<RangeInclusive<i64>>,
}

impl Search {
    pub(crate) fn new() -> Search {
        Search { steps: MAX_STEPS, segment: None, known_match: None }
    }

    /// Charges work to the call, and returns `None` from the time that the limit is reached.
    pub(crate) fn spend(&mut self, steps: usize) -> Option<()> {
        self.steps = self.steps.saturating_sub(steps);
        (!self.is_exhausted()).then_some(())
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.steps == 0
    }

    /// Returns the first occurrence of `pattern` in `from..=to`, in Unix seconds.
    pub(crate) fn first_in(
        &mut self,
        pattern: &impl Pattern,
        zone: &Zone,
        mut from: i64,
        to: i64,
    ) -> Option<i64> {
        while from <= to && !self.is_exhausted() {
            let Segment { start, end, offset, jump } = self.segment_at(zone, from)?;
            if jump < 0 && !pattern.repeats_in_overlap() {
                from = from.max(start - jump);
            }
            let regular = self.first_at_offset(pattern, from, to.min(end - 1), offset);
            let moved = if jump > 0 && pattern.moves_out_of_gap(jump) {
                self.first_at_offset(pattern, from, to.min(start + jump - 1), offset - jump)
            } else {
                None
            };
            if let Some(first) = regular.into_iter().chain(moved).min() {
                return Some(first);
            }
            from = end;
        }
        None
    }

    fn first_at_offset(&mut self, pattern: &impl Pattern, from: i64, to: i64, offset: i64) -> Option<i64> {
        if from > to {
            return None;
        }
        Some(pattern.first_local(from + offset, to + offset, offset, self)? - offset)
    }

    fn segment_at(&mut self, zone: &Zone, second: i64) -> Option<Segment> {
        if !self.segment.is_some_and(|segment| (segment.start..segment.end).contains(&second)) {
            self.spend(TRANSITION_STEPS)?;
            self.segment = zone.segment_at(second);
        }
        self.segment
    }
}
