//! Converts subscription requests to commands, and views to responses.

use millpond_api::name::EnvironmentName;
use millpond_api::publish::DEFAULT_TOPIC;
use millpond_api::queue::{Condition, ConditionStatus};
use millpond_api::subscription::{self, Subscription, SubscriptionStatus, SubscriptionUpdate};
use millpond_rules::record::SubscriptionRow;
use millpond_rules::topic::event::{PutSubscription, SubscriptionSpec, SubscriptionView};

use super::queue::{NO_ANNOTATIONS, merge_annotations, meta_from, queue_of, topic_id_of};
use crate::error::ApiError;

pub(crate) fn name_of(home: &EnvironmentName, id: &str) -> String {
    format!("{home}/subscriptions/{id}")
}

/// Applies a request to the current subscription, or to the defaults if there is none.
pub(crate) fn merge(
    id: &str,
    current: Option<&SubscriptionRow>,
    update: &SubscriptionUpdate,
    home: &EnvironmentName,
) -> Result<PutSubscription, ApiError> {
    let own = name_of(home, id);
    if let Some(name) = update.name.as_ref().filter(|name| **name != own) {
        return Err(ApiError::field("name", name, format!("name is {name}, expected {own}")));
    }
    // The current spec, if the request leaves this field of it alone.
    let kept = |field| current.map(|row| &row.spec).filter(|_| !update.changes(field));
    let topic = match (kept("topic"), update.topic.clone()) {
        (Some(spec), _) => spec.topic.clone(),
        (None, Some(topic)) => topic_id_of("spec.topic", topic, home)?.into(),
        (None, None) => DEFAULT_TOPIC.into(),
    };
    let queue = match (kept("queue"), &update.queue) {
        (Some(spec), _) => spec.queue.clone(),
        (None, Some(queue)) => queue_of("spec.queue", queue, home)?,
        (None, None) => return Err(ApiError::missing("spec.queue")),
    };
    let boxed = |entries: &[String]| entries.iter().map(|entry| entry.as_str().into()).collect();
    let mut spec = SubscriptionSpec::new(topic, queue);
    spec.types = kept("types").map_or_else(|| boxed(&update.types), |spec| spec.types.clone());
    spec.sources = kept("sources").map_or_else(|| boxed(&update.sources), |spec| spec.sources.clone());
    spec.paused = kept("paused").map_or(update.paused, |spec| spec.paused);
    let mut put = PutSubscription::new(id, spec);
    put.annotations = merge_annotations(current.map_or(NO_ANNOTATIONS, |row| &row.annotations), &update.meta);
    Ok(put)
}

pub(crate) fn from_view(view: &SubscriptionView, home: &EnvironmentName) -> Subscription {
    let row = &*view.row;
    let SubscriptionSpec { topic, queue, types, sources, paused, .. } = row.spec.clone();
    let (status, reason, message) = match (view.queue_missing, paused) {
        (true, _) => (
            ConditionStatus::False,
            "QueueNotFound",
            format!("queue {queue} does not exist; events are not delivered"),
        ),
        (false, true) => (ConditionStatus::False, "Paused", "paused; events are not delivered".to_owned()),
        (false, false) => {
            (ConditionStatus::True, "Routing", format!("routing matching events to queue {queue}"))
        }
    };
    let last_transition_time = row.updated_at.as_millis();
    let ready = Condition {
        kind: "Ready".to_owned(),
        status,
        reason: reason.to_owned(),
        message,
        last_transition_time,
    };
    Subscription {
        name: name_of(home, &row.id),
        uid: row.uid.to_string().replacen("que_", "sub_", 1),
        meta: meta_from(row.generation, row.etag(), [row.created_at, row.updated_at], &row.annotations),
        spec: subscription::SubscriptionSpec {
            topic: format!("{home}/topics/{topic}"),
            types,
            sources,
            queue: format!("{home}/queues/{queue}"),
            paused,
        },
        status: SubscriptionStatus {
            observed_generation: row.generation,
            conditions: vec![ready],
            pending_count: view.pending,
        },
    }
}
