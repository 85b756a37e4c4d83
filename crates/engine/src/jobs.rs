//! The engine's interface to jobs.

use std::sync::Arc;

use millpond_core::{JobCommand, JobOutcome};

use crate::driver::Response;
use crate::environment::Request;
use crate::{Engine, EngineError, Receipt};

/// How often a page of jobs is read while updates keep replacing their messages.
const READS_MAX: usize = 8;

/// The durable response to a job command.
#[derive(Debug)]
#[non_exhaustive]
pub struct JobAnswer {
    /// The command's outcome. Every job in it has its content.
    pub outcome: JobOutcome,
    /// A guard for fetched jobs. Dropping it without calling [`Receipt::delivered`] returns them to their queue.
    pub receipt: Option<Receipt>,
}

impl Engine {
    /// Applies a job command and waits until the outcome is durable. Dropping the future cancels a fetch.
    ///
    /// # Errors
    /// As [`Engine::submit`]. A command that breaks a rule returns `Ok` with [`JobOutcome::Rejected`].
    pub async fn submit_job(&self, environment: &str, command: JobCommand) -> Result<JobAnswer, EngineError> {
        let command = Arc::new(command);
        for _ in 0..READS_MAX {
            let Response::Job(answer) =
                self.shared.submit(environment, Request::Job(Arc::clone(&command))).await?
            else {
                unreachable!("a response has the family of its request");
            };
            if answer.outcome.jobs().iter().all(|job| job.content.is_some()) {
                return Ok(answer);
            }
        }
        Err(EngineError::Unavailable("the jobs kept changing while they were read".to_owned()))
    }
}
