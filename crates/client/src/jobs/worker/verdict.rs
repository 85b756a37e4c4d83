//! The result to store for an attempt. An output that cannot be stored never changes whether the job
//! completes or fails, and never displaces an error's name, message and stack.

use std::time::Duration;

use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value, json};

use super::JobFailure;
use crate::error::Error;
use crate::error_text::ERROR_BYTES_MAX;

/// The largest output that the server stores.
const OUTPUT_BYTES_MAX: usize = 1 << 20;
/// The maximum size of one field of an error that is too large.
const FIELD_BYTES_MAX: usize = 32 << 10;
/// The fields from which the server builds an attempt's error.
const ESSENTIAL_FIELDS: [&str; 3] = ["name", "message", "stack"];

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
        verdict.output = match to_raw_value(&value) {
            Ok(json) if json.get() == "null" => None,
            Ok(json) if json.get().len() <= OUTPUT_BYTES_MAX => Some(json),
            Ok(_) => Some(verdict.substitute("it is larger than 1 MiB")),
            Err(error) => Some(verdict.substitute(&error.to_string())),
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
            Some((name.to_owned(), truncated(error.get(name)?.as_str()?, ERROR_BYTES_MAX)))
        });
        let mut verdict = Self {
            action,
            output: None,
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
        verdict.output = Some(if fits { output } else { verdict.substitute("it is larger than 1 MiB") });
        verdict
    }

    pub(super) fn release(reason: &str) -> Self {
        Self {
            action: Action::Release,
            output: None,
            delay: None,
            holds_queue: false,
            reason: reason.to_owned(),
            essentials: Map::new(),
        }
    }

    /// Returns the small output to store after the server or a proxy has rejected the original one.
    pub(super) fn after_rejection(&self, error: &Error) -> Box<RawValue> {
        self.substitute(&error.to_string())
    }

    fn substitute(&self, why: &str) -> Box<RawValue> {
        let why = truncated(why, ERROR_BYTES_MAX);
        if self.action == Action::Complete {
            let why = why.as_str().unwrap_or_default();
            return raw(&json!({ "message": format!("the output was not stored: {why}") }));
        }
        let mut error = self.essentials.clone();
        error.insert("rest_not_stored".to_owned(), why);
        raw(&error)
    }
}

fn shorten(field: &mut Value) {
    if let Value::String(text) = field {
        *field = truncated(text, FIELD_BYTES_MAX);
    } else if let bytes @ FIELD_BYTES_MAX.. = raw(field).get().len() {
        *field = format!("({bytes} bytes were not stored)").into();
    }
}

fn truncated(text: &str, bytes: usize) -> Value {
    match (0..=bytes).rev().find(|&end| text.is_char_boundary(end)).filter(|&end| end < text.len()) {
        Some(end) => format!("{}…", &text[..end]).into(),
        None => text.into(),
    }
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
            assert!(stored(&verdict)["message"].to_string().contains("the output was not stored"));
        }
        assert!(Verdict::of_output(()).output.is_none());
    }
}
