//! A command of any family. All share one mailbox, so they are applied in the order in which they arrive.

use std::sync::Arc;

use millpond_rules::evidence::NackErrors;
use millpond_rules::{Command, Core, EventCommand, JobCommand, RowKey};

use super::command_bytes;

#[derive(Debug)]
pub(crate) enum Request {
    Queue(Command),
    /// A queue command, and the errors of its nacks.
    Reporting(Box<Command>, NackErrors),
    Event(EventCommand),
    Job(Arc<JobCommand>),
}

impl Request {
    /// Returns the command, if this is a queue command.
    pub(crate) fn command(&self) -> Option<&Command> {
        match self {
            Self::Queue(command) => Some(command),
            Self::Reporting(command, _) => Some(command),
            Self::Event(_) | Self::Job(_) => None,
        }
    }

    /// Returns the size that counts against `mailbox_bytes` and `batch_bytes`.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Queue(command) => command_bytes(command),
            Self::Reporting(command, errors) => {
                command_bytes(command) + errors.iter().map(|(_, error)| error.len()).sum::<usize>()
            }
            Self::Event(EventCommand::Publish(publish)) => {
                publish.events.iter().map(|event| event.content.held_bytes()).sum()
            }
            Self::Event(_) => 0,
            Self::Job(command) => super::jobs::job_command_bytes(command),
        }
    }

    pub(super) fn needed(&self, core: &Core) -> Vec<RowKey> {
        match self {
            Self::Queue(command) => core.needed(command),
            Self::Reporting(command, _) => core.needed(command),
            Self::Event(command) => core.needed_for_event(command),
            Self::Job(_) => Vec::new(),
        }
    }

    pub(super) fn missing(&self, core: &Core) -> Vec<RowKey> {
        match self {
            Self::Queue(command) => core.missing(command),
            Self::Reporting(command, _) => core.missing(command),
            Self::Event(command) => core.missing_for_event(command),
            Self::Job(_) => Vec::new(),
        }
    }
}

impl From<Command> for Request {
    fn from(command: Command) -> Self {
        Self::Queue(command)
    }
}

impl From<EventCommand> for Request {
    fn from(command: EventCommand) -> Self {
        Self::Event(command)
    }
}
