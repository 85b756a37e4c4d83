//! `millpond queue`: queue management and bulk operations.

mod bulk;
mod create;
mod show;
mod update;

use clap::Subcommand;

use crate::exit::Outcome;

/// Queues, topics or groups asked for at once.
pub(super) const PAGE: u32 = 1_000;

#[derive(Debug, Subcommand)]
pub(crate) enum QueueCommand {
    /// Create a queue
    Create(create::Create),
    /// Delete a queue and all its messages
    Delete(bulk::Delete),
    /// List the queues of an environment, with their counts
    List(show::List),
    /// Pause delivery
    Pause(show::Pause),
    /// Remove waiting messages, dead letters or both; leased messages are kept
    Purge(bulk::Purge),
    /// Move dead letters to another queue, or back to their source queues
    Redrive(bulk::Redrive),
    /// Retry dead letters in the same queue
    Replay(bulk::Replay),
    /// Resume delivery
    Resume(show::Resume),
    /// Show a queue's policies, counts and delivery status
    Show(show::Show),
    /// Change a queue's policies or labels
    Update(update::Update),
}

impl QueueCommand {
    pub(crate) async fn run(&self) -> Outcome {
        match self {
            QueueCommand::Create(command) => command.run().await,
            QueueCommand::Delete(command) => command.run().await,
            QueueCommand::List(command) => command.run().await,
            QueueCommand::Pause(command) => command.run().await,
            QueueCommand::Purge(command) => command.run().await,
            QueueCommand::Redrive(command) => command.run().await,
            QueueCommand::Replay(command) => command.run().await,
            QueueCommand::Resume(command) => command.run().await,
            QueueCommand::Show(command) => command.run().await,
            QueueCommand::Update(command) => command.run().await,
        }
    }
}
