//! Cron expressions and RFC 5545 recurrence rules, evaluated in a time zone.
//!
//! Every call is deterministic and does a bounded amount of work: the crate reads no clock and no file, and
//! the time zone database is compiled in. Times are Unix milliseconds. Occurrences fall on whole seconds in
//! the years 1 to 4999.
//!
//! ```
//! let nine = millpond_recurrence::Recurrence::parse("0 9 * * *", "Europe/Berlin")?;
//! assert_eq!(nine.next_after(0), Some(8 * 3_600_000));
//! # Ok::<(), millpond_recurrence::Invalid>(())
//! ```
//!
//! # Daylight saving time
//!
//! | Expression | A skipped local time | A repeated local time |
//! | --- | --- | --- |
//! | Cron that matches all 24 hours | does not occur | occurs twice |
//! | Other cron | occurs an hour later, unless the gap is shorter than an hour | occurs the first time |
//! | `SECONDLY`, `MINUTELY`, or `HOURLY` with `INTERVAL` above 1 | does not occur | can occur twice |
//! | Other `HOURLY` rules | does not occur | occurs the first time |
//! | Daily and longer rules | occurs later by the length of the gap | occurs the first time |

mod cron;
mod limits;
mod rule;
mod search;
mod zone;

use std::sync::Arc;

use crate::cron::Cron;
use crate::limits::{FIRST_SECOND, LAST_SECOND, MAX_EXPRESSION_BYTES};
use crate::rule::Rule;
use crate::search::Search;
use crate::zone::Zone;

/// The format of an expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Cron,
    Rrule,
}

impl Kind {
    /// Detects the format without validating the expression: a rule has a line that starts with an iCalendar
    /// property, or a `FREQ=` part.
    pub fn of(expression: &str) -> Kind {
        let has_property = expression.lines().any(|line| rule::property_name(line.trim_start()).is_some());
        let has_frequency = expression
            .split(|c: char| c == ';' || c.is_whitespace())
            .any(|part| part.get(..5).is_some_and(|name| name.eq_ignore_ascii_case("FREQ=")));
        if has_property || has_frequency { Kind::Rrule } else { Kind::Cron }
    }
}

/// A rejected expression or time zone.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: expected {expected}")]
pub struct Invalid {
    /// `"expression"` or `"time_zone"`.
    pub field: &'static str,
    /// The expected form and the problem, as a phrase that follows the word "expected".
    pub expected: String,
}

/// A validated expression and its time zone. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Recurrence(Arc<Expression>);

#[derive(Debug)]
enum Expression {
    Cron(Box<Cron>),
    Rule(Box<Rule>),
}

impl Recurrence {
    /// Parses a cron expression or a recurrence rule of at most 4,096 bytes.
    ///
    /// `time_zone` is an IANA name in any case, or an offset such as `+05:30` or `UTC-3`. A `TZID` on
    /// `DTSTART` overrides it. A rule with no occurrence left is valid: check [`Self::next_after`].
    pub fn parse(expression: &str, time_zone: &str) -> Result<Recurrence, Invalid> {
        let invalid = |expected| Invalid { field: "expression", expected };
        if expression.len() > MAX_EXPRESSION_BYTES {
            return Err(invalid(format!("at most {MAX_EXPRESSION_BYTES} bytes, not {}", expression.len())));
        }
        let zone = Zone::parse(time_zone).map_err(|expected| Invalid { field: "time_zone", expected })?;
        let parsed = match Kind::of(expression) {
            Kind::Cron => Expression::Cron(Box::new(Cron::parse(expression, zone).map_err(invalid)?)),
            Kind::Rrule => Expression::Rule(Box::new(Rule::parse(expression, zone).map_err(invalid)?)),
        };
        Ok(Recurrence(Arc::new(parsed)))
    }

    /// Returns the first occurrence strictly after `after`.
    ///
    /// Returns `None` if there is none, or if the parts of a rule coincide so rarely that the search reaches
    /// its work limit first.
    pub fn next_after(&self, after: i64) -> Option<i64> {
        let second = self.first_in(second_after(after), LAST_SECOND, &mut Search::new())?;
        Some(second * 1000)
    }

    /// Returns the last occurrence in `(after, until]`. The cost does not depend on the number of
    /// occurrences in the range, and the work limit of [`Self::next_after`] applies.
    pub fn latest_in(&self, after: i64, until: i64) -> Option<i64> {
        let mut search = Search::new();
        let mut to = until.div_euclid(1000).min(LAST_SECOND);
        let mut latest = self.first_in(second_after(after), to, &mut search)?;
        // Bisecting with the forward search means that both methods agree across every offset change.
        while latest < to {
            let middle = latest + (to - latest + 1) / 2;
            match self.first_in(middle, to, &mut search) {
                Some(later) => latest = later,
                None => to = middle - 1,
            }
        }
        Some(latest * 1000)
    }

    /// Returns the first occurrence in `from..=to`, in Unix seconds.
    fn first_in(&self, from: i64, to: i64, search: &mut Search) -> Option<i64> {
        match &*self.0 {
            Expression::Cron(cron) => cron.first_in(from, to, search),
            Expression::Rule(rule) => rule.first_in(from, to, search),
        }
    }
}

fn second_after(milliseconds: i64) -> i64 {
    (milliseconds.div_euclid(1000) + 1).max(FIRST_SECOND)
}
