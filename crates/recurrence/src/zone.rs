//! Time zones, from the compiled-in database only. A local time is a count of seconds since 1970-01-01 00:00
//! on the zone's clocks: a Unix time plus the offset.

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};

pub(crate) const HOUR: i64 = 3600;
pub(crate) const DAY: i64 = 24 * HOUR;

#[derive(Clone, Debug)]
pub(crate) struct Zone(TimeZone);

/// The Unix seconds `start..end` between two transitions.
#[derive(Clone, Copy)]
pub(crate) struct Segment {
    pub(crate) start: i64,
    pub(crate) end: i64,
    pub(crate) offset: i64,
    /// The seconds by which clocks moved forward at `start`; negative if they moved back.
    pub(crate) jump: i64,
}

impl Zone {
    pub(crate) fn parse(name: &str) -> Result<Zone, String> {
        let named = || TimeZoneDatabase::bundled().get(name).ok().filter(|zone| !zone.is_unknown());
        fixed_offset(name).map(TimeZone::fixed).or_else(named).map(Zone).ok_or_else(|| {
            format!("an IANA time zone such as Europe/Berlin or an offset such as +05:30, not {name:.64?}")
        })
    }

    pub(crate) fn segment_at(&self, second: i64) -> Option<Segment> {
        let at = Timestamp::from_second(second).ok()?;
        let offset = self.offset_at(second)?;
        let end = self.0.following(at).next().map_or(i64::MAX, |next| next.timestamp().as_second());
        let Some(previous) = self.0.preceding(Timestamp::from_second(second + 1).ok()?).next() else {
            return Some(Segment { start: Timestamp::MIN.as_second(), end, offset, jump: 0 });
        };
        let start = previous.timestamp().as_second();
        Some(Segment { start, end, offset, jump: offset - self.offset_at(start - 1)? })
    }

    /// Converts a local time to Unix seconds. As in RFC 5545, a skipped or repeated time takes the offset
    /// from before the transition.
    pub(crate) fn resolve(&self, local: i64) -> Option<i64> {
        let civil = Offset::UTC.to_datetime(Timestamp::from_second(local).ok()?);
        Some(self.0.to_timestamp(civil).ok()?.as_second())
    }

    pub(crate) fn offset_at(&self, second: i64) -> Option<i64> {
        Some(self.0.to_offset(Timestamp::from_second(second).ok()?).seconds().into())
    }
}

/// Parses `+05`, `+0530` or `+05:30`. After the prefix `UTC`, the hour may have one digit.
fn fixed_offset(name: &str) -> Option<Offset> {
    let prefixed = name.get(..3).is_some_and(|prefix| prefix.eq_ignore_ascii_case("UTC"));
    let (sign, digits) = name[if prefixed { 3 } else { 0 }..].split_at_checked(1)?;
    let sign = match sign {
        "+" => 1,
        "-" => -1,
        _ => return None,
    };
    let (hours, minutes) = match digits.split_once(':') {
        Some(pair) => pair,
        None if digits.len() == 4 => digits.split_at_checked(2)?,
        None => (digits, "00"),
    };
    let well_formed = (hours.len() == 2 || prefixed && hours.len() == 1)
        && minutes.len() == 2
        && hours.bytes().chain(minutes.bytes()).all(|byte| byte.is_ascii_digit());
    let (hours, minutes): (i32, i32) = (hours.parse().ok()?, minutes.parse().ok()?);
    if !well_formed || hours > 23 || minutes > 59 {
        return None;
    }
    Offset::from_seconds(sign * (hours * 3600 + minutes * 60)).ok()
}
