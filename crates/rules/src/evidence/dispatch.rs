//! Locates messages, reads their trails, and retries or deletes dead letters of any kind of queue.

use std::collections::BTreeSet;

use crate::apply::{RuleResult, Stop};
use crate::change::RowKey;
use crate::command::WaiterId;
use crate::evidence::{Blocker, EvidenceCommand, EvidenceOutcome, Resolution, Trail, Whereabouts};
use crate::id::{MessageId, QueueNumber};
use crate::job::request::check::check_count;
use crate::job::settle::dead_letters::Origin;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobAction, JobState, JobWhy, Redrive, Redriven, StepKind};
use crate::queue::move_messages::is_dead_letter;
use crate::queue::{DeliveryRow, DeliveryState, MessageRef, Role};
use crate::stamp::Stamp;
use crate::state::Core;

impl Core {
    pub(crate) fn dispatch_evidence(
        &mut self,
        call: WaiterId,
        command: &EvidenceCommand,
        stamp: &Stamp,
    ) -> RuleResult<EvidenceOutcome> {
        Ok(match command {
            EvidenceCommand::Demand(names, workflows) => {
                EvidenceOutcome::Demand(self.demand_of(names, workflows.as_ref(), stamp)?)
            }
            EvidenceCommand::Features => EvidenceOutcome::Features(self.features()),
            EvidenceCommand::Health(name) => {
                EvidenceOutcome::Health(self.health(self.existing_reader(name)?, stamp)?)
            }
            EvidenceCommand::Holder(message) => {
                self.demand_messages(&[*message])?;
                EvidenceOutcome::Holder(self.holder_of(*message, stamp))
            }
            EvidenceCommand::Locate(wanted) => {
                let (reader, whereabouts) = self.find_whereabouts(wanted, stamp)?;
                EvidenceOutcome::Located(Box::new(whereabouts), self.health(reader, stamp)?)
            }
            EvidenceCommand::Overview(query) => {
                EvidenceOutcome::Overview(self.with_search(call, |core, searching| {
                    let blocking = core.blocking_jobs(call, searching, stamp)?;
                    core.overview(query, &blocking, stamp)
                })?)
            }
            EvidenceCommand::Resolve(rows, resolution) => {
                EvidenceOutcome::Resolved(self.resolve(rows, *resolution, stamp)?)
            }
            EvidenceCommand::Trails(rows) => {
                check_count("messages", rows.len())?;
                EvidenceOutcome::Trails(
                    self.transact(stamp, |transaction| transaction.each(rows, Transaction::trail))?,
                )
            }
        })
    }

    fn holder_of(&self, message: MessageId, stamp: &Stamp) -> Option<Box<str>> {
        let home = self.queues.get(&self.rows.live(message.sequence)?.queue)?;
        let holder = if let Role::Partition { topic } = home.row.role { topic } else { home.number() };
        self.shown(holder, message, stamp.now).filter(|_| self.reaches(holder)).map(|_| self.name_of(holder))
    }

    /// Returns what became of a message, and the queue that holds it or else the one that was named.
    fn find_whereabouts(
        &mut self,
        wanted: &MessageRef,
        stamp: &Stamp,
    ) -> RuleResult<(QueueNumber, Whereabouts)> {
        let reader = self.existing_reader(&wanted.queue)?;
        let message = wanted.message;
        self.demand_messages(&[message])?;
        self.demand_progress(reader, &[message])?;
        // A moved message keeps its ID.
        let home = self.rows.live(message.sequence).and_then(|row| self.queues.get(&row.queue));
        let role = self.queues.get(&reader).map(|queue| queue.row.role).unwrap_or_default();
        let holder = home
            .filter(|home| home.row.role == Role::Queue && self.reaches(home.number()))
            .map_or(reader, |home| home.number());
        if let Some(row) = self.shown_to(holder, message, stamp.now).cloned() {
            let trail = self.transact(stamp, |transaction| transaction.trail_with_blocker(&row))?;
            return Ok((holder, Whereabouts::Stored(row, trail)));
        }
        let mut lost = self.evidence.get(&reader).into_iter().flat_map(|row| row.lost.iter().rev());
        let whereabouts = match (lost.find(|lost| lost.message == message), role) {
            (Some(lost), _) => Whereabouts::Lost(lost.clone()),
            (None, Role::Group { topic }) if self.shown(topic, message, stamp.now).is_some() => {
                Whereabouts::Settled
            }
            (None, _) => Whereabouts::Gone,
        };
        Ok((reader, whereabouts))
    }

    fn resolve(&mut self, rows: &[DeliveryRow], resolution: Resolution, stamp: &Stamp) -> RuleResult<u64> {
        check_count("messages", rows.len())?;
        let keys: Vec<_> = rows.iter().map(|row| RowKey::Delivery(row.sequence)).collect();
        if keys.iter().any(|key| self.lacks(key)) {
            return Err(Stop::Needs(keys));
        }
        let (jobs, plain): (Vec<_>, Vec<_>) = rows.iter().partition(|row| self.jobs.is_job_queue(row.queue));
        let jobs = self.transact(stamp, |transaction| {
            transaction.each_or_split(jobs, |transaction, row| transaction.resolve(row, resolution))
        })?;
        let plain = plain.into_iter().map(|row| self.resolve_message(row, resolution, stamp));
        Ok(plain.chain(jobs).map(u64::from).sum())
    }

    fn resolve_message(&mut self, row: &DeliveryRow, resolution: Resolution, stamp: &Stamp) -> bool {
        let is_shown =
            self.queues.get(&row.queue).is_some_and(|queue| queue.shows(row, self.elapsed_to(stamp.now)));
        if !is_shown || !is_dead_letter(row) || self.rows.live(row.sequence) != Some(row) {
            return false;
        }
        match (resolution, self.home(row).filter(|home| self.reaches(*home))) {
            (Resolution::Delete, _) => self.erase_row(row.sequence, true),
            _ if row.state == DeliveryState::Dead => self.revive_row(row.clone(), stamp.now),
            (_, Some(home)) => self.redrive_row(row.clone(), home, stamp),
            (_, None) => return false,
        }
        self.batch.queues_to_serve.push(row.queue);
        true
    }
}

impl Transaction<'_> {
    /// Returns the job of a delivery that a client has seen. The embedding API passes deliveries without their jobs.
    fn current_job(&mut self, seen: &DeliveryRow) -> RuleResult<Option<Job>> {
        if !self.core.jobs.is_job_queue(seen.queue) {
            return Ok(None);
        }
        Ok(self.delivery(seen.sequence)?.and_then(|row| self.job_of(row)))
    }

    fn trail(&mut self, row: &DeliveryRow) -> RuleResult<Trail> {
        let attempts = self.history(row);
        let job = self.current_job(row);
        let attempts = attempts?;
        let job = job?;
        let copy = job.as_ref().filter(|job| job.is_waiting_dead_letter());
        let origin = copy.map(|copy| self.origin(copy)).transpose()?;
        let redriven_as = job.as_ref().and_then(|job| job.row.redriven_as()).cloned().map(Box::new);
        let failed_at = match (&job, &origin) {
            (_, Some(Origin::Retried)) => None,
            (_, Some(_)) => Some(row.sent_at),
            (Some(job), None) if job.state() != JobState::Failed || redriven_as.is_some() => None,
            _ => row.dead_letter.as_ref().filter(|_| is_dead_letter(row)).map(|dead| dead.at),
        };
        let is_copy = matches!(origin, Some(Origin::Failed(failed)) if !self.has_expired(&failed));
        let has_failed_caller = job.as_ref().map_or(Ok(false), |job| self.has_failed_caller(job))?;
        Ok(Trail {
            has_failed_caller,
            attempts,
            job: job.map(|job| job.row.id),
            failed_at,
            is_copy,
            redriven_as,
            ..Trail::default()
        })
    }

    fn has_failed_caller(&mut self, job: &Job) -> RuleResult<bool> {
        let core = self.core;
        let Some(caller) = job.row.called_by().filter(|_| job.state() == JobState::Failed) else {
            return Ok(false);
        };
        let queue = core.job_queue(&caller.queue).ok().filter(|queue| core.reaches(queue.queue));
        let Some(queue) = queue else { return Ok(false) };
        let can_be_retried = |job: &Job| job.state() == JobState::Failed && job.row.redriven_as().is_none();
        match self.load_id(queue, caller.id)?.filter(can_be_retried) {
            Some(failed) => self.retry_reopens(&failed, caller.call),
            None => Ok(false),
        }
    }

    fn trail_with_blocker(&mut self, row: &DeliveryRow) -> RuleResult<Trail> {
        let trail = self.trail(row)?;
        let job = self.current_job(row)?;
        let signals = job.as_ref().map(|job| self.pending_signals(job)).transpose()?.unwrap_or_default();
        let signal_names = |is_refused: bool| {
            let signals = signals.iter().filter(|signal| signal.is_refused == is_refused);
            signals.map(|signal| signal.name.clone()).collect::<BTreeSet<_>>().into_iter().collect()
        };
        let blocker = match job {
            Some(job) if job.state() == JobState::Failed => {
                let steps = self.caught_failures(&job)?;
                (!steps.is_empty()).then(|| Blocker::CaughtFailures(steps.into_iter().collect()))
            }
            Some(job) if job.is_blocked() => Some(self.blocker(&job)?),
            Some(job) if job.delivery.state == DeliveryState::Delayed && job.row.departed_at().is_some() => {
                self.error_of_departure(&job)?.map(Blocker::Departure)
            }
            Some(job)
                if job.row.has_calls()
                    && job.row.suspension(&job.delivery).is_some_and(|own| own.kind != StepKind::Run) =>
            {
                let path =
                    self.inspect(&job, |transaction| transaction.path_to_holder(job.clone()))?.into_iter();
                Some(Blocker::Call(path.take_while(|link| self.core.reach.contains(&link.queue)).collect()))
            }
            Some(job) if job.delivery.state == DeliveryState::Ready && job.row.behind => {
                self.first_debounced(&job)?.map(|first| Blocker::Debounced(first.row.id))
            }
            Some(job) if job.delivery.state == DeliveryState::Ready => {
                let gated = self.job_gate_why(&job.queue, &job)?.map(Blocker::Limited);
                let gated = gated.or(self.breaker_holding(&job)?.map(Blocker::Breaker));
                gated.or(self.limited_group(&job)?.map(|(group, limit)| Blocker::GroupRate(group, limit)))
            }
            Some(job) if job.delivery.state == DeliveryState::Delayed && job.row.snoozed => self
                .report_of(&job)?
                .and_then(|report| Some(Blocker::Snoozed(report.lines.back()?.text.clone()))),
            Some(job) if job.delivery.state == DeliveryState::Delayed => {
                let is_retrying =
                    job.delivery.failure_count > 0 && job.row.suspension(&job.delivery).is_none();
                let breaker = self.breaker_holding(&job)?.filter(|_| is_retrying).map(Blocker::Breaker);
                breaker.or(self.error_of_awaited_step(&job)?.map(Blocker::StepRetry))
            }
            Some(job) => {
                let holder = self.core.jobs.holders.worker_of(job.delivery.sequence);
                match self.core.missing_worker(holder.map(|worker| (worker.id, 1)).into_iter(), self.now) {
                    Some(JobWhy::WorkerMissing(name, seen_at, _)) => {
                        Some(Blocker::WorkerMissing(name, seen_at))
                    }
                    _ => None,
                }
            }
            None => self.core.unacked_report(row).map(Blocker::Unacked),
        };
        Ok(Trail {
            blocker: blocker.map(Box::new),
            pending_signals: signal_names(false),
            refused_signals: signal_names(true),
            ..trail
        })
    }

    fn resolve(&mut self, row: &DeliveryRow, resolution: Resolution) -> RuleResult<bool> {
        let seen = DeliveryRow { job: None, listed: false, turn: None, ..row.clone() };
        let has_failed = |job: &Job| job.state() == JobState::Failed || job.is_waiting_dead_letter();
        let Some(job) = self.current_job(row)?.filter(|job| job.delivery == seen && has_failed(job)) else {
            return Ok(false);
        };
        if resolution == Resolution::Delete {
            return self.transition(&job, JobAction::Delete, None);
        }
        if job.is_waiting_dead_letter() {
            return Ok(matches!(self.redrive_job(&job, &Redrive::default())?, Some(Redriven::Moved(_))));
        }
        self.transition_unless_conflict(&job, JobAction::Retry)
    }
}
