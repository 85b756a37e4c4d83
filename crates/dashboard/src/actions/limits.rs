//! The table of actions that clear holds and close circuit breakers.

use super::field::{Field, QUEUE};
use super::outcome::Returns;
use super::{ACTION, Action};

const GROUP: Field = Field::filter("group_id", "Group");
const CLEAR: Action = Action {
    title: "Clear hold",
    body: r#"{"clear":true,"group_id":$group_id}"#,
    done: "Cleared the hold",
    ..ACTION
};

pub(super) const ACTIONS: &[Action] = &[
    Action {
        name: "clear-hold",
        operation: "jobQueues.hold",
        request: "POST jobQueues/$queue:hold",
        returns: Returns::Unused,
        fields: &[QUEUE, GROUP],
        ..CLEAR
    },
    Action {
        name: "clear-limit-hold",
        explanation: "This applies to every queue that uses the limit.",
        operation: "limits.hold",
        request: "POST limits/$limit:hold",
        fields: &[Field::given("limit", "Limit"), GROUP],
        ..CLEAR
    },
    Action {
        name: "close-breaker",
        title: "Close breaker",
        explanation: "Jobs start at full speed, and their failures use retries until it opens again.",
        operation: "jobQueues.closeBreaker",
        request: "POST jobQueues/$queue:closeBreaker",
        body: r#"{"group_id":$group_id}"#,
        returns: Returns::Unused,
        fields: &[QUEUE, GROUP],
        done: "Closed the breaker",
        ..ACTION
    },
];
