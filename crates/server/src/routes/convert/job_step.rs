//! Converts steps and signals between the API and the core.

use std::sync::Arc;

use millpond_api::response::{JobStep, JobStepList, JobStepResult, JobWait, Json};
use millpond_api::shape::Parsed;
use millpond_api::words::StepOutcome;
use millpond_rules::id::LeaseGeneration;
use millpond_rules::job::{JobId, NewSignal, NewStep, StepPage, StepStored, StepView, Suspension};

use super::job_input::{job_id, span};
use super::value::{time, variant};

/// Returns a field's JSON. Null is a value here, because JavaScript tells it from `undefined`.
fn json(value: &Parsed<'_>) -> Option<Arc<str>> {
    (*value != Parsed::Absent).then(|| value.text().unwrap_or("null").into())
}

pub(crate) fn new_step(body: &Parsed<'_>) -> NewStep {
    NewStep {
        id: job_id(body.get("id")).unwrap_or_default(),
        generation: LeaseGeneration(body.get("lease_generation").number().unwrap_or_default()),
        kind: body.get("kind").text().map(variant).unwrap_or_default(),
        name: body.get("name").boxed().unwrap_or_default(),
        occurrence: body.get("occurrence").number().unwrap_or(1),
        result: json(body.get("result")),
        duration: span(body.get("duration")),
    }
}

pub(crate) fn new_signal(id: JobId, body: &Parsed<'_>) -> NewSignal {
    NewSignal {
        id,
        name: body.get("name").boxed().unwrap_or_default(),
        data: json(body.get("data")),
        idempotency_key: body.get("idempotency_key").boxed(),
    }
}

fn step(StepView { number, row, result }: &StepView) -> JobStep {
    JobStep {
        number: *number,
        kind: variant(row.kind),
        name: row.name.to_string(),
        occurrence: row.occurrence,
        state: variant(row.state),
        result: result.as_deref().map(Json::new),
        start_time: time(row.started_at),
        end_time: row.ended_at.map(time),
        deadline: row.deadline.map(time),
        superseded: row.superseded.then_some(true),
    }
}

pub(crate) fn list(page: &StepPage) -> JobStepList {
    let next_page_token = page.next.map(|number| number.to_string()).unwrap_or_default();
    JobStepList { steps: page.steps.iter().map(step).collect(), next_page_token }
}

pub(crate) fn result(stored: StepStored) -> JobStepResult {
    let (outcome, view, error) = match stored {
        StepStored::Found(view) => (StepOutcome::Found, Some(view), None),
        StepStored::Refused(error) => (StepOutcome::Refused, None, Some(error)),
        StepStored::Stale => (StepOutcome::Stale, None, None),
        StepStored::Stored(view) => (StepOutcome::Stored, Some(view), None),
    };
    JobStepResult { outcome, step: view.as_ref().map(step), error }
}

pub(super) fn wait(own: &Suspension) -> JobWait {
    JobWait { kind: variant(own.kind), name: own.name.to_string(), deadline: own.deadline.map(time) }
}
