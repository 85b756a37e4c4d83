//! Cron expressions, parsed and matched by croner in local time. An accepted expression matches at least
//! once in 40 years, which bounds croner's search.

use chrono::DateTime;
use croner::parser::CronParser;

use crate::limits::LAST_SECOND;
use crate::search::{Pattern, Search};
use crate::zone::{DAY, Zone};

const ALIASES: [(&str, &str); 10] = [
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
    ("@monthly", "0 0 1 * *"),
    ("@weekly", "0 0 * * 0"),
    ("@weekdays", "0 0 * * 1-5"),
    ("@weekends", "0 0 * * 0,6"),
    ("@daily", "0 0 * * *"),
    ("@hourly", "0 * * * *"),
    ("@minutely", "* * * * *"),
    ("@secondly", "* * * * * *"),
];

#[derive(Debug)]
pub(crate) struct Cron {
    fields: croner::Cron,
    every_hour: bool,
    zone: Zone,
}

impl Cron {
    pub(crate) fn parse(expression: &str, zone: Zone) -> Result<Cron, String> {
        let text = expand_alias(expression.trim())?.replace('?', "*");
        let fields: Vec<&str> = text.split_whitespace().collect();
        let ([_, _, day, _, weekday] | [_, _, _, day, _, weekday]) = fields[..] else {
            return Err(format!("a cron expression with 5 or 6 fields, not {}", fields.len()));
        };
        // These are croner's own extensions, which the SDKs cannot evaluate.
        if day.contains(['W', 'w']) || day.to_ascii_uppercase().contains("L-") || weekday.contains('+') {
            return Err(format!("cron day fields without W, L- or +, not {day:?} and {weekday:?}"));
        }
        let parser = CronParser::builder().sloppy_ranges(true).build();
        let fields = parser.parse(&text).map_err(|error| format!("a valid cron expression: {error}"))?;
        let every_hour = (0..24).all(|hour| fields.pattern.hour_match(hour).unwrap_or(false));
        let cron = Cron { fields, every_hour, zone };
        // Starting near croner's last year makes a search that finds nothing end quickly.
        match cron.next_match(LAST_SECOND - 41 * 366 * DAY) {
            Some(_) => Ok(cron),
            None => Err(format!("a cron expression that matches a date, but {text:?} never does")),
        }
    }

    pub(crate) fn first_in(&self, from: i64, to: i64, search: &mut Search) -> Option<i64> {
        search.first_in(self, &self.zone, from, to)
    }

    fn next_match(&self, from: i64) -> Option<i64> {
        let from = DateTime::from_timestamp(from, 0)?.naive_utc();
        Some(self.fields.find_next_occurrence(&from, true).ok()?.and_utc().timestamp())
    }
}

impl Pattern for Cron {
    fn first_local(&self, from: i64, to: i64, _offset: i64, search: &mut Search) -> Option<i64> {
        // croner takes no upper bound, so it would find a distant match again after every transition.
        let found = match &search.known_match {
            Some(known) if known.contains(&from) => *known.end(),
            _ => {
                let found = self.next_match(from).unwrap_or(i64::MAX);
                search.known_match = Some(from..=found);
                found
            }
        };
        (found <= to).then_some(found)
    }

    fn repeats_in_overlap(&self) -> bool {
        self.every_hour
    }

    fn moves_out_of_gap(&self, length: i64) -> bool {
        length >= crate::zone::HOUR
    }
}

fn expand_alias(expression: &str) -> Result<&str, String> {
    if !expression.starts_with('@') {
        return Ok(expression);
    }
    ALIASES
        .iter()
        .find(|(alias, _)| *alias == expression)
        .map(|(_, fields)| *fields)
        .ok_or_else(|| format!("one of {}, not {expression:?}", ALIASES.map(|(alias, _)| alias).join(", ")))
}
