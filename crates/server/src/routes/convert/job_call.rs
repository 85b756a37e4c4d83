//! Converts calls and their children between the API and the core.

use millpond_api::response::{JobCall, JobCaller, JobChild, JobChildList, JobName, Json};
use millpond_api::shape::Parsed;
use millpond_rules::id::LeaseGeneration;
use millpond_rules::job::{CallProgress, Caller, ChildPage, ChildRow, JobId, NewCall, StepState};

use super::job_input::{new_job, span};
use super::job_step::json;
use super::value::{text, time, uuid, variant};
use crate::error::ApiError;

pub(crate) fn new_call(id: JobId, body: &Parsed<'_>) -> Result<NewCall, ApiError> {
    let child =
        |job: &Parsed<'_>| new_job(job).map(|new| (job.get("queue").boxed().unwrap_or_default(), new));
    Ok(NewCall {
        id,
        generation: LeaseGeneration(body.get("lease_generation").number().unwrap_or_default()),
        name: body.get("name").boxed().unwrap_or_default(),
        occurrence: body.get("occurrence").number().unwrap_or(1),
        total: body.get("total").number().unwrap_or_default(),
        offset: body.get("offset").number().unwrap_or_default(),
        jobs: body.get("jobs").items().iter().map(child).collect::<Result<_, _>>()?,
        timeout: span(body.get("timeout")),
        detached: body.get("detached").flag(),
        replay: json(body.get("replay")),
        started_after: body.get("started_after").number(),
        workflow: super::job_step::read_workflow(body.get("workflow")),
    })
}

pub(super) fn progress(call: &CallProgress) -> JobCall {
    JobCall {
        total: call.total,
        started: call.started,
        completed: call.completed,
        failed: call.failed,
        detached: call.detached.then_some(true),
        child: call
            .first
            .as_ref()
            .map(|first| JobName { queue: first.queue.to_string(), id: uuid(first.id) }),
        error: text(call.error.as_deref()),
    }
}

/// Returns the result of a call's step, which is the outcome of its only child.
pub(super) fn result(call: &CallProgress, state: StepState, output: Option<&str>) -> Option<Json> {
    let has_result = call.total == 1 && matches!(state, StepState::Completed | StepState::Failed);
    let only = call.first.as_ref().filter(|_| has_result)?;
    Some(Json::of(&JobChild { output: output.map(Json::new), ..child(0, only) }))
}

pub(super) fn caller(caller: &Caller) -> JobCaller {
    JobCaller {
        queue: caller.queue.to_string(),
        id: uuid(caller.id),
        name: caller.name.to_string(),
        depth: caller.depth,
    }
}

fn child(index: u32, row: &ChildRow) -> JobChild {
    JobChild {
        index,
        queue: row.queue.to_string(),
        id: uuid(row.id),
        state: variant(row.state),
        output: row.output.as_deref().map(Json::new),
        output_error: text(row.output_error.as_deref()),
        null_output: row.null_output.then_some(true),
        existing: row.existing.then_some(true),
        start_time: time(row.started_at),
        end_time: row.ended_at.map(time),
    }
}

pub(crate) fn children(page: &ChildPage) -> JobChildList {
    JobChildList {
        children: page.children.iter().map(|(index, row)| child(*index, row)).collect(),
        next_page_token: page.next.map(|index| index.to_string()).unwrap_or_default(),
    }
}
