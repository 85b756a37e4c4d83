//! Converts the jobs of a flow, and a job's parents or children.

use millpond_api::response::{self, Json};
use millpond_rules::job::{FlowMember, JobId, JobState, MemberCounts, Searched};
use millpond_rules::time::Timestamp;

use super::job_batch::counts;
use super::value::{text, time, uuid, variant};

fn name_of(job: &FlowMember) -> Option<String> {
    text(job.row.flow.as_ref()?.name.as_deref())
}

pub(crate) fn flow(id: JobId, jobs: &[FlowMember], now: Timestamp) -> response::JobFlowStatus {
    let member = |job: &FlowMember| {
        let (row, is_queued) = (&job.row, job.state.is_queued());
        response::FlowMember {
            name: name_of(job),
            queue: job.queue.to_string(),
            id: uuid(row.id),
            state: variant(job.state),
            status: Some(variant(job.status)),
            blocked: is_queued && row.pending_parents > 0,
            start_at: (is_queued && row.start_at > now).then(|| time(row.start_at)),
            waiting_for: job.suspension.as_ref().map(super::job_step::wait),
            depends_on: job.parents.iter().filter_map(|position| name_of(jobs.get(*position)?)).collect(),
            on_parent_failure: variant(
                row.flow.as_ref().map(|flow| flow.on_parent_failure).unwrap_or_default(),
            ),
        }
    };
    response::JobFlowStatus { id: uuid(id), jobs: jobs.iter().map(member).collect() }
}

/// Summarizes a search for all jobs of a flow, unless it found none.
pub(crate) fn summary(id: JobId, found: &Searched) -> Option<response::JobFlowSummary> {
    let last = found.jobs.last()?;
    let count =
        |state| found.jobs.iter().filter(|job| job.state().max(JobState::Active) == state).count() as u64;
    let [pending, completed, failed, cancelled] =
        [JobState::Active, JobState::Completed, JobState::Failed, JobState::Cancelled].map(count);
    Some(response::JobFlowSummary {
        id: uuid(id),
        name: text(last.row.flow.as_ref()?.name.as_deref()),
        queue: found.queues.get(&last.delivery.queue)?.to_string(),
        create_time: time(id.generated_at()),
        counts: counts(MemberCounts { pending, completed, failed, cancelled, deleted: 0, skipped: 0 }),
    })
}

pub(crate) fn related(job: &FlowMember) -> response::RelatedJob {
    response::RelatedJob {
        name: name_of(job),
        queue: job.queue.to_string(),
        id: uuid(job.row.id),
        state: variant(job.state),
        output: job.output.as_deref().map(Json::new),
        output_error: text(job.row.output_error.as_deref()),
        null_output: job.row.null_output.then_some(true),
    }
}
