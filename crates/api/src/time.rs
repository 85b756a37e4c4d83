//! Conversion between RFC 3339 timestamps and Unix milliseconds.
//!
//! A leap second (`:60`) is read as the following second, as in Unix time. Precision beyond milliseconds is
//! truncated. The code uses `jiff`'s civil types because its `Timestamp` ends before the year 9999 does.

use jiff::SignedDuration;
use jiff::civil::{DateTime, Time, datetime};

use crate::input_error::Fault;

const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);

/// The earliest representable time: `0000-01-01T00:00:00Z`.
pub const MILLIS_MIN: i64 = -62_167_219_200_000;
/// The latest representable time: `9999-12-31T23:59:59.999Z`.
pub const MILLIS_MAX: i64 = 253_402_300_799_999;

/// Parses an RFC 3339 time as Unix milliseconds, which are negative before 1970.
pub fn parse(text: &str) -> Result<i64, Fault> {
    let millis = parse_fields(text).filter(|millis| (MILLIS_MIN..=MILLIS_MAX).contains(millis));
    millis.ok_or_else(|| Fault::new("an rfc 3339 time like 2026-10-07T12:30:00Z"))
}

/// Formats Unix milliseconds in UTC, with three decimals unless they are zero.
///
/// Times are clamped to the years 0000 to 9999, the range of RFC 3339.
pub fn render(millis: i64) -> String {
    let time = utc(millis);
    if time.millisecond() == 0 { format!("{time}Z") } else { format!("{time:.3}Z") }
}

/// Like [`render`], but always with three decimals, which some parsers require.
pub fn render_millis(millis: i64) -> String {
    format!("{:.3}Z", utc(millis))
}

fn utc(millis: i64) -> DateTime {
    EPOCH.saturating_add(SignedDuration::from_millis(millis.clamp(MILLIS_MIN, MILLIS_MAX)))
}

/// Checks the layout itself, because `jiff` also accepts ISO 8601 forms that RFC 3339 excludes and refuses
/// more than nine decimals.
fn parse_fields(text: &str) -> Option<i64> {
    let (seconds, rest) = text.split_at_checked(19)?;
    let (fraction, zone) = rest.split_at(rest.find(['Z', 'z', '+', '-'])?);
    let is_decimal = |digits: &str| digits.bytes().all(|byte| byte.is_ascii_digit());
    let is_fraction = fraction.is_empty() || fraction.strip_prefix('.').is_some_and(is_decimal);
    if !is_fraction || !has_layout(seconds, "0000-00-00T00:00:00") {
        return None;
    }
    let local: DateTime = text[..seconds.len() + fraction.len().min(".000".len())].parse().ok()?;
    // `jiff` clamps a leap second to `:59`.
    let leap = SignedDuration::from_secs(seconds.ends_with("60").into());
    (local.duration_since(EPOCH) + leap - offset(zone)?).as_millis().try_into().ok()
}

fn offset(zone: &str) -> Option<SignedDuration> {
    match zone.split_at_checked(1)? {
        ("Z" | "z", "") => Some(SignedDuration::ZERO),
        (sign @ ("+" | "-"), time) if has_layout(time, "00:00") => {
            let offset = time.parse::<Time>().ok()?.duration_since(Time::midnight());
            Some(if sign == "-" { -offset } else { offset })
        }
        _ => None,
    }
}

/// Compares text with a layout in which `0` stands for any digit, ignoring case.
fn has_layout(text: &str, layout: &str) -> bool {
    let mask = |byte: u8| if byte.is_ascii_digit() { b'0' } else { byte.to_ascii_uppercase() };
    text.bytes().map(mask).eq(layout.bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn known_timestamps_are_parsed() {
        for (text, millis) in [
            ("1970-01-01T00:00:00Z", 0),
            ("2000-02-29T12:00:00Z", 951_825_600_000),
            ("2026-10-07T12:30:00.5+02:00", 1_791_369_000_500),
            ("2026-10-07t10:30:00.500999z", 1_791_369_000_500),
            ("1969-12-31T23:59:59.999Z", -1),
            ("1969-12-31T23:59:59.999999999999Z", -1),
            ("1970-01-01T00:00:00-23:59", 86_340_000),
            ("2016-12-31T23:59:60Z", 1_483_228_800_000),
            ("0000-01-01T00:00:00Z", MILLIS_MIN),
            ("9999-12-31T23:59:59.999Z", MILLIS_MAX),
        ] {
            assert_eq!(parse(text), Ok(millis), "{text}");
        }
    }

    #[test]
    fn invalid_timestamps_are_rejected() {
        for text in [
            "",
            "2026-10-07",
            "2026-10-07T12:30:00",
            "2026-10-07 12:30:00Z",
            "2026-13-01T00:00:00Z",
            "2026-00-01T00:00:00Z",
            "2026-04-31T00:00:00Z",
            "2026-02-29T00:00:00Z",
            "1900-02-29T00:00:00Z",
            "2026-10-07T24:00:00Z",
            "2026-10-07T12:60:00Z",
            "2026-10-07T12:30:61Z",
            "2026-10-07T12:30:00.Z",
            "2026-10-07T12:30:00+24:00",
            "2026-10-07T12:30:00+0200",
            "2026-10-07T12:30:00ZZ",
            "2026-10-07T12:30:00,5Z",
            "2026-10-07T12:30:00Z[UTC]",
            "2026-10-07T12:30:00+02",
            "+026-10-07T12:30:00Z",
            "0000-01-01T00:00:00+00:01",
            "٢٠٢٦-10-07T12:30:00Z",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn three_decimals_are_written_where_they_are_wanted() {
        for (millis, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
            (1_010, "1970-01-01T00:00:01.010Z"),
        ] {
            assert_eq!(render_millis(millis), text);
        }
        assert_eq!(render_millis(i64::MIN), "0000-01-01T00:00:00.000Z");
    }

    #[test]
    fn out_of_range_times_are_clamped() {
        assert_eq!(render(i64::MAX), "9999-12-31T23:59:59.999Z");
        assert_eq!(render(i64::MIN), "0000-01-01T00:00:00Z");
    }

    proptest! {
        #[test]
        fn values_round_trip(millis in MILLIS_MIN..=MILLIS_MAX) {
            prop_assert_eq!(parse(&render(millis)), Ok(millis));
        }

        #[test]
        fn parsing_any_text_never_panics(text in ".{0,40}") {
            let _ = parse(&text);
        }
    }
}
