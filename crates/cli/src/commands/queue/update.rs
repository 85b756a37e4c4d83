//! `millpond queue update`: read-modify-write, guarded by the queue's etag. With a job-only flag it is
//! `job-queue update`.

use clap::Args;
use millpond_client::{Client, Error, Queue};

use super::job_flags::{self, MESSAGE_API_ONLY};
use crate::commands::job_queue::{self, Limits};
use crate::commands::policies::UpdateOptions;
use crate::commands::{Common, kind, retry};
use crate::exit::{Exit, Failure, Outcome};
use crate::given::Given;

#[derive(Debug, Args)]
pub(crate) struct Update {
    /// ID or full name of the queue
    queue: String,

    #[command(flatten)]
    changed: UpdateOptions,

    #[command(
        flatten,
        next_help_heading = "Job queues only (--set and --unset also take job options, such as retry_limit)"
    )]
    limits: Limits,

    #[command(flatten)]
    common: Common,
}

impl Given<Update> {
    pub(super) async fn run(&self) -> Outcome {
        let Update { queue, changed, limits, common } = &self.arguments;
        let flag = self
            .any_in::<Limits>(&[])
            .map(str::to_owned)
            .or_else(|| job_flags::job_only(changed.assignments()));
        let on_jobs = async || {
            let (options, limits) = job_flags::convert(changed.assignments(), limits)?;
            // Without a job-only flag, the message API has refused `retention`.
            kind::refuse_beside(
                flag.as_deref().unwrap_or("--set retention"),
                self.any_of(&MESSAGE_API_ONLY),
            )?;
            let (queue, annotations, common) = (queue.clone(), Vec::new(), common.clone());
            job_queue::Update { queue, options, limits, reset: Vec::new(), annotations, common }.run().await
        };
        match &flag {
            Some(flag) => kind::naming(flag, queue, on_jobs().await),
            None => {
                kind::either(queue, false, async || self.arguments.update_policies().await, on_jobs).await
            }
        }
    }
}

impl Update {
    async fn update_policies(&self) -> Outcome {
        let what = format!("update queue {}", self.queue);
        self.changed.check(&what, "max_deliveries=10")?;
        let client = self.common.client()?;
        let updated = retry(&self.changed, async || self.try_once(&client).await).await?;
        let updated = updated.map_err(|error| Failure::call(&what, &error))?;
        self.common.format.show(&updated, || format!("{} queue {}", self.changed.done(), updated.id()))?;
        Ok(Exit::Done)
    }

    async fn try_once(&self, client: &Client) -> Outcome<Result<Queue, Error>> {
        let current = match client.get_queue(&self.queue).await {
            Ok(current) => current,
            Err(error) => return Ok(Err(error)),
        };
        let update = self.changed.of(&current.spec, &current.meta)?;
        Ok(client.update_queue(&self.queue, &update).await)
    }
}
