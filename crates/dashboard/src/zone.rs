//! The viewer's time zone, which the script stores in a cookie. Without one, times are in UTC.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use serde::{Serialize, Serializer};

#[derive(Clone)]
pub(crate) struct Zone(TimeZone);

impl Default for Zone {
    fn default() -> Self {
        Self(TimeZone::UTC)
    }
}

impl Serialize for Zone {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.0.iana_name().unwrap_or("UTC"))
    }
}

impl Zone {
    /// Returns the zone with an IANA name, or UTC if there is none.
    pub(crate) fn named(name: &str) -> Self {
        TimeZoneDatabase::bundled().get(name).map(Self).unwrap_or_default()
    }

    /// Formats a time in milliseconds with a `strftime` pattern.
    pub(crate) fn format(&self, at: i64, pattern: &str) -> String {
        let at = Timestamp::from_millisecond(at).unwrap_or(Timestamp::MAX);
        at.to_zoned_datetime(self.0.clone()).strftime(pattern).to_string()
    }

    /// Parses the value of a `datetime-local` input into milliseconds.
    pub(crate) fn parse(&self, text: &str) -> Option<i64> {
        Some(self.0.to_timestamp(text.parse::<DateTime>().ok()?).ok()?.as_millisecond())
    }
}
