//! `millpond job-queue`: job queue management.

mod breaker;
mod configure;
mod declaration;
mod groups;
pub(super) mod hold;
pub(super) mod limits;

use clap::{Args, Subcommand};
use millpond_client::ErrorCode;
use millpond_client::jobs::{DeleteJobQueue, JobQueue};
use serde_json::json;

pub(super) use self::configure::{Create, Update};
pub(super) use self::limits::Limits;
use super::Common;
use super::delete_flags::DeleteFlags;
use super::job::failure::failed;
use super::job::state;
use super::reader::Reader;
use super::why::{advice, findings};
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, count_of, fields, safe, when};

#[derive(Debug, Subcommand)]
pub(crate) enum JobQueueCommand {
    /// List the keys that failed jobs block in a key_strict_fifo queue
    BlockedKeys(Named),
    /// Close a job queue's circuit breakers, so that its jobs start at once
    CloseBreaker(breaker::Close),
    /// Create a job queue
    Create(Create),
    /// Delete a job queue with its jobs and schedules
    Delete(Delete),
    /// List the groups that have queued or active jobs, the largest backlog first
    Groups(groups::Groups),
    /// Keep a job queue, a group, or all queues of its limit from starting jobs for a time
    Hold(hold::Hold),
    /// List the job queues of an environment, with their counts
    List(List),
    /// Pause delivery; sends and active jobs continue
    Pause(Named),
    /// Resume delivery
    Resume(Named),
    /// Show a job queue's options, declared tasks, counts and delivery status
    Show(Named),
    /// Subscribe a job queue to the jobs published for an event
    Subscribe(Subscription),
    /// Unsubscribe a job queue from an event
    Unsubscribe(Subscription),
    /// Change a job queue's limits, or the defaults for its new jobs
    Update(Update),
}

impl JobQueueCommand {
    pub(crate) async fn run(&self) -> Outcome {
        match self {
            JobQueueCommand::BlockedKeys(queue) => queue.blocked_keys().await,
            JobQueueCommand::CloseBreaker(command) => command.run().await,
            JobQueueCommand::Create(command) => command.run().await,
            JobQueueCommand::Delete(command) => command.run().await,
            JobQueueCommand::Groups(command) => command.run().await,
            JobQueueCommand::Hold(command) => command.run().await,
            JobQueueCommand::List(command) => command.run().await,
            JobQueueCommand::Pause(queue) => queue.set_paused(true).await,
            JobQueueCommand::Resume(queue) => queue.set_paused(false).await,
            JobQueueCommand::Show(queue) => queue.show().await,
            JobQueueCommand::Subscribe(subscription) => subscription.subscribe().await,
            JobQueueCommand::Unsubscribe(subscription) => subscription.unsubscribe().await,
            JobQueueCommand::Update(command) => command.run().await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// ID or full name of the job queue
    queue: String,

    #[command(flatten)]
    flags: DeleteFlags,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    common: Common,
}

impl Delete {
    async fn run(&self) -> Outcome {
        let what = format!("delete job queue {}", self.queue);
        if !self.flags.allow_missing {
            self.confirm.check(&what)?;
        }
        let jobs = self.common.client()?.jobs();
        if !self.confirm.is_given() {
            match jobs.get_queue(&self.queue).await {
                Ok(queue) => {
                    self.confirm.check(&what)?;
                    let held = count_of(queue.status.total_count, "job");
                    let question = format!("Delete job queue {} with {held} and its schedules?", queue.id);
                    self.confirm.ask(&what, &question).await?;
                }
                Err(error) if self.flags.allow_missing && error.code() == Some(&ErrorCode::QueueNotFound) => {
                    return self.report();
                }
                Err(error) => return Err(failed(&what, &error)),
            }
        }
        let mut how = DeleteJobQueue::default();
        how.allow_missing = self.flags.allow_missing;
        how.force = self.flags.force;
        jobs.delete_queue(&self.queue, how).await.map_err(|error| match error.code() {
            Some(ErrorCode::InvalidState) => Failure::call(&what, &error)
                .advise("unset dead_letter, on_complete or on_failure on the other queue, or add --force"),
            _ => failed(&what, &error),
        })?;
        self.report()
    }

    fn report(&self) -> Outcome {
        let result = json!({ "queue": self.queue, "deleted": true });
        self.common.format.show(&result, || format!("deleted job queue {}", self.queue))?;
        Ok(Exit::Done)
    }
}

#[derive(Debug, Args)]
pub(crate) struct List {
    #[command(flatten)]
    common: Common,
}

impl List {
    async fn run(&self) -> Outcome {
        let queues = self.common.client()?.jobs().list_queues().await;
        let queues = queues.map_err(|error| failed("list job queues", &error))?;
        let table = table(&queues, "POLICY", |queue| queue.spec.policy.to_string());
        let empty = "no job queues; create one with `millpond job-queue create QUEUE`";
        self.common.format.list(&queues, &table, empty)
    }
}

/// Returns the counts of job queues, after a second column with this `heading`.
pub(super) fn table(queues: &[JobQueue], heading: &str, cell: impl Fn(&JobQueue) -> String) -> Table {
    let mut table =
        Table::new(&["QUEUE", heading, "READY", "DEFERRED", "BLOCKED", "ACTIVE", "FAILED", "WHY"]);
    for queue @ JobQueue { id, status, .. } in queues {
        table.row([
            id.clone(),
            cell(queue),
            status.ready_count.to_string(),
            state::deferred_count(status).to_string(),
            status.blocked_count.to_string(),
            status.active_count.to_string(),
            status.failed_count.to_string(),
            state::reason(state::exact_reason(status)),
        ]);
    }
    if queues.iter().any(|queue| queue.status.waiting_count > 0) {
        table.optional_column(
            "WAITING",
            queues.iter().map(|queue| queue.status.waiting_count.to_string()).collect(),
        );
    }
    table
}

#[derive(Debug, Args)]
pub(crate) struct Named {
    /// ID or full name of the job queue
    queue: String,

    #[command(flatten)]
    common: Common,
}

impl Named {
    async fn show(&self) -> Outcome {
        let client = self.common.client()?;
        let queue = client.jobs().get_queue(&self.queue).await;
        let mut queue = queue.map_err(|error| failed(&format!("show job queue {}", self.queue), &error))?;
        if !self.common.format.json {
            findings::mention_losses(&client, &Reader::Queue(self.queue.clone()), &mut queue.status.why)
                .await;
        }
        self.common.format.show(&queue, || describe(&queue, &[]))?;
        Ok(Exit::Done)
    }

    async fn set_paused(&self, paused: bool) -> Outcome {
        let client = self.common.client()?;
        let verb = if paused { "pause" } else { "resume" };
        let failed = |error| failed(&format!("{verb} job queue {}", self.queue), &error);
        // The request that pauses takes a plain queue too, and returns no job counts.
        client.jobs().get_queue(&self.queue).await.map_err(failed)?;
        let changed = match paused {
            true => client.pause_queue(&self.queue).await,
            false => client.resume_queue(&self.queue).await,
        };
        changed.map_err(failed)?;
        let queue = client.jobs().get_queue(&self.queue).await.map_err(failed)?;
        self.common.format.show(&queue, || pause_summary(&queue, paused))?;
        Ok(Exit::Done)
    }

    async fn blocked_keys(&self) -> Outcome {
        let keys = self.common.client()?.jobs().blocked_keys(&self.queue).await;
        let keys = keys.map_err(|error| failed(&format!("list blocked keys of {}", self.queue), &error))?;
        let lines: Vec<_> = keys.iter().map(|key| json!({ "key": key })).collect();
        let mut table = Table::new(&["KEY"]);
        keys.into_iter().for_each(|key| table.row([key]));
        self.common.format.list(&lines, &table, &format!("no blocked keys in {}", self.queue))
    }
}

/// Describes a job queue that has been paused or resumed.
pub(super) fn pause_summary(JobQueue { id, status, .. }: &JobQueue, paused: bool) -> String {
    match paused {
        true => {
            format!("paused job queue {id}; {} can still finish", count_of(status.active_count, "active job"))
        }
        false => format!("resumed job queue {id}; {} ready", count_of(status.ready_count, "job")),
    }
}

/// Returns the text of `show`, with `more` fields at the end.
pub(super) fn describe(queue: &JobQueue, more: &[(&str, String)]) -> String {
    let status = &queue.status;
    let warning = if status.backlog_warning { "the backlog exceeds warning_size" } else { "" };
    let mut pairs = vec![
        ("name", queue.name.clone()),
        ("kind", "job".to_owned()),
        ("created", when(queue.create_time)),
        ("updated", when(queue.update_time)),
        ("jobs", state::counts(status)),
        ("warning", warning.to_owned()),
        ("paused", if status.paused { "yes" } else { "no" }.to_owned()),
        ("held until", status.held_until.map(when).unwrap_or_default()),
        ("limit held until", status.limit_held_until.map(when).unwrap_or_default()),
    ];
    pairs.extend(status.held_groups.iter().map(hold::group_field));
    pairs.extend(status.breakers.iter().map(|own| ("breaker", breaker::describe(own))));
    pairs.extend([("why", advice::status_sentence(queue)), ("events", queue.events.join(", "))]);
    let spec = declaration::settings(queue);
    pairs.extend(spec.iter().map(|(name, value)| (name.as_str(), value.clone())));
    pairs.extend_from_slice(more);
    fields(&pairs) + &declaration::appendix(queue)
}

#[derive(Debug, Args)]
pub(crate) struct Subscription {
    /// ID or full name of the job queue
    queue: String,

    /// Name of the event, as given to `job publish`
    event: String,

    #[command(flatten)]
    common: Common,
}

impl Subscription {
    async fn subscribe(&self) -> Outcome {
        let queue = self.common.client()?.jobs().subscribe(&self.queue, &self.event).await;
        let queue = queue.map_err(|error| failed(&format!("subscribe job queue {}", self.queue), &error))?;
        self.common.format.show(&queue, || format!("subscribed {} to {}", queue.id, safe(&self.event)))?;
        Ok(Exit::Done)
    }

    async fn unsubscribe(&self) -> Outcome {
        let queue = self.common.client()?.jobs().unsubscribe(&self.queue, &self.event).await;
        let queue =
            queue.map_err(|error| failed(&format!("unsubscribe job queue {}", self.queue), &error))?;
        self.common
            .format
            .show(&queue, || format!("unsubscribed {} from {}", queue.id, safe(&self.event)))?;
        Ok(Exit::Done)
    }
}
