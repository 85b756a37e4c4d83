//! Offers jobs with recurring IDs and keys to batches, also from SQL, and checks that each is a member once or is skipped
//! once.

use std::collections::{BTreeMap, BTreeSet};

use millpond_rules::job::{
    AddMembers, ExternalBatch, ExternalJob, JobAction, JobId, JobState, NewBatch, NewMember, RefusalReason,
};
use millpond_rules::{JobCommand, JobOutcome, Outcome, Rejection};

use super::{FINAL, QUEUE, World};
use crate::auditor::{Breach, Verdict, demand};

/// The batch that is being filled.
#[derive(Default)]
pub(super) struct Upload {
    /// The number of batches so far, which is also the ID of its final job.
    number: u64,
    batch: Option<JobId>,
    /// The identity of each offer, by its payload. All payloads differ, so only a digest makes a repeat.
    offered: BTreeMap<Vec<u8>, Identity>,
}

/// An ID, with a digest or else a payload.
type Identity = (Option<JobId>, Vec<u8>);

fn payload(member: &NewMember) -> Vec<u8> {
    member.job.data.as_deref().unwrap_or_default().into()
}

fn identity(member: &NewMember) -> Identity {
    (member.job.id, member.digest.map_or_else(|| payload(member), Vec::from))
}

impl Upload {
    fn record(&mut self, members: &[NewMember]) {
        self.offered.extend(members.iter().map(|member| (payload(member), identity(member))));
    }
}

impl World {
    pub(super) fn upload(&mut self) -> Verdict {
        let Some(batch) = self.upload.batch else { return self.create_batch() };
        match self.random.below(12) {
            0 => self.create_batch(),
            1 | 2 => {
                self.job_request(JobCommand::CancelBatch(batch))?;
                if self.random.chance(300) {
                    self.offer_from_sql(batch)?;
                }
                self.create_batch()
            }
            3..6 => self.offer_from_sql(batch),
            _ => self.offer(batch),
        }
    }

    fn create_batch(&mut self) -> Verdict {
        if self.random.chance(400) {
            let last = (FINAL.into(), JobId(self.upload.number.into()), JobAction::Delete);
            self.job_request(JobCommand::SettleEach(vec![last]))?;
        }
        self.upload = Upload { number: self.upload.number + 1, ..Upload::default() };
        let mut new = NewBatch { queue: FINAL.into(), ..NewBatch::default() };
        new.job.id = Some(JobId(self.upload.number.into()));
        if let Outcome::Job(JobOutcome::Batch(view, _)) =
            self.job_request(JobCommand::CreateBatch(Box::new(new), Box::default()))?
        {
            self.upload.batch = Some(view.row.id);
        }
        Ok(())
    }

    fn members(&mut self) -> Vec<NewMember> {
        let count = self.random.size(1, 4);
        let member = |_| {
            let mut job = self.job();
            job.id = Some(JobId((3 * self.upload.number + self.random.below(8)).into()));
            job.dedup_key = self.random.chance(200).then(|| "key".into());
            let digest = self.random.one_of(&[None, Some([0; 32]), Some([0; 32]), Some([1; 32])]);
            NewMember { queue: QUEUE.into(), job, repeat: None, digest }
        };
        (0..count).map(member).collect()
    }

    fn offer(&mut self, batch: JobId) -> Verdict {
        let add = AddMembers { jobs: self.members(), seal: self.random.chance(100), member: None };
        let is_cancelled = |id| self.stored.batches.get(&id).is_some_and(|batch| batch.cancelled);
        let abandoned =
            self.stored.jobs.values().filter(|job| {
                job.state() == JobState::Cancelled && job.member_of().is_some_and(is_cancelled)
            });
        let abandoned: BTreeSet<_> = abandoned.map(|job| job.row.id).collect();
        let was_open = !self.stored.batches[&batch].sealed;
        let sent = match self.job_request(JobCommand::AddToBatch(batch, Box::new(add.clone())))? {
            Outcome::Job(JobOutcome::Batch(_, sent)) => sent,
            Outcome::Rejected(Rejection::JobBatchClosed(..)) if !was_open => Vec::new(),
            Outcome::Rejected(Rejection::MessageLimit { .. }) => Vec::new(),
            other => return Err(Breach(format!("an addition got {other:?}"))),
        };
        self.upload.record(&add.jobs[..sent.len()]);
        for (job, offer) in sent.iter().zip(&add.jobs) {
            let member = self.stored.find(QUEUE, job.id).filter(|job| job.member_of() == Some(batch));
            let is_member =
                member.and_then(|job| self.upload.offered.get(job.data())) == Some(&identity(offer));
            demand!(is_member || job.skipped, "a job is neither a member nor reported: {job:?}");
            if was_open && abandoned.contains(&job.id) {
                let is_duplicate = job.refusal.is_some_and(|own| own.reason == RefusalReason::DuplicateId);
                demand!(member.is_some() || !is_duplicate, "a cancelled batch keeps the ID of {job:?}");
                self.driver.note("replaced members");
            }
            self.driver.note(if job.skipped { "skipped jobs" } else { "members" });
        }
        self.check_account(batch)
    }

    fn offer_from_sql(&mut self, batch: JobId) -> Verdict {
        let Some(mut app) = self.driver.disk.begin_transaction() else { return Ok(()) };
        let command = ExternalBatch { new: None, jobs: self.members(), seal: self.random.chance(100) };
        self.upload.record(&command.jobs);
        self.driver.trace.note(|| format!("SQL: {command:?}"));
        let is_committed =
            app.job(ExternalJob::Batch(batch, Box::new(command))).is_ok() && app.commit().is_ok();
        demand!(is_committed, "a transaction did not commit");
        self.driver.note("SQL additions");
        self.job_request(JobCommand::GetBatch(batch))?;
        self.check_account(batch)
    }

    fn check_account(&self, batch: JobId) -> Verdict {
        let counts = self.stored.batches[&batch].counts();
        let offered: BTreeSet<_> = self.upload.offered.values().collect();
        let members = self.stored.members(batch).count() as u64;
        demand!(
            counts.total() == members && members + counts.skipped == offered.len() as u64,
            "{offered:?} were offered, and {members} are members, but the batch counts {counts:?}"
        );
        Ok(())
    }
}
