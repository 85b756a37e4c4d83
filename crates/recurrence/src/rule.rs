//! RFC 5545 recurrence sets: the occurrences of one `RRULE` from `DTSTART` on, plus `RDATE`, minus `EXDATE`.
//!
//! The rrule crate's iterator always starts at `DTSTART` and cannot be interrupted while nothing matches. It
//! is therefore used only to select the dates of one year (`dates`), and `periods` skips to the requested
//! time by arithmetic.

mod dates;
mod lines;
mod parts;
mod periods;
mod times;

use std::collections::BTreeSet;

pub(crate) use self::lines::property_name;
use self::lines::{Lines, Time};
use self::parts::Parts;
use self::periods::Periods;
use crate::limits::LAST_SECOND;
use crate::search::Search;
use crate::zone::Zone;

/// A parsed rule. Its times are Unix seconds.
#[derive(Debug)]
pub(crate) struct Rule {
    periods: Periods,
    zone: Zone,
    start: i64,
    /// The inclusive end, from `UNTIL` or `COUNT`.
    end: i64,
    added: BTreeSet<i64>,
    excluded: BTreeSet<i64>,
}

impl Rule {
    pub(crate) fn parse(expression: &str, zone: Zone) -> Result<Rule, String> {
        let lines = Lines::parse(expression)?;
        let parts = Parts::parse(&lines.rule)?;
        if parts.count.is_some() && lines.start.is_none() {
            return Err("a DTSTART line, because COUNT counts occurrences from it".into());
        }
        let anchor = lines.start.unwrap_or(Time::EPOCH);
        let zone = anchor.named_zone.clone().unwrap_or(zone);
        let resolve = |name: &str, time: &Time| {
            if time.is_date != anchor.is_date {
                let form =
                    if anchor.is_date { "a date (20260131)" } else { "a date and time (20260131T090000)" };
                return Err(format!("{name} to be {form}, the value type of DTSTART"));
            }
            time.resolve(&zone).ok_or_else(|| format!("{name} before the year 9999"))
        };
        let start = resolve("DTSTART", &anchor)?;
        // A DTSTART in UTC fixes the first instant only; the rule still follows the schedule's zone.
        let local_start = if anchor.is_utc {
            start + zone.offset_at(start).ok_or("a valid DTSTART")?
        } else {
            anchor.local
        };
        let until = parts.until.as_ref().map(|until| resolve("UNTIL", until)).transpose()?;
        let mut rule = Rule {
            periods: Periods::new(&parts, local_start, start)?,
            zone: zone.clone(),
            start,
            end: until.unwrap_or(LAST_SECOND),
            added: lines.added.iter().map(|time| resolve("RDATE", time)).collect::<Result<_, _>>()?,
            excluded: lines.excluded.iter().map(|time| resolve("EXDATE", time)).collect::<Result<_, _>>()?,
        };
        if let Some(count) = parts.count {
            rule.end = rule.last_of(count)?;
        }
        Ok(rule)
    }

    pub(crate) fn first_in(&self, from: i64, to: i64, search: &mut Search) -> Option<i64> {
        let added = self.added.range(from..).find(|at| !self.excluded.contains(at));
        let added = added.copied().filter(|at| *at <= to);
        let to = added.unwrap_or(to).min(self.end);
        let mut from = from.max(self.start);
        while let Some(at) = search.first_in(&self.periods, &self.zone, from, to) {
            if !self.excluded.contains(&at) {
                return Some(at);
            }
            from = at + 1;
        }
        added
    }

    /// Returns the last of the first `count` occurrences. Excluded occurrences count too.
    fn last_of(&self, count: i64) -> Result<i64, String> {
        let mut search = Search::new();
        let mut last = self.start - 1;
        for found in 0..count {
            match search.first_in(&self.periods, &self.zone, last + 1, LAST_SECOND) {
                Some(at) => last = at,
                None if search.is_exhausted() => {
                    return Err(format!(
                        "UNTIL or a smaller COUNT: the search limit allows {found} of {count} occurrences"
                    ));
                }
                None => break,
            }
        }
        Ok(last)
    }
}
