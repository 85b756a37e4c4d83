//! Signals. Whichever of a signal and its wait is stored second pairs the two, so no name ever has both pending,
//! unless the signal was refused.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::index::Wanted;
use super::{Place, StepKind, StepRow, StepState, StepView};
use crate::apply::RuleResult;
use crate::id::{QueueNumber, Sequence};
use crate::job::limits::{NAME_BYTES_MAX, OUTPUT_BYTES_MAX};
use crate::job::request::check::{check_bytes, check_text};
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobId, JobKey, JobOutcome, JobRef, JobState};
use crate::outcome::Rejection;
use crate::planted;
use crate::state::Totals;

/// How many redriven copies of one ID a lookup reads at a time. Only an ID that is often reused has more.
const HEIRS_READ: usize = 32;

/// Arguments of [`crate::JobCommand::Signal`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NewSignal {
    /// The job.
    pub id: JobId,
    /// The signal's name.
    pub name: Box<str>,
    /// Its data, as JSON; at most 1 MiB.
    pub data: Option<Arc<str>>,
    /// Makes a repeat under the same name do nothing.
    pub idempotency_key: Option<Box<str>>,
}

/// The outcome of a signal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Signalled {
    /// The job, or the one that continues it after a redrive, has finished in this state.
    Finished(JobId, JobState),
    /// The job has no room, for this reason.
    Full(String),
    /// There is no such job.
    Missing,
    /// A job has the signal: the one that was named, or the one that continues it after a redrive.
    Sent {
        /// That job's queue.
        queue: Box<str>,
        /// Its ID.
        id: JobId,
        /// Whether the signal is new.
        created: bool,
    },
}

/// The queue and ID that a job had before its first redrive, which are all that its sender knows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SentAs {
    /// The queue.
    pub queue: Box<str>,
    /// The ID.
    pub id: JobId,
}

impl SentAs {
    /// Returns the prefix of the jobs that continue it.
    pub(in crate::job) fn heirs(&self, queue: QueueNumber) -> JobKey {
        JobKey::new(queue, "heir", format_args!("{}/{}/", self.queue, self.id))
    }
}

fn first_pending_wait(steps: Vec<StepView>, name: &str) -> Option<StepView> {
    let waits = steps.into_iter().filter(|step| step.row.is(StepKind::Wait, name) && step.row.is_pending());
    waits.min_by_key(|step| step.row.occurrence)
}

impl Transaction<'_> {
    pub(in crate::job) fn signal(&mut self, name: &str, new: &NewSignal) -> RuleResult<JobOutcome> {
        self.core.job_queue(name)?;
        check_text("name", Some(&new.name), NAME_BYTES_MAX)?;
        check_text("idempotency_key", new.idempotency_key.as_deref(), NAME_BYTES_MAX)?;
        check_bytes("data", new.data.as_deref(), OUTPUT_BYTES_MAX)?;
        let job = self.job_or_heir(name, new.id)?;
        self.core.check_reach(job.iter().map(|job| job.queue.queue))?;
        job.map_or(Ok(Signalled::Missing), |job| self.add_signal(job, new)).map(JobOutcome::Signalled)
    }

    fn add_signal(&mut self, job: Job, new: &NewSignal) -> RuleResult<Signalled> {
        let queue = self.core.name_of(job.queue.queue);
        let sent = |created| Signalled::Sent { queue, id: job.row.id, created };
        let repeat = new.idempotency_key.as_deref().map(Wanted::Keyed);
        let wanted = [repeat, Some(Wanted::LastSignal), Some(Wanted::FirstPending(StepKind::Wait))];
        let steps = self.candidate_steps(&job, &new.name, &wanted)?;
        self.check_no_damage(&job)?;
        let earlier = || steps.iter().map(|step| &step.row).filter(|row| row.is(StepKind::Signal, &new.name));
        // The first send may have let the job finish, so a repeat is recognised before that is an error.
        if new.idempotency_key.is_some() && earlier().any(|row| row.idempotency_key == new.idempotency_key) {
            return Ok(sent(false));
        }
        if job.state() > JobState::Active {
            return Ok(Signalled::Finished(job.row.id, job.state()));
        }
        let row = StepRow {
            kind: StepKind::Signal,
            name: new.name.clone(),
            occurrence: earlier().next_back().map_or(1, |row| row.occurrence.saturating_add(1)),
            started_at: self.now,
            result_bytes: new.data.as_deref().map_or(0, str::len) as u32,
            idempotency_key: new.idempotency_key.clone(),
            ..StepRow::default()
        };
        let mut next = job.clone();
        if let Some(reason) = next.journal_mut().limit_passed_by(&row, None) {
            return Ok(Signalled::Full(reason));
        }
        let wait = first_pending_wait(steps, &new.name);
        self.check_room_for(&row, wait.is_some())?;
        self.extend_index(&mut next)?;
        let signal = self.append(&mut next, row, new.data.clone(), None);
        if let Some(mut wait) = wait {
            self.deliver(&Place::own(&job), signal, &mut wait);
            if !planted!(SignalDoesNotWake) {
                self.end_suspension(&mut next);
            }
        }
        self.replace(&job, &next).map(|()| sent(true))
    }

    /// A signal is refused as a send would be, unless its job needs it to go on.
    fn check_room_for(&self, signal: &StepRow, is_awaited: bool) -> Result<(), Rejection> {
        if self.core.space_exhausted || self.core.space_low && !is_awaited {
            return Err(Rejection::StorageFull);
        }
        let held = Totals { messages: 0, ..self.core.totals };
        let more = Totals { messages: 0, bytes: signal.size_bytes() };
        if is_awaited { Ok(()) } else { self.core.check_room(held, more) }
    }

    /// Returns a job, or the one that continues it after its redrives.
    fn job_or_heir(&mut self, name: &str, id: JobId) -> RuleResult<Option<Job>> {
        let Ok(queue) = self.core.job_queue(name) else { return Ok(None) };
        match self.load_id(queue, id)? {
            Some(job) => self.last_heir(job).map(Some),
            None => self.heir_of(&SentAs { queue: name.into(), id }),
        }
    }

    /// Follows a job through its redrives. Each heir is newer than the last, which rules out a cycle of reused IDs.
    pub(in crate::job) fn last_heir(&mut self, mut job: Job) -> RuleResult<Job> {
        while let Some(successor) = job.row.redriven_as()
            && let Ok(queue) = self.core.job_queue(&successor.queue)
            && let Some(heir) = self.load_id(queue, successor.id)?
            && heir.delivery.entered > job.delivery.entered
        {
            job = heir;
        }
        if job.row.redriven_as().is_none() {
            return Ok(job);
        }
        // The next job in the chain has been deleted.
        let heir = self.heir_of(&self.sent_as(&job))?;
        Ok(heir.filter(|heir| heir.delivery.entered > job.delivery.entered).unwrap_or(job))
    }

    pub(in crate::job) fn heir_of(&mut self, first: &SentAs) -> RuleResult<Option<Job>> {
        self.last_ref(&first.heirs(QueueNumber::NONE))?.map_or(Ok(None), |heir| self.load_heir(heir))
    }

    /// Looks for a wanted heir, created since `after`, among those of all the jobs that have had an ID.
    pub(super) fn find_heir(
        &mut self,
        first: &SentAs,
        mut after: Sequence,
        is_wanted: impl Fn(&Job) -> bool,
    ) -> RuleResult<Option<Job>> {
        loop {
            let page = self.refs(&first.heirs(QueueNumber::NONE), Some(after), HEIRS_READ)?;
            let Some(last) = page.last() else { return Ok(None) };
            after = last.order;
            let found = self.each(page, Self::load_heir)?.into_iter().flatten().rfind(&is_wanted);
            if found.is_some() {
                return Ok(found);
            }
        }
    }

    fn load_heir(&mut self, heir: JobRef) -> RuleResult<Option<Job>> {
        let heir = self.delivery(heir.delivery)?.and_then(|row| self.job_of(row));
        Ok(heir.filter(|heir| !self.has_expired(heir) && !planted!(HeirNotFound)))
    }

    /// Returns the first queue and ID of a job, or of the one whose dead letter it is.
    pub(super) fn sent_as(&self, job: &Job) -> SentAs {
        match (&job.row.sent_as, job.dead_letter_source()) {
            (Some(first), _) => SentAs::clone(first),
            (None, Some(source)) => {
                SentAs { queue: source.queue.clone(), id: job.row.root.unwrap_or(source.id) }
            }
            (None, None) => SentAs { queue: self.core.name_of(job.queue.queue), id: job.row.id },
        }
    }

    /// Returns the signals that no wait has taken.
    pub(crate) fn pending_signals(&mut self, job: &Job) -> RuleResult<Vec<Arc<StepRow>>> {
        let journal = job.row.journal.as_ref().filter(|journal| journal.signals > 0);
        let steps = self.steps_at(&Place::own(job), 0..journal.map_or(0, |journal| journal.length))?;
        let rows = steps.into_iter().map(|step| step.row);
        Ok(rows.filter(|row| row.kind == StepKind::Signal && row.is_pending()).collect())
    }

    /// Takes a wait's signal back, and gives it to the next wait if there is one. The caller writes `wait`.
    pub(super) fn return_signal(&mut self, job: &Job, wait: &mut StepView) -> RuleResult<()> {
        let place = Place::own(job);
        let others = self.candidate_steps(job, &wait.row.name, &[Some(Wanted::FirstPending(StepKind::Wait))]);
        let Some(signal) = self.take_signal_back(job, wait)? else { return Ok(()) };
        if let Some(mut next_wait) = first_pending_wait(others?, &wait.row.name) {
            self.deliver(&place, signal, &mut next_wait);
            self.notify_step_wait(job);
        } else {
            self.put_step(&place, &signal);
            self.index_as_pending(job, &signal);
        }
        Ok(())
    }

    /// Moves a wait's data back to its signal, and returns that as pending. The caller writes both.
    pub(super) fn take_signal_back(
        &mut self,
        job: &Job,
        wait: &mut StepView,
    ) -> RuleResult<Option<StepView>> {
        let place = Place::own(job);
        let data = self.journal_text_to_copy(job, &place.result(wait.number), wait.row.result_bytes);
        let Some(mut signal) = self.signal_of(job, &wait.row)? else { return Ok(None) };
        signal.result = data?;
        let row = signal.edit();
        row.state = StepState::Pending;
        row.ended_at = None;
        row.result_bytes = std::mem::take(&mut wait.edit().result_bytes);
        wait.edit().signal = None;
        self.put(place.result(wait.number), None);
        Ok(Some(signal))
    }

    fn signal_of(&mut self, job: &Job, wait: &StepRow) -> RuleResult<Option<StepView>> {
        if let Some((number, _)) = wait.signal {
            return self.step_of(job, number);
        }
        // Version 0.4 recorded only that the two ended together.
        let mut steps = self.steps_of(job)?.into_iter();
        Ok(steps.find(|step| step.row.is(StepKind::Signal, &wait.name) && step.row.ended_at == wait.ended_at))
    }

    /// Completes a signal and a wait. The data moves to the wait, so the journal's size stays the same.
    pub(super) fn deliver(&mut self, place: &Place, mut signal: StepView, wait: &mut StepView) {
        let from = Arc::make_mut(&mut signal.row);
        let to = Arc::make_mut(&mut wait.row);
        from.complete(self.now);
        to.complete(self.now);
        to.signal = Some((signal.number, from.started_at));
        to.result_bytes = std::mem::take(&mut from.result_bytes);
        wait.result = signal.result.take();
        self.put(place.result(signal.number), None);
        self.put_step(place, &signal);
        self.put_step(place, wait);
    }
}
