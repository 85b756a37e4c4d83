//! Works the fair queue and the debounced jobs of `fixtures/record/ordering.sh` and `intake.sql`.

use serde_json::json;

use super::jobs::Queue;
use crate::server::Server;

pub(super) fn groups_keep_their_turns(server: &Server) {
    let order = ["acme-2", "zenith-1", "ungrouped", "acme-3", "acme-4", "zenith-2", "acme-5"];
    Queue(server, "fair").assert_completes(&order);
}

/// The maximum delay counts from the release's send, so this one does not postpone the job.
pub(super) fn a_send_replaces_a_debounced_job(server: &Server) {
    let queue = Queue(server, "debounced");
    let job = json!({
        "data": {"name": "edited"}, "singleton_key": "capped", "debounce_delay": "5000s",
        "debounce_delay_max": "5000s",
    });
    queue.assert_refuses(&job, "debounced", "draft");
    queue.assert_fetches(&[]);
}

pub(crate) fn assert_sql_sends_are_debounced(server: &Server) {
    let queue = Queue(server, "intake-debounced");
    queue.await_job("last", &json!({"state": "created"}));
    queue.assert_fetches(&[]);
    queue.assert_fetches_with(json!({"ignore_start_at": true}), &["last"]);
}
