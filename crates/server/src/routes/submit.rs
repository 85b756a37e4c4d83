//! Submits typed requests to the engine, and creates what they need on first use: groups, partitions, the default topic,
//! and any topic in the Vercel API.
//!
//! Creation is a separate command. A send that is then refused, for example because the environment is full,
//! may leave its new topic behind.
//!
//! Every request is confined to the caller's queues here.

use millpond_api::publish::DEFAULT_TOPIC;
use millpond_rules::queue::CreateQueue;
use millpond_rules::requests::Request;
use millpond_rules::topic::Start;
use millpond_rules::{Command, Outcome, Rejection};
use millpond_runtime::{Answer, Budget};

use crate::access::reach;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::Environment;
use crate::http::payloads::take_share;
use crate::name;
use crate::request::Phases;
use crate::routes::convert::queue::{NO_ANNOTATIONS, default_of};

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

/// Returns the command that creates `topic`, if it is the default topic.
pub(crate) fn default_topic(topic: &str) -> Option<CreateQueue> {
    (topic == DEFAULT_TOPIC).then(|| create_command(name::topic(topic), Start::default()))
}

impl App {
    /// Creates the default topic unless it exists.
    pub(crate) async fn ensure_default_topic(&self, environment: &Environment) -> Result<(), ApiError> {
        let rejection = self.create_missing(environment, default_topic(DEFAULT_TOPIC).as_slice()).await?;
        rejection.map_or(Ok(()), |rejection| Err(rejection.into()))
    }

    /// Applies a request. A rejection is an error.
    pub(crate) async fn submit<T>(
        &self,
        environment: &Environment,
        request: Request<T>,
    ) -> Result<Answer<T>, ApiError> {
        self.submit_creating(environment, &[], request).await
    }

    /// Applies a request, and returns its rejection as the inner error.
    pub(crate) async fn ask<T>(
        &self,
        environment: &Environment,
        request: Request<T>,
    ) -> Result<Result<Answer<T>, Rejection>, ApiError> {
        self.ask_creating(environment, &[], request).await
    }

    /// As [`App::submit`]. If the request needs a missing resource that is in `create_if_missing`, creates all of those in
    /// order and retries.
    pub(crate) async fn submit_creating<T>(
        &self,
        environment: &Environment,
        create_if_missing: &[CreateQueue],
        request: Request<T>,
    ) -> Result<Answer<T>, ApiError> {
        let to_error = if request.command.is_task() { ApiError::of_job_rejection } else { ApiError::from };
        self.run(environment, create_if_missing, request.command)
            .await?
            .read(request.reader)?
            .map_err(to_error)
    }

    /// As [`App::ask`], creating missing resources like [`App::submit_creating`].
    pub(crate) async fn ask_creating<T>(
        &self,
        environment: &Environment,
        create_if_missing: &[CreateQueue],
        request: Request<T>,
    ) -> Result<Result<Answer<T>, Rejection>, ApiError> {
        Ok(self.run(environment, create_if_missing, request.command).await?.read(request.reader)?)
    }

    /// Applies two requests, normally in one commit. The second response is `None` if that request fails or is rejected.
    pub(crate) async fn submit_both<T, U>(
        &self,
        environment: &Environment,
        first: Request<T>,
        second: Request<U>,
    ) -> Result<(T, Option<Answer<U>>), ApiError> {
        let to_error = if first.command.is_task() { ApiError::of_job_rejection } else { ApiError::from };
        let reach = reach();
        let (one, other) = (reach.confine(first.command)?, reach.confine(second.command)?);
        let both = self.engine.submit_both_within(&environment.text, one, other, self.budget());
        let (one, other) = Phases::engine(both).await?;
        let other = other.and_then(|answer| answer.read(second.reader)).ok().and_then(Result::ok);
        Ok((one.read(first.reader)?.map_err(to_error)?.outcome, other))
    }

    fn budget(&self) -> Option<&dyn Budget> {
        Some(&self.payloads)
    }

    async fn run(
        &self,
        environment: &Environment,
        create_if_missing: &[CreateQueue],
        command: Command,
    ) -> Result<Answer, ApiError> {
        let command = reach().confine(command)?;
        if command.waits() {
            // The share of an earlier lookup must not last through a long poll.
            drop(take_share());
        }
        let submit =
            |command| Phases::engine(self.engine.submit_within(&environment.text, command, self.budget()));
        for _ in 1..if create_if_missing.is_empty() { 1 } else { TRIES } {
            let mut answer = submit(command.clone()).await?;
            let Outcome::Rejected(Rejection::QueueNotFound { name }) = &answer.outcome else {
                return Ok(answer);
            };
            if !create_if_missing.iter().any(|create| create.name == *name) {
                return Ok(answer);
            }
            if let Some(rejection) = Box::pin(self.create_missing(environment, create_if_missing)).await? {
                answer.outcome = Outcome::Rejected(rejection);
                return Ok(answer);
            }
        }
        Ok(submit(command).await?)
    }

    /// Creates the resources that do not exist, in order. Returns the first rejection.
    async fn create_missing(
        &self,
        environment: &Environment,
        resources: &[CreateQueue],
    ) -> Result<Option<Rejection>, ApiError> {
        for create in resources {
            let command = reach().confine(Command::CreateQueue(create.clone()))?;
            if let Outcome::Rejected(rejection) =
                Phases::engine(self.engine.submit(&environment.text, command)).await?.outcome
                && !matches!(rejection, Rejection::QueueAlreadyExists { .. })
            {
                return Ok(Some(rejection));
            }
        }
        Ok(None)
    }
}
