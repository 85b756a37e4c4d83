//! `millpond queue purge`, `replay` and `redrive` on a job queue. They print the same JSON as on a plain queue.

use millpond_client::jobs::{Job, JobQuery, JobRedrive, JobState, JobTarget, Jobs};
use millpond_client::{Error, ErrorCode, Selection};
use serde_json::json;

use crate::commands::job::bulk::{self, spinning};
use crate::commands::job::failure::failed;
use crate::commands::job::{id, state};
use crate::commands::{Common, kind};
use crate::confirm::Confirm;
use crate::exit::{Exit, Outcome};
use crate::output::{count_of, notice};

/// The maximum number of jobs that one request finds, retries or redrives.
const PAGE: u32 = 1_000;
/// The maximum number of jobs that one run redrives.
const REDRIVE_MAX: usize = 100_000;

pub(super) async fn purge(queue: &str, states: &[JobState], confirm: Confirm, common: &Common) -> Outcome {
    let count = bulk::purge(queue, states, confirm, common).await?;
    let result = json!({ "purged_count": count.to_string() });
    common.format.show(&result, || format!("removed {}", count_of(count, "job")))?;
    Ok(Exit::Done)
}

/// Retries the selected failed jobs.
pub(super) async fn replay(queue: &str, which: &Selection, confirm: Confirm, common: &Common) -> Outcome {
    let what = format!("retry failed jobs of {queue}");
    confirm.check(&what)?;
    let jobs = common.client()?.jobs();
    let failed = |error| failed(&what, &error);
    if !confirm.is_given() {
        let count = match &which.message_ids {
            Some(ids) => ids.len() as u64,
            None => state::retriable_count(&jobs.get_queue(queue).await.map_err(failed)?.status),
        };
        let bound = if which.start_time.or(which.end_time).is_some() { "up to " } else { "" };
        confirm.ask(&what, &format!("Retry {bound}{} of {queue}?", count_of(count, "failed job"))).await?;
    }
    let (selected, retried) = spinning("retrying", retry(&jobs, queue, which)).await.map_err(failed)?;
    let result = json!({ "replayed_count": retried.to_string() });
    common.format.show(&result, || format!("retried {}", count_of(retried, "failed job")))?;
    if selected > retried {
        let skipped = count_of(selected - retried, "failed job");
        notice(&format!(
            "skipped {skipped}: already redriven, or refused by a policy or a deduplication key"
        ));
    }
    Ok(Exit::Done)
}

/// Returns the numbers of jobs selected and retried.
async fn retry(jobs: &Jobs, queue: &str, which: &Selection) -> Result<(u64, u64), Error> {
    let mut query = JobQuery::default();
    query.states = vec![JobState::Failed];
    query.page_size = Some(PAGE);
    query.ids = selected_ids(jobs, queue, which).await?;
    let is_in_range = |job: &&Job| {
        job.finish_time.is_some_and(|time| {
            which.start_time.is_none_or(|start| time >= start) && which.end_time.is_none_or(|end| time < end)
        })
    };
    let (mut selected, mut retried) = (0, 0);
    let mut more = query.ids.as_ref().is_none_or(|ids| !ids.is_empty());
    while more {
        let page = jobs.find(queue, &query).await?;
        let targets: Vec<_> = page.jobs.iter().filter(is_in_range).map(Job::target).collect();
        selected += targets.len() as u64;
        retried += retry_around_conflicts(jobs, queue, &targets).await?;
        more = !page.next_page_token.is_empty();
        query.page_token = page.next_page_token;
    }
    Ok((selected, retried))
}

/// Retries the jobs that the queue's policy allows, and returns their number. One conflict refuses a whole request,
/// so that request is halved.
pub(crate) async fn retry_around_conflicts(
    jobs: &Jobs,
    queue: &str,
    targets: &[JobTarget],
) -> Result<u64, Error> {
    let (mut parts, mut retried) = (vec![targets], 0);
    while let Some(part) = parts.pop().filter(|part| !part.is_empty()) {
        match jobs.retry(queue, part).await {
            Ok(ids) => retried += ids.len() as u64,
            Err(error) if error.code() != Some(&ErrorCode::JobConflict) => return Err(error),
            Err(_) if part.len() == 1 => {}
            Err(_) => {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
            }
        }
    }
    Ok(retried)
}

async fn selected_ids(jobs: &Jobs, queue: &str, which: &Selection) -> Result<Option<Vec<String>>, Error> {
    let Some(ids) = &which.message_ids else { return Ok(None) };
    id::stored_uuids(jobs, queue, ids).await.map(Some)
}

/// Returns whether a job waits in a dead-letter queue as the copy of a failed job.
pub(crate) fn is_dead_letter(job: &Job) -> bool {
    matches!(job.state, JobState::Created | JobState::Retry)
        && job.source.as_ref().is_some_and(|source| source.state.is_none())
}

/// Returns the IDs of the selected dead letters. The job API would also move a queue's ordinary jobs.
async fn dead_letters(jobs: &Jobs, queue: &str, which: &Selection) -> Result<Vec<String>, Error> {
    let mut query = JobQuery::default();
    query.states = vec![JobState::Created, JobState::Retry];
    query.page_size = Some(PAGE);
    query.ids = selected_ids(jobs, queue, which).await?;
    let is_wanted = |job: &Job| is_dead_letter(job) && which.end_time.is_none_or(|end| job.create_time < end);
    let mut ids = Vec::new();
    let mut more = query.ids.as_ref().is_none_or(|ids| !ids.is_empty());
    while more && ids.len() < REDRIVE_MAX {
        let page = jobs.find(queue, &query).await?;
        ids.extend(page.jobs.into_iter().filter(is_wanted).map(|job| job.id));
        more = !page.next_page_token.is_empty();
        query.page_token = page.next_page_token;
    }
    ids.truncate(REDRIVE_MAX);
    Ok(ids)
}

/// Moves the selected dead letters of a job queue to their source queues, or to `to`.
pub(super) async fn redrive(
    queue: &str,
    to: Option<&str>,
    which: &Selection,
    confirm: Confirm,
    common: &Common,
) -> Outcome {
    if which.start_time.is_some() {
        return Err(kind::plain_only("--since", queue).advise("select jobs with --until or --message"));
    }
    let what = format!("redrive jobs of {queue}");
    confirm.check(&what)?;
    let jobs = common.client()?.jobs();
    let failed = |error| failed(&what, &error);
    let ids = spinning("searching", dead_letters(&jobs, queue, which)).await.map_err(failed)?;
    if ids.is_empty() {
        if jobs.get_queue(queue).await.is_ok_and(|own| state::retriable_count(&own.status) > 0) {
            notice(&format!("to retry the failed jobs of {queue}, use `millpond queue replay {queue}`"));
        }
    } else if !confirm.is_given() {
        let (count, to) = (count_of(ids.len() as u64, "dead letter"), to.unwrap_or("their source queues"));
        confirm.ask(&what, &format!("Move {count} of {queue} to {to}?")).await?;
    }
    let (mut moved, mut refused, mut unroutable) = (0, 0, 0);
    for page in ids.chunks(PAGE as usize) {
        let mut request = JobRedrive::default();
        request.ids = Some(page.to_vec());
        request.destination = to.map(str::to_owned);
        let result = spinning("redriving", jobs.redrive(queue, &request)).await.map_err(failed)?;
        moved += result.redriven_count;
        refused += result.conflict_count;
        unroutable += result.unroutable_count;
    }
    if ids.len() == REDRIVE_MAX {
        notice(&format!("one run moves at most {REDRIVE_MAX} jobs; run it again for the rest"));
    }
    let skipped = ids.len() as u64 - moved;
    let result = json!({ "redriven_count": moved.to_string(), "skipped_count": skipped.to_string() });
    common.format.show(&result, || {
        let mut parts = vec![format!("moved {}", count_of(moved, "job"))];
        parts.extend(bulk::leftovers(refused, unroutable, skipped - refused - unroutable));
        parts.join("; ")
    })?;
    Ok(Exit::Done)
}
