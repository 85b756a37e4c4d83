//! Input that a release accepted with a wrong result, and that the server therefore refuses.

use serde_json::Value;

/// The filters of destructive calls. Up to 0.4.0, null in one made the call change what its caller had not selected.
const NULL_FILTERS: [(&str, &[&str]); 9] = [
    ("FailureSelectionInput", &["end_time", "error_id", "exclude_copies"]),
    (
        "JobChangeAllInput",
        &["batch_id", "flow_id", "group_id", "ids", "queue", "singleton_key", "states", "text"],
    ),
    ("JobChangeAllInput", &["created_after", "created_before", "finished_after", "finished_before"]),
    ("JobRedriveInput", &["created_before", "ids", "source_queue"]),
    ("JobUnscheduleInput", &["key"]),
    ("JobWakeInput", &["name"]),
    ("PurgeInput", &["target"]),
    ("RedriveInput", &["end_time", "message_ids", "start_time"]),
    ("ReplayInput", &["end_time", "message_ids", "start_time"]),
];

/// Removes that input, and nothing else, from a release's recorded routes.
pub(crate) fn corrected(mut routes: Value) -> Value {
    for (schema, filters) in NULL_FILTERS {
        for filter in filters {
            for keyword in ["type", "enum"] {
                let pointer = format!("/schemas/{schema}/properties/{filter}/{keyword}");
                if let Some(Value::Array(allowed)) = routes.pointer_mut(&pointer) {
                    allowed.retain(|value| !value.is_null() && value != "null");
                }
            }
        }
    }
    routes
}
