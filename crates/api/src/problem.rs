//! Error bodies: RFC 9457 problem details with extension members.
//!
//! The code determines `type`, `title`, `status` and `retryable`. `detail`, `reason`, `field`, `value` and
//! `limit` describe the occurrence. Internal causes go only to the log.
//!
//! The `type` URL spells the code with hyphens (`/errors/queue-limit`), while its page in `docs/errors` uses
//! underscores (`queue_limit.md`). A site that serves the pages must map between the two.

use serde::Serialize;

use crate::input_error::shorten;
use crate::{ErrorCode, InputError};

/// The content type of an error body.
pub const MEDIA_TYPE: &str = "application/problem+json";

/// Where the pages of `docs/errors` are published, one per code.
pub const TYPE_PREFIX: &str = "https://millpond.dev/errors/";

/// The effect of a failed request on stored state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    /// Everything was stored, although the response is an error.
    Applied,
    /// Nothing was stored.
    None,
    /// The outcome is unknown. Retry with the same idempotency key.
    Unknown,
}

/// A case of an error code that clients treat in its own way, so that they need not read `detail`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// The dead-letter queue in `value` does not exist.
    DeadLetterMissing,
    /// The key's role, which is in `value`, never permits the operation.
    RoleRefused,
    /// A repair would discard steps that have had an effect, and `discard` does not list them.
    StepsNotListed,
    /// The task in `value` cannot become a workflow, because it has unfinished jobs with steps.
    TaskHasSteps,
}

/// An error response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The code.
    pub code: ErrorCode,
    /// One sentence about this occurrence, lower case without full stop.
    pub detail: String,
    /// The request ID, which also appears in the log.
    pub instance: String,
    /// The request's effect on stored state.
    pub effect: Effect,
    /// When to try again, for retryable codes. The `Retry-After` header is this in whole seconds, rounded up.
    pub retry_after_ms: Option<u64>,
    /// The case of the code.
    pub reason: Option<Reason>,
    /// The invalid field.
    pub field: Option<String>,
    /// The field's value, as JSON text.
    pub value: Option<String>,
    /// The limit that was exceeded, in the field's notation.
    pub limit: Option<String>,
}

impl Problem {
    /// Creates an error with the code's default effect and no field.
    pub fn new(code: ErrorCode, detail: impl Into<String>, request_id: impl Into<String>) -> Problem {
        Problem {
            code,
            detail: detail.into(),
            instance: request_id.into(),
            effect: code.effect(),
            retry_after_ms: None,
            reason: None,
            field: None,
            value: None,
            limit: None,
        }
    }

    /// Converts a validation error.
    pub fn from_input(error: InputError, request_id: impl Into<String>) -> Problem {
        let mut problem = Problem::new(error.code, error.detail, request_id);
        problem.field = error.field;
        problem.value = error.value;
        problem.limit = error.limit;
        problem
    }

    /// Sets the delay before the client should retry.
    pub fn retry_after_ms(mut self, milliseconds: u64) -> Problem {
        self.retry_after_ms = Some(milliseconds);
        self
    }

    /// Returns the `type` member, which is the URL of the code's page.
    pub fn type_uri(&self) -> String {
        format!("{TYPE_PREFIX}{}", self.code.kebab())
    }

    /// Renders the response body.
    pub fn render(&self) -> String {
        let body = Body {
            type_uri: self.type_uri(),
            title: self.code.title(),
            status: self.code.status(),
            detail: &self.detail,
            instance: &self.instance,
            code: self.code.as_str(),
            retryable: self.code.retryable(),
            effect: self.effect,
            retry_after_ms: self.retry_after_ms,
            reason: self.reason,
            field: self.field.as_deref(),
            value: self.value.as_deref().map(shorten),
            limit: self.limit.as_deref(),
        };
        serde_json::to_string(&body).expect("strings and numbers serialize")
    }
}

#[derive(Serialize)]
struct Body<'a> {
    #[serde(rename = "type")]
    type_uri: String,
    title: &'static str,
    status: u16,
    detail: &'a str,
    instance: &'a str,
    code: &'static str,
    retryable: bool,
    effect: Effect,
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<Reason>,
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<&'a str>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fault;

    #[test]
    fn a_refused_input_becomes_a_body_with_field_value_and_limit() {
        let error =
            Fault::beyond("43200s", "a duration from 1s to 43200s").at("visibility_timeout", "\"0s\"");
        let expected = concat!(
            r#"{"type":"https://millpond.dev/errors/invalid-field","title":"field has an invalid value","#,
            r#""status":400,"detail":"visibility_timeout is \"0s\", expected a duration from 1s to 43200s","#,
            r#""instance":"req_1","code":"invalid_field","retryable":false,"effect":"none","#,
            r#""field":"visibility_timeout","value":"\"0s\"","limit":"43200s"}"#
        );
        assert_eq!(Problem::from_input(error, "req_1").render(), expected);
    }

    #[test]
    fn absent_members_are_left_out_and_present_ones_are_not() {
        let problem = Problem::new(ErrorCode::OutcomeUnknown, "connection to the store was lost", "req_2");
        let expected = concat!(
            r#"{"type":"https://millpond.dev/errors/outcome-unknown","#,
            r#""title":"request may or may not have been committed","status":503,"#,
            r#""detail":"connection to the store was lost","instance":"req_2","code":"outcome_unknown","#,
            r#""retryable":true,"effect":"unknown","retry_after_ms":250}"#
        );
        assert_eq!(problem.retry_after_ms(250).render(), expected);
    }

    #[test]
    fn a_long_value_is_shortened() {
        let mut problem = Problem::new(ErrorCode::InvalidField, "too long", "req_3");
        problem.value = Some("v".repeat(101));
        let body: serde_json::Value = serde_json::from_str(&problem.render()).expect("valid json");
        assert_eq!(body["value"].as_str().map(|value| value.chars().count()), Some(100));
    }
}
