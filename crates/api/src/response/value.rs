//! The values that responses write as strings, and users' JSON.

use std::time::Duration;

use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};

use crate::{duration, time};

/// A time in Unix milliseconds, written in RFC 3339.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, JsonSchema)]
#[schemars(inline, with = "String", description = "", extend("format" = "date-time"))]
pub struct Time(pub i64);

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&time::render(self.0))
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parse(deserializer, "a time", |text| time::parse(text).ok().map(Self))
    }
}

/// A duration, written in seconds, such as `1.500s`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, JsonSchema)]
#[schemars(inline, with = "String", description = "")]
pub struct Span(pub Duration);

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&duration::render(self.0))
    }
}

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parse(deserializer, "a duration", |text| duration::parse(text).ok().map(Self))
    }
}

/// A lease generation, written as a string because JavaScript cannot hold every 64-bit integer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, JsonSchema)]
#[schemars(inline, with = "String", description = "", extend("pattern" = "^[0-9]{1,20}$"))]
pub struct Generation(pub u64);

impl Serialize for Generation {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Generation {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parse(deserializer, "a lease generation", |text| text.parse().ok().map(Self))
    }
}

fn parse<'de, D: Deserializer<'de>, T>(
    deserializer: D,
    expected: &str,
    read: fn(&str) -> Option<T>,
) -> Result<T, D::Error> {
    let text = String::deserialize(deserializer)?;
    read(&text).ok_or_else(|| D::Error::custom(format_args!("{text:?} is not {expected}")))
}

/// A user's JSON. It stays text, so its numbers, key order and duplicate keys are as they were sent.
///
/// Only `serde_json` can read or write it, and it cannot be read as a field of a flattened struct.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline, with = "serde_json::Value", description = "")]
pub struct Json(Box<RawValue>);

impl Json {
    /// Wraps JSON text. Any other text becomes a string, so that it cannot corrupt a response.
    pub fn new(text: &str) -> Self {
        serde_json::from_str(text).unwrap_or_else(|_| Self::of(&text))
    }

    /// Renders a value, so that its size is known before the response around it is written.
    pub fn of(value: &impl Serialize) -> Self {
        Self(to_raw_value(value).expect("responses have only strings as keys"))
    }

    /// Returns the JSON text.
    pub fn text(&self) -> &str {
        self.0.get()
    }
}

/// Distinguishes a null field from an absent one.
pub(super) fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}
