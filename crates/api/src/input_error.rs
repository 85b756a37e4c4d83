//! Validation errors.
//!
//! A validator returns a [`Fault`], which states the expectation. Its caller adds the field and the value to
//! make an [`InputError`]. All messages therefore have one form: `spec.max_deliveries is 0, expected an
//! integer from 1 to 100`.

use crate::ErrorCode;
use crate::limits::SHOWN_VALUE_CHARS_MAX;

/// A failed expectation about a value. [`Fault::at`] adds the field to produce an [`InputError`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Completes the sentence "expected …".
    pub expected: String,
    /// The limit that was exceeded, if any.
    pub limit: Option<String>,
}

impl Fault {
    /// Creates a fault for a value of the wrong type or format.
    pub fn new(expected: impl Into<String>) -> Fault {
        Fault { expected: expected.into(), limit: None }
    }

    /// Creates a fault for a value outside a limit.
    pub fn beyond(limit: impl ToString, expected: impl Into<String>) -> Fault {
        Fault { expected: expected.into(), limit: Some(limit.to_string()) }
    }

    /// Adds the field and its value. Both are truncated, because the client chooses field names too.
    pub fn at(self, field: impl AsRef<str>, value: &str) -> InputError {
        let field = shorten(field.as_ref());
        let value = shorten(value);
        let subject = if field.is_empty() { "body" } else { &field };
        InputError {
            code: ErrorCode::InvalidField,
            detail: format!("{subject} is {value}, expected {}", self.expected),
            field: Some(field).filter(|field| !field.is_empty()),
            value: Some(value),
            limit: self.limit,
        }
    }
}

/// A validation error. Nothing in the request was stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct InputError {
    /// The code that the client gets.
    pub code: ErrorCode,
    /// The field's path, such as `events[3].type`, truncated like the value. `None` means the whole body.
    pub field: Option<String>,
    /// The offending JSON text, shortened to [`SHOWN_VALUE_CHARS_MAX`] characters.
    pub value: Option<String>,
    /// A human-readable sentence with the field, the value and the expectation.
    pub detail: String,
    /// The limit that was exceeded, in the field's notation (`100`, `43200s`).
    pub limit: Option<String>,
}

impl InputError {
    /// Creates the error for a body that is not JSON.
    pub(crate) fn malformed(reason: impl std::fmt::Display) -> InputError {
        InputError {
            code: ErrorCode::MalformedJson,
            field: None,
            value: None,
            detail: format!("body is not valid json: {reason}"),
            limit: None,
        }
    }

    /// Creates the error for a required field that is absent, null or empty.
    pub fn missing(field: String) -> InputError {
        InputError {
            code: ErrorCode::MissingField,
            detail: format!("{field} is missing"),
            field: Some(field),
            value: None,
            limit: None,
        }
    }

    /// Creates the error for an unknown field. `known` lists the valid ones.
    pub(crate) fn unknown(field: String, known: &[&str]) -> InputError {
        let field = shorten(&field);
        InputError {
            code: ErrorCode::UnknownField,
            detail: format!("{field} is not a field; known fields: {}", known.join(", ")),
            field: Some(field),
            value: None,
            limit: None,
        }
    }

    /// Creates the error for an oversized value. An empty `field` means the body.
    pub fn too_large(field: String, bytes: usize, limit: usize) -> InputError {
        let subject = if field.is_empty() { "body" } else { &field };
        InputError {
            code: ErrorCode::PayloadTooLarge,
            detail: format!("{subject} is {bytes} bytes, limit {limit}"),
            field: Some(field).filter(|field| !field.is_empty()),
            value: None,
            limit: Some(limit.to_string()),
        }
    }

    /// Creates the error for an unsupported content type.
    pub(crate) fn unsupported_media_type(given: &str, expected: &str) -> InputError {
        let mut error = Fault::new(expected).at("content-type", given);
        error.code = ErrorCode::UnsupportedMediaType;
        error
    }
}

/// Truncates text to [`SHOWN_VALUE_CHARS_MAX`] characters, including a final ellipsis.
pub(crate) fn shorten(text: &str) -> String {
    match text.char_indices().nth(SHOWN_VALUE_CHARS_MAX) {
        None => text.to_owned(),
        Some(_) => {
            let kept = text.chars().take(SHOWN_VALUE_CHARS_MAX - 1);
            kept.chain(std::iter::once('…')).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_names_field_value_and_expectation() {
        let error = Fault::beyond(100, "an integer from 1 to 100").at("spec.max_deliveries", "0");
        assert_eq!(error.to_string(), "spec.max_deliveries is 0, expected an integer from 1 to 100");
        assert_eq!(error.limit.as_deref(), Some("100"));
    }

    #[test]
    fn an_error_is_short_whatever_was_sent() {
        let long = "x".repeat(100_000);
        let error = Fault::new("less").at(&long, &long);
        assert!(error.detail.len() < 300, "{}", error.detail.len());
        assert!(InputError::unknown(long.clone(), &["a"]).detail.len() < 300);
        assert!(InputError::unsupported_media_type(&long, "json").detail.len() < 300);
    }

    #[test]
    fn a_value_is_cut_at_a_character_beyond_the_limit_only() {
        let fits = "é".repeat(SHOWN_VALUE_CHARS_MAX);
        assert_eq!(shorten(&fits), fits);
        let cut = shorten(&"é".repeat(SHOWN_VALUE_CHARS_MAX + 1));
        assert_eq!(cut.chars().count(), SHOWN_VALUE_CHARS_MAX);
        assert!(cut.ends_with("é…"));
    }
}
