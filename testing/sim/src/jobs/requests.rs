//! Requests in flight, and the changes that they allow a commit to make.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use millpond_rules::external::{ExternalCommand, ExternalId};
use millpond_rules::id::CommitSequence;
use millpond_rules::job::{EditAction, ExternalJob, Fetch, JobAction, JobId, JobTarget};
use millpond_rules::{Command, JobCommand};

use super::cancellations::awaiting_cancellation;
use super::stored::{Job, Stored};

static UNFENCED: LazyLock<JobTarget> = LazyLock::new(JobTarget::default);

/// A request without a response.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) request: Command,
    /// The last commit before it was submitted.
    pub(super) since: CommitSequence,
    /// The committed SQL commands that no commit had consumed by then.
    pub(super) intake: Vec<ExternalId>,
    /// The targets whose lease had already ended by then.
    pub(super) stale: BTreeSet<JobId>,
    /// For a search, an overview or a `cancel_all`, the jobs that have not changed since then.
    pub(super) unchanged: Vec<Job>,
    /// For a send, the jobs that a stored `cancel_all` had yet to reach by then.
    pub(super) awaiting_cancellation: Vec<JobId>,
    pub(super) abandoned: bool,
}

impl Call {
    pub(super) fn new(request: Command, stored: &Stored) -> Self {
        let mut stale = BTreeSet::new();
        if let Command::Job(JobCommand::Settle(queue, settle)) = &request {
            let is_stale = |target: &&JobTarget| {
                let lease = stored.find(queue, target.id).and_then(Job::lease);
                target.generation.is_some_and(|fence| {
                    lease.is_none_or(|lease| lease.generation != fence)
                        || fence < stored.dump.environment.leases_void_below
                })
            };
            stale.extend(settle.jobs.iter().filter(is_stale).map(|target| target.id));
        }
        let is_broad = matches!(
            request,
            Command::Job(JobCommand::Commit(_) | JobCommand::Search(_)) | Command::Evidence(_)
        );
        let unchanged = stored.jobs.values().take_while(|_| is_broad).cloned().collect();
        let intake = stored.dump.external.iter().map(|own| own.id).collect();
        let awaiting_cancellation = match &request {
            Command::Job(JobCommand::Send(queue, _)) => awaiting_cancellation(stored, queue),
            _ => Vec::new(),
        };
        let since = stored.dump.commit;
        Self { request, since, intake, stale, unchanged, awaiting_cancellation, abandoned: false }
    }

    pub(super) fn fetch(&self) -> Option<(&str, &Fetch)> {
        if let Command::Job(JobCommand::Fetch(queue, fetch)) = &self.request {
            Some((queue, fetch))
        } else {
            None
        }
    }
}

/// The requests that may have been applied in one commit.
pub(super) struct Causes<'a> {
    requests: Vec<&'a Command>,
    /// The SQL commands that the commit consumed.
    pub(super) taken: Vec<&'a ExternalCommand>,
}

impl<'a> Causes<'a> {
    pub(super) fn new(calls: impl Iterator<Item = &'a Call>, before: &'a Stored, after: &Stored) -> Self {
        let taken = before
            .dump
            .external
            .iter()
            .filter(|own| after.dump.external.iter().all(|left| left.id != own.id));
        Self {
            requests: calls.map(|call| &call.request).collect(),
            taken: taken.map(|own| &own.command).collect(),
        }
    }

    pub(super) fn commands(&self) -> impl Iterator<Item = &'a JobCommand> {
        self.requests
            .iter()
            .filter_map(|request| if let Command::Job(own) = request { Some(own) } else { None })
    }

    pub(super) fn sql_commands(&self) -> impl Iterator<Item = &'a ExternalJob> {
        self.taken
            .iter()
            .copied()
            .filter_map(|own| if let ExternalCommand::Job(own, _) = own { Some(&**own) } else { None })
    }

    /// Iterates over the actions that name a job, with their fences.
    pub(super) fn settlements(&self, job: &Job) -> impl Iterator<Item = (JobAction, &'a JobTarget)> {
        let across_queues = self.commands().flat_map(|command| match command {
            JobCommand::SettleEach(jobs) => &jobs[..],
            _ => &[],
        });
        let across_queues = across_queues.filter(|(queue, id, _)| **queue == *job.queue && *id == job.row.id);
        let by_api = self.commands().filter_map(|command| match command {
            JobCommand::Settle(queue, settle) => Some((queue, settle)),
            _ => None,
        });
        let by_sql = self.sql_commands().filter_map(|command| match command {
            ExternalJob::Settle(queue, settle) => Some((queue, settle)),
            _ => None,
        });
        by_api
            .chain(by_sql)
            .filter(|(queue, _)| ***queue == *job.queue)
            .flat_map(|(_, settle)| settle.jobs.iter().map(|target| (settle.action, target)))
            .filter(|(_, target)| target.id == job.row.id)
            .chain(across_queues.map(|(.., action)| (*action, &*UNFENCED)))
    }

    /// Iterates over the actions of message-level SQL commands that name a job's message.
    pub(super) fn settles_message(&self, job: &Job) -> impl Iterator<Item = JobAction> {
        self.taken.iter().filter_map(|command| match command {
            ExternalCommand::Cancel(own) if own.message == job.delivery.message_id() => {
                Some(JobAction::Cancel)
            }
            ExternalCommand::Settle(own) if own.lease.delivery == job.delivery.sequence => {
                Some(JobAction::Complete)
            }
            _ => None,
        })
    }

    /// Returns whether one of these actions was requested for a job's latest attempt.
    pub(super) fn settles(&self, job: &Job, actions: &[JobAction]) -> bool {
        let by_edit =
            self.edits(job).filter(|edit| edit.action == EditAction::Cancel).map(|_| JobAction::Cancel);
        let passes = |target: &JobTarget| {
            target.generation.is_none_or(|fence| fence == job.delivery.lease_generation)
                && target.retry_count.is_none_or(|fence| fence + 1 == job.delivery.delivery_count)
        };
        let by_id = self.settlements(job).filter(|(_, target)| passes(target)).map(|(action, _)| action);
        by_id.chain(by_edit).chain(self.settles_message(job)).any(|action| actions.contains(&action))
    }

    /// Returns whether a purge or the deletion of its queue may have removed any job.
    pub(super) fn wipes(&self) -> bool {
        self.requests
            .iter()
            .any(|request| matches!(request, Command::DeleteQueue(_) | Command::Job(JobCommand::Purge(..))))
    }

    /// Returns whether a request may have deleted a job that this commit created or changed.
    pub(super) fn has_deletion(&self) -> bool {
        self.wipes()
            || self
                .commands()
                .any(|own| matches!(own, JobCommand::Settle(_, own) if own.action == JobAction::Delete))
            || self
                .sql_commands()
                .any(|own| matches!(own, ExternalJob::Edit(_, own) if own.action == EditAction::Delete))
    }

    pub(super) fn has_update(&self) -> bool {
        self.commands().any(|own| matches!(own, JobCommand::Update(..)))
    }

    /// Returns whether a new job may have an older job's payload without being marked as a copy.
    pub(super) fn has_redrive(&self) -> bool {
        self.commands().any(|own| matches!(own, JobCommand::Redrive(..)))
    }

    pub(super) fn redrives(&self, job: &Job) -> bool {
        self.commands().any(|own| matches!(own, JobCommand::Redrive(_, own) if own.ids.contains(&job.row.id)))
    }

    /// Returns whether a job's ID is offered to a batch, which frees it if its own batch was cancelled.
    fn offers(&self, job: &Job) -> bool {
        self.commands().any(|own| {
            matches!(own, JobCommand::AddToBatch(_, add) | JobCommand::CreateBatch(_, add)
                if add.jobs.iter().any(|new| new.job.id == Some(job.row.id) && *new.queue == *job.queue))
        })
    }

    /// Returns whether a command may have deleted this job.
    pub(super) fn deletes(&self, job: &Job) -> bool {
        self.redrives(job)
            || self.edit_deletes(job)
            || job.member_of().is_some() && self.offers(job)
            || self.settlements(job).any(|(action, _)| action == JobAction::Delete)
            || self.commands().any(|own| matches!(own, JobCommand::Purge(queue, _) if **queue == *job.queue))
    }

    pub(super) fn fetches(&self, queue: &str) -> impl Iterator<Item = &'a Fetch> {
        self.commands().filter_map(move |command| match command {
            JobCommand::Fetch(own, fetch) if **own == *queue => Some(fetch),
            _ => None,
        })
    }
}
