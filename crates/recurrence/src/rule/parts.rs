//! The parts of an `RRULE`, checked against the ranges and combinations of RFC 5545 section 3.3.10. The
//! rrule crate's parser is not used because it reads the machine's time zone for `UNTIL`.

use std::ops::RangeInclusive;

use chrono::Weekday;
use rrule::Frequency;

use super::lines::Time;
use crate::limits::{MAX_COUNT, MAX_INTERVAL};

/// The parts of a rule. Lists are sorted, have no duplicates, and are empty if the part is absent.
pub(super) struct Parts {
    pub(super) frequency: Frequency,
    pub(super) interval: i64,
    pub(super) count: Option<i64>,
    pub(super) until: Option<Time>,
    pub(super) week_start: Weekday,
    pub(super) seconds: Vec<i64>,
    pub(super) minutes: Vec<i64>,
    pub(super) hours: Vec<i64>,
    /// Each weekday with its ordinal, if it has one.
    pub(super) weekdays: Vec<(Option<i16>, Weekday)>,
    pub(super) month_days: Vec<i8>,
    pub(super) year_days: Vec<i16>,
    pub(super) weeks: Vec<i8>,
    pub(super) months: Vec<u8>,
    pub(super) positions: Vec<i64>,
}

impl Parts {
    /// Parses the upper-case value of an `RRULE`.
    pub(super) fn parse(rule: &str) -> Result<Parts, String> {
        let mut pairs: Vec<(&str, &str)> = Vec::new();
        for part in rule.split(';').filter(|part| !part.is_empty()) {
            let (name, value) = part.split_once('=').ok_or_else(|| format!("NAME=VALUE, not {part:?}"))?;
            if pairs.iter().any(|(seen, _)| *seen == name) {
                return Err(format!("at most one {name} part"));
            }
            pairs.push((name, value));
        }
        let filters = pairs.iter().filter(|(name, _)| name.starts_with("BY")).count();
        let mut take = |name: &'static str| {
            let index = pairs.iter().position(|(found, _)| *found == name)?;
            Some((name, pairs.remove(index).1))
        };
        let parts = Parts {
            frequency: frequency(take("FREQ").ok_or("a FREQ part in the RRULE")?.1)?,
            interval: take("INTERVAL").map_or(Ok(1), |part| number(part, &(1..=MAX_INTERVAL)))?,
            count: take("COUNT").map(|part| number(part, &(1..=MAX_COUNT))).transpose()?,
            until: take("UNTIL").map(|(name, value)| Time::parse(name, value)).transpose()?,
            week_start: take("WKST").map_or(Ok(Weekday::Mon), weekday)?,
            seconds: numbers(take("BYSECOND"), 0..=59)?,
            minutes: numbers(take("BYMINUTE"), 0..=59)?,
            hours: numbers(take("BYHOUR"), 0..=23)?,
            weekdays: take("BYDAY").map_or(Ok(Vec::new()), |(_, list)| weekdays(list))?,
            month_days: numbers(take("BYMONTHDAY"), -31..=31)?,
            year_days: numbers(take("BYYEARDAY"), -366..=366)?,
            weeks: numbers(take("BYWEEKNO"), -53..=53)?,
            months: numbers(take("BYMONTH"), 1..=12)?,
            positions: numbers(take("BYSETPOS"), -366..=366)?,
        };
        if let Some((name, _)) = pairs.first() {
            return Err(format!("only the rule parts of RFC 5545, not {name:?}"));
        }
        if !parts.positions.is_empty() && filters == 1 {
            return Err("another BY part for BYSETPOS to select from".into());
        }
        parts.check_combinations()?;
        Ok(parts)
    }

    fn check_combinations(&self) -> Result<(), String> {
        use Frequency::{Daily, Monthly, Weekly, Yearly};
        let frequency = self.frequency;
        let largest_ordinal = self.weekdays.iter().filter_map(|(nth, _)| nth.map(i16::abs)).max();
        let forbidden = [
            (self.count.is_some() && self.until.is_some(), "COUNT or UNTIL, not both"),
            (!self.weeks.is_empty() && frequency != Yearly, "BYWEEKNO only with FREQ=YEARLY"),
            (!self.month_days.is_empty() && frequency == Weekly, "no BYMONTHDAY with FREQ=WEEKLY"),
            (
                !self.year_days.is_empty() && matches!(frequency, Daily | Weekly | Monthly),
                "no BYYEARDAY with FREQ=DAILY, WEEKLY or MONTHLY",
            ),
            (
                largest_ordinal.is_some()
                    && (!matches!(frequency, Monthly | Yearly) || !self.weeks.is_empty()),
                "a numbered BYDAY only with FREQ=MONTHLY or YEARLY, and without BYWEEKNO",
            ),
            (
                largest_ordinal > Some(5) && (frequency == Monthly || !self.months.is_empty()),
                "a BYDAY number from -5 to 5 within a month",
            ),
        ];
        forbidden.iter().find(|(found, _)| *found).map_or(Ok(()), |(_, expected)| Err((*expected).into()))
    }
}

fn frequency(value: &str) -> Result<Frequency, String> {
    value.parse().map_err(|_| {
        format!("FREQ to be SECONDLY, MINUTELY, HOURLY, DAILY, WEEKLY, MONTHLY or YEARLY, not {value:?}")
    })
}

/// Parses a number. In a range with negative numbers, which count from the end, zero is invalid.
fn number<T: TryFrom<i64>>((name, value): (&str, &str), range: &RangeInclusive<i64>) -> Result<T, String> {
    let signed = *range.start() < 0;
    let parsed = value.parse().ok().filter(|number| range.contains(number) && !(signed && *number == 0));
    parsed.and_then(|number| T::try_from(number).ok()).ok_or_else(|| {
        let except = if signed { " except 0" } else { "" };
        format!("{name} from {} to {}{except}, not {value:?}", range.start(), range.end())
    })
}

fn numbers<T>(part: Option<(&str, &str)>, range: RangeInclusive<i64>) -> Result<Vec<T>, String>
where
    T: TryFrom<i64> + Ord,
{
    let Some((name, list)) = part else { return Ok(Vec::new()) };
    let mut all =
        list.split(',').map(|value| number((name, value), &range)).collect::<Result<Vec<T>, _>>()?;
    all.sort_unstable();
    all.dedup();
    Ok(all)
}

fn weekday((name, value): (&str, &str)) -> Result<Weekday, String> {
    let mut days = (0..).zip(["MO", "TU", "WE", "TH", "FR", "SA", "SU"]);
    days.find(|(_, code)| *code == value)
        .and_then(|(index, _): (u8, _)| Weekday::try_from(index).ok())
        .ok_or_else(|| format!("{name} to be MO, TU, WE, TH, FR, SA or SU, not {value:?}"))
}

fn weekdays(list: &str) -> Result<Vec<(Option<i16>, Weekday)>, String> {
    let mut all = Vec::new();
    for value in list.split(',') {
        let (nth, day) = value.split_at(value.find(char::is_alphabetic).unwrap_or(0));
        let nth = if nth.is_empty() { None } else { Some(number(("a BYDAY number", nth), &(-53..=53))?) };
        all.push((nth, weekday(("BYDAY", day))?));
    }
    all.sort_unstable_by_key(|(nth, day)| (*nth, day.num_days_from_monday()));
    all.dedup();
    Ok(all)
}
