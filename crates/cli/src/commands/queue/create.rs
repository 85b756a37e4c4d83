//! `millpond queue create`.

use clap::Args;

use crate::commands::Common;
use crate::commands::policies::CreateOptions;
use crate::exit::{Exit, Failure, Outcome};

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Queue ID: 1 to 63 characters from a-z, 0-9 and -
    queue: String,

    #[command(flatten)]
    made: CreateOptions,

    #[command(flatten)]
    common: Common,
}

impl Create {
    pub(super) async fn run(&self) -> Outcome {
        let made = self.common.client()?.create_queue(&self.made.of(&self.queue)?).await;
        let made = made.map_err(|error| Failure::call(&format!("create queue {}", self.queue), &error))?;
        self.common.format.show(&made, || format!("{} queue {}", self.made.done(), made.id()))?;
        Ok(Exit::Done)
    }
}
