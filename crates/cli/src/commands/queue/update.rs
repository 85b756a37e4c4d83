//! `millpond queue update`: read-modify-write, guarded by the queue's etag.

use clap::Args;
use millpond_client::{Client, Error, Queue};

use crate::commands::policies::UpdateOptions;
use crate::commands::{Common, retry};
use crate::exit::{Exit, Failure, Outcome};

#[derive(Debug, Args)]
pub(crate) struct Update {
    /// ID or full name of the queue
    queue: String,

    #[command(flatten)]
    changed: UpdateOptions,

    #[command(flatten)]
    common: Common,
}

impl Update {
    pub(super) async fn run(&self) -> Outcome {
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
