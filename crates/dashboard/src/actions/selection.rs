//! The actions on the jobs that are selected in a list. Each repeats the action on one job, because the jobs can be in
//! different queues and a conflict of one must not stop the others.

use axum::http::StatusCode;
use serde_json::json;

use super::field::Field;
use super::outcome::Outcome;
use super::{ACTION, Action, Affects, call};
use crate::error::{Error, Result};
use crate::format::counted;
use crate::resource::{id, job_filter};
use crate::visit::{Parameters, Visit};

const SELECTED_MAX: usize = 100;

const ON_JOBS: Action = Action {
    fields: &[Field::given("jobs", ""), Field::given("state", "Only if still")],
    affects: Affects::Selection,
    noun: "job",
    ..ACTION
};

pub(super) const ACTIONS: &[Action] = &[
    Action {
        name: "retry-jobs",
        title: "Retry jobs",
        repeats: Some("retry-job"),
        done: "Retried",
        ..ON_JOBS
    },
    Action {
        name: "resume-jobs",
        title: "Resume jobs",
        repeats: Some("resume-job"),
        done: "Resumed",
        ..ON_JOBS
    },
    Action {
        name: "run-jobs",
        title: "Run jobs now",
        repeats: Some("run-job"),
        done: "Rescheduled",
        ..ON_JOBS
    },
    Action {
        name: "release-jobs",
        title: "Release jobs",
        repeats: Some("release-job"),
        done: "Released",
        ..ON_JOBS
    },
    Action {
        name: "cancel-jobs",
        title: "Cancel jobs",
        repeats: Some("cancel-job"),
        done: "Cancelled",
        ..ON_JOBS
    },
    Action {
        name: "delete-jobs",
        title: "Delete jobs",
        explanation: "Jobs of their flows that wait for them may never run. Copies in a dead-letter queue are kept.",
        is_destructive: true,
        repeats: Some("delete-job"),
        done: "Deleted",
        ..ON_JOBS
    },
];

/// Returns the `queue` and `id` of each selected job.
pub(super) fn selected(values: &Parameters) -> Result<Vec<Parameters>> {
    let jobs: Vec<_> = values.get("jobs").split_terminator(',').collect();
    if !(1..=SELECTED_MAX).contains(&jobs.len()) {
        return Err(Error::invalid(format!(
            "{} jobs are selected, expected 1 to {SELECTED_MAX}",
            jobs.len()
        )));
    }
    let parse = |job: &str| {
        let invalid = || Error::invalid(format!("jobs has {job:?}, expected QUEUE/UUID"));
        let pair = job.split_once('/').filter(|(_, job)| millpond_api::shape::parse_uuid(job).is_ok());
        let ((queue, job), mut values) = (pair.ok_or_else(invalid)?, Parameters::default());
        values.set("queue", id("queue", queue)?);
        values.set("id", job);
        Ok(values)
    };
    jobs.into_iter().map(parse).collect()
}

/// Performs `action` on each selected job, and returns how many it changed and skipped.
pub(super) async fn repeat(visit: &Visit, action: &Action, values: &Parameters) -> Result<Outcome> {
    let (mut affected, mut skipped) = (0, 0);
    for mut job in selected(values)? {
        match call_in_state(visit, action, &mut job, values.get("state")).await {
            Ok(Outcome { changed: Some(1..), .. }) => affected += 1,
            Ok(_) => skipped += 1,
            Err(error) if matches!(error.status(), StatusCode::CONFLICT | StatusCode::NOT_FOUND) => {
                skipped += 1
            }
            Err(error) if affected == 0 => return Err(error),
            Err(error) => {
                return Err(error.after(&format!("{} {}", action.done, counted(affected, action.noun))));
            }
        }
    }
    Ok(Outcome { changed: Some(affected), skipped, ..Outcome::default() })
}

/// Skips a job that has left the state in which it was listed, such as a ready job that has started.
async fn call_in_state(visit: &Visit, action: &Action, job: &mut Parameters, state: &str) -> Result<Outcome> {
    let (states, waiting_for) = job_filter(state);
    let filter = json!({ "queue": job.get("queue"), "ids": [job.get("id")], "states": states, "waiting_for": waiting_for });
    if !state.is_empty() && visit.api.find_jobs(filter).await?.jobs.is_empty() {
        return Ok(Outcome::default());
    }
    call(visit, action, job).await
}
