//! Decides which requests wait for a read of the intake.
//!
//! Invariant: a request that could deliver, refuse or show a job differently after a SQL command runs only after a
//! read that started after the request arrived.

use millpond_rules::app::AppCommand;
use millpond_rules::job::worker::WorkerCommand;
use millpond_rules::job::{DeclareMode, JobAction, JobStep, JobTarget};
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
        | Command::Worker(WorkerCommand::List { .. }) => Awaits::End,
        Command::Job(command) => job_awaits(command),
        // SQL cannot cancel a topic's message, so groups and pushes have only sends to miss; see `may_miss`.
        Command::Lease(lease) if !core.is_group(&lease.queue) => Awaits::End,
        Command::Once(once) => awaits(core, &once.command),
        Command::Within(_, command) => awaits(core, command),
        _ => Awaits::Nothing,
    }
}

/// Even a send that cannot conflict waits. Otherwise a `cancel_all_jobs` that committed before it would cancel its job.
fn job_awaits(command: &JobCommand) -> Awaits {
    let of_step = |step: &JobStep| match step {
        JobStep::Settle(_, _, target) if target.is_fenced() => Awaits::Page,
        _ => Awaits::End,
    };
    match command {
        JobCommand::Commit(steps) => steps.iter().map(of_step).max().unwrap_or(Awaits::Nothing),
        JobCommand::CreateQueue { .. } | JobCommand::Report(..) | JobCommand::StoreSteps(..) => {
            Awaits::Nothing
        }
        JobCommand::Declare(declare) if declare.mode != DeclareMode::Apply => Awaits::Nothing,
        JobCommand::Fetch(..) if planted!(FetchMissesSql) => Awaits::Nothing,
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
