//! Lists the jobs of a flow, and a job's parents or children.

use std::collections::BTreeMap;
use std::ops::Bound::Included;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::OnParentFailure;
use crate::apply::RuleResult;
use crate::id::QueueNumber;
use crate::job::limits::PAGE_BYTES;
use crate::job::model::row::is_default;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobId, JobKey, JobOutcome, JobRow, JobState, JobStatus, OutputPage, Relation, Suspension};

/// A job's place in its flow.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FlowPlace {
    /// The flow's ID.
    pub id: JobId,
    /// The job's name in the flow.
    #[serde(default, rename = "ref", skip_serializing_if = "is_default")]
    pub name: Option<Box<str>>,
    /// The effect of a parent that does not complete.
    #[serde(default, skip_serializing_if = "is_default")]
    pub on_parent_failure: OnParentFailure,
}

/// A job of a flow, without its payload.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct FlowMember {
    /// Its queue.
    pub queue: Box<str>,
    /// Its row.
    pub row: Arc<JobRow>,
    /// Its state.
    pub state: JobState,
    /// Its status.
    pub status: JobStatus,
    /// What it waits for, if it is suspended.
    pub suspension: Option<Suspension>,
    /// The positions of its parents in the list of a whole flow.
    pub parents: Vec<usize>,
    /// Its result or last error, if outputs were requested.
    pub output: Option<Arc<str>>,
}

/// Some or all of the jobs of a flow.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Members {
    /// The jobs.
    pub jobs: Vec<FlowMember>,
    /// Whether another page follows.
    pub has_more: bool,
    /// In a page of parents with outputs, the number that completed with an output and have been deleted.
    pub deleted_outputs: u32,
}

impl Job {
    fn has_result(&self) -> bool {
        self.state() == JobState::Completed && (self.row.output_bytes > 0 || self.row.output_error.is_some())
    }
}

impl Transaction<'_> {
    /// Returns the stored jobs of a flow in creation order.
    pub(super) fn jobs_of_flow(&mut self, flow: JobId) -> RuleResult<Vec<Job>> {
        let found = self.refs(&JobKey::flow(QueueNumber::NONE, flow), None, usize::MAX)?;
        let rows = self.each(found, |transaction, job| transaction.delivery(job.delivery))?;
        Ok(rows.into_iter().filter_map(|row| self.job_of(row?)).collect())
    }

    /// Returns the lowest ID of a stored flow in each range.
    pub(in crate::job) fn first_flows(&mut self, ranges: &[Range<JobId>]) -> RuleResult<JobOutcome> {
        let prefix = JobKey::new(QueueNumber::NONE, "flow", "");
        let id_in = |key: JobKey| uuid::Uuid::try_parse(key.after(&prefix).split_once('/')?.0).ok();
        let first = |transaction: &mut Self, range: &Range<JobId>| {
            let [from, until] = [range.start, range.end].map(|id| JobKey::flow(QueueNumber::NONE, id));
            Ok(transaction
                .first(Included(&from), &until, 1)?
                .and_then(|(key, _)| id_in(key))
                .map(|id| JobId(id.as_u128())))
        };
        self.each(ranges, first).map(JobOutcome::Flows)
    }

    fn member(&self, job: &Job) -> FlowMember {
        let queue = self.core.name_of(job.queue.queue);
        let row = Arc::clone(&job.row);
        FlowMember {
            queue,
            row,
            state: job.state(),
            status: job.row.status(&job.delivery),
            suspension: job.row.suspension(&job.delivery).cloned(),
            parents: Vec::new(),
            output: None,
        }
    }

    pub(in crate::job) fn flow_members(&mut self, flow: JobId) -> RuleResult<JobOutcome> {
        let mut jobs = self.jobs_of_flow(flow)?;
        jobs.retain(|job| !self.has_expired(job) && self.core.reaches(job.queue.queue));
        let positions: BTreeMap<_, _> = jobs.iter().map(Job::name).zip(0..).collect();
        let members = self.each(&jobs, |transaction, job| {
            let edges = transaction.edges(job.name(), Relation::Parents)?;
            let mut parents: Vec<_> = edges.iter().filter_map(|node| positions.get(node).copied()).collect();
            parents.sort_unstable();
            Ok(FlowMember { parents, ..transaction.member(job) })
        })?;
        Ok(JobOutcome::Members(Members { jobs: members, ..Members::default() }))
    }

    /// Returns a job's parents or children, sorted by queue and ID.
    pub(in crate::job) fn related(
        &mut self,
        name: &str,
        id: JobId,
        relation: Relation,
        page: Option<&OutputPage>,
    ) -> RuleResult<JobOutcome> {
        let Some(job) = self.load_stored(self.core.job_queue(name)?, id)? else {
            return Ok(JobOutcome::Members(Members::default()));
        };
        let core = self.core;
        let position = |job: &Job| (core.name_of(job.queue.queue), job.row.id);
        let mut jobs = self.relatives(&job, relation)?;
        jobs.sort_by_cached_key(position);
        let Some(page) = page else {
            jobs.retain(|job| core.reaches(job.queue.queue));
            let jobs = jobs.iter().map(|job| self.member(job)).collect();
            return Ok(JobOutcome::Members(Members { jobs, ..Members::default() }));
        };
        // A handler would take a filtered list for all of its inputs.
        core.check_reach(jobs.iter().map(|job| job.queue.queue))?;
        let expected = if relation == Relation::Parents { job.row.parent_outputs } else { 0 };
        let deleted_outputs =
            expected.saturating_sub(jobs.iter().filter(|job| job.has_result()).count() as u32);
        jobs.retain(|job| Some(position(job)) > page.after);
        let mut bytes = 0;
        let fitting = jobs.iter().take_while(|job| {
            bytes += job.row.output_bytes;
            bytes <= PAGE_BYTES
        });
        let members = self.each(fitting, |transaction, job| {
            let mut job = job.clone();
            let output = transaction.output_of(&mut job)?;
            Ok(FlowMember { output, ..transaction.member(&job) })
        })?;
        let has_more = members.len() < jobs.len();
        Ok(JobOutcome::Members(Members { jobs: members, has_more, deleted_outputs }))
    }
}
