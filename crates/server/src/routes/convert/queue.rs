//! Converts queue requests to commands, and views to responses.
//!
//! The core stores labels, annotations and the display name as one opaque JSON string, which only this module
//! reads and writes.

use std::collections::BTreeMap;

use millpond_api::name::{EnvironmentName, Kind, QueueReference, ResourceName, TopicReference};
use millpond_api::purge::PurgeTarget;
use millpond_api::queue::{self, Condition, ConditionStatus, Queue, QueueMeta, QueueStatus, QueueUpdate};
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::queue::{CreateQueue, QueueRow, QueueView};
use millpond_rules::time::Timestamp;
use millpond_rules::topic::Start;
use serde_json::{Map, Value, json};

use crate::error::ApiError;
use crate::name;
use crate::routes::convert::{spec, why};

/// A key of the annotations JSON. These keys are persisted.
const DISPLAY_NAME: &str = "display_name";
const LABELS: &str = "labels";
const ANNOTATIONS: &str = "annotations";
pub(crate) const NO_ANNOTATIONS: &str = "{}";

/// Builds the command that creates the queue.
pub(crate) fn to_create(
    kind: Kind,
    queue: Box<str>,
    update: &QueueUpdate,
    home: &EnvironmentName,
    validate_only: bool,
) -> Result<CreateQueue, ApiError> {
    let (spec, annotations) = merge(kind, None, update, home)?;
    let start = start_to_core(update.body.start.unwrap_or_default());
    Ok(CreateQueue { name: queue, start, spec, annotations, validate_only })
}

/// Converts a new group's start position.
pub(crate) fn start_to_core(start: queue::Start) -> Start {
    match start {
        queue::Start::Earliest => Start::Earliest,
        queue::Start::Latest => Start::Latest,
    }
}

/// Applies a request to the current queue, or to the defaults, and returns the new spec and annotations.
pub(crate) fn merge(
    kind: Kind,
    current: Option<&QueueView>,
    update: &QueueUpdate,
    home: &EnvironmentName,
) -> Result<(QueueSpec, Box<str>), ApiError> {
    let default = default_of(kind);
    let (base, annotations) = match current {
        Some(view) => (&view.queue.spec, &*view.queue.annotations),
        None => (&default, NO_ANNOTATIONS),
    };
    Ok((
        spec::merge(base, &default, &update.body.spec, &update.mask, home)?,
        merge_annotations(annotations, update),
    ))
}

/// Returns the default spec for a kind of resource.
pub(crate) fn default_of(kind: Kind) -> QueueSpec {
    match kind {
        Kind::Queue => QueueSpec::default(),
        Kind::Group => QueueSpec::group(),
        Kind::Partition | Kind::Topic => QueueSpec::topic(),
    }
}

/// Merges labels, annotations and the display name. A field that the update names is replaced, or removed if
/// it has no value.
pub(super) fn merge_annotations(base: &str, update: &QueueUpdate) -> Box<str> {
    let mut entries: Map<String, Value> = serde_json::from_str(base).unwrap_or_default();
    let QueueUpdate { body, mask } = update;
    let strings = |strings: &Option<BTreeMap<_, _>>| {
        strings.as_ref().filter(|strings| !strings.is_empty()).map(|strings| json!(strings))
    };
    for (named, key, value) in [
        (mask.display_name, DISPLAY_NAME, body.display_name.as_ref().map(|name| json!(name))),
        (mask.labels, LABELS, strings(&body.labels)),
        (mask.annotations, ANNOTATIONS, strings(&body.annotations)),
    ] {
        match value {
            Some(value) if named => drop(entries.insert(key.to_owned(), value)),
            None if named => drop(entries.remove(key)),
            _ => {}
        }
    }
    Value::Object(entries).to_string().into_boxed_str()
}

/// Returns the ID of a queue that a request refers to in `field`. One of another environment is refused.
pub(crate) fn queue_of(
    field: &str,
    reference: &QueueReference,
    home: &EnvironmentName,
) -> Result<Box<str>, ApiError> {
    let name = reference.resolve(home);
    if name.environment() != home {
        let detail = format!("{field} is {name}, expected a queue of {home}");
        return Err(ApiError::field(field, name.to_string(), detail));
    }
    Ok(name.queue().into())
}

/// Like [`queue_of`], but returns the core's name for a topic.
pub(crate) fn topic_of(
    field: &str,
    reference: TopicReference,
    home: &EnvironmentName,
) -> Result<Box<str>, ApiError> {
    topic_id_of(field, reference, home).map(|id| name::topic(&id))
}

/// Returns the ID of a topic that a request refers to in `field`. One of another environment is refused.
pub(crate) fn topic_id_of(
    field: &str,
    reference: TopicReference,
    home: &EnvironmentName,
) -> Result<String, ApiError> {
    match reference {
        TopicReference::Id(id) => Ok(id),
        TopicReference::Name(name) if name.environment() == home => Ok(name.id().to_owned()),
        TopicReference::Name(name) => {
            let detail = format!("{field} is {name}, expected a topic of {home}");
            Err(ApiError::field(field, name.to_string(), detail))
        }
    }
}

/// Converts the target of a purge.
pub(crate) fn purge_target(target: PurgeTarget) -> millpond_rules::queue::PurgeTarget {
    match target {
        PurgeTarget::All => millpond_rules::queue::PurgeTarget::All,
        PurgeTarget::DeadLetters => millpond_rules::queue::PurgeTarget::DeadLetters,
        PurgeTarget::Waiting => millpond_rules::queue::PurgeTarget::Waiting,
    }
}

/// Returns the request path of a field that the core rejects on creation.
pub(crate) fn path_of(field: &str) -> String {
    match field {
        "etag" | "group_id" | "idempotency-key" | "queue_id" | "topic_id" => field.to_owned(),
        "annotations" => "meta.annotations".to_owned(),
        "in_a_row_max" => "spec.lost_lease.in_a_row_max".to_owned(),
        path if path.starts_with("spec.") => path.to_owned(),
        setting => format!("spec.{setting}"),
    }
}

/// Builds the resource, with the fields that apply to its kind.
pub(crate) fn from_view(view: &QueueView, name: ResourceName) -> Queue {
    let row = &view.queue;
    let meta = meta_from(row.generation, view.etag(), [row.created_at, row.updated_at], &row.annotations);
    let kind = name.kind();
    let spec = spec::from_core(&row.spec, kind, name.environment());
    let counts = &view.counters;
    let is_read = matches!(kind, Kind::Group | Kind::Queue);
    let status = QueueStatus {
        observed_generation: row.generation,
        conditions: vec![ready_of(row, is_read)],
        ready_count: counts.ready,
        leased_count: is_read.then_some(counts.leased),
        delayed_count: counts.delayed,
        dead_letter_count: is_read.then_some(counts.dead),
        finished_count: (kind == Kind::Queue).then_some(counts.completed + counts.cancelled),
        paused: is_read.then_some(row.paused_at.is_some()),
        why: is_read.then(|| why::why_of(view)),
    };
    Queue { name, uid: row.uid.to_string(), meta, spec, status }
}

pub(super) fn meta_from(
    generation: u64,
    etag: String,
    [created, updated]: [Timestamp; 2],
    annotations: &str,
) -> QueueMeta {
    let annotations: Value = serde_json::from_str(annotations).unwrap_or_default();
    QueueMeta {
        generation,
        etag,
        create_time: created.as_millis(),
        update_time: updated.as_millis(),
        display_name: annotations.get(DISPLAY_NAME).and_then(Value::as_str).map(str::to_owned),
        labels: strings_of(annotations.get(LABELS)),
        annotations: strings_of(annotations.get(ANNOTATIONS)),
    }
}

fn strings_of(value: Option<&Value>) -> BTreeMap<String, String> {
    let entries = value.and_then(Value::as_object).into_iter().flatten();
    entries.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}

fn ready_of(row: &QueueRow, is_read: bool) -> Condition {
    let kind = "Ready".to_owned();
    match row.paused_at {
        None => Condition {
            kind,
            status: ConditionStatus::True,
            reason: "Open".to_owned(),
            message: if is_read { "accepting and delivering messages" } else { "accepting messages" }
                .to_owned(),
            last_transition_time: row.updated_at.as_millis(),
        },
        Some(since) => Condition {
            kind,
            status: ConditionStatus::False,
            reason: "Paused".to_owned(),
            message: "accepting messages, delivery is paused".to_owned(),
            last_transition_time: since.as_millis(),
        },
    }
}
