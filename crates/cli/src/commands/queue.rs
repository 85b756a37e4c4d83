//! `millpond queue`: queue management and bulk operations.

mod bulk;
mod create;
mod job_flags;
pub(super) mod jobs;
mod overview;
mod show;
mod update;

use clap::{Args, Subcommand};

use super::Common;
use super::peek::Peek;
use crate::exit::Outcome;
use crate::given::Given;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Queue {
    #[command(subcommand)]
    command: Option<QueueCommand>,

    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Subcommand)]
enum QueueCommand {
    /// List the recent batches of the app's queues
    Batches(overview::Batches),
    /// Create a plain queue, or with a job-only flag such as --policy a job queue
    Create(Given<create::Create>),
    /// Delete a queue and all its messages
    Delete(bulk::Delete),
    /// List the queues of an environment, with their kinds and counts
    List(show::List),
    /// Pause delivery
    Pause(show::Pause),
    /// List messages without leasing them
    Peek(Peek),
    /// Remove waiting messages or jobs, dead letters or failed jobs, or both; those in flight are kept
    Purge(bulk::Purge),
    /// Move dead letters to another queue, or back to their source queues
    Redrive(bulk::Redrive),
    /// Retry dead letters or failed jobs in the same queue
    Replay(bulk::Replay),
    /// Resume delivery
    Resume(show::Resume),
    /// Show a queue's policies, counts and delivery status
    Show(show::Show),
    /// Change a queue's policies, job options, limits or labels
    Update(Given<update::Update>),
}

impl Queue {
    pub(crate) async fn run(&self) -> Outcome {
        let Some(command) = &self.command else { return overview::run(&self.common).await };
        match command {
            QueueCommand::Batches(command) => command.run().await,
            QueueCommand::Create(command) => command.run().await,
            QueueCommand::Delete(command) => command.run().await,
            QueueCommand::List(command) => command.run().await,
            QueueCommand::Pause(command) => command.run().await,
            QueueCommand::Peek(command) => command.run().await,
            QueueCommand::Purge(command) => command.run().await,
            QueueCommand::Redrive(command) => command.run().await,
            QueueCommand::Replay(command) => command.run().await,
            QueueCommand::Resume(command) => command.run().await,
            QueueCommand::Show(command) => command.run().await,
            QueueCommand::Update(command) => command.run().await,
        }
    }
}
