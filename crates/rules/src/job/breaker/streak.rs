//! Counts the different jobs that fail alike.

use serde::{Deserialize, Serialize};

use crate::evidence::outage_group;
use crate::id::{MessageId, Sequence};
use crate::job::model::row::is_default;
use crate::job::stream::digest;
use crate::job::transaction::Job;

/// The most kinds of error that a streak counts. An outage can alternate between refusals, resets and timeouts.
const KINDS_MAX: usize = 6;

/// A failed attempt, or a failed try of a step.
#[derive(Debug)]
pub(crate) struct Failure {
    order: Sequence,
    pub(super) message: MessageId,
    pub(super) group: Option<Box<str>>,
    /// The digest of its error's group.
    pub(super) kind: u32,
    /// The round in which the job first failed, unless this is that failure.
    pub(super) first_round: Option<u64>,
}

impl Failure {
    pub(super) fn of(job: &Job, output: &str) -> Self {
        // The failures that workers call an outage are all of one kind, and never the job's own fault.
        let is_outage = job.outage == Some(true);
        Self {
            order: job.delivery.entered,
            message: job.delivery.message_id(),
            group: job.breaker_group().map(Into::into),
            kind: if is_outage { 0 } else { digest(0, &outage_group(output)) as u32 },
            first_round: job.row.failed_round.filter(|_| !is_outage),
        }
    }
}

/// The failures of a queue or a group since its last success. Its JSON is part of the storage format.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Streak {
    /// The group, or `None` for the whole queue.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) scope: Option<Box<str>>,
    /// The round in which it began.
    pub(super) round: u64,
    /// In the order of their latest failures.
    kinds: Vec<Alike>,
}

/// The failures of one kind in a streak.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Alike {
    kind: u32,
    /// The first different jobs.
    jobs: Vec<Sequence>,
    /// The group to which all the failures belong, if there is one.
    #[serde(default, skip_serializing_if = "is_default")]
    only_group: Option<Box<str>>,
}

impl Alike {
    fn reaches(&self, threshold: u32) -> bool {
        self.jobs.len() >= threshold as usize
    }
}

impl Streak {
    pub(super) fn new(scope: Option<&str>, round: u64) -> Self {
        Self { scope: scope.map(Into::into), round, kinds: Vec::new() }
    }

    pub(super) fn add(&mut self, failure: &Failure, threshold: u32) {
        let mut alike = match self.kinds.iter().position(|alike| alike.kind == failure.kind) {
            Some(at) => self.kinds.remove(at),
            None => Alike { kind: failure.kind, jobs: Vec::new(), only_group: failure.group.clone() },
        };
        if alike.only_group != failure.group {
            alike.only_group = None;
        }
        if !alike.reaches(threshold) && !alike.jobs.contains(&failure.order) {
            alike.jobs.push(failure.order);
        }
        if self.kinds.len() >= KINDS_MAX {
            self.kinds.remove(0);
        }
        self.kinds.push(alike);
    }

    pub(super) fn reaches(&self, threshold: u32) -> bool {
        self.kinds.iter().any(|alike| alike.reaches(threshold))
    }

    /// Returns whether its latest failure opens the breaker of its scope. One group alone never opens the queue's.
    pub(super) fn opens(&self, threshold: u32) -> bool {
        self.kinds.last().is_some_and(|alike| alike.reaches(threshold) && alike.only_group == self.scope)
    }
}
