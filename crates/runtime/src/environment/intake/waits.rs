//! Decides which requests wait for a read of the intake.
//!
//! Invariant: a request that could deliver, refuse or show a job differently after a SQL command runs only after a
//! read that started after the request arrived.

use millpond_rules::app::AppCommand;
use millpond_rules::job::worker::WorkerCommand;
use millpond_rules::job::{DeclareMode, JobAction, JobStep, JobTarget, NewJob, Policy};
use millpond_rules::outcome::Rejection;
use millpond_rules::{Command, Core, JobCommand, Outcome, planted};

/// How much of the intake must be applied before a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Awaits {
    Nothing,
    /// The next page, which is all of the intake unless it has a backlog. The end of a lease waits no longer, because
    /// the lease could expire meanwhile.
    Page,
    End,
}

pub(super) fn awaits(core: &Core, command: &Command) -> Awaits {
    match command {
        Command::App(AppCommand::Get | AppCommand::GetAll | AppCommand::Lease(_))
        | Command::Evidence(_)
        | Command::PurgeQueue { .. }
        | Command::Worker(WorkerCommand::List(..)) => Awaits::End,
        Command::Job(command) => job_awaits(core, command),
        // SQL cannot cancel a topic's message, so groups and pushes have only sends to miss; see `may_miss`.
        Command::Lease(lease) if !core.is_group(&lease.queue) => Awaits::End,
        Command::Once(once) => awaits(core, &once.command),
        Command::Within(_, command) => awaits(core, command),
        _ => Awaits::Nothing,
    }
}

fn job_awaits(core: &Core, command: &JobCommand) -> Awaits {
    let of_step = |step: &JobStep| match step {
        JobStep::Send(queue, job) if !may_conflict(core, queue, job) => Awaits::Nothing,
        JobStep::Settle(_, _, target) if target.is_fenced() => Awaits::Page,
        _ => Awaits::End,
    };
    match command {
        JobCommand::Call(_, call) if !call.jobs.iter().any(|(queue, job)| may_conflict(core, queue, job)) => {
            Awaits::Nothing
        }
        JobCommand::Commit(steps) => steps.iter().map(of_step).max().unwrap_or(Awaits::Nothing),
        JobCommand::CreateQueue(..) | JobCommand::Report(..) | JobCommand::StoreSteps(..) => Awaits::Nothing,
        JobCommand::Declare(declare) if declare.mode != DeclareMode::Apply => Awaits::Nothing,
        JobCommand::Fetch(..) if planted!(FetchMissesSql) => Awaits::Nothing,
        JobCommand::Flow(jobs) if !jobs.iter().any(|own| may_conflict(core, &own.queue, &own.job)) => {
            Awaits::Nothing
        }
        JobCommand::Send(queue, jobs) if !jobs.iter().any(|job| may_conflict(core, queue, job)) => {
            Awaits::Nothing
        }
        // The end of a job can pass its key, its slot or its child to a fetch that is already waiting. Waiting also
        // keeps a completion in one commit with the fetch that comes with it.
        JobCommand::Settle(_, settle) => {
            match (settle.action, settle.jobs.iter().all(JobTarget::is_fenced)) {
                (JobAction::Touch, true) => Awaits::Nothing,
                (JobAction::Complete, _) | (_, true) => Awaits::Page,
                _ => Awaits::End,
            }
        }
        _ => Awaits::End,
    }
}

/// Returns whether a new job can conflict with another. Under a policy, jobs without a key share the empty key.
fn may_conflict(core: &Core, queue: &str, job: &NewJob) -> bool {
    job.id.is_some()
        || job.key.is_some()
        || job.throttle.is_some()
        || job.dedup_key.is_some()
        || core.policy_of(queue) != Some(Policy::Standard)
}

/// Returns whether unread external commands could change an outcome: one that is empty, not found or a count.
pub(super) fn may_miss(command: &Command, outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Browsed(page) => page.deliveries.is_empty(),
        Outcome::Leased(grants) => grants.is_empty(),
        Outcome::Queue(_) => matches!(command, Command::GetQueue { .. }),
        Outcome::Queues { .. } => true,
        Outcome::Rejected(rejection) if !command.is_task() && !matches!(command, Command::Event(_)) => {
            matches!(rejection, Rejection::MessageNotFound { .. } | Rejection::QueueNotFound { .. })
        }
        _ => false,
    }
}
