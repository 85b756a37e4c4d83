//! The result to store for an attempt. An output that cannot be stored never changes whether the job
//! completes or fails, and never displaces an error's name, message and stack.

use std::time::Duration;

use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value, json};

use super::JobFailure;
use super::surrogates::to_well_formed_json;
use crate::error_text::ERROR_BYTES_MAX;

/// The largest output that the server stores.
const OUTPUT_BYTES_MAX: usize = 1 << 20;
/// The longest `output_error` that the server accepts.
const OUTPUT_ERROR_BYTES_MAX: usize = 1_024;
/// The maximum size of one field of an error that is too large.
const FIELD_BYTES_MAX: usize = 32 << 10;
/// The fields from which the server builds an attempt's error.
const ESSENTIAL_FIELDS: [&str; 3] = ["name", "message", "stack"];

const TOO_LARGE: &str = "it is larger than 1 MiB";
const ELLIPSIS: &str = "…";

/// The request that ends an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Complete,
    Fail,
    FailTerminally,
    Release,
}

impl Action {
    /// Returns the request's verb, and the flag that it sets.
    pub(super) fn request(self) -> (&'static str, Option<&'static str>) {
        match self {
            Action::Complete => ("complete", None),
            Action::Fail => ("fail", None),
            Action::FailTerminally => ("fail", Some("terminal")),
            Action::Release => ("release", None),
        }
    }
}

pub(super) struct Verdict {
    pub(super) action: Action,
    pub(super) output: Option<Box<RawValue>>,
    /// Why a completion has no output.
    pub(super) output_error: Option<String>,
    /// How long until the job may run again, if the handler chose that.
    pub(super) delay: Option<Duration>,
    /// Whether to hold the whole queue for `delay` first.
    pub(super) holds_queue: bool,
    /// The message of a failure or release.
    pub(super) reason: String,
    /// The part of an error that survives a rejected output.
    essentials: Map<String, Value>,
}

impl Verdict {
    pub(super) fn of_output<T: Serialize>(value: T) -> Self {
        let mut verdict = Self { action: Action::Complete, ..Self::release("") };
        (verdict.output, verdict.output_error) = match to_well_formed_json(&value) {
            Ok(json) if json.get() == "null" => (None, None),
            Ok(json) if json.get().len() <= OUTPUT_BYTES_MAX => (Some(json), None),
            Ok(_) => verdict.substitute(TOO_LARGE),
            Err(error) => verdict.substitute(&format!("it is not JSON: {error}")),
        };
        verdict
    }

    pub(super) fn of_failure(failure: JobFailure) -> Self {
        let JobFailure { action, message, fields, delay, holds_queue } = failure;
        if action == Action::Release {
            return Self { delay, holds_queue, ..Self::release(&message) };
        }
        let mut error = Map::from_iter([("message".to_owned(), message.as_str().into())]);
        error.extend(fields);
        let essentials = ESSENTIAL_FIELDS.iter().filter_map(|&name| {
            Some((name.to_owned(), Value::from(truncated(error.get(name)?.as_str()?, ERROR_BYTES_MAX))))
        });
        let mut verdict = Self {
            action,
            output: None,
            output_error: None,
            delay,
            holds_queue,
            reason: message,
            essentials: essentials.collect(),
        };
        let mut output = raw(&error);
        if output.get().len() > OUTPUT_BYTES_MAX {
            error.values_mut().for_each(shorten);
            output = raw(&error);
        }
        let fits = output.get().len() <= OUTPUT_BYTES_MAX;
        verdict.output = Some(if fits { output } else { verdict.essential_error(TOO_LARGE) });
        verdict
    }

    pub(super) fn release(reason: &str) -> Self {
        Self {
            action: Action::Release,
            output: None,
            output_error: None,
            delay: None,
            holds_queue: false,
            reason: reason.to_owned(),
            essentials: Map::new(),
        }
    }

    /// Returns the `output` and `output_error` to send in place of an output that cannot be stored.
    pub(super) fn substitute(&self, why: &str) -> (Option<Box<RawValue>>, Option<String>) {
        match self.action {
            Action::Complete => (None, Some(truncated(why, OUTPUT_ERROR_BYTES_MAX - ELLIPSIS.len()))),
            _ => (Some(self.essential_error(why)), None),
        }
    }

    fn essential_error(&self, why: &str) -> Box<RawValue> {
        let mut error = self.essentials.clone();
        error.insert("rest_not_stored".to_owned(), truncated(why, ERROR_BYTES_MAX).into());
        raw(&error)
    }
}

/// Returns the output that stands for an `output_error` on a server that lacks that field.
pub(super) fn output_note(output_error: &str) -> Box<RawValue> {
    raw(&json!({ "message": format!("the output was not stored: {output_error}") }))
}

fn shorten(field: &mut Value) {
    if let Value::String(text) = field {
        *text = truncated(text, FIELD_BYTES_MAX);
    } else if let bytes @ FIELD_BYTES_MAX.. = raw(field).get().len() {
        *field = format!("({bytes} bytes were not stored)").into();
    }
}

fn truncated(text: &str, bytes: usize) -> String {
    if text.len() <= bytes {
        return text.to_owned();
    }
    format!("{}{ELLIPSIS}", &text[..text.floor_char_boundary(bytes)])
}

fn raw(json: &impl Serialize) -> Box<RawValue> {
    to_raw_value(json).expect("JSON values can be serialized")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(verdict: &Verdict) -> Value {
        let output = verdict.output.as_ref().expect("an output").get();
        assert!(output.len() <= OUTPUT_BYTES_MAX);
        serde_json::from_str(output).expect("JSON")
    }

    #[test]
    fn a_large_error_keeps_its_message_and_its_small_fields() {
        let failure = JobFailure::new("upstream 502").with("status", 502).with("rows", vec![0; 1 << 20]);
        let error = stored(&Verdict::of_failure(failure.with("stack", "€".repeat(1 << 20))));
        assert_eq!((&error["message"], &error["status"]), (&json!("upstream 502"), &json!(502)));
        assert_eq!(error["rows"], "(2097153 bytes were not stored)");
        assert_eq!(error["stack"], format!("{}…", "€".repeat(FIELD_BYTES_MAX / 3)));
    }

    #[test]
    fn an_error_with_too_many_fields_keeps_its_name_and_message() {
        let failure = JobFailure::new("\0".repeat(1 << 20)).with("name", "HttpError");
        let failure = (0..100).fold(failure, |failure, n| failure.with(n.to_string(), "x".repeat(20_000)));
        let error = stored(&Verdict::of_failure(failure));
        assert_eq!(error["name"], "HttpError");
        assert_eq!(error["message"], format!("{}…", "\0".repeat(ERROR_BYTES_MAX)));
    }

    #[test]
    fn an_output_that_cannot_be_stored_still_completes_the_job() {
        let not_json = std::collections::BTreeMap::from([((1, 2), 3)]);
        for verdict in [Verdict::of_output("x".repeat(OUTPUT_BYTES_MAX)), Verdict::of_output(not_json)] {
            assert_eq!(verdict.action, Action::Complete);
            assert!(verdict.output.is_none() && verdict.output_error.is_some());
        }
        let empty = Verdict::of_output(());
        assert!(empty.output.is_none() && empty.output_error.is_none());
        let (_, long) = empty.substitute(&"x".repeat(2 * OUTPUT_ERROR_BYTES_MAX));
        assert_eq!(long.map(|why| why.len()), Some(OUTPUT_ERROR_BYTES_MAX));
    }
}
