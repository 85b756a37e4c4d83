//! Applies `FREQ`, `INTERVAL` and `BYSETPOS` to a rule's dates and times. Periods are numbered, so the cost
//! of a search does not depend on its distance from `DTSTART`.

use chrono::{Datelike, NaiveDate};
use rrule::Frequency;

use super::dates::{Dates, date_of, day_of};
use super::parts::Parts;
use super::times::Times;
use crate::search::{Pattern, Search};
use crate::zone::{DAY, HOUR};

#[derive(Debug)]
pub(super) struct Periods {
    unit: Unit,
    interval: i64,
    anchor: Anchor,
    repeats_in_overlap: bool,
    dates: Dates,
    times: Times,
    positions: Vec<i64>,
}

/// The length of a period.
#[derive(Clone, Copy, Debug)]
enum Unit {
    Seconds { length: i64, origin: i64 },
    Months(i64),
}

/// The time that `INTERVAL` counts from.
#[derive(Clone, Copy, Debug)]
enum Anchor {
    /// A local time, for periods of a day or more, which follow the calendar.
    Local(i64),
    /// A Unix time, for shorter periods, which count elapsed time.
    Unix(i64),
}

impl Periods {
    /// Takes `DTSTART` both as a local time and as a Unix time.
    pub(super) fn new(parts: &Parts, local: i64, unix: i64) -> Result<Periods, String> {
        let mut interval = parts.interval;
        let seconds = |length| Unit::Seconds { length, origin: 0 };
        let unit = match parts.frequency {
            Frequency::Yearly => Unit::Months(12),
            Frequency::Monthly => Unit::Months(1),
            Frequency::Weekly => {
                // 1970-01-05 was a Monday.
                let origin = (4 + i64::from(parts.week_start.num_days_from_monday())) * DAY;
                Unit::Seconds { length: 7 * DAY, origin }
            }
            Frequency::Daily => seconds(DAY),
            // Counting minutes keeps occurrences whole hours apart when the offset changes by half an hour.
            Frequency::Hourly if parts.minutes.is_empty() => {
                interval *= 60;
                seconds(60)
            }
            Frequency::Hourly => seconds(HOUR),
            Frequency::Minutely => seconds(60),
            Frequency::Secondly => seconds(1),
        };
        let length = if let Unit::Seconds { length, .. } = unit { length } else { DAY };
        let date = date_of(local.div_euclid(DAY)).ok_or("a valid DTSTART")?;
        Ok(Periods {
            unit,
            interval,
            anchor: if length < DAY { Anchor::Unix(unix) } else { Anchor::Local(local) },
            repeats_in_overlap: length < DAY && (parts.frequency != Frequency::Hourly || parts.interval > 1),
            dates: Dates::new(parts, date)?,
            times: Times::new([&parts.hours, &parts.minutes, &parts.seconds], length, local),
            positions: parts.positions.clone(),
        })
    }

    /// Returns the first matching date and time from `from` to the end of the day that contains `to`.
    fn next_candidate(&self, from: i64, to: i64) -> Option<i64> {
        self.dates.between(from.div_euclid(DAY), to.div_euclid(DAY)).find_map(|day| {
            let index = self.times.count_before((from - day * DAY).max(0));
            Some(day * DAY + self.times.get(index)?)
        })
    }

    /// Returns the first time from `from` on that `BYSETPOS` selects in the period `start..end`.
    fn first_position(&self, start: i64, end: i64, from: i64, search: &mut Search) -> Option<i64> {
        let days: Vec<i64> = self.dates.between(start.div_euclid(DAY), (end - 1).div_euclid(DAY)).collect();
        search.spend(1 + (days.len() + self.positions.len()) / 16)?;
        let first_time = self.times.count_before(start.rem_euclid(DAY));
        let per_day = self.times.count_before((end - 1).rem_euclid(DAY) + 1) - first_time;
        let total = (days.len() * per_day) as i64;
        // `from` is itself a candidate in this period.
        let passed = days.partition_point(|day| *day < from.div_euclid(DAY)) * per_day
            + (self.times.count_before(from.rem_euclid(DAY)) - first_time);
        let indexes = self.positions.iter().map(|nth| if *nth > 0 { nth - 1 } else { total + nth });
        let index = indexes.filter(|index| (passed as i64..total).contains(index)).min()? as usize;
        Some(days[index / per_day] * DAY + self.times.get(first_time + index % per_day)?)
    }
}

impl Pattern for Periods {
    fn first_local(&self, mut from: i64, to: i64, offset: i64, search: &mut Search) -> Option<i64> {
        let first_period = self.unit.period_of(match self.anchor {
            Anchor::Local(local) => local,
            Anchor::Unix(unix) => unix + offset,
        })?;
        while from <= to {
            search.spend(1)?;
            let Some(candidate) = self.next_candidate(from, to) else {
                // Charges for the years without a match.
                search.spend(((to - from) / (365 * DAY)) as usize)?;
                return None;
            };
            let period = self.unit.period_of(candidate)?;
            let ahead = (first_period - period).rem_euclid(self.interval);
            if ahead > 0 {
                from = self.unit.start_of(period + ahead)?;
                continue;
            }
            if self.positions.is_empty() {
                return (candidate <= to).then_some(candidate);
            }
            let (start, end) = (self.unit.start_of(period)?, self.unit.start_of(period + 1)?);
            if let Some(selected) = self.first_position(start, end, candidate, search) {
                return (selected <= to).then_some(selected);
            }
            from = end;
        }
        None
    }

    fn repeats_in_overlap(&self) -> bool {
        self.repeats_in_overlap
    }

    /// Follows RFC 5545 with its erratum 4271. A shorter period has its next occurrence in the same night anyway.
    fn moves_out_of_gap(&self, _length: i64) -> bool {
        matches!(self.anchor, Anchor::Local(_))
    }
}

impl Unit {
    fn period_of(self, local: i64) -> Option<i64> {
        match self {
            Unit::Seconds { length, origin } => Some((local - origin).div_euclid(length)),
            Unit::Months(length) => {
                let date = date_of(local.div_euclid(DAY))?;
                Some((i64::from(date.year()) * 12 + i64::from(date.month0())).div_euclid(length))
            }
        }
    }

    fn start_of(self, period: i64) -> Option<i64> {
        match self {
            Unit::Seconds { length, origin } => Some(origin + period * length),
            Unit::Months(length) => {
                let (year, month) = ((period * length).div_euclid(12), (period * length).rem_euclid(12));
                Some(day_of(NaiveDate::from_ymd_opt(year.try_into().ok()?, month as u32 + 1, 1)?) * DAY)
            }
        }
    }
}
