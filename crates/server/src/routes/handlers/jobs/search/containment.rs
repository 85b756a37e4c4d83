//! JSON containment, as in PostgreSQL's `@>`.
//!
//! A payload is compared while it is parsed, because its tree can be a hundred times as large as its text. The filter
//! is a tree, so its size is limited. Comparing arrays takes quadratic time, so the work is limited too.

use std::collections::BTreeSet;
use std::fmt;

use millpond_api::input_error::{Fault, InputError};
use serde::de::{self, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Number, Value};

use crate::error::ApiError;

/// The most comparisons for one page of jobs.
const STEPS_MAX: u64 = 50_000_000;
/// The most values in the arrays and objects of a filter.
const VALUES_MAX: usize = 10_000;

/// Parses a filter.
pub(super) fn parse(text: &str) -> Result<Value, ApiError> {
    let refuse = |detail| ApiError::field("data", "a filter", detail);
    let values = count_values(text);
    if values > VALUES_MAX {
        return Err(refuse(format!("data has {values} values, but a filter can have at most {VALUES_MAX}")));
    }
    serde_json::from_str(text).map_err(|error| refuse(format!("data cannot be used as a filter: {error}")))
}

/// Refuses, for a destructive call, a filter that compares no value. Every object contains `{}`, which is also what
/// JavaScript sends for `{ tenant: undefined }`.
pub(super) fn check_selective(filter: Option<&Value>) -> Result<(), InputError> {
    match filter {
        Some(filter) if !has_scalar(filter) => {
            let fault = Fault::new("JSON with a value to compare; omit a filter that should not apply");
            Err(fault.at("data", &filter.to_string()))
        }
        _ => Ok(()),
    }
}

fn has_scalar(filter: &Value) -> bool {
    match filter {
        Value::Array(items) => items.iter().any(has_scalar),
        Value::Object(members) => members.values().any(has_scalar),
        _ => true,
    }
}

/// Counts the places where a member of an array or object can begin.
fn count_values(json: &str) -> usize {
    let (mut count, mut in_string, mut bytes) = (0, false, json.bytes());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => in_string = !in_string,
            b'\\' => _ = bytes.next(),
            b',' | b'[' | b'{' if !in_string => count += 1,
            _ => {}
        }
    }
    count
}

#[derive(Default)]
pub(super) struct Containment {
    steps: u64,
}

impl Containment {
    /// Returns whether the JSON `data` contains `wanted`. The result is valid only if [`Containment::finish`]
    /// succeeds.
    pub(super) fn test(&mut self, data: &str, wanted: &Value) -> bool {
        // At the top level, an array also contains each of its scalars.
        let is_in_array = data.trim_start().starts_with('[') && !wanted.is_array() && !wanted.is_object();
        let array = is_in_array.then(|| Value::Array(vec![wanted.clone()]));
        let comparison = Comparison { wanted: &[array.as_ref().unwrap_or(wanted)], steps: &mut self.steps };
        comparison
            .deserialize(&mut serde_json::Deserializer::from_str(data))
            .is_ok_and(|found| found == [true])
    }

    pub(super) fn finish(self) -> Result<(), ApiError> {
        if self.steps <= STEPS_MAX {
            return Ok(());
        }
        let detail =
            format!("data needs more than {STEPS_MAX} comparisons for one page; use shorter arrays in it");
        Err(ApiError::field("data", "a filter", detail))
    }
}

/// Reads one value, and returns for each of `wanted` whether the value contains it.
struct Comparison<'a> {
    wanted: &'a [&'a Value],
    steps: &'a mut u64,
}

impl Comparison<'_> {
    fn scalar<E>(self, equals: impl Fn(&Value) -> bool) -> Result<Vec<bool>, E> {
        Ok(self.wanted.iter().map(|wanted| equals(wanted)).collect())
    }

    fn number<E>(self, data: &Number) -> Result<Vec<bool>, E> {
        self.scalar(|wanted| match wanted {
            Value::Number(wanted) if data.is_f64() || wanted.is_f64() => data.as_f64() == wanted.as_f64(),
            _ => wanted.as_number() == Some(data),
        })
    }
}

impl<'de> DeserializeSeed<'de> for Comparison<'_> {
    type Value = Vec<bool>;

    fn deserialize<D: de::Deserializer<'de>>(self, data: D) -> Result<Vec<bool>, D::Error> {
        if self.wanted.is_empty() {
            return data.deserialize_ignored_any(IgnoredAny).map(|_| Vec::new());
        }
        // Comparing with an array begins by collecting its items.
        let cost = |wanted: &&Value| match wanted {
            Value::Array(items) => 1 + items.len() / 4,
            Value::String(text) => 1 + text.len() / 64,
            _ => 1,
        };
        *self.steps += self.wanted.iter().map(cost).sum::<usize>() as u64;
        if *self.steps > STEPS_MAX {
            return Err(de::Error::custom("too many comparisons"));
        }
        data.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Comparison<'_> {
    type Value = Vec<bool>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Vec<bool>, E> {
        self.scalar(Value::is_null)
    }

    fn visit_bool<E>(self, data: bool) -> Result<Vec<bool>, E> {
        self.scalar(|wanted| wanted.as_bool() == Some(data))
    }

    fn visit_i64<E>(self, data: i64) -> Result<Vec<bool>, E> {
        self.number(&data.into())
    }

    fn visit_u64<E>(self, data: u64) -> Result<Vec<bool>, E> {
        self.number(&data.into())
    }

    fn visit_f64<E>(self, data: f64) -> Result<Vec<bool>, E> {
        self.scalar(|wanted| wanted.as_f64() == Some(data))
    }

    fn visit_str<E>(self, data: &str) -> Result<Vec<bool>, E> {
        self.scalar(|wanted| wanted.as_str() == Some(data))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut data: A) -> Result<Vec<bool>, A::Error> {
        // The items that have not been found, and the position in `wanted` of the array that has each.
        let arrays = self.wanted.iter().enumerate().filter_map(|(owner, own)| Some((owner, own.as_array()?)));
        let (mut owners, mut missing): (Vec<usize>, Vec<&Value>) =
            arrays.flat_map(|(owner, items)| items.iter().map(move |item| (owner, item))).unzip();
        while let Some(found) = data.next_element_seed(Comparison { wanted: &missing, steps: self.steps })? {
            if found.contains(&true) {
                let rest = owners.into_iter().zip(missing).zip(found).filter(|(_, found)| !found);
                (owners, missing) = rest.map(|(item, _)| item).unzip();
            }
        }
        let contains =
            |(owner, own): (usize, &&Value)| own.is_array() && owners.binary_search(&owner).is_err();
        Ok(self.wanted.iter().enumerate().map(contains).collect())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut data: A) -> Result<Vec<bool>, A::Error> {
        // The members that have been found, by the position of their object in `wanted`.
        let mut found = BTreeSet::new();
        while let Some(name) = data.next_key::<String>()? {
            *self.steps += self.wanted.len() as u64 / 4;
            let members = self.wanted.iter().enumerate();
            let members =
                members.filter_map(|(owner, own)| Some((owner, own.as_object()?.get_key_value(&name)?)));
            let (names, values): (Vec<_>, Vec<_>) =
                members.map(|(owner, (name, value))| ((owner, name.as_str()), value)).unzip();
            if *self.steps > STEPS_MAX {
                return Err(de::Error::custom("too many comparisons"));
            }
            let results = data.next_value_seed(Comparison { wanted: &values, steps: self.steps })?;
            // Of two members with one name, the last counts.
            for (name, contains) in names.into_iter().zip(results) {
                _ = if contains { found.insert(name) } else { found.remove(&name) };
            }
        }
        let contains = |(owner, own): (usize, &&Value)| {
            own.as_object().is_some_and(|own| own.keys().all(|name| found.contains(&(owner, name.as_str()))))
        };
        Ok(self.wanted.iter().enumerate().map(contains).collect())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn contains(data: &str, wanted: &Value) -> bool {
        Containment::default().test(data, wanted)
    }

    #[test]
    fn containment_follows_postgresql() {
        let data = r#"{"a": 0, "b": {"c": [1, [2], {"d": 3, "e": 4}, {"f": null}]}, "\u0061": 1, "g": -1.5}"#;
        for wanted in [
            json!({}),
            json!({ "a": 1.0, "g": -1.5 }),
            json!({ "b": { "c": [{ "d": 3 }, [2], 1, 1, { "e": 4 }, [], { "f": null }] } }),
        ] {
            assert!(contains(data, &wanted), "{wanted}");
        }
        for wanted in [
            json!([]),
            json!({ "a": 0 }),
            json!({ "a": "1" }),
            json!({ "a": 1, "h": null }),
            json!({ "c": [1] }),
            json!({ "b": { "c": [2] } }),
            json!({ "b": { "c": 1 } }),
            json!({ "b": { "c": [{ "d": 3, "f": null }] } }),
        ] {
            assert!(!contains(data, &wanted), "{wanted}");
        }
        assert!(contains(r#" ["x"]"#, &json!("x")) && !contains(r#"[["x"]]"#, &json!("x")));
        assert!(!contains("9007199254740993", &json!(9_007_199_254_740_992_u64)));
    }

    #[test]
    fn a_quadratic_comparison_is_refused() {
        let data: Value = std::iter::repeat_n(0, 20_000).chain([1]).collect();
        let mut containment = Containment { steps: STEPS_MAX - 1_000_000 };
        containment.test(&data.to_string(), &json!(vec![1; 20_000]));
        assert!(containment.steps < STEPS_MAX + 100_000 && containment.finish().is_err());
    }

    #[test]
    fn a_filter_is_limited_by_its_values_and_not_by_its_strings() {
        let parses = |filter: Value| parse(&filter.to_string()).is_ok();
        assert!(parses(json!(vec![r#"\",[{"#; VALUES_MAX])) && !parses(json!(vec![0; VALUES_MAX + 1])));
    }
}
