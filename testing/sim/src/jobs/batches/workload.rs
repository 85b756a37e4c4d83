//! Draws the requests that create, fill, read and cancel batches, and that end their jobs in every way.

use millpond_rules::JobCommand;
use millpond_rules::job::{
    AddMembers, JobAction, JobId, JobState, NewBatch, NewMember, OnParentFailure, Redrive, Search,
};
use millpond_rules::time::Timestamp;

use super::REPEATED;
use crate::jobs::stored::{Job, Stored};
use crate::jobs::workload::{Workload, settlement, target};

impl Workload {
    pub(in crate::jobs) fn batch_request(&mut self, stored: &Stored, now: Timestamp) -> JobCommand {
        // Most requests concern the newest batches, so that those finish.
        let recent: Vec<_> = stored.batches.keys().rev().take(self.one_of(&[1, 2, 10])).copied().collect();
        let Some(&batch) = self.random.pick(&recent) else { return self.create_batch(now) };
        // A member is rarely active for long.
        if self.random.chance(300)
            && let Some(request) = self.add_as_member(stored, now)
        {
            return request;
        }
        let request = match self.random.below(40) {
            0..3 => None,
            3..8 => Some(JobCommand::AddToBatch(batch, self.members(now))),
            8..12 => Some(JobCommand::Fetch(self.queue(), self.fetch())),
            12..14 => self.repeat_addition(stored),
            14 | 15 => Some(JobCommand::CancelBatch(batch)),
            16 if stored.batches[&batch].cancelled => Some(JobCommand::AwaitCancellation(batch)),
            16 => Some(JobCommand::GetBatch(batch)),
            17 => Some(JobCommand::ListBatches {
                after: self.maybe(500, |_| batch),
                limit: self.one_of(&[1, 10]),
            }),
            18 => {
                let queue = self.queue();
                Some(JobCommand::Search(Box::new(Search {
                    batch: Some(batch),
                    ..self.search(stored, queue, Vec::new())
                })))
            }
            19..23 => self.redrive_in_batch(stored),
            23..28 => Some(self.settle_members(stored, batch)),
            _ => self.end_in_batch(stored, batch),
        };
        request.unwrap_or_else(|| self.create_batch(now))
    }

    fn create_batch(&mut self, now: Timestamp) -> JobCommand {
        let NewMember { queue, job, .. } = self.member(now);
        let on_parent_failure =
            self.maybe(600, |own| own.one_of(&OnParentFailure::ALL)).unwrap_or(OnParentFailure::Run);
        JobCommand::CreateBatch(
            Box::new(NewBatch { name: None, queue, job, on_parent_failure }),
            self.members(now),
        )
    }

    fn member(&mut self, now: Timestamp) -> NewMember {
        let (queue, mut job) = (self.queue(), self.job(now));
        job.key = Some(self.key());
        job.options.dead_letter = self.maybe(800, Self::queue).filter(|other| *other != queue).map(Some);
        NewMember { queue, job, repeat: self.maybe(200, |_| 0), digest: None }
    }

    fn members(&mut self, now: Timestamp) -> Box<AddMembers> {
        let jobs = (0..self.random.size(0, 3)).map(|_| self.member(now)).collect();
        Box::new(AddMembers { jobs, seal: self.random.chance(600), member: None })
    }

    fn pick_job<'a>(&mut self, stored: &'a Stored, wanted: impl Fn(&Job) -> bool) -> Option<&'a Job> {
        let jobs: Vec<_> = stored.jobs.values().filter(|job| wanted(job)).collect();
        self.random.pick(&jobs).copied()
    }

    fn add_as_member(&mut self, stored: &Stored, now: Timestamp) -> Option<JobCommand> {
        let adder = self.pick_job(stored, |job| job.member_of().is_some() && job.lease().is_some())?;
        let mut add = self.members(now);
        add.member = Some(((*adder.queue).into(), target(adder.row.id)));
        for NewMember { job, .. } in &mut add.jobs {
            (job.id, job.data) = (None, Some(self.text(REPEATED)));
        }
        self.last_addition = Some((adder.member_of()?, add));
        self.repeat_addition(stored)
    }

    /// Sends the last addition by a member, under that member's latest lease and in another order.
    fn repeat_addition(&mut self, stored: &Stored) -> Option<JobCommand> {
        let (batch, add) = self.last_addition.as_mut()?;
        let (queue, adder) = add.member.as_mut()?;
        adder.generation = stored.find(queue, adder.id).map(|job| job.delivery.lease_generation);
        add.jobs.reverse();
        Some(JobCommand::AddToBatch(*batch, add.clone()))
    }

    /// Redrives the dead letter of a batch's job or deletes its source. Without one, it moves a queued job.
    fn redrive_in_batch(&mut self, stored: &Stored) -> Option<JobCommand> {
        let waits = |job: &Job| job.row.batch.is_some() && job.state().is_queued();
        let copy = self.pick_job(stored, |job| waits(job) && job.row.source.is_some());
        let job = copy.or_else(|| self.pick_job(stored, waits))?;
        if let Some(source) = stored.source_of(job).filter(|_| self.random.chance(300)) {
            return Some(settle(JobAction::Delete, source));
        }
        let mut redrive = Redrive::default();
        (redrive.ids, redrive.destination) = (vec![job.row.id], copy.is_none().then(|| self.queue()));
        Some(JobCommand::Redrive((*job.queue).into(), redrive))
    }

    fn settle_members(&mut self, stored: &Stored, batch: JobId) -> JobCommand {
        let reverse = |job: &Job| match job.state() {
            JobState::Cancelled => JobAction::Resume,
            JobState::Failed => JobAction::Retry,
            _ => JobAction::Cancel,
        };
        let jobs = stored.members(batch).filter(|_| self.random.chance(700));
        JobCommand::SettleEach(jobs.map(|job| ((*job.queue).into(), job.row.id, reverse(job))).collect())
    }

    fn end_in_batch(&mut self, stored: &Stored, batch: JobId) -> Option<JobCommand> {
        use JobAction::{Cancel, CompleteQueued, Delete, FailTerminal, Resume, Retry};
        if self.random.chance(150) {
            let action = self.one_of(&[Cancel, CompleteQueued, Delete, FailTerminal, Resume, Retry]);
            return Some(settle(action, stored.final_job(&stored.batches[&batch])?));
        }
        let is_pending = |job: &Job| job.member_of().is_some() && job.state() <= JobState::Active;
        let job = stored
            .members(batch)
            .find(|job| is_pending(job))
            .or_else(|| self.pick_job(stored, is_pending))?;
        Some(settle(
            self.one_of(&[
                CompleteQueued,
                CompleteQueued,
                CompleteQueued,
                Delete,
                FailTerminal,
                FailTerminal,
            ]),
            job,
        ))
    }
}

fn settle(action: JobAction, job: &Job) -> JobCommand {
    JobCommand::Settle((*job.queue).into(), settlement(action, vec![target(job.row.id)]))
}
