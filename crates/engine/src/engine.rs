//! The engine's released methods, which convert commands and outcomes and call the runtime.

use std::path::Path;
use std::sync::Arc;

use millpond_core::alert::AlertDispatch;
use millpond_core::command::Idempotency;
use millpond_core::evidence::NackErrors;
use millpond_core::job::{Fetch, SettleJobs};
use millpond_core::time::Timestamp;
use millpond_core::{Command, EventCommand, EventOutcome, JobCommand, JobOutcome, QueueReading, Rejection};
use millpond_store::{AccessKey, BackedUp, StoreFactory};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::clock::Clock;
use crate::{
    Answer, BackupProgress, BulkDone, EngineError, EngineMetrics, EngineSettings, EngineStats, JobAnswer,
    PushNotice, Survey, SurveyPage, Which,
};

/// A handle to a running engine. Clones are cheap and share the same engine.
#[derive(Clone)]
pub struct Engine {
    inner: millpond_runtime::Engine,
}

impl Engine {
    /// Starts an engine for the environments in `factory`, using the system clock.
    #[must_use]
    pub fn start(settings: EngineSettings, factory: Arc<dyn StoreFactory>) -> Self {
        Self { inner: millpond_runtime::Engine::start(settings, factory) }
    }

    /// Starts an engine with a custom clock. Timers still sleep in real time, so call [`Engine::nudge`] after
    /// advancing the clock.
    #[must_use]
    pub fn start_with_clock(
        settings: EngineSettings,
        factory: Arc<dyn StoreFactory>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { inner: millpond_runtime::Engine::start_with_clock(settings, factory, clock) }
    }

    /// Applies a command to an environment (`orgs/…/projects/…/envs/…`) and waits until the outcome is
    /// durable.
    ///
    /// Dropping the future cancels a long poll and revokes any leases granted to it. Other commands may still
    /// be applied.
    ///
    /// # Errors
    /// See [`EngineError`]. A command that breaks a queue rule returns `Ok` with `Outcome::Rejected`.
    pub async fn submit(&self, environment: &str, command: Command) -> Result<Answer, EngineError> {
        self.submit_reporting(environment, command, Vec::new()).await
    }

    /// As [`Engine::submit`], and records `errors` in the histories of the messages that the command nacks.
    ///
    /// # Errors
    /// As [`Engine::submit`].
    pub async fn submit_reporting(
        &self,
        environment: &str,
        command: Command,
        errors: NackErrors,
    ) -> Result<Answer, EngineError> {
        let mut command = command.into();
        add_errors(&mut command, &errors);
        self.inner.submit(environment, command).await.map(Answer::new)
    }

    /// Applies two commands in order, normally in one commit. They are not atomic: each has its own outcome.
    ///
    /// # Errors
    /// As [`Engine::submit`]. The outer error is that of the first command.
    pub async fn submit_both(
        &self,
        environment: &str,
        first: Command,
        second: Command,
    ) -> Result<(Answer, Result<Answer, EngineError>), EngineError> {
        let (first, second) = self.inner.submit_both(environment, first.into(), second.into()).await?;
        Ok((Answer::new(first), second.map(Answer::new)))
    }

    /// Applies a command about events or subscriptions, and waits until the outcome is durable.
    ///
    /// # Errors
    /// As [`Engine::submit`]. A command that breaks a rule returns `Ok` with [`EventOutcome::Rejected`].
    pub async fn submit_event(
        &self,
        environment: &str,
        command: EventCommand,
    ) -> Result<EventOutcome, EngineError> {
        Ok(self.inner.submit(environment, millpond_rules::Command::Event(command)).await?.outcome.into())
    }

    /// Applies a job command and waits until the outcome is durable. Dropping the future cancels a fetch.
    ///
    /// # Errors
    /// As [`Engine::submit`]. A command that breaks a rule returns `Ok` with [`JobOutcome::Rejected`].
    pub async fn submit_job(&self, environment: &str, command: JobCommand) -> Result<JobAnswer, EngineError> {
        self.inner.submit(environment, command.into()).await.map(JobAnswer::new)
    }

    /// Settles jobs and fetches from the same queue, normally in one commit. The two are independent, and the fetch can
    /// run first. The second result is `None` if the fetch fails or is rejected.
    ///
    /// # Errors
    /// As [`Engine::submit_job`], for the settlement.
    pub async fn settle_and_fetch(
        &self,
        environment: &str,
        queue: &str,
        settle: SettleJobs,
        fetch: Fetch,
    ) -> Result<(JobOutcome, Option<JobAnswer>), EngineError> {
        let (settle, fetch) =
            (JobCommand::Settle(queue.into(), settle), JobCommand::Fetch(queue.into(), fetch));
        let (settled, fetched) = self.inner.submit_both(environment, settle.into(), fetch.into()).await?;
        let succeeded = |answer: &JobAnswer| !matches!(answer.outcome, JobOutcome::Rejected(_));
        Ok((settled.outcome.into(), fetched.ok().map(JobAnswer::new).filter(succeeded)))
    }

    /// Makes the selected messages in a queue's dead-letter set ready again. Messages dead-lettered after the
    /// call starts are not included.
    ///
    /// Each commit covers up to 1,000 messages. Dropping the future stops after the current commit and keeps
    /// the progress so far. With an idempotency key, the totals are recorded in the last commit and returned
    /// on a repeat.
    ///
    /// # Errors
    /// The outer error is as for [`Engine::submit`]. The inner error is a rejection of any step. Earlier
    /// steps stay committed in both cases.
    pub async fn replay(
        &self,
        environment: &str,
        queue: &str,
        which: Which,
        idempotency: Option<Idempotency>,
    ) -> Result<Result<BulkDone, Rejection>, EngineError> {
        Ok(self.inner.replay(environment, queue, which, idempotency).await?.map_err(Into::into))
    }

    /// Moves dead letters to the queue `to`, or by default back to their source queues. This covers the
    /// queue's dead-letter set, and ready or delayed messages that arrived as dead letters. Batching,
    /// cancellation and idempotency work as in [`Engine::replay`].
    ///
    /// # Errors
    /// As [`Engine::replay`].
    pub async fn redrive(
        &self,
        environment: &str,
        queue: &str,
        to: Option<&str>,
        which: Which,
        idempotency: Option<Idempotency>,
    ) -> Result<Result<BulkDone, Rejection>, EngineError> {
        Ok(self.inner.redrive(environment, queue, to, which, idempotency).await?.map_err(Into::into))
    }

    /// Creates an environment. Returns `false` if it already exists.
    ///
    /// # Errors
    /// `Unavailable`, `Full`.
    pub async fn create_environment(&self, environment: &str) -> Result<bool, EngineError> {
        self.inner.create_environment(environment).await
    }

    /// Returns the names of all environments, sorted.
    ///
    /// # Errors
    /// `Unavailable`.
    pub async fn environments(&self) -> Result<Vec<String>, EngineError> {
        self.inner.environments().await
    }

    /// Deletes an environment and everything in it. Accepted commands finish first, and long polls end with empty
    /// results. Dropping the future does not stop the deletion.
    ///
    /// Without `force`, an environment that has a queue or topic is only closed, and this returns `false`.
    ///
    /// # Errors
    /// `EnvironmentNotFound`, `Unavailable`.
    pub async fn delete_environment(&self, environment: &str, force: bool) -> Result<bool, EngineError> {
        self.inner.delete_environment(environment, force).await
    }

    /// Returns all stored access keys. The engine only stores them; the server checks them.
    ///
    /// # Errors
    /// `Unavailable`, `Corrupt`.
    pub async fn access_keys(&self) -> Result<Vec<AccessKey>, EngineError> {
        self.inner.access_keys().await
    }

    /// Durably stores an access key, replacing any with the same ID.
    ///
    /// # Errors
    /// `Unavailable`, `Full`.
    pub async fn put_access_key(&self, key: AccessKey) -> Result<(), EngineError> {
        self.inner.put_access_key(key).await
    }

    /// Runs the once-a-second maintenance now: checks free space, closes idle environments and opens due
    /// ones. Every open environment also rereads the clock.
    pub fn nudge(&self) {
        self.inner.nudge()
    }

    /// Returns summary counters since the engine started.
    #[must_use]
    pub fn stats(&self) -> EngineStats {
        self.inner.stats()
    }

    /// Returns detailed metrics for monitoring.
    #[must_use]
    pub fn metrics(&self) -> EngineMetrics {
        self.inner.metrics()
    }

    /// Returns the current wall-clock time.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.inner.now()
    }

    /// Returns the reading of the monotonic clock, which is unaffected by changes to the wall clock.
    #[must_use]
    pub fn monotonic(&self) -> std::time::Duration {
        self.inner.monotonic()
    }

    /// Returns whether this engine serves the environment. It is `false` only where several servers divide a store's
    /// environments among them.
    #[must_use]
    pub fn owns(&self, environment: &str) -> bool {
        self.inner.owns(environment)
    }

    /// Returns the names of the open environments, in no particular order.
    #[must_use]
    pub fn environments_open(&self) -> Vec<Box<str>> {
        self.inner.environments_open()
    }

    /// Returns the names of the closed environments that [`Engine::closed_survey`] has data for, in no
    /// particular order.
    #[must_use]
    pub fn environments_remembered(&self) -> Vec<Box<str>> {
        self.inner.environments_remembered()
    }

    /// Returns durable statistics for a page of an environment's queues, after waiting for commits in flight.
    /// Returns `None` if the environment is closed or its store fails meanwhile. A survey neither opens an
    /// environment nor keeps it open.
    pub async fn survey(&self, environment: &str, page: SurveyPage) -> Option<Survey> {
        self.inner.survey(environment, page).await
    }

    /// Returns the queue statistics cached when an environment was closed. Returns `None` if it is open, has
    /// not been opened since the engine started, or did not fit in [`EngineSettings::closed_entries`].
    #[must_use]
    pub fn closed_survey(&self, environment: &str) -> Option<Arc<[QueueReading]>> {
        self.inner.closed_survey(environment)
    }

    /// Subscribes to trigger and topic changes, tagged with their environment. The receiver also gets an
    /// initial notice for each open environment.
    #[must_use]
    pub fn watch_pushes(&self) -> UnboundedReceiver<(Box<str>, PushNotice)> {
        self.inner.watch_pushes()
    }

    /// Returns the alerts to deliver, tagged with their environment. It replaces any earlier receiver.
    #[must_use]
    pub fn watch_alerts(&self) -> UnboundedReceiver<(Box<str>, AlertDispatch)> {
        self.inner.watch_alerts()
    }

    /// Writes an online backup to `to`, which must not exist. An empty `environments` selects all.
    ///
    /// Each environment is consistent as of its own point in time and includes everything acknowledged before
    /// this call. Dropping the future removes the partial backup.
    ///
    /// # Errors
    /// `EnvironmentNotFound` or a storage error, including when the store does not support backups. The
    /// partial backup is removed.
    pub async fn back_up(
        &self,
        to: &Path,
        environments: &[String],
        progress: &mut (dyn FnMut(BackupProgress) + Send),
    ) -> Result<Vec<BackedUp>, EngineError> {
        self.inner.back_up(to, environments, progress).await
    }

    /// Shuts down gracefully: rejects new commands, ends long polls with empty results, finishes accepted
    /// commands and closes every environment.
    ///
    /// The data directory is unlocked only when the engine's threads exit, shortly after the last handle is
    /// dropped.
    pub async fn shut_down(&self) {
        self.inner.shut_down().await
    }
}

fn add_errors(command: &mut millpond_rules::Command, errors: &NackErrors) {
    match command {
        millpond_rules::Command::Once(once) => add_errors(&mut once.command, errors),
        millpond_rules::Command::Settle(settle) => {
            for settlement in &mut settle.settlements {
                let error = errors.iter().find(|(delivery, _)| *delivery == settlement.lease.delivery);
                settlement.holder.error = error.map(|(_, error)| Arc::clone(error));
            }
        }
        _ => {}
    }
}
