//! Schemas of triggers, deployments, push statistics and the signing secret.

use serde_json::{Value, json};

use super::queues::queue_reference;
use crate::deployment::DEPLOYMENT_NAMES;
use crate::json_schema::{
    about, answer, answer_with, boolean, component, count, duration_in, input, integer, list, nullable, time,
    topic_id, words,
};
use crate::lease::VISIBILITY_TIMEOUT;
use crate::limits::{
    DEPLOYMENT_ID_BYTES_MAX, LEASED_MAX, PUSHES_KEPT_MAX, TARGET_BYTES_MAX, TOPIC_ID_BYTES_MAX,
    TRIGGER_DELIVERIES_MAX, TRIGGERS_MAX,
};
use crate::name;
use crate::push::PushOutcome;
use crate::signing_secret::{GRACE, ROTATE_NAMES};
use crate::trigger::{
    BATCH_SIZE, BATCH_TIMEOUT, INITIAL_DELAY, RETRY_AFTER, TARGET_PATTERN, TOPIC_PATTERN, TRIGGER_NAMES,
};

type Fields = Vec<(&'static str, Value)>;

pub(super) fn all() -> Fields {
    vec![
        ("Deployment", deployment()),
        ("DeploymentInput", deployment_input()),
        ("DeploymentList", answer(vec![("deployments", all_of("Deployment"))])),
        ("PushCounts", push_counts()),
        ("PushRecord", push_record()),
        ("RotateInput", rotate_input()),
        ("SigningSecret", signing_secret()),
        ("Trigger", trigger()),
        ("TriggerInput", trigger_input()),
        ("TriggerList", answer(vec![("triggers", all_of("Trigger"))])),
        ("TriggerPushes", trigger_pushes()),
        ("TriggerTrouble", trouble()),
    ]
}

/// The id of a deployment.
pub fn deployment_id() -> Value {
    json!({ "type": "string", "pattern": name::TOPIC_ID_PATTERN, "maxLength": DEPLOYMENT_ID_BYTES_MAX })
}

fn string() -> Value {
    json!({ "type": "string" })
}

fn all_of(item: &str) -> Value {
    list(component(item), 0..=TRIGGERS_MAX)
}

fn whole_name() -> Value {
    about(string(), "The full resource name.")
}

/// Returns the required fields.
fn addresses() -> Fields {
    let topic = json!({
        "type": "string",
        "pattern": TOPIC_PATTERN,
        "maxLength": TOPIC_ID_BYTES_MAX + 1,
        "examples": ["orders-*"],
    });
    let target = json!({
        "type": "string",
        "pattern": TARGET_PATTERN,
        "maxLength": TARGET_BYTES_MAX,
        "examples": ["http://127.0.0.1:3000/queue"],
    });
    vec![
        ("topic", about(topic, "A topic id, or an id prefix followed by `*`.")),
        ("group", about(topic_id(), "The id of the consumer group, created if necessary.")),
        ("target", about(target, "The push URL, on an allowed network, without user info or fragment.")),
    ]
}

fn durations() -> Fields {
    vec![
        ("retry_after", duration_in(RETRY_AFTER)),
        ("initial_delay", duration_in(INITIAL_DELAY)),
        ("visibility_timeout", duration_in(VISIBILITY_TIMEOUT)),
    ]
}

fn bounds() -> Fields {
    let deliveries = integer(1..=TRIGGER_DELIVERIES_MAX);
    let concurrency = integer(1..=LEASED_MAX);
    vec![
        (
            "max_deliveries",
            about(deliveries, "The delivery limit of a message in the group. Default: unlimited."),
        ),
        (
            "max_concurrency",
            about(concurrency, "The maximum number of the group's messages in flight, enforced exactly."),
        ),
        (
            "dead_letter_queue",
            about(queue_reference(), "The queue that receives messages that reach `max_deliveries`."),
        ),
    ]
}

fn batching() -> Fields {
    let size = "Pushes CloudEvents batches of up to this size, which the response settles. Default: single messages.";
    vec![
        ("max_batch_size", about(integer(BATCH_SIZE), size)),
        ("max_batch_timeout", duration_in(BATCH_TIMEOUT)),
    ]
}

fn trigger_input() -> Value {
    let may = durations().into_iter().chain(bounds()).chain(batching()).collect();
    about(input(TRIGGER_NAMES, addresses(), may), "A trigger to create.")
}

fn trigger() -> Value {
    let mut fields = vec![
        ("name", whole_name()),
        ("trigger_id", topic_id()),
        ("uid", about(string(), "A unique id. A resource recreated with the same name gets a new one.")),
        ("deployment", nullable(about(deployment_id(), "The deployment that it belongs to."))),
        ("current", about(boolean(), "Whether its deployment is the most recent one.")),
        ("starts_at", about(time(), "When pushes start.")),
        ("create_time", time()),
        ("state", about(words(["active", "down", "starting"]), "The delivery status.")),
        ("trouble", nullable(component("TriggerTrouble"))),
        ("pushes", nullable(component("PushCounts"))),
    ];
    fields.extend(addresses());
    fields.extend(durations());
    fields.extend(bounds().into_iter().map(|(name, schema)| (name, nullable(schema))));
    about(
        answer_with(fields, batching()),
        "Pushes a consumer group's messages from matching topics to a target.",
    )
}

fn trouble() -> Value {
    let fields = vec![
        ("since", time()),
        ("error", about(string(), "The error of the last attempt.")),
        ("next_try", about(time(), "The time of the next attempt.")),
    ];
    about(answer(fields), "Why pushes to the target are suspended.")
}

fn deployment_input() -> Value {
    let triggers = list(component("TriggerInput"), 1..=TRIGGERS_MAX);
    let triggers =
        about(triggers, "The triggers, which get the ids `DEPLOYMENT-1`, `DEPLOYMENT-2` and so on.");
    about(
        input(DEPLOYMENT_NAMES, vec![("triggers", triggers)], Vec::new()),
        "Replaces the deployment's triggers.",
    )
}

fn deployment() -> Value {
    let fields = vec![
        ("name", whole_name()),
        ("deployment_id", deployment_id()),
        (
            "current",
            about(boolean(), "Whether it is the latest deployment, which gets messages sent without one."),
        ),
        ("create_time", about(time(), "When it was last deployed.")),
        ("triggers", all_of("Trigger")),
        ("pushes", nullable(component("PushCounts"))),
    ];
    about(answer(fields), "Triggers that are deployed and removed together.")
}

fn push_counts() -> Value {
    let number = || json!({ "type": "integer", "minimum": 0 });
    let milliseconds = || nullable(number());
    let failing = "Whether at least 3, and most, of a trigger's last 10 pushes in the past hour failed or were a \
                   third or later delivery. A deployment is failing if one of its triggers is.";
    let fields = vec![
        ("total", about(count(), "Completed pushes.")),
        ("succeeded", about(count(), "Pushes with a 2xx response.")),
        ("failed", about(count(), "Pushes with any other response.")),
        ("broken", about(count(), "Pushes whose connection broke before a response.")),
        ("gave_up", about(count(), "Pushes with no response before the lease expired.")),
        ("unreachable", about(count(), "Pushes that could not connect.")),
        ("unwritable", about(count(), "Messages that could not be encoded as a push request.")),
        ("in_flight", about(count(), "Pushes awaiting a response.")),
        (
            "duration_p50_ms",
            about(milliseconds(), "The median duration of recent pushes that reached the target."),
        ),
        ("duration_p99_ms", about(milliseconds(), "The 99th percentile of the same durations.")),
        ("duration_total_ms", about(number(), "The total duration of all pushes.")),
        (
            "retry_depth_max",
            about(number(), "The highest delivery count among each trigger's last 100 pushes."),
        ),
        ("failing", about(boolean(), failing)),
    ];
    let recent = vec![
        ("last_error", about(string(), "The most recent error among each trigger's last 100 pushes.")),
        ("last_time", about(time(), "When the last push completed.")),
    ];
    about(answer_with(fields, recent), "Push counts since the server started. Null if it does not push.")
}

fn push_record() -> Value {
    let inline = "Whether the push carried the payload. If not, the handler fetches the message by id.";
    answer(vec![
        ("at", about(time(), "When the push completed.")),
        ("message_id", string()),
        (
            "delivery_count",
            about(
                json!({ "type": "integer", "minimum": 1 }),
                "The number of deliveries, including this one.",
            ),
        ),
        ("inline", about(boolean(), inline)),
        ("duration_ms", json!({ "type": "integer", "minimum": 0 })),
        ("outcome", words(PushOutcome::ALL.map(PushOutcome::word))),
        (
            "status",
            about(json!({ "type": ["integer", "null"] }), "The HTTP status, if there was a response."),
        ),
        (
            "error",
            about(nullable(string()), "The start of a non-2xx response body, or why there was no response."),
        ),
    ])
}

fn trigger_pushes() -> Value {
    let last = list(component("PushRecord"), 0..=PUSHES_KEPT_MAX);
    answer(vec![
        ("pushes", nullable(component("PushCounts"))),
        ("last", about(last, "Recent pushes, newest first.")),
    ])
}

fn rotate_input() -> Value {
    let grace = duration_in(GRACE);
    about(
        input(ROTATE_NAMES, Vec::new(), vec![("grace", grace)]),
        "How long pushes are also signed with the old secret.",
    )
}

fn signing_secret() -> Value {
    let previous = nullable(about(time(), "When the previous secret is retired. Null if there is none."));
    answer(vec![
        ("secret", about(string(), "`whsec_` followed by 32 bytes in base64, as in Standard Webhooks.")),
        ("since", time()),
        ("previous_until", previous),
    ])
}
