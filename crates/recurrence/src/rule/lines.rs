//! The content lines of a rule and their times. Anything unknown is rejected, because a misspelled line
//! would otherwise change the schedule silently.

use chrono::{NaiveDateTime, Timelike};

use crate::zone::Zone;

#[derive(Default)]
pub(super) struct Lines {
    pub(super) start: Option<Time>,
    pub(super) rule: String,
    pub(super) added: Vec<Time>,
    pub(super) excluded: Vec<Time>,
}

/// An iCalendar `DATE` or `DATE-TIME`.
pub(super) struct Time {
    pub(super) local: i64,
    pub(super) is_date: bool,
    pub(super) is_utc: bool,
    /// The zone from a `TZID` parameter.
    pub(super) named_zone: Option<Zone>,
}

impl Lines {
    pub(super) fn parse(expression: &str) -> Result<Lines, String> {
        let unfolded = expression.replace("\r\n", "\n").replace("\n ", "").replace("\n\t", "");
        let mut lines = Lines::default();
        let mut rules = Vec::new();
        for line in unfolded.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let Some(name) = property_name(line) else {
                rules.push(line);
                continue;
            };
            let (parameters, value) =
                line[name.len()..].split_once(':').ok_or_else(|| format!("NAME:VALUE, not {line:?}"))?;
            match name.to_ascii_uppercase().as_str() {
                "RRULE" if parameters.is_empty() => rules.push(value),
                "RRULE" => return Err(format!("RRULE without parameters, not {parameters:?}")),
                "DTSTART" => {
                    let mut times = parse_times("DTSTART", parameters, value)?;
                    if times.len() > 1 || lines.start.is_some() {
                        return Err("at most one DTSTART".into());
                    }
                    lines.start = times.pop();
                }
                "RDATE" => lines.added.extend(parse_times("RDATE", parameters, value)?),
                "EXDATE" => lines.excluded.extend(parse_times("EXDATE", parameters, value)?),
                _ => return Err(format!("only DTSTART, RRULE, RDATE and EXDATE lines, not {name}")),
            }
        }
        let [rule] = rules[..] else {
            return Err(format!("exactly one RRULE, not {}", rules.len()));
        };
        lines.rule = rule.to_ascii_uppercase();
        Ok(lines)
    }
}

impl Time {
    /// The anchor of a rule without `DTSTART`. It is fixed so that a restart cannot shift an `INTERVAL`.
    pub(super) const EPOCH: Time = Time { local: 0, is_date: false, is_utc: false, named_zone: None };

    pub(super) fn parse(name: &str, text: &str) -> Result<Time, String> {
        let (digits, is_utc) = text.strip_suffix('Z').map_or((text, false), |digits| (digits, true));
        let is_date = text.len() == 8;
        let full = if is_date { format!("{text}T000000") } else { digits.to_owned() };
        let well_formed = full.len() == 15 && full.bytes().all(|byte| byte.is_ascii_digit() || byte == b'T');
        // chrono reads second 60 as a leap second, which it represents in the nanoseconds.
        match NaiveDateTime::parse_from_str(&full, "%Y%m%dT%H%M%S") {
            Ok(time) if well_formed && time.nanosecond() == 0 => {
                Ok(Time { local: time.and_utc().timestamp(), is_date, is_utc, named_zone: None })
            }
            _ => {
                Err(format!("{name} in the form 20260131, 20260131T090000 or 20260131T090000Z, not {text:?}"))
            }
        }
    }

    /// Returns the time in Unix seconds, in the zone `default` unless it has its own.
    pub(super) fn resolve(&self, default: &Zone) -> Option<i64> {
        if self.is_utc {
            Some(self.local)
        } else {
            self.named_zone.as_ref().unwrap_or(default).resolve(self.local)
        }
    }
}

/// Returns the iCalendar property that a line starts with.
pub(crate) fn property_name(line: &str) -> Option<&str> {
    let (name, _) = line.split_once([':', ';'])?;
    let is_name = name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    is_name.then_some(name)
}

fn parse_times(name: &str, parameters: &str, values: &str) -> Result<Vec<Time>, String> {
    let mut times = values.split(',').map(|text| Time::parse(name, text)).collect::<Result<Vec<_>, _>>()?;
    for parameter in parameters.to_ascii_uppercase().split(';').skip(1) {
        match parameter.split_once('=') {
            Some(("TZID", id)) if times.iter().all(|time| !time.is_utc && time.named_zone.is_none()) => {
                let zone = Zone::parse(id.trim_matches('"')).map_err(|zone| format!("TZID to be {zone}"))?;
                times.iter_mut().for_each(|time| time.named_zone = Some(zone.clone()));
            }
            Some(("VALUE", "DATE")) if times.iter().all(|time| time.is_date) => {}
            Some(("VALUE", "DATE-TIME")) if times.iter().all(|time| !time.is_date) => {}
            _ => {
                return Err(format!(
                    "only TZID and VALUE parameters that agree with the value of {name}, not {parameter:?}"
                ));
            }
        }
    }
    Ok(times)
}
