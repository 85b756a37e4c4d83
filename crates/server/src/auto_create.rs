//! Creates groups, partitions and the default topic on first use, and any topic in the Vercel API.
//!
//! Creation is a separate command. A send that is then refused, for example because the environment is full,
//! may leave its new topic behind.

use millpond_api::ErrorCode;
use millpond_api::publish::DEFAULT_TOPIC;
use millpond_rules::command::{CreateQueue, Idempotency, Once, Start};
use millpond_rules::evidence::NackErrors;
use millpond_rules::{Command, EventCommand, EventOutcome, Outcome, Rejection};
use millpond_runtime::Answer;

use crate::app::App;
use crate::convert::name;
use crate::convert::queue::{NO_ANNOTATIONS, default_of};
use crate::error::ApiError;
use crate::extract::Environment;

/// The maximum number of attempts, since another client may delete a resource just after its creation.
const TRIES: usize = 10;

/// Returns the command that creates a topic, group or partition with default settings.
pub(crate) fn create_command(name: Box<str>, start: Start) -> CreateQueue {
    CreateQueue {
        spec: default_of(name::called(&name).0),
        name,
        start,
        annotations: NO_ANNOTATIONS.into(),
        validate_only: false,
    }
}

/// A command, and the errors of its nacks.
#[derive(Clone)]
pub(crate) struct CommandWithErrors(pub(crate) Command, pub(crate) NackErrors);

impl From<Command> for CommandWithErrors {
    fn from(command: Command) -> Self {
        Self(command, Vec::new())
    }
}

impl App {
    /// Creates the default topic unless it exists.
    pub(crate) async fn ensure_default_topic(&self, environment: &Environment) -> Result<(), ApiError> {
        let create = create_command(name::topic(DEFAULT_TOPIC), Start::default());
        match self.submit(environment, Command::CreateQueue(create)).await {
            Err(error) if error.code() != ErrorCode::TopicAlreadyExists => Err(error),
            _ => Ok(()),
        }
    }

    /// As [`App::submit_event`], for a command that uses `topic`. Creates the default topic if that is missing.
    pub(crate) async fn submit_event_on(
        &self,
        environment: &Environment,
        topic: &str,
        command: EventCommand,
    ) -> Result<(EventOutcome, bool), ApiError> {
        if topic == DEFAULT_TOPIC {
            match self.submit_event(environment, command.clone()).await {
                Err(error) if error.code() == ErrorCode::TopicNotFound => {
                    self.ensure_default_topic(environment).await?
                }
                result => return result,
            }
        }
        self.submit_event(environment, command).await
    }

    /// As [`App::ask`]. If the command needs a missing resource that is in `create_if_missing`, creates all of those in
    /// order and retries.
    pub(crate) async fn ask_creating(
        &self,
        environment: &Environment,
        create_if_missing: &[CreateQueue],
        command: impl Into<CommandWithErrors>,
    ) -> Result<Answer, ApiError> {
        let command = command.into();
        for _ in 1..TRIES {
            if create_if_missing.is_empty() {
                break;
            }
            let mut answer = self.ask(environment, command.clone()).await?;
            let Outcome::Rejected(Rejection::QueueNotFound { name }) = &answer.outcome else {
                return Ok(answer);
            };
            if !create_if_missing.iter().any(|create_command| create_command.name == *name) {
                return Ok(answer);
            }
            for create_command in create_if_missing {
                let made = self.ask(environment, Command::CreateQueue(create_command.clone())).await?.outcome;
                match made {
                    // It existed already, or a concurrent request created it.
                    Outcome::Rejected(Rejection::QueueAlreadyExists { .. }) => {}
                    Outcome::Rejected(_) => {
                        answer.outcome = made;
                        return Ok(answer);
                    }
                    _ => {}
                }
            }
        }
        self.ask(environment, command).await
    }

    /// As [`App::ask_creating`], but a rejection is an error.
    pub(crate) async fn submit_creating(
        &self,
        environment: &Environment,
        create_if_missing: &[CreateQueue],
        command: impl Into<CommandWithErrors>,
    ) -> Result<Answer, ApiError> {
        let answer = self.ask_creating(environment, create_if_missing, command).await?;
        match answer.outcome {
            Outcome::Rejected(rejection) => Err(rejection.into()),
            _ => Ok(answer),
        }
    }

    /// As [`App::submit_once`], creating missing resources like [`App::ask_creating`].
    pub(crate) async fn submit_once_creating(
        &self,
        environment: &Environment,
        create_if_missing: &[CreateQueue],
        key: Option<Idempotency>,
        command: impl Into<CommandWithErrors>,
    ) -> Result<(Outcome, bool), ApiError> {
        let CommandWithErrors(command, errors) = command.into();
        let command = match key {
            Some(idempotency) => Command::Once(Once { idempotency, command: Box::new(command) }),
            None => command,
        };
        match self
            .submit_creating(environment, create_if_missing, CommandWithErrors(command, errors))
            .await?
            .outcome
        {
            Outcome::Repeated(first) => Ok((*first, true)),
            outcome => Ok((outcome, false)),
        }
    }
}
