//! Converts repairs and samples of waiting jobs between the API and the core.

use millpond_api::response::{
    JobDiscardedStep, JobRepair, JobRepaired, JobWaiting, JobWaitingSample, JobWaitingWorkflow,
};
use millpond_api::shape::Parsed;
use millpond_rules::job::{DiscardedStep, FromStep, JobId, NewRepair, Repair, WaitingJobs};

use super::job_input::excluded;
use super::job_step::workflow;
use super::value::{time, uuid, variant};
use crate::error::ApiError;

pub(crate) fn new_repair(id: JobId, body: &Parsed<'_>) -> Result<NewRepair, ApiError> {
    let from = match (body.get("from_step").boxed(), body.get("from_step_number").number()) {
        (Some(_), Some(_)) => return Err(excluded("from_step_number", "from_step")),
        (name, number) => name.map(FromStep::Name).or(number.map(FromStep::Number)),
    };
    Ok(NewRepair {
        id,
        from,
        data: body.get("data").change(Parsed::boxed),
        discard: body.get("discard").items().iter().filter_map(Parsed::boxed).collect(),
        validate_only: body.get("validate_only").flag(),
    })
}

pub(crate) fn repaired(discarded: &[DiscardedStep]) -> JobRepaired {
    let convert = |DiscardedStep { step, must_be_listed }: &DiscardedStep| JobDiscardedStep {
        number: step.number,
        kind: variant(step.row.kind),
        name: step.row.name.to_string(),
        occurrence: step.row.occurrence,
        state: variant(step.row.state),
        must_be_listed: *must_be_listed,
    };
    JobRepaired { discarded: discarded.iter().map(convert).collect() }
}

pub(super) fn record(repair: &Repair) -> JobRepair {
    JobRepair {
        time: time(repair.at),
        from_step: repair.from_step.as_deref().map(str::to_owned),
        discarded_count: repair.discarded,
        input_changed: repair.has_new_input,
    }
}

pub(crate) fn sample(versions: &[WaitingJobs], missing: Vec<Box<str>>) -> JobWaitingSample {
    let jobs = versions.iter().flat_map(|version| {
        version.jobs.iter().map(|(id, step)| JobWaiting {
            queue: version.queue.to_string(),
            id: uuid(*id),
            workflow: workflow(&version.workflow),
            step: step.as_deref().map(str::to_owned),
        })
    });
    let workflows = versions.iter().map(|version| JobWaitingWorkflow {
        queue: version.queue.to_string(),
        name: version.workflow.name.to_string(),
        version: version.workflow.version,
        waiting_count: version.count,
        sampled_count: version.jobs.len() as u64,
    });
    JobWaitingSample {
        missing: missing.into_iter().map(String::from).collect(),
        jobs: jobs.collect(),
        workflows: workflows.collect(),
        position_count: versions.iter().map(|version| version.positions as u64).sum(),
        sampled_position_count: versions.iter().map(|version| version.sampled_positions as u64).sum(),
    }
}
