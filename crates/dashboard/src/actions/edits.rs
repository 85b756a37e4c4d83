//! The actions that edit settings or a job. Their forms start with the current values.
//!
//! Only the fields that the user changes are sent, so a form that was left open does not undo another change, and an
//! untouched setting does not become an override of a worker's declaration.

use millpond_api::response::{Job, JobQueue};
use serde_json::{Value, json};

use super::field::{Field, Kind, PAYLOAD, QUEUE, RESOURCE, TIER_WEIGHTS, fill};
use super::outcome::Returns;
use super::{ACTION, Action};
use crate::api::parse;
use crate::error::{Error, Result};
use crate::format::readable_duration;
use crate::json::{for_template, text};
use crate::payload::hidden_label;
use crate::visit::{Parameters, Visit};

/// The largest payload that can be edited. A form holds it twice, percent-encoded.
const EDITED_BYTES_MAX: usize = 128 << 10;
/// Starts the name of the hidden field that holds an input's original value.
pub(super) const ORIGINAL: &str = "was_";

const CHANGES: Field = Field::derived("changes").of(Kind::Json);
const CONCURRENCY: Field =
    Field::input("concurrency_max", "Concurrency limit", "The most that run at once, across all workers.")
        .of(Kind::Number);
const ATTEMPTS: Field =
    Field::input("max_deliveries", "Attempt limit", "Empty restores the default.").of(Kind::Number);
const LEASE: Field = duration("visibility_timeout", "Lease duration", "1s to 12h.");
const DELAY: Field = duration("delay", "Delay", "Of each new message: 0s to 12h.");
const DEAD_LETTER_QUEUE: Field = Field::input("dead_letter_queue", "Dead-letter queue", "An existing queue.");
const RETRY_LIMIT: Field = Field::input("retry_limit", "Retry limit", "Retries after the first attempt.")
    .of(Kind::Number)
    .required();

const fn duration(name: &'static str, label: &'static str, hint: &'static str) -> Field {
    Field::input(name, label, hint).of(Kind::Duration).required()
}

const SETTINGS: Action = Action {
    title: "Save settings",
    edits: Some("$resource"),
    request: "PATCH $resource",
    body: r#"{"spec":$changes}"#,
    done: "Saved the settings",
    ..ACTION
};

/// Follows the name of a rate in that of its checkbox, which stands for the rate's `count_resumes: false`.
const EXEMPTS_RESUMES: &str = "_exempts_resumes";

pub(super) const ACTIONS: &[Action] = &[
    Action {
        name: "edit-job-queue",
        explanation: "The first three limits and the weights apply at once. The other settings apply to new jobs, \
                      unless their sender or task has its own value.",
        edits: Some("jobQueues/$queue"),
        request: "PATCH jobQueues/$queue",
        body: "$changes",
        returns: Returns::Unused,
        fields: &[
            QUEUE,
            CHANGES,
            Field::input("rate_limit", "Rate limit", "The most starts in any window, such as 100/1m.")
                .of(Kind::Rate),
            Field::input(
                "rate_limit_exempts_resumes",
                "Exempt resumed jobs from the rate limit",
                "A job that continues after a sleep or wait is neither counted nor delayed.",
            )
            .of(Kind::Flag),
            Field::input("group_rate_limit", "Group rate limit", "The most starts of each group.")
                .of(Kind::Rate),
            Field::input(
                "group_rate_limit_exempts_resumes",
                "Exempt resumed jobs from the group rate limit",
                "",
            )
            .of(Kind::Flag),
            CONCURRENCY,
            TIER_WEIGHTS,
            RETRY_LIMIT,
            duration("retry_delay", "Retry delay", "Such as 30s or 5m."),
            Field::input("retry_backoff", "Exponential backoff", "Doubles the delay with each retry.")
                .of(Kind::Flag),
            Field::input("retry_delay_max", "Longest retry delay", "With backoff.").of(Kind::Duration),
            duration("expire_in", "Attempt timeout", "1s to 14d."),
            Field::input("heartbeat", "Heartbeat", "The longest time between a worker's heartbeats.")
                .of(Kind::Duration),
            duration("retention", "Retention", "How long a job may wait."),
            duration("delete_after", "Keep finished jobs for", "0s keeps them until they are deleted."),
            Field::input(
                "delete_failed_after",
                "Keep failed jobs for",
                "Cancelled ones too. Default: as finished jobs.",
            )
            .of(Kind::Duration),
            Field::input("dead_letter", "Dead-letter queue", "An existing job queue."),
        ],
        ..SETTINGS
    },
    Action {
        name: "edit-queue",
        fields: &[
            RESOURCE,
            CHANGES,
            ATTEMPTS,
            LEASE,
            CONCURRENCY,
            DELAY,
            duration("retention", "Retention", "60s to 14d."),
            duration("finished_retention", "Keep acked messages for", "0s to 14d."),
            DEAD_LETTER_QUEUE,
        ],
        kinds: &["queue"],
        ..SETTINGS
    },
    Action {
        name: "edit-group",
        fields: &[RESOURCE, CHANGES, ATTEMPTS, LEASE, CONCURRENCY, DEAD_LETTER_QUEUE],
        kinds: &["group"],
        ..SETTINGS
    },
    Action {
        name: "edit-topic",
        fields: &[RESOURCE, CHANGES, DELAY, duration("retention", "Retention", "60s to 30d.")],
        kinds: &["topic"],
        ..SETTINGS
    },
    Action {
        name: "edit-job",
        title: "Save job",
        explanation: "A job that has started by then is not changed.",
        edits: Some("jobQueues/$queue/jobs/$id"),
        request: "POST jobQueues/$queue:update",
        body: r#"{"id":$id,"job":$changes}"#,
        returns: Returns::JobsUpdated,
        fields: &[
            QUEUE,
            Field::given("id", "Job"),
            CHANGES,
            PAYLOAD,
            Field::input("priority", "Priority", "Higher runs first.").of(Kind::Number).required(),
            Field::input("cost", "Cost", "What a start uses of the queue's named limit. Empty counts as 1.")
                .of(Kind::Number),
            RETRY_LIMIT,
            Field::input("delay", "Delay", "From now, such as 5m. Empty keeps its start time."),
        ],
        noun: "job",
        done: "Changed",
        ..ACTION
    },
];

/// Returns whether a form can hold a job's payload. An edit of one that is hidden, or that a codec has encoded, would destroy it.
pub(crate) fn is_editable(job: &Job) -> bool {
    is_editable_json(job.data.text())
}

pub(super) fn is_editable_json(data: &str) -> bool {
    data.len() <= EDITED_BYTES_MAX
        && hidden_label(data.as_bytes()).is_none()
        && !data.contains(r#""$encoded":"#)
}

async fn editable_job(visit: &Visit, path: &str) -> Result<Value> {
    let job: Job = visit.api.get_as(path).await?;
    if !is_editable(&job) {
        let limit = EDITED_BYTES_MAX >> 10;
        return Err(Error::invalid(format!(
            "this payload is encoded, hidden or over {limit} KiB; change it with an SDK"
        )));
    }
    for_template(&job)
}

/// Fills in the inputs of an edit, and their original values.
pub(super) async fn prefill(visit: &Visit, action: &Action, values: &mut Parameters) -> Result<()> {
    let Some(path) = action.edits else { return Ok(()) };
    let path = fill(path, action.fields, values, Field::segment)?;
    let current = match action.name {
        "edit-job" | "edit-and-retry" | "edit-and-retry-from-step" => editable_job(visit, &path).await?,
        "edit-job-queue" => json!(visit.api.get_as::<JobQueue>(&path).await?.spec),
        _ => visit.api.get(&path).await?["spec"].take(),
    };
    let short = |value: &Value| readable_duration(text(value)).replace(" min", "m").replace(' ', "");
    for field in action.fields.iter().filter(|field| field.is_input()) {
        let value = match field.name.strip_suffix(EXEMPTS_RESUMES) {
            Some(rate) => &Value::Bool(current[rate]["count_resumes"] == false),
            None => &current[field.name],
        };
        let shown = match (value, field.kind) {
            (Value::Null | Value::Bool(false), _) => String::new(),
            (_, Kind::Flag) => "1".to_owned(),
            (value, Kind::Duration) => short(value),
            (value, Kind::Rate) => format!("{}/{}", value["max"], short(&value["per"])),
            // The API returns the full name of a dead-letter queue.
            (Value::String(name), Kind::Text) => name.rsplit('/').next().unwrap_or_default().to_owned(),
            (Value::String(value), _) => value.clone(),
            (value, _) => value.to_string(),
        };
        values.set(&format!("{ORIGINAL}{}", field.name), &shown);
        values.set(field.name, shown);
    }
    Ok(())
}

/// Returns a JSON object of the inputs that differ from their original values.
pub(super) fn changes(action: &Action, values: &Parameters) -> Result<String> {
    let is_changed = |name: &str| values.get(name).trim() != values.get(&format!("{ORIGINAL}{name}")).trim();
    let mut members = Vec::new();
    for field in
        action.fields.iter().filter(|field| field.is_input() && !field.name.ends_with(EXEMPTS_RESUMES))
    {
        let checkbox = format!("{}{EXEMPTS_RESUMES}", field.name);
        let checkbox = action.fields.iter().find(|other| other.name == checkbox);
        if !is_changed(field.name) && !checkbox.is_some_and(|checkbox| is_changed(checkbox.name)) {
            continue;
        }
        let mut encoded = field.json(values.get(field.name).trim())?;
        if let Some(checkbox) = checkbox
            && checkbox.is_checked(values.get(checkbox.name))?
        {
            let mut rate: Value = parse(encoded.as_bytes())?;
            if rate.is_object() {
                rate["count_resumes"] = false.into();
                encoded = rate.to_string();
            } else if is_changed(checkbox.name) {
                return Err(Error::invalid(format!("{} is required to exempt resumed jobs", field.name)));
            }
        }
        members.push(format!("\"{}\":{encoded}", field.name));
    }
    Ok(format!("{{{}}}", members.join(",")))
}
