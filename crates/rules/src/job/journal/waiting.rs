//! Samples the queued jobs of workflows, so that a release can be checked against their steps.
//!
//! An index groups them by workflow, version, number of steps and awaited step. The sample serves the groups of each level in
//! turn, so that a few jobs at a rare step are found among a million others without reading those.

use std::ops::Bound::{Excluded, Included};
use std::ops::Range;

use super::Workflow;
use crate::apply::RuleResult;
use crate::id::QueueNumber;
use crate::job::limits::JOBS_MAX;
use crate::job::request::check::check_count;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobId, JobKey, JobOutcome, JobRef};
use crate::queue::create::check_range;

/// The most awaited steps that each get their own turn. Names that contain an ID are all distinct, so more than that are grouped
/// by how they begin.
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

/// Returns a text up to and including its first separator.
fn first_field(text: &str) -> &str {
    text.split_inclusive(JobKey::SEPARATOR).next().unwrap_or_default()
}

/// Returns the first character of a text.
fn first_character(text: &str) -> &str {
    text.split_inclusive(|_| true).next().unwrap_or_default()
}

/// Returns all items, one from each list in turn.
fn interleave<T: Clone>(lists: &[Vec<T>]) -> Vec<T> {
    let longest = lists.iter().map(Vec::len).max().unwrap_or_default();
    let in_turns = (0..longest).flat_map(|turn| lists.iter().filter_map(move |list| list.get(turn)));
    in_turns.cloned().collect()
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
        let named: Vec<_> = names.iter().filter_map(|name| core.number_of(name)).collect();
        let missing = names.iter().filter(|name| core.job_queue(name).is_err()).cloned().collect();
        let is_wanted =
            |queue: &QueueNumber| core.reaches(*queue) && (names.is_empty() || named.contains(queue));
        let queues = core.jobs.queues.keys().copied().filter(is_wanted);
        let mut versions: Vec<_> = self.each(queues, Self::waiting_versions)?.into_iter().flatten().collect();
        share_out(&mut versions, size);
        self.each(versions, Self::sample_version).map(|samples| JobOutcome::Waiting(samples, missing))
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
        let prefix = positions(queue, &workflow);
        let all = self.branches(&prefix, first_field, usize::MAX)?;
        let chosen = spread(&all, share);
        let turns = share + 1 - chosen.len();
        let groups = self.each(&chosen, |transaction, position| {
            transaction.groups_within(&prefix.with(position), turns)
        })?;
        let found = self.take_in_turns(interleave(&groups), share)?;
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

    /// Returns the first distinct beginnings of what follows a prefix in the keys that have it.
    fn branches(
        &mut self,
        prefix: &JobKey,
        beginning: fn(&str) -> &str,
        most: usize,
    ) -> RuleResult<Vec<String>> {
        let mut branches = Vec::new();
        let mut from = prefix.clone();
        while branches.len() < most
            && let Some((key, _)) = self.first(Excluded(&from), &prefix.end(), READ_AHEAD)?
        {
            let branch = beginning(key.after(prefix));
            from = prefix.with(branch).end();
            branches.push(branch.to_owned());
        }
        Ok(branches)
    }

    /// Divides all the jobs whose awaited steps begin with a prefix, and returns the groups in the order of their turns. Too
    /// many names share the turns by their next character, so that a rare name is not lost among those with IDs.
    fn groups_within(&mut self, prefix: &JobKey, turns: usize) -> RuleResult<Vec<Range<JobKey>>> {
        let group = |rest: &str| prefix.with(rest)..prefix.with(rest).end();
        if turns <= 1 {
            return Ok(vec![group("")]);
        }
        let names = self.branches(prefix, first_field, NAMES_MAX + 1)?;
        if names.len() <= NAMES_MAX {
            return Ok(names.iter().map(|name| group(name)).collect());
        }
        let characters = self.branches(prefix, first_character, turns)?;
        let mut groups = self.each(&characters, |transaction, character| {
            let is_whole_name = character.ends_with(JobKey::SEPARATOR);
            let own_turns = if is_whole_name { 1 } else { turns / characters.len() };
            transaction.groups_within(&prefix.with(character), own_turns)
        })?;
        // Each character then has one group, and the last also takes those for which there is no turn.
        if characters.len() == turns
            && let Some(last) = groups.iter_mut().flatten().last()
        {
            last.end = prefix.end();
        }
        Ok(interleave(&groups))
    }

    /// Takes the first remaining job of each group in turn. A group excludes its start.
    fn take_in_turns(&mut self, mut groups: Vec<Range<JobKey>>, most: usize) -> RuleResult<Vec<JobRef>> {
        let mut jobs = Vec::new();
        while jobs.len() < most && !groups.is_empty() {
            let left = most - jobs.len();
            let later = groups.split_off(left.min(groups.len()));
            let ahead = left.div_ceil(groups.len());
            let found = self.each(groups, |transaction, Range { start, end }| {
                Ok(transaction.first(Excluded(&start), &end, ahead)?.map(|(key, value)| (key..end, value)))
            })?;
            jobs.extend(found.iter().flatten().filter_map(|(_, value)| value.job()));
            groups = later.into_iter().chain(found.into_iter().flatten().map(|(rest, _)| rest)).collect();
        }
        Ok(jobs)
    }
}
