//! Converts batches of jobs, and the requests that create and fill them.

use millpond_api::response;
use millpond_api::shape::Parsed;
use millpond_rules::id::LeaseGeneration;
use millpond_rules::job::{
    AddMembers, JobBatchView, JobTarget, MemberCounts, NewBatch, NewMember, OnParentFailure, Verdict,
};

use super::job_input::{excluded, job_id, new_job, on_parent_failure};
use super::value::{text, time, uuid, variant};
use crate::error::ApiError;

pub(crate) fn new_batch(body: &Parsed<'_>) -> Result<NewBatch, ApiError> {
    let job = body.get("final_job");
    Ok(NewBatch {
        name: body.get("name").boxed(),
        queue: job.get("queue").boxed().unwrap_or_default(),
        job: new_job(job)?,
        on_parent_failure: on_parent_failure(body).unwrap_or(OnParentFailure::Run),
    })
}

/// Reads the `jobs` and `seal` of a request, which `member` makes unless it is absent.
pub(crate) fn members(body: &Parsed<'_>, member: &Parsed<'_>) -> Result<AddMembers, ApiError> {
    let mut target = JobTarget::default();
    target.id = job_id(member.get("id")).unwrap_or_default();
    target.generation = member.get("lease_generation").number().map(LeaseGeneration);
    Ok(AddMembers {
        jobs: body.get("jobs").items().iter().map(new_member).collect::<Result<_, _>>()?,
        seal: body.get("seal").flag(),
        member: member.get("queue").boxed().map(|queue| (queue, target)),
    })
}

fn new_member(body: &Parsed<'_>) -> Result<NewMember, ApiError> {
    let (job, repeat) = (new_job(body)?, body.get("repeat").number());
    if job.id.is_some() && repeat.is_some() {
        return Err(excluded("repeat", "id"));
    }
    let digest = body.get("digest").text().map(digest).transpose()?;
    Ok(NewMember { queue: body.get("queue").boxed().unwrap_or_default(), job, repeat, digest })
}

fn digest(text: &str) -> Result<[u8; 32], ApiError> {
    let byte = |pair: &[u8]| {
        pair.iter().try_fold(0, |byte: u8, digit| Some(byte << 4 | char::from(*digit).to_digit(16)? as u8))
    };
    let bytes: Option<Vec<u8>> = text.as_bytes().chunks(2).map(byte).collect();
    bytes.and_then(|bytes| bytes.try_into().ok()).ok_or_else(|| {
        ApiError::field("digest", text, format!("digest is {text}, expected 64 hexadecimal digits"))
    })
}

pub(crate) fn batch(view: &JobBatchView) -> response::JobBatch {
    let row = &view.row;
    response::JobBatch {
        id: uuid(row.id),
        name: text(row.name.as_deref()),
        state: variant(row.state()),
        create_time: time(row.id.generated_at()),
        update_time: time(row.changed_at),
        on_parent_failure: variant(row.on_parent_failure),
        counts: counts(row.counts()),
        final_job: response::FinalJob {
            queue: view.queue.to_string(),
            id: uuid(row.final_job.1),
            state: variant(view.final_state),
            blocked: view.final_state.is_queued() && row.verdict != Verdict::Released,
        },
    }
}

pub(super) fn counts(counts: MemberCounts) -> response::MemberCounts {
    let MemberCounts { pending, completed, failed, cancelled, deleted, skipped } = counts;
    response::MemberCounts { total: counts.total(), pending, completed, failed, cancelled, deleted, skipped }
}
