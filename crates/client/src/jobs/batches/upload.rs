//! Streams members to a batch. Each has an ID, or a `repeat` from which the server derives one, so every request is
//! safe to retry.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::{Arc, Mutex, PoisonError};

use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::{BatchJob, JobBatch, JobBatchStatus, Member, MembersAdded, NewJobBatch};
use crate::call::Call;
use crate::error::Error;
use crate::jobs::{AfterUnknown, Jobs, SentJob, new_job_id};

/// The server's limit on the jobs in a request.
const PAGE_JOBS: usize = 1_000;
/// The size of the members in a request, unless it has only one. It leaves room for any final job.
const PAGE_BYTES: usize = 4 << 20;

/// The number of equal jobs so far, by digest. A collision only skips a number.
#[derive(Debug, Default)]
pub(super) struct Repeats(Mutex<HashMap<u64, u32>>);

impl Repeats {
    fn next(&self, BatchJob { queue, job }: &BatchJob) -> u32 {
        let data = job.data.as_deref().map_or("null", RawValue::get);
        let group = job.group.as_ref().map(|group| &group.id);
        let mut digest = DefaultHasher::new();
        (queue, data, &job.singleton_key, &job.dedup_key, group).hash(&mut digest);
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *counts.entry(digest.finish()).and_modify(|count| *count += 1).or_default()
    }
}

#[derive(Serialize)]
struct Numbered {
    #[serde(flatten)]
    member: BatchJob,
    #[serde(skip_serializing_if = "Option::is_none")]
    repeat: Option<u32>,
}

/// A member that is serialized early, because its size decides its page.
#[derive(Serialize)]
#[serde(transparent)]
struct Encoded {
    json: Box<RawValue>,
    #[serde(skip)]
    has_derived_id: bool,
}

#[derive(Serialize)]
struct Request<'a> {
    #[serde(flatten)]
    new: Option<&'a NewJobBatch>,
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<&'a Member>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    jobs: &'a [Encoded],
    seal: bool,
}

#[derive(Deserialize)]
pub(super) struct Added {
    pub(super) batch: JobBatchStatus,
    results: Vec<SentJob>,
}

pub(super) struct Upload {
    /// The destination. Its ID is empty until it is created.
    pub(super) batch: JobBatch,
    /// The batch that the next request creates.
    new: Option<NewJobBatch>,
    pub(super) added: MembersAdded,
}

impl Upload {
    pub(super) fn adding(batch: JobBatch) -> Self {
        Self { batch, new: None, added: MembersAdded::default() }
    }

    pub(super) fn creating(jobs: &Jobs, new: &NewJobBatch, repeats: Option<Arc<Repeats>>) -> Self {
        let mut new = new.clone();
        new.final_job.job.id.get_or_insert_with(new_job_id);
        Self { new: Some(new), ..Self::adding(JobBatch { repeats, ..jobs.batch("") }) }
    }

    pub(super) fn is_created(&self) -> bool {
        self.new.is_none()
    }

    /// Sends the members. With `seal`, the last request also seals the batch.
    pub(super) async fn run(
        &mut self,
        members: impl IntoIterator<Item = BatchJob>,
        seal: bool,
    ) -> Result<(), Error> {
        let (mut page, mut bytes) = (Vec::new(), 0);
        for member in members {
            let member = self.encode(member);
            let size = member.json.get().len();
            if page.len() == PAGE_JOBS || (!page.is_empty() && bytes + size > PAGE_BYTES) {
                self.send(&page, false).await?;
                page.clear();
                bytes = 0;
            }
            page.push(member);
            bytes += size;
        }
        self.send(&page, seal).await
    }

    fn encode(&self, mut member: BatchJob) -> Encoded {
        let repeats = self.batch.repeats.as_ref().filter(|_| member.job.id.is_none());
        let repeat = repeats.map(|repeats| repeats.next(&member));
        if repeat.is_none() {
            member.job.id.get_or_insert_with(new_job_id);
        }
        let json = to_raw_value(&Numbered { member, repeat }).expect("a job has only string keys");
        Encoded { json, has_derived_id: repeat.is_some() }
    }

    /// Sends a page, in smaller parts if a proxy rejects it as too large.
    async fn send(&mut self, page: &[Encoded], seal: bool) -> Result<(), Error> {
        let mut parts = vec![page];
        while let Some(part) = parts.pop() {
            let sent_count = self.added.added_count + self.added.refused_count;
            match self.request(part, seal && parts.is_empty()).await {
                Err(error) if error.is_too_large_for_proxy() && part.len() > 1 => {
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([second, first]);
                }
                Err(error) if sent_count > 0 => {
                    let note =
                        format!("the jobs before index {sent_count} were sent to batch {}", self.batch.id);
                    return Err(self.batch.jobs.partly_sent(error, &note));
                }
                result => result?,
            }
        }
        Ok(())
    }

    async fn request(&mut self, jobs: &[Encoded], seal: bool) -> Result<(), Error> {
        let body = Request { new: self.new.as_ref(), member: self.batch.member.as_ref(), jobs, seal };
        let call = match self.new {
            Some(_) => Call::harmless(&self.batch.collection("jobBatches")).json(&body),
            None => self.batch.verb("add", &body),
        };
        let attempted = self.batch.jobs.attempt::<Added>(call, AfterUnknown::Retry).await;
        let is_repeated = attempted.unknown.is_some();
        let Added { batch, results } = attempted.finish()?;
        (self.batch.id, self.new) = (batch.id, None);
        for (job, sent) in jobs.iter().zip(results) {
            let may_exist = !sent.skipped && (is_repeated || job.has_derived_id);
            match sent.refusal.filter(|refusal| !may_exist || refusal.existing_id != sent.id) {
                None => self.added.added_count += 1,
                Some(refusal) => {
                    self.added.refused_count += 1;
                    self.added.first_refusal.get_or_insert(refusal);
                }
            }
        }
        Ok(())
    }
}
