//! Draws the edits of SQL statements, and checks that each is applied unless its job has moved on.

use millpond_rules::external::ExternalCommand;
use millpond_rules::job::{EditAction, ExternalJob, JobEdit, JobState};
use millpond_rules::time::Timestamp;

use super::history::Commit;
use super::requests::Causes;
use super::stored::{Job, Stored};
use super::workload::Workload;
use crate::auditor::{Verdict, demand};
use crate::driver::EventCounts;

impl Workload {
    /// Draws an edit of a stored job, most often of one that is about to start.
    pub(super) fn edit(&mut self, stored: &Stored, now: Timestamp) -> Option<ExternalJob> {
        let only_ready = self.random.chance(700);
        let jobs: Vec<&Job> = stored.jobs.values().filter(|job| job.is_ready() || !only_ready).collect();
        let job = *self.random.pick(&jobs)?;
        let delay = std::time::Duration::from_secs(self.one_of(&[0, 2, 30]));
        let action = match self.random.below(5) {
            0 if job.state() <= JobState::Active => EditAction::Cancel,
            1 if job.state().is_queued() => EditAction::Update { priority: Some(1), start_at: None },
            2 if job.state().is_queued() => {
                EditAction::Update { priority: None, start_at: Some(now.plus(delay)) }
            }
            _ => EditAction::Delete,
        };
        let edit = JobEdit::new(job.row.id, job.state(), job.delivery.delivery_count, action);
        Some(ExternalJob::Edit((*job.queue).into(), edit))
    }
}

impl<'a> Causes<'a> {
    /// Iterates over the consumed edits that name a job.
    pub(super) fn edits(&self, job: &Job) -> impl Iterator<Item = &'a JobEdit> {
        self.taken.iter().copied().filter_map(move |command| match command {
            ExternalCommand::Job(command, _) => match &**command {
                ExternalJob::Edit(queue, edit) if **queue == *job.queue && edit.id == job.row.id => {
                    Some(edit)
                }
                _ => None,
            },
            _ => None,
        })
    }

    /// Returns whether an edit may have deleted a job. One that was leased may have got its attempt back first.
    pub(super) fn edit_deletes(&self, job: &Job) -> bool {
        let spent = job.delivery.delivery_count.saturating_sub(u32::from(job.lease().is_some()));
        self.edits(job).any(|edit| edit.action == EditAction::Delete && spent <= edit.attempts)
    }

    pub(super) fn edit_updates(&self, job: &Job) -> bool {
        self.edits(job).any(|edit| matches!(edit.action, EditAction::Update { .. }))
    }
}

impl Commit<'_> {
    /// Checks each edit that was the only request that could change its job. `is_held` tells whether a job's lease
    /// is with a worker and cannot have ended.
    pub(super) fn check_edits(&self, is_held: impl Fn(&Job) -> bool, coverage: &mut EventCounts) -> Verdict {
        let causes = self.causes;
        for old in self.before.jobs.values() {
            let edits: Vec<&JobEdit> = causes.edits(old).collect();
            let [edit] = edits[..] else { continue };
            let is_contested = causes.wipes()
                || causes.updates(old)
                || self.cancels_in_bulk(old)
                || causes.redrives(old)
                || causes.settlements(old).next().is_some()
                || causes.settles_message(old).next().is_some()
                || self.expires(old)
                || self.withdraws(old)
                || (old.lease().is_some() && !is_held(old));
            if is_contested {
                continue;
            }
            let new = self.after.jobs.get(&old.order());
            let is_stale = old.delivery.delivery_count > edit.attempts
                || (edit.state > JobState::Active && old.state() <= JobState::Active);
            // A child that is released starts no earlier than its release.
            let starts_at = |new: &Job, at: Timestamp| {
                let latest = if old.row.pending_parents > 0 { at.max(self.after.now()) } else { at };
                (at..=latest).contains(&new.row.start_at)
            };
            if is_stale && edit.action != EditAction::Cancel {
                let is_kept = new.is_some_and(|new| {
                    new.delivery.priority == old.delivery.priority && starts_at(new, old.row.start_at)
                });
                demand!(is_kept, "{edit:?} changed a job that had moved on: {old:?} is {new:?}");
                *coverage.entry("SQL edits skipped").or_default() += 1;
            } else if old.state().is_queued() && new.is_none_or(|new| !was_leased(old, new)) {
                demand!(is_applied(edit, new, starts_at), "{edit:?} was not applied: {old:?} is {new:?}");
                *coverage.entry("SQL edits applied").or_default() += 1;
            }
        }
        Ok(())
    }
}

fn was_leased(old: &Job, new: &Job) -> bool {
    new.delivery.lease_generation != old.delivery.lease_generation
}

fn is_applied(edit: &JobEdit, job: Option<&Job>, starts_at: impl Fn(&Job, Timestamp) -> bool) -> bool {
    match edit.action {
        EditAction::Cancel => job.is_some_and(|job| job.state() == JobState::Cancelled),
        EditAction::Update { priority, start_at } => job.is_some_and(|job| {
            priority.is_none_or(|own| own == job.delivery.priority)
                && start_at.is_none_or(|own| starts_at(job, own))
        }),
        _ => job.is_none(),
    }
}
