//! `millpond environment`: creates, lists and deletes environments, and resets their clocks.

use clap::{Args, Subcommand};
use serde_json::json;

use super::Common;
use super::offline::environment_name;
use super::reset_clock::ResetClock;
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Table;

#[derive(Debug, Subcommand)]
pub(crate) enum EnvironmentCommand {
    /// Create an environment if it does not exist
    Create(Create),
    /// Delete an environment and revoke the keys bound to it
    Delete(Delete),
    /// List the environments that the key may access
    List(Common),
    /// Set an offline environment's time back after a clock that was ahead has been corrected
    ResetClock(ResetClock),
}

impl EnvironmentCommand {
    pub(crate) async fn run(&self) -> Outcome {
        match self {
            EnvironmentCommand::Create(command) => command.run().await,
            EnvironmentCommand::Delete(command) => command.run().await,
            EnvironmentCommand::List(common) => list(common).await,
            EnvironmentCommand::ResetClock(command) => command.run().await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Full name, as orgs/ORG/projects/PROJECT/envs/ENV
    #[arg(value_parser = environment_name)]
    name: String,

    #[command(flatten)]
    common: Common,
}

impl Create {
    async fn run(&self) -> Outcome {
        let mut ids = self.name.split('/').skip(1).step_by(2);
        let [org, project, env] = std::array::from_fn(|_| ids.next().unwrap_or_default());
        let created = self.common.client()?.create_environment(org, project, env).await;
        created.map_err(|error| Failure::call(&format!("create environment {}", self.name), &error))?;
        self.common
            .format
            .show(&json!({ "name": self.name }), || format!("created environment {}", self.name))?;
        Ok(Exit::Done)
    }
}

async fn list(common: &Common) -> Outcome {
    let names = common.client()?.list_environments().await;
    let names = names.map_err(|error| Failure::call("list environments", &error))?;
    let mut table = Table::new(&["ENVIRONMENT"]);
    names.iter().for_each(|name| table.row([name.clone()]));
    let environments: Vec<_> = names.iter().map(|name| json!({ "name": name })).collect();
    common.format.list(
        &environments,
        &table,
        "no environments; create one with `millpond environment create NAME`",
    )
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Full name, as orgs/ORG/projects/PROJECT/envs/ENV
    #[arg(value_parser = environment_name)]
    name: String,

    /// Delete it even if it has queues or topics, with all their messages
    #[arg(long)]
    force: bool,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    common: Common,
}

impl Delete {
    async fn run(&self) -> Outcome {
        let what = format!("delete environment {}", self.name);
        self.confirm.check(&what)?;
        let client = self.common.client()?;
        if !self.confirm.is_given() {
            self.confirm
                .ask(&what, &format!("Delete {} with all its data, and revoke its keys?", self.name))
                .await?;
        }
        client.delete_environment(&self.name, self.force).await.map_err(|error| {
            Failure::call_in_state(
                &what,
                &error,
                "add --force if it has queues or topics; the default environment cannot be deleted",
            )
        })?;
        let answer = json!({ "environment": self.name, "deleted": true });
        self.common.format.show(&answer, || format!("deleted environment {}", self.name))?;
        Ok(Exit::Done)
    }
}
