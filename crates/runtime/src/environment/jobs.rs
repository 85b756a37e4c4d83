//! Passes job commands to the core, which keeps them until they finish, and performs the reads that it asks for.

use std::sync::Arc;

use millpond_rules::app::AppCommand;
use millpond_rules::command::WaiterId;
use millpond_rules::job::{JobAction, JobState, JobStep, JobTarget, NewJob, SkippedEdit, Span};
use millpond_rules::worker::{WorkerCommand, WorkerOutcome};
use millpond_rules::{JobCommand, JobOutcome, RowKey, Stamp};

use super::reads::OpenRead;
use super::responses::{Reply, Wanted};
use super::{Action, Environment, Mail, Request, Ticket};

/// The nominal size of a job without its payload, which bounds the number of jobs per round.
const JOB_BYTES: usize = 512;

impl Environment {
    /// Queues a job command. Its outcome is emitted as an [`Action::JobAnswer`] with the same ticket.
    pub fn submit_job(&mut self, ticket: Ticket, command: JobCommand) {
        self.submit_request(ticket, Request::Job(Arc::new(command)));
    }

    /// Records statistics of queues and groups. See [`millpond_rules::Core::keep_statistics`].
    pub fn keep_statistics(&mut self) {
        self.core.keep_statistics();
    }

    /// Logs the occurrences that schedules have skipped since the last call.
    pub(crate) fn log_skipped_occurrences(&mut self, environment: &str) {
        for (queue, key, skipped) in self.core.take_skipped_occurrences() {
            let (count, reason) = (skipped.count, skipped.reason.map(|reason| reason.word()));
            tracing::warn!(%environment, %queue, %key, count, reason, "a schedule skipped occurrences");
        }
    }

    /// Logs the edits from SQL that were skipped since the last call, and returns their number.
    pub(crate) fn log_skipped_edits(&mut self, environment: &str) -> usize {
        let skipped = self.core.take_skipped_edits();
        for SkippedEdit { queue, edit, found, .. } in &skipped {
            let (job, action, seen) = (edit.id, edit.action.word(), edit.state.word());
            let found = found.map_or("deleted", JobState::word);
            tracing::warn!(%environment, %queue, %job, action, seen, found, "skipped a SQL write to a job");
        }
        skipped.len()
    }

    /// Iterates over the pending fetches and watches.
    pub fn fetching(&self) -> impl Iterator<Item = Ticket> + '_ {
        self.job_calls.iter().filter(|(ticket, mail)| mail.is_abandoned(**ticket)).map(|(ticket, _)| *ticket)
    }

    pub(super) fn apply_job(&mut self, mail: Mail, command: Arc<JobCommand>, stamp: &Stamp) {
        let Some(ticket) = mail.ticket else { return };
        self.core.submit_job(WaiterId(ticket), command, stamp.now);
        self.job_calls.insert(ticket, mail);
    }

    pub(super) fn run_jobs(&mut self, stamp: &Stamp, responses: &mut Vec<Wanted>, actions: &mut Vec<Action>) {
        self.core.run_jobs(stamp);
        self.notices.extend(self.core.take_alert_dispatches().into_iter().map(Action::Alert));
        for (WaiterId(ticket), outcome) in self.core.take_job_outcomes() {
            let Some(mail) = self.job_calls.remove(&ticket) else { continue };
            // A watch reveals nothing that a failed commit would take back, so the worker's fetch can overlap the commit.
            if matches!(outcome, JobOutcome::Worker(WorkerOutcome::Ready(_))) {
                actions.push(Action::JobAnswer(ticket, outcome));
            } else if !may_miss(&mail, &outcome) || self.intake.defer_until_read(mail, stamp.now).is_some() {
                responses.push(Wanted { ticket, reply: Reply::Job(outcome) });
            }
        }
        let Some((job_read, keys)) = self.core.take_job_read() else { return };
        let read = self.begin_read(OpenRead { job_read: Some(job_read), ..OpenRead::rows(self.durable) });
        if keys.iter().any(|key| matches!(key, RowKey::Claim(_))) {
            self.claim_reads.push((self.core.next_commit(), read, keys));
        } else {
            actions.push(Action::Rows(read, keys));
        }
    }
}

/// Returns whether a fetch that did not wait found nothing, although a job may have been committed from SQL.
fn may_miss(mail: &Mail, outcome: &JobOutcome) -> bool {
    let Request::Job(command) = &mail.request else { return false };
    let is_empty = matches!(outcome, JobOutcome::Fetched(jobs) if jobs.is_empty());
    is_empty && matches!(&**command, JobCommand::Fetch(_, fetch) if fetch.wait == Span::ZERO)
}

/// Returns whether a command's effect can depend on SQL commands that were committed before it.
pub(super) fn follows_intake(command: &JobCommand) -> bool {
    let is_keyed = |job: &NewJob| job.key.is_some() || job.throttle.is_some();
    match command {
        JobCommand::Commit(steps) => steps.iter().any(|step| match step {
            JobStep::Send(_, job) => is_keyed(job),
            JobStep::Settle(_, _, target) => !target.is_fenced(),
            _ => true,
        }),
        JobCommand::Flow(jobs) => jobs.iter().any(|flow| is_keyed(&flow.job)),
        JobCommand::Publish(_, job) => is_keyed(job),
        JobCommand::Send(_, jobs) => jobs.iter().any(is_keyed),
        JobCommand::Settle(_, settle) => {
            settle.action != JobAction::Complete && !settle.jobs.iter().all(JobTarget::is_fenced)
        }
        JobCommand::App(command) => *command == AppCommand::Get,
        JobCommand::Worker(command) => matches!(command, WorkerCommand::List(..)),
        JobCommand::Alert(_) | JobCommand::CreateQueue(..) | JobCommand::Fetch(..) => false,
        _ => true,
    }
}

/// Returns a command's size as counted against `mailbox_bytes` and `batch_bytes`.
pub(super) fn job_command_bytes(command: &JobCommand) -> usize {
    let text = |text: &Option<Box<str>>| text.as_deref().map_or(0, str::len);
    let job = |job: &NewJob| JOB_BYTES + text(&job.data);
    match command {
        JobCommand::App(AppCommand::Deploy(deploy)) => deploy.bundle.len(),
        JobCommand::Commit(steps) => steps
            .iter()
            .map(|step| match step {
                JobStep::Send(_, new) => job(new),
                JobStep::Settle(_, _, target) => JOB_BYTES + text(&target.output),
                _ => JOB_BYTES,
            })
            .sum(),
        JobCommand::Flow(jobs) => jobs.iter().map(|flow| job(&flow.job)).sum(),
        JobCommand::Publish(_, new) => job(new),
        JobCommand::Send(_, jobs) => jobs.iter().map(job).sum(),
        JobCommand::Settle(_, settle) => {
            text(&settle.output)
                + settle.jobs.iter().map(|target| JOB_BYTES + text(&target.output)).sum::<usize>()
        }
        JobCommand::Update(_, update) => update.data.as_ref().map_or(0, text),
        _ => 0,
    }
}
