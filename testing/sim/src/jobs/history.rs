//! Checks what one commit changed. A commit can hold several transitions of one job, so each rule is stated for the
//! states before and after it.

use millpond_rules::JobCommand;
use millpond_rules::external::ExternalCommand;
use millpond_rules::job::limits::{MISSED_COUNTED_MAX, SCHEDULE_LATE_MAX};
use millpond_rules::job::{
    ExternalJob, JobAction, JobState, JobValue, OccurrenceOutcome, Policy, ScheduleRow,
};
use millpond_rules::queue::DeliveryState;
use millpond_rules::time::Timestamp;

use super::commands::period_of;
use super::entries::lane;
use super::requests::Causes;
use super::stored::{Job, Stored};
use crate::auditor::{Breach, Verdict, demand};
use crate::driver::EventCounts;

pub(super) const COMPLETIONS: [JobAction; 2] = [JobAction::Complete, JobAction::CompleteQueued];

pub(super) struct Commit<'a> {
    pub(super) before: &'a Stored,
    pub(super) after: &'a Stored,
    pub(super) causes: &'a Causes<'a>,
}

impl Commit<'_> {
    pub(super) fn check(&self, coverage: &mut EventCounts) -> Verdict {
        let mut note = |event, happened| *coverage.entry(event).or_default() += u64::from(happened);
        for old in self.before.jobs.values() {
            let new = self.after.jobs.get(&old.order());
            if new.is_none() && self.after.name_of(old.delivery.queue).is_some() {
                let has_expired = self.expires(old);
                demand!(
                    has_expired || self.causes.deletes(old) || self.withdraws(old),
                    "a job was lost: {old:?}"
                );
                note("expired jobs", has_expired);
                note("redriven jobs", self.causes.redrives(old));
            }
            if let Some(new) = new.filter(|new| *new != old) {
                self.check_change(old, new)?;
                note("released children", old.row.pending_parents > 0 && new.is_ready());
            }
        }
        for new in self.after.jobs.values() {
            let old = self.before.jobs.get(&new.order());
            if new.delivery.lease_generation
                > old.map_or(Default::default(), |old| old.delivery.lease_generation)
                && new.lease().is_some()
            {
                self.check_lease(new)?;
                note(new.policy.word(), true);
            }
            if new.state() == JobState::Failed && old.is_none_or(|old| old.state() != JobState::Failed) {
                self.check_dead_letter(new)?;
            }
            note("dead letters", old.is_none() && new.row.source.is_some());
        }
        for schedule in self.after.schedules.values() {
            note("schedule occurrences", self.check_schedule(schedule)?);
            self.check_outcomes(schedule)?;
        }
        self.check_batches(coverage)?;
        self.check_debounce_order(coverage)?;
        self.check_succession(coverage)?;
        self.check_parent_failures(coverage)?;
        self.check_waiting_children(coverage)?;
        self.check_sql_completions()?;
        self.check_sql_unschedules()?;
        self.check_totals()
    }

    fn check_change(&self, old: &Job, new: &Job) -> Verdict {
        let identity = |job: &Job| {
            (job.row.id, job.row.key.clone(), job.delivery.sent_at, job.row.trace_context.clone())
        };
        demand!(identity(old) == identity(new), "{old:?} became another job: {new:?}");
        let is_updated = self.causes.updates(old);
        demand!(old.content == new.content || is_updated, "the payload of {old:?} changed to {new:?}");
        let has_cause = match (old.state(), new.state()) {
            (from, to) if from == to => true,
            (JobState::Completed, _) => false,
            (_, JobState::Completed) => self.causes.settles(new, &COMPLETIONS),
            (_, JobState::Cancelled) => {
                self.causes.settles(new, &[JobAction::Cancel])
                    || self.parent_cancels(old)
                    || self.cancels_in_bulk(old)
                    || self.is_superseded(new)
            }
            (JobState::Cancelled, _) => self.causes.settlements(old).any(|(own, _)| own == JobAction::Resume),
            (JobState::Failed, _) => self.causes.settlements(old).any(|(own, _)| own == JobAction::Retry),
            _ => true,
        };
        demand!(has_cause, "no request allows {old:?} to become {new:?}");
        Ok(())
    }

    /// Returns whether a job was cancelled because a newer one of its key had taken its place in the queue.
    fn is_superseded(&self, job: &Job) -> bool {
        let output =
            self.after.entries.get(&*format!("{:08x}/output/{:012x}", job.delivery.queue.0, job.order().0));
        (job.policy == Policy::Stately && job.delivery.delivery_count > 0 || self.has_newer_debounce(job))
            && matches!(output, Some(JobValue::Text(text)) if text.contains("\"superseded\""))
    }

    /// Checks that a new lease was requested and overtook no job that waited throughout the commit.
    fn check_lease(&self, job: &Job) -> Verdict {
        let fetches = || self.causes.fetches(&job.queue);
        demand!(fetches().next().is_some(), "a job was leased without a fetch: {job:?}");
        let waited = |other: &&Job| {
            other.is_ready()
                && !other.row.behind
                && other.delivery.expires_at > self.after.now()
                && self.before.jobs.get(&other.order()) == Some(other)
                && !self.cancels_batch_of(other)
        };
        // A deferred job is in no lane, and has no turn.
        let takes_deferred = fetches().any(|fetch| fetch.ignore_start);
        let place = if takes_deferred { job.order() } else { job.place() };
        let rank = |job: &Job, place| (-i64::from(job.delivery.priority), place);
        let earlier = || {
            let of_queue = self.after.jobs.values().filter(|other| other.queue == job.queue);
            of_queue.filter(|other| rank(other, other.place()) < rank(job, place)).filter(waited)
        };
        let overtaken = match job.policy {
            Policy::KeyStrictFifo if job.row.retrying => None,
            Policy::KeyStrictFifo => {
                self.after.sharing_key(job).filter(waited).find(|own| own.order() < job.order())
            }
            Policy::Singleton | Policy::Stately => None,
            // `turns.rs` checks the order between lanes.
            _ if job.is_fair => earlier().find(|other| !takes_deferred && lane(other) == lane(job)),
            _ if fetches().any(|fetch| fetch.max_priority < i32::MAX) => None,
            _ => earlier().find(|other| other.row.group.is_none()),
        };
        demand!(overtaken.is_none(), "{job:?} overtook {overtaken:?}");
        Ok(())
    }

    fn check_dead_letter(&self, job: &Job) -> Verdict {
        let Some(target) = job.row.settings.dead_letter.as_deref() else { return Ok(()) };
        let is_copy = |copy: &Job| {
            copy.row.source.as_ref().is_some_and(|source| source.id == job.row.id)
                && *copy.queue == *target
                && copy.row.trace_context == job.row.trace_context
                && !self.before.jobs.contains_key(&copy.order())
        };
        let is_updated = self.causes.has_update();
        let is_copied =
            self.after.jobs.values().any(|own| is_copy(own) && (is_updated || own.content == job.content));
        let is_excused = self.causes.wipes() || !self.before.queues.contains_key(target);
        demand!(is_copied || is_excused, "a failed job has no dead letter: {job:?}");
        Ok(())
    }

    /// Checks that a schedule sent exactly one job if it advanced, and otherwise none. Returns whether it sent one.
    fn check_schedule(&self, new: &ScheduleRow) -> Result<bool, Breach> {
        let is_sent = |job: &&Job| {
            Some(job.data()) == new.spec.job.data.as_deref().map(str::as_bytes)
                && job.row.root.is_none()
                && !self.before.jobs.contains_key(&job.order())
        };
        let sent = self.after.jobs.values().filter(is_sent).count();
        let old = self.before.schedules.get(&new.id()).filter(|old| old.created_at == new.created_at);
        let is_stopped = self
            .causes
            .commands()
            .any(|own| matches!(own, JobCommand::DeleteSchedule { .. } | JobCommand::PauseSchedule { .. }));
        let Some(old) = old.filter(|_| !is_stopped && !self.causes.wipes() && !self.causes.has_redrive())
        else {
            return Ok(false);
        };
        if old.handled_at() == new.handled_at() {
            demand!(sent == 0, "a schedule sent a job without advancing: {new:?}");
            demand!(new.next_at <= old.next_at, "{old:?} skipped an occurrence: {new:?}");
            return Ok(false);
        }
        demand!(old.paused_at.is_none(), "a paused schedule advanced: {new:?}");
        let (now, period) = (self.after.now(), period_of(&new.spec.key));
        let latest = self.occurrence_due(old, new).unwrap_or(now.floor(period));
        let is_next = old.handled_at() < new.handled_at()
            && (new.handled_at(), new.next_at) == (Some(latest), Some(latest.plus(period)));
        demand!(is_next && sent <= 1, "{old:?} became {new:?} at {now:?}, and sent {sent} jobs");
        let is_late = now.since(latest) > SCHEDULE_LATE_MAX.duration() && !new.spec.catch_up;
        let policy = self.after.queues.get(&*new.queue).map(|queue| queue.policy);
        let may_refuse = matches!(policy, Some(Policy::Short | Policy::Stately | Policy::Exclusive));
        let is_updated = self.causes.has_update();
        let is_exact = !may_refuse && !is_updated;
        demand!(!is_exact || sent == usize::from(!is_late), "{new:?} sent {sent} jobs at {now:?}");
        let has_run = new.last_at == Some(latest);
        demand!(is_updated || has_run == (sent == 1), "{new:?} misreports its last run, of {sent} jobs");
        self.check_skips(old, new)?;
        Ok(sent > 0)
    }

    /// Checks that a schedule's recent occurrences show the final states of their jobs.
    fn check_outcomes(&self, schedule: &ScheduleRow) -> Verdict {
        for occurrence in &schedule.recent {
            let OccurrenceOutcome::Sent(id, shown) = occurrence.outcome else { continue };
            let Some(job) = self.after.find(&schedule.queue, id) else { continue };
            let end = Some(job.state()).filter(|state| *state > JobState::Active);
            demand!(shown == end, "{occurrence:?} does not match {job:?}");
        }
        Ok(())
    }

    /// Returns the oldest occurrence that is due, if the schedule must send each and that one is recent enough.
    fn occurrence_due(&self, old: &ScheduleRow, new: &ScheduleRow) -> Option<Timestamp> {
        // Setting a schedule again can look back to an earlier occurrence.
        let is_replaced = self.causes.commands().any(|own| matches!(own, JobCommand::PutSchedule(..)));
        let first = if is_replaced { new.handled_at() } else { old.next_at };
        let now = self.after.now();
        let is_recent = |at: &Timestamp| *at <= now && now.since(*at) <= SCHEDULE_LATE_MAX.duration();
        first.filter(|at| new.spec.every_occurrence && is_recent(at))
    }

    /// Checks that a schedule that advanced counted each occurrence that sent no job.
    fn check_skips(&self, old: &ScheduleRow, new: &ScheduleRow) -> Verdict {
        let is_replaced = self.causes.commands().any(|own| matches!(own, JobCommand::PutSchedule(..)));
        let (Some(first), Some(latest), false) = (old.next_at, new.handled_at(), is_replaced) else {
            return Ok(());
        };
        let period = period_of(&new.spec.key);
        let earlier =
            std::iter::successors(Some(first), |at| Some(at.plus(period))).take_while(|at| *at < latest);
        let missed =
            earlier.filter(|at| !new.spec.catch_up && *at >= new.created_at).take(MISSED_COUNTED_MAX);
        let skipped = missed.count() as u64 + u64::from(new.last_at != Some(latest));
        let count = |row: &ScheduleRow| row.skipped.map_or(0, |skipped| skipped.count);
        demand!(count(new) == count(old) + skipped, "{old:?} skipped {skipped} occurrences, but is {new:?}");
        Ok(())
    }

    /// Checks that a schedule which an application deleted is gone, unless a client has set it again.
    fn check_sql_unschedules(&self) -> Verdict {
        for command in &self.causes.taken {
            let ExternalCommand::Job(command, _) = command else { continue };
            let ExternalJob::Unschedule(queue, key) = &**command else { continue };
            let sets = |own: &JobCommand| matches!(own, JobCommand::PutSchedule(name, spec) if name == queue && spec.key == *key);
            let exists = self.after.schedules.values().any(|row| row.queue == *queue && row.spec.key == *key);
            demand!(
                !exists || self.causes.commands().any(sets),
                "the schedule {key} of {queue} was not deleted"
            );
        }
        Ok(())
    }

    /// Checks that a completion that an application committed under its claim took effect.
    fn check_sql_completions(&self) -> Verdict {
        for command in &self.causes.taken {
            let delivery = match command {
                ExternalCommand::Job(command, Some(lease)) => match &**command {
                    ExternalJob::Settle(_, settle) if settle.action == JobAction::Complete => lease.delivery,
                    _ => continue,
                },
                ExternalCommand::Settle(settle) => settle.lease.delivery,
                _ => continue,
            };
            let job = self.after.jobs.values().find(|job| job.delivery.sequence == delivery);
            demand!(job.is_none_or(|job| job.state() == JobState::Completed), "{command:?} left {job:?}");
        }
        Ok(())
    }

    /// Checks the totals that samples are computed from, in commits that cannot have deleted a job they counted.
    fn check_totals(&self) -> Verdict {
        let may_delete = |command: &JobCommand| match command {
            JobCommand::Settle(_, settle) => matches!(settle.action, JobAction::Delete | JobAction::Retry),
            JobCommand::SettleEach(jobs) => jobs.iter().any(|(.., action)| *action == JobAction::Retry),
            command => matches!(command, JobCommand::Redrive(..)),
        };
        if self.causes.wipes() || self.causes.commands().any(may_delete) || !self.causes.taken.is_empty() {
            return Ok(());
        }
        for (name, queue) in &self.after.queues {
            let (old, new) = (self.before.counters(queue.queue), self.after.counters(queue.queue));
            let known = |order| self.before.dump.deliveries.iter().find(|row| row.entered == order);
            let rows = || self.after.dump.deliveries.iter().filter(|row| row.queue == queue.queue);
            let sent = rows().filter(|row| known(row.entered).is_none()).count() as u64;
            let is_completed = |state| state == DeliveryState::Completed;
            let completed = rows().filter(|row| is_completed(row.state));
            let completed =
                completed.filter(|row| known(row.entered).is_none_or(|old| !is_completed(old.state)));
            let found = (sent, completed.count() as u64);
            let counted = (new.total_sent - old.total_sent, new.total_acked - old.total_acked);
            demand!(
                found == counted,
                "{name} counted {counted:?} jobs sent and completed, but has {found:?}"
            );
        }
        Ok(())
    }
}
