//! The engine's interface to jobs.

use std::sync::Arc;

use millpond_rules::job::{Fetch, SettleJobs};
use millpond_rules::{JobCommand, JobOutcome};

use crate::driver::Response;
use crate::environment::Request;
use crate::{Engine, EngineError, Receipt};

/// The maximum number of reads of a page of jobs while updates keep replacing their messages.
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
            let answer =
                answer_of(self.shared.submit(environment, Request::Job(Arc::clone(&command))).await?);
            if has_contents(&answer) {
                return Ok(answer);
            }
        }
        Err(EngineError::Unavailable("the jobs kept changing while they were read".to_owned()))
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
        let [settle, fetch] =
            [JobCommand::Settle(queue.into(), settle), JobCommand::Fetch(queue.into(), fetch)]
                .map(|command| Request::Job(Arc::new(command)));
        let (settled, fetched) = self.shared.submit_both(environment, settle, fetch).await?;
        let succeeded =
            |answer: &JobAnswer| has_contents(answer) && !matches!(answer.outcome, JobOutcome::Rejected(_));
        Ok((answer_of(settled).outcome, fetched.ok().map(answer_of).filter(succeeded)))
    }
}

fn answer_of(response: Response) -> JobAnswer {
    let Response::Job(answer) = response else {
        unreachable!("a response has the family of its request");
    };
    answer
}

fn has_contents(answer: &JobAnswer) -> bool {
    answer.outcome.jobs().iter().all(|job| job.content.is_some())
}
