//! The actions that retry a job from a step, or with a corrected payload.
//!
//! A form carries the names of the steps that it has shown, so the API refuses it if the job has gone on since.

use axum::http::Method;
use millpond_api::response::{Job, JobRepaired};
use serde_json::{Value, json};

use super::field::{Field, Kind, PAYLOAD, QUEUE, fill};
use super::outcome::Returns;
use super::{ACTION, Action, Affects};
use crate::api::parse;
use crate::error::Result;
use crate::json::for_template;
use crate::visit::{Parameters, Visit};

const JOB: Field = Field::given("id", "Job");
const STEP: Field = Field::given("number", "").of(Kind::Number).required();
const DISCARD: Field = Field::given("discard", "").of(Kind::ShortJson).required();
const JOB_PATH: &str = "jobQueues/$queue/jobs/$id";

const REPAIR: Action = Action {
    request: "POST jobQueues/$queue/jobs/$id:repair",
    returns: Returns::Unused,
    affects: Affects::DiscardedSteps,
    done: "Retried the job",
    ..ACTION
};

const EDIT: Action = Action {
    title: "Edit and retry",
    explanation: "Steps that run again get new idempotency keys. The worker validates the payload.",
    scopes: &["events:write", "events:publish"],
    edits: Some(JOB_PATH),
    ..REPAIR
};

pub(super) const ACTIONS: &[Action] = &[
    Action {
        name: "retry-from-step",
        title: "Retry from here",
        explanation: "A completed step runs again with a new idempotency key, a call sends new jobs, and a wait needs a \
                      new signal. Nothing that they have done is undone.",
        operation: "jobs.repair",
        body: r#"{"from_step_number":$number,"discard":$discard}"#,
        fields: &[QUEUE, JOB, STEP, DISCARD],
        ..REPAIR
    },
    Action {
        name: "edit-and-retry",
        body: r#"{"data":$data,"discard":$discard}"#,
        fields: &[QUEUE, JOB, DISCARD, PAYLOAD],
        ..EDIT
    },
    Action {
        name: "edit-and-retry-from-step",
        body: r#"{"from_step_number":$number,"data":$data,"discard":$discard}"#,
        fields: &[QUEUE, JOB, STEP, DISCARD, PAYLOAD],
        ..EDIT
    },
];

/// Returns the steps that an action would discard, and adds those that it must list to its form.
pub(super) async fn discarded_steps(
    visit: &Visit,
    action: &Action,
    values: &mut Parameters,
) -> Result<Value> {
    let path = fill(JOB_PATH, action.fields, values, Field::segment)?;
    let job: Job = visit.api.get_as(&path).await?;
    let mut members = vec![r#""validate_only":true"#.to_owned()];
    if action.fields.iter().any(|field| field.name == STEP.name) {
        members.push(format!(r#""from_step_number":{}"#, STEP.json(values.get(STEP.name))?));
    }
    if action.edits.is_some() {
        members.push(format!(r#""data":{}"#, job.data.text()));
    }
    let body = format!("{{{}}}", members.join(","));
    let plan: JobRepaired = parse(&visit.api.call(Method::POST, &format!("{path}:repair"), body).await?)?;
    let listed: Vec<_> =
        plan.discarded.iter().filter(|step| step.must_be_listed).map(|step| &step.name).collect();
    values.set(DISCARD.name, json!(listed).to_string());
    Ok(json!({ "steps": for_template(&plan)?["discarded"], "is_editable": super::is_editable(&job) }))
}
