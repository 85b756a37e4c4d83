//! `millpond job-queue create` and `update`.

use clap::Args;
use millpond_client::ErrorCode;
use millpond_client::jobs::{JobQueueUpdate, NewJobQueue, Policy, RateLimit};

use super::{Limits, declaration};
use crate::commands::Common;
use crate::commands::job::failure::failed;
use crate::commands::job::options::{Options, word};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::notice;
use crate::value;

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Queue ID: 1 to 255 characters from A-Z, a-z, 0-9, _, ., ~ and -
    pub(crate) queue: String,

    /// Restriction on jobs that share a singleton key; a worker's declaration can change it later [default: standard]
    #[arg(long, value_name = "POLICY", value_parser = word::<Policy>(Policy::NAMES))]
    pub(crate) policy: Option<Policy>,

    #[command(flatten)]
    pub(crate) options: Options,

    #[command(flatten)]
    pub(crate) limits: Limits,

    /// Metadata for tools; can be repeated
    #[arg(long = "annotation", value_name = "KEY=VALUE", value_parser = value::pair)]
    pub(crate) annotations: Vec<(String, String)>,

    #[command(flatten)]
    pub(crate) common: Common,
}

impl Create {
    pub(crate) async fn run(&self) -> Outcome {
        let mut new = NewJobQueue::default();
        new.policy = self.policy.clone();
        new.options = self.options.build();
        new.warning_size = self.limits.warning_size;
        new.fair = self.limits.fair;
        new.tier_weights = self.limits.tier_weights.clone().unwrap_or_default();
        new.rate_limit = self.limits.rate_limit.flatten().map(|rate| rate.replacing(None));
        new.group_rate_limit = self.limits.group_rate_limit.flatten().map(|rate| rate.replacing(None));
        new.limit = self.limits.named().flatten();
        new.circuit_breaker = self.limits.circuit_breaker.flatten();
        new.concurrency_max = self.limits.concurrency_max.flatten();
        new.annotations.extend(self.annotations.iter().cloned());
        let queue = self.common.client()?.jobs().create_queue(&self.queue, &new).await;
        let queue = queue.map_err(|error| failed(&format!("create job queue {}", self.queue), &error))?;
        self.common.format.show(&queue, || format!("created job queue {}", queue.id))?;
        Ok(Exit::Done)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Update {
    /// ID or full name of the job queue
    pub(crate) queue: String,

    #[command(flatten)]
    pub(crate) options: Options,

    #[command(flatten)]
    pub(crate) limits: Limits,

    /// Remove the override of a setting, such as retry_limit or rate_limit, so that its declared or default value applies
    #[arg(long, value_name = "SETTING", value_delimiter = ',')]
    pub(crate) reset: Vec<String>,

    /// Metadata for tools, which replaces all existing annotations; can be repeated
    #[arg(long = "annotation", value_name = "KEY=VALUE", value_parser = value::pair)]
    pub(crate) annotations: Vec<(String, String)>,

    #[command(flatten)]
    pub(crate) common: Common,
}

impl Update {
    pub(crate) async fn run(&self) -> Outcome {
        let what = format!("update job queue {}", self.queue);
        let mut update = JobQueueUpdate::default();
        update.options = self.options.build();
        update.warning_size = self.limits.warning_size;
        update.fair = self.limits.fair.then_some(true);
        update.tier_weights.clone_from(&self.limits.tier_weights);
        let [current, current_group] = self.current_rates(&what).await?;
        update.rate_limit = self.limits.rate_limit.map(|rate| Some(rate?.replacing(current)));
        update.group_rate_limit =
            self.limits.group_rate_limit.map(|rate| Some(rate?.replacing(current_group)));
        update.limit = self.limits.named();
        update.circuit_breaker = self.limits.circuit_breaker;
        update.concurrency_max = self.limits.concurrency_max;
        update.reset.clone_from(&self.reset);
        update.annotations =
            (!self.annotations.is_empty()).then(|| self.annotations.iter().cloned().collect());
        if update == JobQueueUpdate::default() {
            let failure = Failure::usage(format!("cannot {what}"), "no change was specified");
            return Err(failure.advise("add an option such as --set retry_limit=5"));
        }
        let queue = self.common.client()?.jobs().update_queue(&self.queue, &update).await;
        let queue = queue.map_err(|error| failed(&what, &error))?;
        declaration::warn_of_caveats(&queue, &update);
        self.common.format.show(&queue, || format!("updated job queue {}", queue.id))?;
        Ok(Exit::Done)
    }

    /// Reads the queue's and the groups' rate limit if a flag needs them, because the API replaces a limit whole.
    async fn current_rates(&self, what: &str) -> Result<[Option<RateLimit>; 2], Failure> {
        if !self.limits.omits_count_resumes() {
            return Ok([None, None]);
        }
        match self.common.client()?.jobs().get_queue(&self.queue).await {
            Ok(queue) => Ok([queue.spec.rate_limit, queue.spec.group_rate_limit]),
            Err(error) if matches!(error.code(), Some(ErrorCode::CredentialScope)) => {
                notice("this key cannot read the current limit, so count_resumes defaults to true");
                Ok([None, None])
            }
            Err(error) => Err(failed(what, &error)),
        }
    }
}
