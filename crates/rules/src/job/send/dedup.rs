//! Deduplication keys, which work under any policy.
//!
//! A job's entry contains the time until which it holds its key. A window therefore ends without a write, and one read
//! finds the holder however many earlier ones are stored.

use std::ops::Bound::Included;

use serde::{Deserialize, Serialize};

use crate::apply::RuleResult;
use crate::id::QueueNumber;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobKey, JobRef, JobState};
use crate::planted;
use crate::time::Timestamp;

const PREFETCHED_KEYS: usize = 2_000;

/// A job's deduplication key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Dedup {
    /// The key.
    pub key: Box<str>,
    /// The end of its window. Without one, the job holds the key until it finishes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
}

/// Percent-encodes the characters that an entry's key cannot contain.
fn escaped(key: &str) -> String {
    let encode = |text: String, own: char| text.replace(own, &format!("%{:x};", u32::from(own)));
    ['%'].into_iter().chain(JobKey::RESERVED).fold(key.to_owned(), encode)
}

impl JobKey {
    /// Returns the prefix of the entries of a deduplication key. Every unfinished job with that key has one.
    pub(in crate::job) fn dedup(queue: QueueNumber, key: &str) -> Self {
        Self::named(queue, "dedup", escaped(key))
    }
}

impl Job {
    /// Returns the prefix of its key's entries and the time until which it holds the key, if its state allows that.
    fn dedup_claim(&self) -> Option<(JobKey, Timestamp)> {
        let dedup = self.row.dedup.as_ref()?;
        let until = match self.state() {
            JobState::Cancelled => None,
            JobState::Completed | JobState::Failed => dedup.until,
            JobState::Active if planted!(DedupFreedAtStart) => None,
            _ => dedup.until.or(Some(Timestamp::NEVER)),
        };
        Some((JobKey::dedup(self.queue.queue, &dedup.key), until?))
    }

    pub(in crate::job) fn dedup_entry(&self) -> Option<JobKey> {
        self.dedup_claim().map(|(prefix, until)| prefix.timed(until).at(self.delivery.entered))
    }
}

impl Transaction<'_> {
    /// Requests a queue's first keys. If that is all of them, new keys need no read for as long as the cache holds the rest.
    /// It is one range, because on PostgreSQL each would step over the dead rows of every finished job.
    pub(in crate::job) fn prefetch_dedup_keys(&mut self, queue: QueueNumber) {
        let prefix = JobKey::new(queue, "dedup", "");
        _ = self.first(Included(&prefix), &prefix.end(), PREFETCHED_KEYS);
    }

    /// Returns the job that holds the key which `job` is about to take.
    pub(in crate::job) fn dedup_holder(&mut self, job: &Job) -> RuleResult<Option<JobRef>> {
        let Some((prefix, _)) = job.dedup_claim().filter(|(_, until)| *until > self.now) else {
            return Ok(None);
        };
        let found = self.first(Included(&prefix.timed(self.now).end()), &prefix.end(), 1)?;
        Ok(found.and_then(|(_, value)| value.job()))
    }
}
