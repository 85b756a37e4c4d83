//! Samples the queued jobs of workflows, so that a release can be checked against their steps.
//!
//! An index groups them by workflow, version, number of steps and awaited step. The sample serves the groups of each level in
//! turn, so that a few jobs at a rare step are found among a million others without reading those.

use std::ops::Bound::{Excluded, Included};

use super::Workflow;
use crate::apply::RuleResult;
use crate::id::QueueNumber;
use crate::job::limits::{JOBS_MAX, JOURNAL_STEPS_MAX};
use crate::job::request::check::check_count;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobId, JobKey, JobOutcome, JobRef};
use crate::queue::create::check_range;

/// The most awaited steps that are told apart at one position. Names that contain an ID are all distinct.
const NAMES_MAX: usize = 16;
/// The entries that a search for the next group reads, in case that is near.
const READ_AHEAD: usize = 8;

/// A sample of the waiting jobs of one version of a workflow.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WaitingJobs {
    /// Their queue.
    pub queue: Box<str>,
    /// The workflow and its version.
    pub workflow: Workflow,
    /// The number of all of them.
    pub count: u64,
    /// The number of their positions, which are the distinct numbers of their stored steps.
    pub positions: usize,
    /// The number of positions in the sample.
    pub sampled_positions: usize,
    /// The sampled jobs, each with the name of the step for which it is suspended.
    pub jobs: Vec<(JobId, Option<Box<str>>)>,
}

/// The part of the index for one version of a workflow.
struct Version {
    queue: QueueNumber,
    workflow: Workflow,
    count: u64,
    /// The number of jobs to sample.
    share: usize,
}

fn counts(queue: QueueNumber) -> JobKey {
    JobKey::new(queue, "position_count", "")
}

fn positions(queue: QueueNumber, Workflow { name, version }: &Workflow) -> JobKey {
    JobKey::named(queue, "position", format_args!("{version:08x}/{name}"))
}

impl Job {
    fn waiting_workflow(&self) -> Option<&Workflow> {
        self.row.workflow().filter(|_| self.state().is_queued())
    }

    fn awaited_name(&self) -> Option<&str> {
        self.row.suspension(&self.delivery).map(|suspension| &*suspension.name)
    }

    /// Returns its entry in the index, if it is a workflow's queued job.
    pub(in crate::job) fn position_entry(&self) -> Option<JobKey> {
        let prefix = positions(self.queue.queue, self.waiting_workflow()?);
        let steps = self.row.listed_step_count();
        let name = self.awaited_name().unwrap_or_default();
        let separator = JobKey::SEPARATOR;
        Some(prefix.with(&format!("{steps:04x}{separator}{name}{separator}")).at(self.delivery.entered))
    }

    /// Returns the key of the count that includes that entry.
    pub(in crate::job) fn position_count(&self) -> Option<JobKey> {
        let Workflow { name, version } = self.waiting_workflow()?;
        Some(counts(self.queue.queue).with(&format!("{version:08x}/{name}")))
    }
}

/// Gives each version one job in turn, until the sample is full.
fn share_out(versions: &mut [Version], size: usize) {
    let mut left = size;
    for round in 0..size as u64 {
        for version in versions.iter_mut().filter(|version| version.count > round).take(left) {
            version.share += 1;
            left -= 1;
        }
    }
}

/// Returns up to `most` evenly spaced items, including the last.
fn spread<T: Clone>(items: &[T], most: usize) -> Vec<T> {
    let count = most.min(items.len());
    (1..=count).filter_map(|index| items.get(index * items.len() / count - 1).cloned()).collect()
}

impl Transaction<'_> {
    pub(in crate::job) fn sample_waiting(
        &mut self,
        names: &[Box<str>],
        size: usize,
    ) -> RuleResult<JobOutcome> {
        check_count("size", size)?;
        check_range("queues", names.len(), 0, JOBS_MAX)?;
        let core = self.core;
        let named = names.iter().map(|name| core.job_queue(name).map(|row| row.queue));
        let named = named.collect::<Result<Vec<_>, _>>()?;
        let is_wanted =
            |queue: &QueueNumber| core.reaches(*queue) && (named.is_empty() || named.contains(queue));
        let queues = core.jobs.queues.keys().copied().filter(is_wanted);
        let mut versions: Vec<_> = self.each(queues, Self::waiting_versions)?.into_iter().flatten().collect();
        share_out(&mut versions, size);
        self.each(versions, Self::sample_version).map(JobOutcome::Waiting)
    }

    fn waiting_versions(&mut self, queue: QueueNumber) -> RuleResult<Vec<Version>> {
        let prefix = counts(queue);
        let entries = self.scan(Included(&prefix), &prefix.end(), JOBS_MAX)?;
        let versions = entries.iter().filter_map(|(key, count)| {
            let (version, name) = key.after(&prefix).split_once('/')?;
            let workflow = Workflow { name: name.into(), version: u32::from_str_radix(version, 16).ok()? };
            Some(Version { queue, workflow, count: count.count(), share: 0 })
        });
        Ok(versions.collect())
    }

    fn sample_version(&mut self, version: Version) -> RuleResult<WaitingJobs> {
        let Version { queue, workflow, count, share } = version;
        let all = self.groups_within(&positions(queue, &workflow), JOURNAL_STEPS_MAX as usize + 1)?;
        let chosen = spread(&all, share);
        let names_max = NAMES_MAX.min(share + 1 - chosen.len());
        let names =
            self.each(&chosen, |transaction, position| transaction.groups_within(position, names_max))?;
        let in_turns =
            (0..names_max).flat_map(|turn| names.iter().filter_map(move |groups| groups.get(turn)));
        let found = self.take_in_turns(in_turns.cloned().collect(), share)?;
        let jobs = self.each(found, |transaction, job| {
            let job = transaction.delivery(job.delivery)?.and_then(|row| transaction.job_of(row));
            Ok(job.map(|job| (job.row.id, job.awaited_name().map(Box::from))))
        })?;
        Ok(WaitingJobs {
            queue: self.core.name_of(queue),
            workflow,
            count,
            positions: all.len(),
            sampled_positions: chosen.len(),
            jobs: jobs.into_iter().flatten().collect(),
        })
    }

    /// Returns the prefixes of the first groups at the next level of the index.
    fn groups_within(&mut self, prefix: &JobKey, most: usize) -> RuleResult<Vec<JobKey>> {
        let mut groups = Vec::new();
        let mut from = prefix.clone();
        while groups.len() < most
            && let Some((key, _)) = self.first(Included(&from), &prefix.end(), READ_AHEAD)?
            && let Some(part) = key.after(prefix).split_inclusive(JobKey::SEPARATOR).next()
        {
            let group = prefix.with(part);
            from = group.end();
            groups.push(group);
        }
        Ok(groups)
    }

    /// Takes the oldest remaining job of each group in turn.
    fn take_in_turns(&mut self, groups: Vec<JobKey>, most: usize) -> RuleResult<Vec<JobRef>> {
        let mut jobs = Vec::new();
        let mut ranges: Vec<_> = groups.into_iter().map(|group| (group.end(), group)).collect();
        while jobs.len() < most && !ranges.is_empty() {
            let left = most - jobs.len();
            ranges.truncate(left);
            let ahead = left.div_ceil(ranges.len());
            let found = self.each(ranges, |transaction, (end, last)| {
                Ok(transaction.first(Excluded(&last), &end, ahead)?.map(|(key, value)| (end, key, value)))
            })?;
            jobs.extend(found.iter().flatten().filter_map(|(.., value)| value.job()));
            ranges = found.into_iter().flatten().map(|(end, key, _)| (end, key)).collect();
        }
        Ok(jobs)
    }
}
