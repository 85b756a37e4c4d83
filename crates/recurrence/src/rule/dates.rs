//! The dates that a rule's `BY` parts select, ignoring `INTERVAL`. The rrule crate expands one year at a
//! time, once for each calendar layout. A day is a count of days since 1970-01-01.

use std::sync::OnceLock;

use chrono::{DateTime, Datelike, Month, NaiveDate, NaiveTime};
use rrule::{Frequency, NWeekday, RRule, Tz, Unvalidated};

use super::parts::Parts;
use crate::zone::DAY;

#[derive(Debug)]
pub(super) struct Dates {
    /// Yearly rules whose union is the set of dates.
    rules: Vec<RRule<Unvalidated>>,
    /// The matching days of the year, from 0. They depend only on the weekday of 1 January and on whether
    /// this year, the previous year (for week numbers) or neither is a leap year.
    layouts: [[OnceLock<Vec<u16>>; 3]; 7],
}

impl Dates {
    pub(super) fn new(parts: &Parts, anchor: NaiveDate) -> Result<Dates, String> {
        let mut months = parts.months.clone();
        let mut month_days = parts.month_days.clone();
        let mut weekdays = parts.weekdays.clone();
        if weekdays.is_empty() && month_days.is_empty() && parts.year_days.is_empty() {
            match parts.frequency {
                Frequency::Yearly | Frequency::Monthly if parts.weeks.is_empty() => {
                    month_days.push(anchor.day() as i8);
                    if parts.frequency == Frequency::Yearly && months.is_empty() {
                        months.push(anchor.month() as u8);
                    }
                }
                Frequency::Yearly | Frequency::Weekly => weekdays.push((None, anchor.weekday())),
                _ => month_days.extend(1..=31),
            }
        }
        // In a yearly rule, BYMONTH makes the number of a weekday count within the month.
        if parts.frequency == Frequency::Monthly && months.is_empty() {
            months.extend(1..=12);
        }
        let months: Vec<Month> = months.into_iter().filter_map(|month| month.try_into().ok()).collect();
        // The second period is beyond the crate's last year, so its iterator stops after the first.
        let rule = RRule::new(Frequency::Yearly)
            .interval(u16::MAX)
            .week_start(parts.week_start)
            .by_month(&months)
            .by_month_day(month_days)
            .by_year_day(parts.year_days.clone())
            .by_week_no(parts.weeks.clone());
        // The crate intersects plain and numbered weekdays, but RFC 5545 takes their union.
        let mut rules: Vec<_> = weekdays
            .chunk_by(|left, right| left.0.is_some() == right.0.is_some())
            .map(|days| days.iter().map(|(nth, day)| NWeekday::new(*nth, *day)).collect())
            .map(|days| rule.clone().by_weekday(days))
            .collect();
        if rules.is_empty() {
            rules.push(rule);
        }
        for rule in &rules {
            rule.clone().validate(midnight(anchor)).map_err(|error| format!("a valid RRULE: {error}"))?;
        }
        Ok(Dates { rules, layouts: Default::default() })
    }

    /// Returns the matching days in `from..=to`, in order.
    pub(super) fn between(&self, from: i64, to: i64) -> impl Iterator<Item = i64> {
        let first_year = date_of(from).and_then(|date| date.with_ordinal(1));
        std::iter::successors(first_year, |year| year.with_year(year.year() + 1))
            .take_while(move |year| day_of(*year) <= to)
            .flat_map(move |year| {
                let (first, days) = (day_of(year), self.in_year(year));
                let skipped = days.partition_point(|day| first + i64::from(*day) < from);
                days[skipped..].iter().map(move |day| first + i64::from(*day))
            })
            .take_while(move |day| *day <= to)
    }

    fn in_year(&self, january_first: NaiveDate) -> &[u16] {
        let after_leap_year = january_first.pred_opt().is_some_and(|date| date.leap_year());
        let leap = if january_first.leap_year() { 2 } else { usize::from(after_leap_year) };
        self.layouts[january_first.weekday() as usize][leap].get_or_init(|| {
            let mut days = Vec::new();
            for set in self.rules.iter().filter_map(|rule| rule.clone().build(midnight(january_first)).ok()) {
                days.extend(set.into_iter().map(|date| date.ordinal0() as u16));
            }
            days.sort_unstable();
            days.dedup();
            days
        })
    }
}

pub(super) fn date_of(day: i64) -> Option<NaiveDate> {
    Some(DateTime::from_timestamp(day * DAY, 0)?.date_naive())
}

pub(super) fn day_of(date: NaiveDate) -> i64 {
    date.and_time(NaiveTime::MIN).and_utc().timestamp() / DAY
}

fn midnight(date: NaiveDate) -> DateTime<Tz> {
    date.and_time(NaiveTime::MIN).and_utc().with_timezone(&Tz::UTC)
}
