//! Durations. Requests may use the units of the command line (`"5m"`); responses use ProtoJSON's seconds.
//!
//! Whole milliseconds only: times are stored in milliseconds, so what is accepted is kept exactly. Anything
//! finer, negative or beyond ProtoJSON's own range is refused, never rounded.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::input_error::Fault;

/// The longest duration that ProtoJSON allows: 10,000 years.
pub const DURATION_MAX: Duration = Duration::from_secs(315_576_000_000);

/// The syntax that [`parse`] accepts, as a regular expression.
pub(crate) const PATTERN: &str = "^(0|(([0-9]+(\\.[0-9]+)?|\\.[0-9]+) *(nanos|nsec|ns|usec|us|µs|millis|msec|ms|\
    seconds?|secs?|s|minutes?|mins?|m|hours?|hrs?|h|days?|d|weeks?|wks?|w|months?|M|years?|yrs?|y) *)+)$";

/// The expectation in errors about the syntax.
pub(crate) const EXPECTED: &str = r#"a duration like "30s", "1.5s", "5m" or "1h 30m""#;

/// Parses one or more numbers with units, such as `30s`, `1.5s` or `1h 30m`, or a bare `0`.
pub fn parse(text: &str) -> Result<Duration, Fault> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let (mut total, mut rest) = first_term(text).ok_or_else(|| Fault::new(EXPECTED))?;
    while !rest.is_empty() {
        let (term, later) = first_term(rest).ok_or_else(|| Fault::new(EXPECTED))?;
        (total, rest) = (total.saturating_add(term), later);
    }
    if total > DURATION_MAX {
        return Err(Fault::beyond(
            render(DURATION_MAX),
            format!("a duration up to {}", render(DURATION_MAX)),
        ));
    }
    if !total.subsec_nanos().is_multiple_of(1_000_000) {
        return Err(Fault::new("a duration in whole milliseconds"));
    }
    Ok(total)
}

/// Parses the first number and its unit, and returns the remaining text. Terms are split here because
/// humantime ignores spaces inside a number, and would read `1 30s` as 130 seconds.
fn first_term(text: &str) -> Option<(Duration, &str)> {
    let (number, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
    let rest = rest.trim_start_matches(' ');
    let (unit, rest) = rest.split_at(rest.find(|c: char| !c.is_alphabetic()).unwrap_or(rest.len()));
    if number.is_empty() || unit.is_empty() {
        return None;
    }
    let term = humantime::parse_duration(&format!("0{number}{unit}")).ok()?;
    Some((term, rest.trim_start_matches(' ')))
}

/// Parses a duration that must be within an inclusive range.
pub fn parse_within(text: &str, range: RangeInclusive<Duration>) -> Result<Duration, Fault> {
    let duration = parse(text)?;
    if range.contains(&duration) {
        return Ok(duration);
    }
    let [least, most] = [range.start(), range.end()].map(|bound| render(*bound));
    let expected = format!("a duration from {least} to {most}");
    Err(Fault::beyond(if duration < *range.start() { least } else { most }, expected))
}

/// Formats a duration as `30s` or `1.500s`, truncated to milliseconds.
pub fn render(duration: Duration) -> String {
    match (duration.as_secs(), duration.subsec_millis()) {
        (seconds, 0) => format!("{seconds}s"),
        (seconds, milliseconds) => format!("{seconds}.{milliseconds:03}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn seconds_with_up_to_three_decimals_are_read() {
        for (text, milliseconds) in
            [("0s", 0), ("30s", 30_000), ("1.5s", 1_500), ("0.001s", 1), ("007s", 7_000)]
        {
            assert_eq!(parse(text), Ok(Duration::from_millis(milliseconds)), "{text}");
        }
        assert_eq!(parse("315576000000s"), Ok(DURATION_MAX));
    }

    #[test]
    fn the_units_of_the_command_line_are_accepted() {
        for (text, milliseconds) in [
            ("0", 0),
            ("30ms", 30),
            (".5s", 500),
            ("30 s", 30_000),
            ("5m", 300_000),
            ("1.5h", 5_400_000),
            ("1h 30m", 5_400_000),
            ("1h30min", 5_400_000),
            ("2 days", 172_800_000),
            ("1w", 604_800_000),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(milliseconds)), "{text}");
        }
    }

    #[test]
    fn other_notations_are_refused() {
        let bad = [
            "", "s", "30", "30S", "1 30s", " 30s", "-1s", "+1s", "1.s", "1.5.5s", "1e3s", "1h 30", "PT5M",
            "٣s",
        ];
        for text in bad {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn fractions_of_a_millisecond_and_overflow_are_refused() {
        assert!(parse("1.0001s").is_err());
        assert!(parse("1500us").is_err());
        assert!(parse("18446744073709551615s 1000ms").is_err());
        assert!(parse("315576000000.001s").is_err());
        assert!(parse("18446744073709551616s").is_err());
        assert!(parse("18446744073709551615.999s").is_err());
    }

    #[test]
    fn a_range_is_inclusive_and_errors_name_the_violated_bound() {
        let range = || Duration::from_secs(1)..=Duration::from_secs(43_200);
        assert!(parse_within("1s", range()).is_ok());
        assert!(parse_within("43200s", range()).is_ok());
        let low = parse_within("0.999s", range()).expect_err("too short");
        assert_eq!(low.limit.as_deref(), Some("1s"));
        let high = parse_within("43200.001s", range()).expect_err("too long");
        assert_eq!(high.limit.as_deref(), Some("43200s"));
        assert_eq!(high.expected, "a duration from 1s to 43200s");
    }

    proptest! {
        #[test]
        fn values_round_trip(milliseconds in 0u64..=315_576_000_000_000) {
            let duration = Duration::from_millis(milliseconds);
            prop_assert_eq!(parse(&render(duration)), Ok(duration));
        }

        #[test]
        fn parsing_any_text_never_panics(text in ".{0,40}") {
            let _ = parse(&text);
        }
    }
}
