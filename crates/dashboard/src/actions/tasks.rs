//! The actions that run a task or send a signal.
//!
//! The server knows no schemas, so their forms start from the last payload or signal that there was.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use millpond_api::response::{Job, JobStep};
use millpond_api::words::{JobState, StepKind, StepState};
use serde_json::json;
use serde_json::value::RawValue;

use super::edits::is_editable_json;
use super::field::{Field, Kind, QUEUE};
use super::outcome::Returns;
use super::{ACTION, Action};
use crate::error::{Error, Result, optional};
use crate::resource::id;
use crate::timeline::read_steps;
use crate::visit::{Parameters, Visit};

/// The most recent jobs in which a signal is looked for, among the last [`LISTED`].
const SEARCHED: usize = 10;
const LISTED: usize = 100;

const TASK: Field = Field::given("task", "Task").required();
const RUN: Action = Action {
    title: "Run task",
    explanation: "The form starts from the last job's input. The worker validates it.",
    scopes: &["events:publish"],
    request: "POST jobQueues/$queue:send",
    returns: Returns::JobsSent,
    done: "Sent the job",
    ..ACTION
};

pub(super) const ACTIONS: &[Action] = &[
    Action {
        name: "run-task",
        body: r#"{"jobs":[{"data":$data}]}"#,
        fields: &[QUEUE, Field::input("data", "Input", "Any JSON value.").of(Kind::Json).required()],
        ..RUN
    },
    Action {
        name: "run-named-task",
        body: r#"{"jobs":[{"data":{"task":$task,"args":$args,"kwargs":$kwargs}}]}"#,
        fields: &[
            TASK,
            QUEUE,
            Field::input("args", "Arguments", "A JSON array.").of(Kind::Json).required(),
            Field::input("kwargs", "Keyword arguments", "A JSON object.").of(Kind::Json).required(),
        ],
        ..RUN
    },
    Action {
        name: "signal-job",
        title: "Send signal",
        explanation: "The job keeps it until it waits for this name. The form starts from the last signal of that name.",
        scopes: &["events:publish"],
        operation: "jobs.signal",
        request: "POST jobQueues/$queue/jobs/$id:signal",
        body: r#"{"name":$name,"data":$data}"#,
        returns: Returns::Unused,
        fields: &[
            QUEUE,
            Field::given("id", "Job"),
            Field::given("asked", ""),
            Field::input("name", "Name", "The name for which the job waits.").required(),
            Field::input("data", "Data", "Any JSON value. The wait returns it.").of(Kind::Json),
        ],
        done: "Sent the signal",
        ..ACTION
    },
];

/// Fills in the inputs of these actions.
pub(super) async fn prefill(visit: &Visit, action: &Action, values: &mut Parameters) -> Result<()> {
    match action.name {
        "run-task" => {
            let payload = last_payload(visit, values.get("queue"), values.get("queue")).await?;
            values.set("data", payload.unwrap_or_default());
        }
        "run-named-task" => {
            let payload =
                last_payload(visit, values.get("queue"), values.get("task")).await?.unwrap_or_default();
            let members: BTreeMap<String, &RawValue> = serde_json::from_str(&payload).unwrap_or_default();
            for (name, empty) in [("args", "[]"), ("kwargs", "{}")] {
                values.set(name, members.get(name).map_or(empty, |value| value.get()));
            }
        }
        "signal-job" if !values.get("name").is_empty() => {
            let signal = last_signal(visit, values).await?;
            values.set("data", signal.unwrap_or_default());
        }
        _ => {}
    }
    Ok(())
}

/// Refuses arguments of the wrong JSON type, and an empty signal until the user has been asked.
pub(super) fn check(action: &Action, values: &mut Parameters) -> Result<()> {
    match action.name {
        "run-named-task" => {
            for (name, start, expected) in [("args", '[', "array"), ("kwargs", '{', "object")] {
                if !values.get(name).trim_start().starts_with(start) {
                    return Err(Error::invalid(format!("{name} must be a JSON {expected}")));
                }
            }
            Ok(())
        }
        "signal-job" if values.get("asked").is_empty() && is_empty(values.get("data")) => {
            values.set("asked", "1");
            Err(Error::invalid(
                "the signal has no data, which fails a task that expects some; enter it, or send again to confirm",
            ))
        }
        _ => Ok(()),
    }
}

fn is_empty(json: &str) -> bool {
    matches!(&*json.split_whitespace().collect::<String>(), "" | "{}" | "null")
}

async fn recent_jobs(visit: &Visit, queue: &str, task: &str, count: usize) -> Result<Vec<Job>> {
    let filter = json!({ "queue": id("queue", queue)?, "task": task, "order": "newest", "page_size": count });
    Ok(visit.api.find_jobs(filter).await?.jobs)
}

async fn last_payload(visit: &Visit, queue: &str, task: &str) -> Result<Option<String>> {
    let jobs = recent_jobs(visit, queue, task, 1).await?;
    Ok(jobs.first().map(|job| job.data.text()).filter(|json| is_editable_json(json)).map(str::to_owned))
}

/// Returns the data of the last signal with the form's name that a recent job of the same task has taken without failing.
async fn last_signal(visit: &Visit, values: &Parameters) -> Result<Option<String>> {
    let queue = id("queue", values.get("queue"))?;
    let path = format!("jobQueues/{queue}/jobs/{}", id("id", values.get("id"))?);
    let Some(task) = visit.api.get_as::<Job>(&path).await?.task else { return Ok(None) };
    let mut jobs = recent_jobs(visit, queue, &task, LISTED).await?;
    // The newest jobs may all be waiting for this signal still.
    let completed = json!({
        "queue": queue, "task": task, "states": ["completed"], "order": "last_finished", "page_size": SEARCHED,
    });
    jobs.retain(|job| {
        job.state != JobState::Completed && job.state != JobState::Failed && job.step_count.is_some()
    });
    jobs.sort_by_key(|job| std::cmp::Reverse(job.step_count));
    jobs.truncate(SEARCHED);
    jobs.extend(visit.api.find_jobs(completed).await?.jobs);
    let read = async |job: &Job| {
        optional(read_steps(&visit.api, &format!("jobQueues/{queue}/jobs/{}", job.id)).await)
    };
    let journals = try_join_all(jobs.iter().map(read)).await?;
    let has_taken = |step: &&JobStep| {
        step.kind == StepKind::Wait && step.state == StepState::Completed && step.name == values.get("name")
    };
    let last = journals.iter().flatten().flatten().filter(has_taken).max_by_key(|step| step.end_time);
    let data = last.and_then(|step| step.result.as_ref()).map(|result| result.text());
    Ok(data.filter(|json| is_editable_json(json)).map(str::to_owned))
}
