//! Applies a declaration to stored jobs, in pages. The pass is stored with the queue, so it continues after a crash.
//!
//! New options hold up no fetch, because a lease applies them too. A new policy or fairness does: the lanes and keys of
//! two kinds of queue cannot be mixed, so one pass detaches the jobs from the old kind, and another attaches them to the new.

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::sources::redeclared;
use super::{Declaration, QueueOptions, Setting, SettingSet};
use crate::apply::{RuleResult, Stop};
use crate::command::WaiterId;
use crate::id::{QueueNumber, Sequence};
use crate::job::settle::end::End;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobOutcome, JobQueueRow, JobState, Policy};
use crate::outcome::Rejection;
use crate::stamp::Stamp;
use crate::state::Core;

/// The settings that decide a job's entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Kind {
    pub(super) policy: Policy,
    pub(super) fair: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Stage {
    /// Detaches jobs, before the queue becomes this kind.
    Detach(Kind),
    /// Attaches jobs, and updates their options.
    Attach,
    /// Only updates their options.
    Update,
}

/// A pass through a queue's jobs. Its JSON is part of the storage format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Pass {
    stage: Stage,
    /// The range of creation order that remains.
    orders: Range<Sequence>,
}

impl JobQueueRow {
    fn stage(&self) -> Option<Stage> {
        self.pass.as_ref().map(|pass| pass.stage)
    }

    /// Returns the kind that it has, or is about to have.
    pub(super) fn next_kind(&self) -> Kind {
        match self.stage() {
            Some(Stage::Detach(kind)) => kind,
            _ => Kind { policy: self.policy, fair: self.fair },
        }
    }

    /// Returns whether its policy or fairness is changing, so that no job can start.
    #[must_use]
    pub fn is_converting(&self) -> bool {
        matches!(self.stage(), Some(Stage::Detach(_) | Stage::Attach))
    }

    pub(in crate::job) fn is_detaching(&self) -> bool {
        matches!(self.stage(), Some(Stage::Detach(_)))
    }

    /// Only the FIFO policy gives entries to finished jobs. They stay detached unless they are queued again.
    fn detaches_finished_jobs(&self) -> bool {
        self.is_detaching() && [self.policy, self.next_kind().policy].contains(&Policy::KeyStrictFifo)
    }
}

impl Declaration {
    fn tasks_with_options(&self) -> impl Iterator<Item = (&str, &QueueOptions)> {
        let all = self.tasks.iter().map(|(name, task)| (&**name, &task.options));
        all.filter(|(_, options)| **options != QueueOptions::default())
    }
}

impl Core {
    fn new_pass(&self, stage: Stage) -> Pass {
        Pass { stage, orders: Sequence(0)..self.environment.next_sequence }
    }

    fn queued_in(&self, row: &JobQueueRow) -> u64 {
        self.queues.get(&row.queue).map_or(0, |queue| queue.counters.ready + queue.counters.delayed)
    }

    /// Makes the stored jobs follow a queue's new declaration, if that concerns them.
    pub(super) fn update_backlog(&self, before: &JobQueueRow, row: &mut JobQueueRow) {
        let inherited = row.inherited();
        let none = Declaration::default();
        let old = before.declaration.as_deref().unwrap_or(&none);
        let Some(new) = &row.declaration else { return };
        let for_jobs = |own: &Declaration| {
            let options = own.options.clone().unwrap_or_default();
            (options.job, options.priority, own.has_task_defaults)
        };
        if for_jobs(old) == for_jobs(new) && old.tasks_with_options().eq(new.tasks_with_options()) {
            return;
        }
        let changed = redeclared(before, row);
        if let Some(new) = &mut row.declaration {
            new.revise(old, changed, &inherited, self.environment.next_sequence);
        }
        row.scoped_from.get_or_insert(self.environment.next_sequence);
        if self.queued_in(row) > 0 && !row.is_detaching() {
            row.pass = Some(self.new_pass(row.stage().unwrap_or(Stage::Update)));
        }
    }

    /// Begins to change a queue's kind, unless its jobs prevent that. Returns a warning.
    ///
    /// Active jobs hold the keys of a policy, but are in no lane, so they do not prevent a change of fairness.
    pub(super) fn convert(
        &self,
        name: &str,
        row: &mut JobQueueRow,
        kind: Kind,
        required: SettingSet,
    ) -> Result<Option<String>, Rejection> {
        let old = row.next_kind();
        if kind == old {
            return Ok(None);
        }
        let counters = self.queues.get(&row.queue).map(|queue| queue.counters).unwrap_or_default();
        let queued = self.queued_in(row);
        let may_cancel =
            queued > 0 && matches!(kind.policy, Policy::Short | Policy::Stately | Policy::Exclusive);
        let is_in_use = counters.total_delivered > 0
            || row.declaration.as_ref().is_some_and(|declared| declared.has_had_worker);
        let obstacle = if counters.leased > 0 && kind.policy != old.policy {
            Some("active jobs. Stop its workers or pause it, and try again when those jobs have ended")
        } else if may_cancel && is_in_use {
            Some(
                "queued jobs, which the new policy could cancel. Try again when they have run, or cancel them",
            )
        } else {
            None
        };
        if let Some(obstacle) = obstacle {
            let limit =
                format!("{}: it cannot change while the queue {name} has {obstacle}", old.policy.word());
            if required.contains(Setting::Policy) {
                return Err(Rejection::out_of_range("policy", kind.policy.word(), limit));
            }
            return Ok(Some(format!("policy stays {limit}")));
        }
        if counters.messages() == 0 {
            row.policy = kind.policy;
            row.fair = kind.fair;
            row.pass = None;
            return Ok(None);
        }
        row.pass = Some(self.new_pass(Stage::Detach(kind)));
        Ok(may_cancel.then(|| {
            format!("the queue {name} changes to the policy {} with {queued} queued jobs: those that it does not allow are cancelled", kind.policy.word())
        }))
    }

    /// Runs one step of [`crate::state::Task::Backlog`].
    pub(crate) fn continue_pass(&mut self, number: QueueNumber, stamp: &Stamp) -> RuleResult<()> {
        let Some(queue) = self.jobs.queues.get(&number).cloned() else { return Ok(()) };
        let Some(mut pass) = queue.pass.clone() else { return Ok(()) };
        pass.orders.start = if self.queued_in(&queue) > 0 || queue.detaches_finished_jobs() {
            self.maintain(stamp, |transaction| transaction.pass_page(&queue, &pass.orders))?
        } else {
            pass.orders.end
        };
        let attach = self.new_pass(Stage::Attach);
        self.edit_job_queue(number, |row| match pass.stage {
            _ if !pass.orders.is_empty() => row.pass = Some(pass),
            Stage::Detach(kind) => {
                row.policy = kind.policy;
                row.fair = kind.fair;
                row.pass = Some(attach);
            }
            Stage::Attach | Stage::Update => row.pass = None,
        });
        self.recheck_fetches(number);
        Err(Stop::Yield)
    }

    pub(in crate::job) fn await_backlogs(
        &self,
        call: WaiterId,
        names: &[Box<str>],
        stamp: &Stamp,
    ) -> RuleResult<JobOutcome> {
        if names.iter().any(|name| self.job_queue(name).is_ok_and(|queue| queue.pass.is_some())) {
            self.wait_for_background(call, stamp)?;
        }
        Ok(JobOutcome::Done)
    }
}

impl Transaction<'_> {
    /// Returns the order at which the next page starts.
    fn pass_page(&mut self, queue: &Arc<JobQueueRow>, orders: &Range<Sequence>) -> RuleResult<Sequence> {
        let (page, next) = self.step_through(queue.queue, orders)?;
        let done = self.each_that_fits(&page, |transaction, job| match transaction.load(queue, *job)? {
            Some(job) if queue.is_detaching() => transaction.detach(&job),
            Some(job) if job.state().is_queued() => transaction.bring_up_to_date(&job),
            _ => Ok(()),
        })?;
        let next = page.get(done.len()).map_or(next, |job| job.order);
        if next >= orders.end && queue.stage() == Some(Stage::Attach) {
            self.make_way_for_waiters(queue)?;
        }
        Ok(next)
    }

    fn detach(&mut self, job: &Job) -> RuleResult<()> {
        let has_fifo_entry = job.row.key.is_none() || job.state() == JobState::Failed;
        if !(job.state().is_queued() || job.queue.detaches_finished_jobs() && has_fifo_entry) {
            return Ok(());
        }
        let mut next = job.clone();
        next.edit().detached = true;
        self.replace(job, &next)
    }

    fn bring_up_to_date(&mut self, job: &Job) -> RuleResult<()> {
        let mut next = job.clone();
        next.catch_up();
        if job.row.detached {
            next.edit().detached = false;
            next.edit().behind = self.is_behind(job)?;
        }
        if next.row == job.row && next.delivery == job.delivery {
            return Ok(());
        }
        if next.row.settings.retention != job.row.settings.retention && !self.has_expired(job) {
            self.start(&mut next, job.row.start_at);
            self.end_snooze(&mut next);
        }
        if self.save(Some(job), Some(&next))?.is_none() {
            return Ok(());
        }
        // Only one job can hold a key between its runs, but others may be able to wait for it.
        next.edit().retrying = false;
        next.end_resumption();
        let Some(refusal) = self.save_or_wait(job, next)? else { return Ok(()) };
        self.share_with_successor(job, refusal)?;
        let holder = self.identify(&job.queue, refusal.existing)?;
        self.end(job, End::Replaced(holder, &refusal.output())).map(drop)
    }
}
