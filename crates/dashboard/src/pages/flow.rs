//! A flow's progress, graph and jobs, and the failures that block them.

use std::collections::{BTreeMap, BTreeSet};

use millpond_api::response::{FlowMember, JobFlowStatus, MemberCounts};
use millpond_api::words::{JobState, OnParentFailure};
use serde_json::{Value, json};
use uuid::Uuid;

use super::PAGE_SIZE;
use crate::error::{Error, Result};
use crate::graph::lay_out;
use crate::job::describe_member;
use crate::resource::id;
use crate::visit::Visit;

/// The order of a flow's table.
const STATUSES: [&str; 8] =
    ["failed", "cancelled", "active", "ready", "waiting", "deferred", "blocked", "completed"];

pub(super) struct Flow {
    pub(super) jobs: Vec<FlowMember>,
    /// The positions of each job's parents.
    parents: Vec<Vec<usize>>,
}

pub(super) async fn load(visit: &Visit, id: &str) -> Result<Value> {
    let flow = Flow::load(visit, id).await?;
    let offset: usize = match visit.query.get("offset").trim() {
        "" => 0,
        text => text.parse().map_err(|_| Error::invalid(format!("offset is {text:?}, expected a count")))?,
    };
    let (state, counts) = (visit.query.get("state"), flow.counts());
    let mut rows: Vec<_> = flow.jobs.iter().map(describe_member).collect();
    let statuses = STATUSES.map(|status| (status, rows.iter().filter(|job| job["status"] == status).count()));
    rows.retain(|job| state.is_empty() || job["status"] == state);
    rows.sort_by_cached_key(|job| STATUSES.iter().position(|status| job["status"] == *status));
    Ok(json!({
        "id": id,
        "counts": counts,
        "statuses": statuses,
        "rows": rows.iter().skip(offset).take(PAGE_SIZE).collect::<Vec<_>>(),
        "matched_count": rows.len(),
        "page_size": PAGE_SIZE,
        "errors": if counts.failed == 0 { Value::Null } else { errors(visit, id).await? },
        "causes": flow.causes(0..flow.jobs.len()),
        "flow": flow.draw().await?,
    }))
}

/// Returns the errors of a flow's first failed jobs, by `QUEUE/ID`.
async fn errors(visit: &Visit, flow: &str) -> Result<Value> {
    let filter = json!({ "flow_id": flow, "states": [JobState::Failed], "page_size": PAGE_SIZE });
    let failed = visit.api.find_jobs(filter).await?.jobs;
    Ok(failed.into_iter().map(|job| (format!("{}/{}", job.queue, job.id), job.error)).collect())
}

impl Flow {
    pub(super) async fn load(visit: &Visit, flow: &str) -> Result<Self> {
        let listed: JobFlowStatus = visit.api.get_as(&format!("jobFlows/{}", id("flow", flow)?)).await?;
        Ok(Self { parents: parents_of(&listed.jobs), jobs: listed.jobs })
    }

    fn counts(&self) -> MemberCounts {
        let mut counts = MemberCounts { total: self.jobs.len() as u64, ..MemberCounts::default() };
        for job in &self.jobs {
            match job.state {
                JobState::Created | JobState::Retry | JobState::Active => counts.pending += 1,
                JobState::Completed => counts.completed += 1,
                JobState::Failed => counts.failed += 1,
                JobState::Cancelled => counts.cancelled += 1,
            }
        }
        counts
    }

    pub(super) fn position(&self, queue: &str, id: Uuid) -> Option<usize> {
        self.jobs.iter().position(|job| job.id == id && job.queue == queue)
    }

    /// Returns the failed or cancelled jobs that block these, directly or through other blocked jobs.
    pub(super) fn causes(&self, jobs: impl IntoIterator<Item = usize>) -> Vec<Value> {
        let (mut open, mut seen, mut causes) = (Vec::from_iter(jobs), BTreeSet::new(), BTreeSet::new());
        while let Some(job) = open.pop() {
            if self.jobs[job].blocked && seen.insert(job) {
                let waits = self.jobs[job].on_parent_failure != OnParentFailure::Run;
                let has_ended = |parent: &usize| {
                    matches!(self.jobs[*parent].state, JobState::Failed | JobState::Cancelled)
                };
                causes.extend(self.parents[job].iter().copied().filter(|parent| waits && has_ended(parent)));
                open.extend(&self.parents[job]);
            }
        }
        causes.into_iter().map(|job| describe_member(&self.jobs[job])).collect()
    }

    pub(super) async fn draw(self) -> Result<Value> {
        let Self { jobs, parents } = self;
        let graph = tokio::task::spawn_blocking(move || lay_out(&parents)).await.map_err(Error::internal)?;
        let jobs: Vec<_> = jobs.iter().map(describe_member).collect();
        Ok(json!({ "jobs": jobs, "graph": graph }))
    }
}

/// Returns the positions of each job's parents.
fn parents_of(jobs: &[FlowMember]) -> Vec<Vec<usize>> {
    let mut positions = BTreeMap::new();
    for (position, job) in jobs.iter().enumerate() {
        // A redriven job has the name of the failed one, and comes later.
        if let Some(name) = &job.name {
            positions.insert(name.as_str(), position);
        }
    }
    let parents = |job: &FlowMember| -> Vec<usize> {
        job.depends_on.iter().filter_map(|name| positions.get(name.as_str()).copied()).collect()
    };
    jobs.iter().map(parents).collect()
}
