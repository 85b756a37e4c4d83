//! Derives what every page shows of a job: one name for its state, its progress and the start of its payload.

use millpond_api::response::{FlowMember, Job, JobCounts, JobList, JobWait, Time, WorkerList};
use millpond_api::words::{JobState, JobStatus, StepKind, WorkerState};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::api::{Api, with_query};
use crate::error::Result;
use crate::format::now;
use crate::json::for_template;
use crate::payload::Payload;

/// Derives a job's status, which in a rolling deploy can come from a server that does not say it.
fn status(state: JobState, is_blocked: bool, is_deferred: bool, wait: Option<&JobWait>) -> &'static str {
    let is_waiting =
        is_deferred && wait.is_some_and(|wait| matches!(wait.kind, StepKind::Wait | StepKind::Call));
    match state {
        JobState::Created | JobState::Retry if is_blocked => "blocked",
        JobState::Created | JobState::Retry if is_waiting => "waiting",
        JobState::Created | JobState::Retry if is_deferred => "deferred",
        JobState::Created | JobState::Retry => "ready",
        state => state.word(),
    }
}

pub(crate) fn status_of(job: &Job) -> &'static str {
    let is_deferred = job.start_at > job.create_time.max(Time(now()));
    job.status.map_or_else(
        || status(job.state, job.blocked, is_deferred, job.waiting_for.as_ref()),
        JobStatus::word,
    )
}

/// Returns the attempts that count towards a job's limit, which a suspended one does not.
pub(crate) fn attempts_used(job: &Job) -> u32 {
    job.start_time.map_or(0, |_| job.retry_count + 1)
}

/// Returns the number of the last attempt that has begun, even if it is suspended.
fn attempt(job: &Job) -> u32 {
    (attempts_used(job) + u32::from(job.waiting_for.is_some())).max(job.step_count.is_some().into())
}

/// Returns the percentage in a progress value: a number up to 100, `{percent}` or `{done, total}`.
fn percent(progress: &str) -> Option<f64> {
    let value: Value = serde_json::from_str(progress).ok()?;
    let share = || Some(value["done"].as_f64()? / value["total"].as_f64()? * 100.0);
    value
        .as_f64()
        .or(value["percent"].as_f64())
        .or_else(share)
        .filter(|percent| (0.0..=100.0).contains(percent))
}

/// Returns a payload for a list that shows its task too: without a leading `task`, and the empty `args` that follow it.
fn without_task(job: &Job) -> String {
    match job.data.text().strip_prefix(&format!(r#"{{"task":{},"#, json!(job.task))) {
        Some(rest) => format!("{{{}", rest.trim_start_matches(r#""args":[],"#)),
        None => job.data.text().to_owned(),
    }
}

/// Returns a job with its `status`, `attempt`, `percent` and `preview`.
pub(crate) fn describe(job: &Job) -> Result<Value> {
    let mut described = for_template(job)?;
    described["status"] = status_of(job).into();
    described["attempt"] = attempt(job).into();
    described["percent"] = json!(job.progress.as_ref().and_then(|progress| percent(progress.text())));
    described["preview"] = Payload::of_json(&without_task(job)).preview().into();
    Ok(described)
}

/// Returns the counts of the dashboard's lists, in which a waiting job is not deferred.
pub(crate) fn listed_counts(counts: JobCounts) -> JobCounts {
    let Some(deferred) = counts.deferred else { return counts };
    let waiting = counts.waiting.unwrap_or_default();
    JobCounts { waiting: Some(waiting), deferred: Some(deferred.saturating_sub(waiting)), ..counts }
}

/// Describes each job of a page.
pub(crate) fn describe_list(list: JobList) -> Result<Value> {
    let JobList { jobs, next_page_token, examined_count, counts } = list;
    let jobs = jobs.iter().map(describe).collect::<Result<Vec<_>>>()?;
    Ok(json!(JobList { jobs, next_page_token, examined_count, counts: counts.map(listed_counts) }))
}

/// Returns a job of a flow with its `status`.
pub(crate) fn describe_member(job: &FlowMember) -> Value {
    let is_deferred = job.start_at.is_some_and(|start| start > Time(now()));
    let mut described = json!(job);
    let derived = || status(job.state, job.blocked, is_deferred, job.waiting_for.as_ref());
    described["status"] = job.status.map_or_else(derived, JobStatus::word).into();
    described
}

/// Returns the IDs of the active jobs whose workers are missing, in one queue or with an empty name in all.
pub(crate) async fn abandoned(api: &Api, queue: &str) -> Result<Vec<Uuid>> {
    let listed: WorkerList = api.get_as(&with_query("workers?page_size=1000", &[("queue", queue)])).await?;
    let missing = listed.workers.iter().filter(|worker| worker.state == WorkerState::Missing);
    let jobs = missing.flat_map(|worker| &worker.queues).flat_map(|queue| &queue.jobs);
    Ok(jobs.map(|job| job.id).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::parse;

    /// The required fields of a job, except `data`.
    const REQUIRED: &str = r#""id":"00000000-0000-0000-0000-000000000001","queue":"mail","state":"created",
        "priority":0,"retry_count":0,"retry_limit":2,"retry_delay":"0s","retry_backoff":false,"expire_in":"900s",
        "retention":"60s","delete_after":"60s","message_id":"msg_1","policy":"standard",
        "create_time":"2020-01-01T00:00:00Z","start_at":"2020-01-01T00:00:00Z","keep_until":"2020-01-01T00:01:00Z",
        "blocked":false,"blocking":false,"pending_dependencies":0"#;

    fn described(fields: &str) -> Result<Value> {
        describe(&parse::<Job>(format!("{{{REQUIRED},{fields}}}").as_bytes())?)
    }

    #[test]
    fn a_users_json_reaches_the_templates_as_text() {
        let deep = "[".repeat(1_000) + &"]".repeat(1_000);
        for text in [r#"{"b":18446744073709551617, "a":1e999,"b":1.10}"#, "null", deep.as_str()] {
            let job = described(&format!(r#""data":{text},"progress":{text},"output":{text}"#));
            let job = job.expect("it is a job");
            assert_eq!(["data", "progress", "output"].map(|field| job[field].as_str()), [Some(text); 3]);
        }
        assert_eq!(described(r#""data":1"#).expect("it is a job").get("progress"), None);
    }

    #[test]
    fn a_missing_field_is_an_error_that_names_it() {
        let error = json!(described(r#""payload":1"#).expect_err("it has no data"));
        assert!(error["detail"].to_string().contains("missing field `data`"), "{error}");
    }

    #[test]
    fn progress_has_a_bar_only_if_it_is_a_share() {
        for progress in ["25", r#"{"percent":25}"#, r#"{"done":1,"total":4}"#] {
            assert_eq!(percent(progress), Some(25.0), "{progress}");
        }
        for progress in ["", "101", "-1", r#""25""#, "[1]", r#"{"done":0,"total":0}"#] {
            assert_eq!(percent(progress), None, "{progress}");
        }
    }
}
