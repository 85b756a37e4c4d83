//! The error body.

use serde_json::{Value, json};

use crate::ErrorCode;
use crate::json_schema::{about, answer_with, boolean, component, integer, text, words};
use crate::limits::SHOWN_VALUE_CHARS_MAX;
use crate::problem::TYPE_PREFIX;

pub(super) fn all() -> Vec<(&'static str, Value)> {
    let page = json!({ "type": "string", "format": "uri", "pattern": format!("^{TYPE_PREFIX}[a-z-]+$") });
    let codes = words(ErrorCode::all().iter().map(|code| code.as_str()));
    let problem = answer_with(
        vec![
            ("type", about(page, "The documentation URL of the error code.")),
            ("title", about(json!({ "type": "string" }), "A short summary, constant for each code.")),
            ("status", about(integer(400..=599), "The HTTP status.")),
            ("detail", about(json!({ "type": "string" }), "An explanation of this occurrence.")),
            (
                "instance",
                about(json!({ "type": "string" }), "The id of the request, as in `Millpond-Request-Id`."),
            ),
            ("code", about(codes, "The machine-readable error code.")),
            ("retryable", about(boolean(), "Whether the same request may succeed later.")),
            (
                "effect",
                about(words(["applied", "none", "unknown"]), "Whether the failed request changed anything."),
            ),
        ],
        vec![
            (
                "retry_after_ms",
                about(json!({ "type": "integer", "minimum": 0 }), "Milliseconds to wait before retrying."),
            ),
            (
                "reason",
                about(
                    json!({ "type": "string" }),
                    "A case of the code: `dead_letter_missing`, `role_refused`, `steps_not_listed` or `task_has_steps`. Later releases may add others.",
                ),
            ),
            ("field", about(json!({ "type": "string" }), "The path of the invalid field.")),
            ("value", about(text(0..=SHOWN_VALUE_CHARS_MAX), "The invalid value, truncated.")),
            ("limit", about(json!({ "type": "string" }), "The limit that was exceeded.")),
        ],
    );
    vec![("Problem", about(problem, "An error, as RFC 9457 problem details."))]
}

/// A problem with one of these codes.
pub fn problem_of(codes: &[ErrorCode]) -> Value {
    let codes = words(codes.iter().map(|code| code.as_str()));
    json!({ "allOf": [component("Problem"), { "type": "object", "properties": { "code": codes } }] })
}
