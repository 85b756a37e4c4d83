//! The history of the environment, against which responses are checked. A restore replaces it with the backup's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millpond_rules::external::ExternalCommand;
use millpond_rules::id::{CommitSequence, LeaseGeneration, QueueNumber, Sequence};
use millpond_rules::job::{
    BatchPlace, ExternalJob, Fetch, FlowJob, JobAction, JobId, JobState, JobView, NewJob, OnParentFailure,
    RefusalReason, SentJob,
};
use millpond_rules::queue::{LeaseRef, MessageContent};
use millpond_rules::time::Timestamp;
use millpond_rules::{Command, JobCommand, JobOutcome, LeaseKey, Outcome};

use super::batches::REPEATED;
use super::cancellations::Doomed;
use super::commands::{SENT, is_reused};
use super::debounces::Payloads;
use super::debounces::order::Merges;
use super::history::{COMPLETIONS, Commit};
use super::rates::Starts;
use super::requests::Call;
use super::stored::{Job, Stored};
use super::turns::Rounds;
use crate::auditor::{Verdict, demand};
use crate::driver::EventCounts;

#[derive(Clone, Default)]
pub(super) struct Ledger {
    /// Every job that was ever stored, by queue and ID.
    jobs: BTreeSet<(Arc<str>, JobId)>,
    /// Every message that was ever stored.
    contents: BTreeMap<Sequence, Arc<MessageContent>>,
    /// The payloads of sent jobs. Each is used for one send.
    payloads: BTreeSet<(QueueNumber, Vec<u8>)>,
    /// The last commit that may have deleted a job that it also created.
    wiped_in: CommitSequence,
    parents: BTreeMap<JobId, Vec<JobId>>,
    /// The last occurrence that each schedule of a queue sent, and its job. It outlasts the schedule.
    occurrences: BTreeMap<(QueueNumber, Box<str>), (Timestamp, JobId)>,
    /// The jobs that completed, or were deleted by a commit that may have completed them first.
    completed: BTreeSet<JobId>,
    /// The jobs that may have failed for good, been cancelled or been deleted, and those that took their place.
    ended: BTreeSet<JobId>,
    /// The jobs of which clean-up has deleted a completed parent, by order.
    bereft: BTreeSet<Sequence>,
    /// The leases that were returned by a fetch.
    fetched: BTreeSet<LeaseKey>,
    /// The leases that reached a worker.
    delivered: BTreeSet<LeaseKey>,
    /// The job that each fence was issued for.
    fences: BTreeMap<(QueueNumber, JobId, LeaseGeneration), Sequence>,
    /// The ID that each payload which a member adds first got.
    derived_ids: BTreeMap<Vec<u8>, JobId>,
    starts: Starts,
    rounds: Rounds,
    debounced: Payloads,
    merges: Merges,
    pub(super) doomed: Doomed,
}

fn key_of(lease: &LeaseRef) -> LeaseKey {
    LeaseKey { delivery: lease.delivery, generation: lease.generation }
}

fn has_expired(old: &Job, commit: &Commit<'_>) -> bool {
    // A heartbeat moves the end of a lease that a transaction had prolonged back to its expiry.
    let expiry = old.delivery.leased_at.plus(old.row.settings.expire_in.duration());
    let expiry = if old.row.settings.heartbeat.is_some() { expiry } else { old.delivery.due_at };
    old.delivery.due_at.min(expiry) <= commit.after.now()
}

impl Ledger {
    pub(super) fn delivered(&mut self, leases: &[LeaseRef]) {
        self.delivered.extend(leases.iter().map(key_of));
    }

    pub(super) fn committed(&mut self, commit: &Commit<'_>, coverage: &mut EventCounts) -> Verdict {
        let Commit { before, after, causes } = commit;
        if causes.wipes() {
            self.wiped_in = after.dump.commit;
        }
        for row in &after.dump.messages {
            self.contents.entry(row.sequence).or_insert_with(|| Arc::clone(&row.content));
        }
        for command in causes.commands() {
            if let JobCommand::Flow(jobs) = command {
                self.note_flow(jobs);
            }
        }
        causes.taken.iter().try_for_each(|command| self.taken(command, commit))?;
        for old in before.jobs.values() {
            let new = after.jobs.get(&old.order());
            if new.is_none() && causes.settles(old, &COMPLETIONS) {
                self.completed.insert(old.row.id);
            }
            if new.is_none() && old.state() == JobState::Completed {
                self.note_clean_up(old, commit);
            }
            if commit.may_have_failed(old) {
                self.ended.insert(old.row.id);
            }
            let is_kept =
                |new: &Job| new.state() == old.state() && new.delivery.expires_at > old.delivery.expires_at;
            *coverage.entry("kept parents").or_default() +=
                u64::from(old.state() == JobState::Completed && new.is_some_and(is_kept));
            if let Some(new) = new.filter(|new| *new != old) {
                commit.check_snooze(old, new, coverage)?;
            }
            if let Some(new) = new.filter(|new| new.lease() != old.lease()) {
                self.check_lease_end(old, new, commit, coverage)?;
            }
        }
        let changed = || after.jobs.values().filter(|job| before.jobs.get(&job.order()) != Some(job));
        let is_sent = |job: &Job| !before.jobs.contains_key(&job.order()) && !causes.has_redrive();
        changed().try_for_each(|job| self.note_job(job, is_sent(job)))?;
        self.starts.committed(commit, coverage)?;
        self.rounds.committed(commit, coverage)?;
        self.debounced.committed(commit, coverage)?;
        self.merges.committed(commit, coverage)?;
        self.doomed.committed(commit, coverage)?;
        self.check_occurrences(after)?;
        commit.check_edits(|job| self.is_held(job, commit), coverage)?;
        after.jobs.values().for_each(|job| self.note_heirs(job, after));
        after.jobs.values().try_for_each(|job| self.check_parents(job, commit))
    }

    /// Notes the children of a completed job that has gone without a request.
    fn note_clean_up(&mut self, parent: &Job, commit: &Commit<'_>) {
        if !commit.causes.deletes(parent) && commit.after.name_of(parent.delivery.queue).is_some() {
            self.bereft.extend(commit.before.related(parent, "child").map(Job::order));
        }
    }

    /// Checks that no occurrence is sent again, even by a schedule that was deleted and set again.
    fn check_occurrences(&mut self, stored: &Stored) -> Verdict {
        for row in stored.schedules.values() {
            let Some((queue, sent)) = stored.queues.get(&*row.queue).zip(row.last_at.zip(row.last_job))
            else {
                continue;
            };
            let before = self.occurrences.insert((queue.queue, row.spec.key.clone()), sent);
            demand!(before.is_none_or(|own| own == sent || own.0 < sent.0), "{row:?} repeats {before:?}");
        }
        Ok(())
    }

    /// Replaces the parents of a job that have left their place to a dead letter or to a redriven job.
    fn note_heirs(&mut self, job: &Job, stored: &Stored) {
        let Some(parents) = self.parents.get_mut(&job.row.id) else { return };
        let linked: Vec<JobId> = stored.related(job, "parent").map(|parent| parent.row.id).collect();
        for heir in &linked {
            let has_left = |id: &JobId| !linked.contains(id) && !self.completed.contains(id);
            if let Some(position) = parents.iter().position(has_left).filter(|_| !parents.contains(heir)) {
                if self.ended.contains(&parents[position]) {
                    self.ended.insert(*heir);
                }
                parents[position] = *heir;
            }
        }
    }

    fn note_flow(&mut self, jobs: &[FlowJob]) {
        let ids: Option<Vec<JobId>> =
            jobs.iter().map(|flow| flow.job.id.filter(|id| !is_reused(*id))).collect();
        for (flow, id) in jobs.iter().zip(ids.iter().flatten()) {
            let parents = flow.parents.iter().filter_map(|position| ids.as_ref()?.get(*position).copied());
            self.parents.entry(*id).or_insert_with(|| parents.collect());
        }
    }

    fn note_job(&mut self, job: &Job, is_sent: bool) -> Verdict {
        self.jobs.insert((Arc::clone(&job.queue), job.row.id));
        if is_sent && job.row.root.is_none() && job.data().starts_with(SENT.as_bytes()) {
            let is_first = self.payloads.insert((job.delivery.queue, job.data().to_vec()));
            demand!(is_first, "one send created two jobs: {job:?}");
        }
        if is_sent && job.row.root.is_none() && job.data().starts_with(REPEATED.as_bytes()) {
            let first = *self.derived_ids.entry(job.data().to_vec()).or_insert(job.row.id);
            demand!(first == job.row.id, "a member added job {first} again: {job:?}");
        }
        if job.state() == JobState::Completed {
            self.completed.insert(job.row.id);
        } else if job.is_unsuccessful() {
            self.ended.insert(job.row.id);
        }
        if let Some(lease) = job.lease() {
            let first =
                *self.fences.entry((job.delivery.queue, job.row.id, lease.generation)).or_insert(job.order());
            demand!(first == job.order(), "a fence of a deleted job also matches {job:?}");
        }
        Ok(())
    }

    fn check_parents(&self, job: &Job, commit: &Commit<'_>) -> Verdict {
        let can_run = job.state() != JobState::Completed;
        demand!(
            !can_run || !self.bereft.contains(&job.order()),
            "clean-up deleted a completed parent of {job:?}"
        );
        let Some(parents) = self.parents.get(&job.row.id) else { return Ok(()) };
        if job.is_ready() || job.lease().is_some() {
            // A SQL flow that was refused is stored without dependencies, and its jobs can be resumed.
            let runs_anyway = job.on_parent_failure() == OnParentFailure::Run;
            let is_done =
                |parent| self.completed.contains(parent) || runs_anyway && self.ended.contains(parent);
            let waits = job.row.in_flow && !parents.iter().all(is_done);
            demand!(!waits, "a job can start before its parents {parents:?}: {job:?}");
        } else if job.row.pending_parents > 0 && job.delivery.expires_at > commit.after.now() {
            let is_completed = |id: &JobId| {
                // A dead letter only holds the children of its source.
                let mut parents = commit.after.jobs.values().filter(|own| own.row.source.is_none());
                parents.any(|own| own.row.id == *id && own.state() == JobState::Completed)
            };
            demand!(
                !parents.iter().all(is_completed),
                "a job waits for parents that have completed: {job:?}"
            );
        }
        Ok(())
    }

    /// Returns whether a job's lease is with a worker, and only a request can have ended it.
    fn is_held(&self, job: &Job, commit: &Commit<'_>) -> bool {
        let void_below = commit.before.dump.environment.leases_void_below;
        job.lease().is_some_and(|lease| self.delivered.contains(&lease) && lease.generation >= void_below)
            && !has_expired(job, commit)
    }

    /// Checks that a worker lost its lease only by request, by expiry or in a restore.
    fn check_lease_end(
        &self,
        old: &Job,
        new: &Job,
        commit: &Commit<'_>,
        coverage: &mut EventCounts,
    ) -> Verdict {
        let Some(lease) = old.lease().filter(|lease| self.delivered.contains(lease)) else { return Ok(()) };
        let has_expired = has_expired(old, commit);
        *coverage.entry("expired leases").or_default() += u64::from(has_expired);
        let is_void = lease.generation < commit.before.dump.environment.leases_void_below;
        let endings = [JobAction::Cancel, JobAction::Fail, JobAction::FailTerminal, JobAction::Release];
        let is_requested = commit.causes.settles(old, &endings)
            || commit.causes.settles(old, &COMPLETIONS)
            || commit.cancels_batch_of(old);
        demand!(has_expired || is_void || is_requested, "the lease of {old:?} ended early: {new:?}");
        Ok(())
    }

    /// Checks that a SQL command that was consumed stored its payloads, if only as refused messages.
    fn taken(&mut self, command: &ExternalCommand, commit: &Commit<'_>) -> Verdict {
        let data =
            |job: &NewJob| job.data.clone().filter(|_| !job.id.is_some_and(is_reused)).map(Box::<[u8]>::from);
        let payloads: Vec<Box<[u8]>> = match command {
            ExternalCommand::Send(send) => vec![send.content.content.data.held().into()],
            ExternalCommand::Job(command, _) => match &**command {
                // `debounces.rs` checks the payloads that can be replaced.
                ExternalJob::Send(_, jobs) => {
                    jobs.iter().filter(|job| job.debounce_delay.is_none()).filter_map(data).collect()
                }
                ExternalJob::Flow(jobs) => {
                    self.note_flow(jobs);
                    jobs.iter().filter_map(|flow| data(&flow.job)).collect()
                }
                _ => Vec::new(),
            },
            _ => Vec::new(),
        };
        let is_updated = commit.causes.has_update();
        let is_stored =
            |data: &[u8]| commit.after.dump.messages.iter().any(|row| row.content.data.held() == data);
        let is_kept = commit.causes.wipes() || is_updated || payloads.iter().all(|data| is_stored(data));
        demand!(is_kept, "a job that was committed from SQL was lost: {command:?}");
        Ok(())
    }

    pub(super) fn plain_response(&self, call: &Call, outcome: &Outcome) -> Verdict {
        if let (Command::Send(_), Outcome::Sent(sent)) = (&call.request, outcome) {
            let is_stored = sent.ids.iter().all(|id| self.contents.contains_key(&id.sequence));
            demand!(
                is_stored || self.wiped_in > call.since,
                "an acknowledged message is not stored: {sent:?}"
            );
        }
        Ok(())
    }

    pub(super) fn response(&mut self, call: &Call, outcome: &Outcome, coverage: &mut EventCounts) -> Verdict {
        let mut note = |event, count: usize| *coverage.entry(event).or_default() += count as u64;
        for job in outcome.jobs() {
            let is_intact = job.content.as_ref().zip(self.contents.get(&job.delivery.sequence));
            demand!(is_intact.is_none_or(|(returned, stored)| returned == stored), "wrong payload: {job:?}");
        }
        let Outcome::Job(outcome) = outcome else { return Ok(()) };
        match outcome {
            JobOutcome::Sent(sent) => {
                if let Command::Job(JobCommand::SendAfter { queue, after, .. }) = &call.request {
                    note("sends without their predecessor", sent.is_empty().into());
                    let follows = self.jobs.contains(&(queue.clone().into(), *after));
                    demand!(follows || sent.is_empty(), "{sent:?} overtook job {after}");
                }
                note("refused jobs", sent.iter().filter(|job| job.refusal.is_some()).count());
                let reasons = sent.iter().filter_map(|job| Some(job.refusal?.reason));
                note(
                    "duplicate keys",
                    reasons.filter(|reason| *reason == RefusalReason::DuplicateKey).count(),
                );
                sent.iter().try_for_each(|job| self.check_sent(call, job))?;
                self.debounced.check_response(call, sent)?;
            }
            JobOutcome::Batch(_, sent) => {
                // A refused member may have been stored by another attempt of the same request.
                sent.iter()
                    .filter(|job| job.refusal.is_none())
                    .try_for_each(|job| self.check_sent(call, job))?;
            }
            JobOutcome::Committed(_) => {
                note("cancelled backlogs", 1);
                self.doomed.add_backlog(call);
            }
            JobOutcome::Affected(ids, _) => {
                note("stale fences", call.stale.len());
                let settled = ids.iter().find(|id| call.stale.contains(id));
                demand!(settled.is_none(), "a stale fence settled {settled:?}: {call:?}");
            }
            JobOutcome::Fetched(jobs) => {
                let Some((_, fetch)) = call.fetch() else { return Ok(()) };
                demand!(jobs.len() <= fetch.max_jobs, "{fetch:?} returned {} jobs", jobs.len());
                jobs.iter().try_for_each(|job| self.check_fetched(fetch, job))?;
            }
            JobOutcome::Found(jobs, _) => {
                demand!(
                    jobs.is_sorted_by_key(|job| job.delivery.entered),
                    "a page is out of order: {jobs:?}"
                );
            }
            JobOutcome::Searched(page) => {
                let Command::Job(JobCommand::Search(search)) = &call.request else { return Ok(()) };
                note("jobs found by searches", page.jobs.len());
                super::searches::check(search, page, &call.unchanged)?;
            }
            JobOutcome::Samples(samples) => note("samples read", samples.len()),
            _ => {}
        }
        Ok(())
    }

    fn check_sent(&self, call: &Call, job: &SentJob) -> Verdict {
        let is_stored = self.jobs.contains(&(job.queue.clone().into(), job.id));
        let is_right =
            if job.refusal.is_some() { !is_stored } else { is_stored || self.wiped_in > call.since };
        demand!(is_right || is_reused(job.id), "the response says {job:?}, but stored is {is_stored}");
        Ok(())
    }

    fn check_fetched(&mut self, fetch: &Fetch, job: &JobView) -> Verdict {
        demand!(self.fetched.insert(key_of(&job.lease())), "one lease was returned twice: {job:?}");
        let is_wanted = job.state() == JobState::Active
            && job.content.is_some()
            && (fetch.min_priority..=fetch.max_priority).contains(&job.delivery.priority)
            && (fetch.ignore_start || job.row.start_at <= job.delivery.leased_at)
            && job.row.group.as_ref().is_none_or(|group| !fetch.ignore_groups.contains(&group.id))
            && job.row.pending_parents == 0
            && job.batch_counts.is_some() == matches!(job.row.batch_place(), Some(BatchPlace::Final(_)))
            && job.output.is_some() == (fetch.outputs && job.row.output_bytes > 0);
        demand!(is_wanted, "{fetch:?} returned {job:?}");
        Ok(())
    }
}
