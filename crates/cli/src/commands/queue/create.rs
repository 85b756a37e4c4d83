//! `millpond queue create`.

use clap::Args;
use millpond_client::jobs::Policy;

use super::job_flags::{self, MESSAGE_API_ONLY};
use crate::commands::job::options::word;
use crate::commands::job_queue::{self, Limits};
use crate::commands::policies::CreateOptions;
use crate::commands::{Common, kind};
use crate::exit::{Exit, Failure, Outcome};
use crate::given::Given;

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Queue ID: 1 to 63 characters from a-z, 0-9 and -; for a job queue, 1 to 255, also from A-Z, _, . and ~
    queue: String,

    #[command(flatten)]
    made: CreateOptions,

    /// Restriction on jobs that share a singleton key; only a declaration changes it later [default: standard]
    #[arg(long, value_name = "POLICY", value_parser = word::<Policy>(Policy::NAMES), help_heading = HEADING)]
    policy: Option<Policy>,

    #[command(flatten, next_help_heading = HEADING)]
    limits: Limits,

    #[command(flatten)]
    common: Common,
}

const HEADING: &str = "Job queue (any of these, or --set with a job option such as retry_limit, creates one)";

impl Given<Create> {
    pub(super) async fn run(&self) -> Outcome {
        let Create { queue, made, policy, limits, common } = &self.arguments;
        let flag = self.any_of(&["--policy"]).or(self.any_in::<Limits>(&[])).map(str::to_owned);
        let Some(flag) = flag.or_else(|| job_flags::job_only(made.set.iter())) else {
            return self.arguments.create_plain().await;
        };
        kind::refuse_beside(&flag, self.any_of(&MESSAGE_API_ONLY))?;
        let (options, limits) = job_flags::convert(made.set.iter(), limits)?;
        let (queue, policy, annotations) = (queue.clone(), policy.clone(), made.annotations.clone());
        job_queue::Create { queue, policy, options, limits, annotations, common: common.clone() }.run().await
    }
}

impl Create {
    async fn create_plain(&self) -> Outcome {
        let made = self.common.client()?.create_queue(&self.made.of(&self.queue)?).await;
        let made = made.map_err(|error| Failure::call(&format!("create queue {}", self.queue), &error))?;
        self.common.format.show(&made, || format!("{} queue {}", self.made.done(), made.id()))?;
        Ok(Exit::Done)
    }
}
