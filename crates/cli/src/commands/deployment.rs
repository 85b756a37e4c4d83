//! `millpond deployment`: lists, shows and removes deployments.

use std::time::Duration;

use clap::{Args, Subcommand};
use millpond_client::trigger::DeploymentStatus;
use millpond_client::{Deployment, ErrorCode};
use serde_json::json;

use super::{Common, trigger};
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, count_of, fields, notice, print, print_json, when};

#[derive(Debug, Subcommand)]
pub(crate) enum DeploymentCommand {
    /// List the deployments of an environment
    List(List),
    /// Remove a deployment and its triggers, stopping their pushes
    Remove(Remove),
    /// Show a deployment with its triggers
    Show(Show),
}

impl DeploymentCommand {
    pub(crate) async fn run(&self) -> Outcome {
        match self {
            DeploymentCommand::List(command) => command.run().await,
            DeploymentCommand::Remove(command) => command.run().await,
            DeploymentCommand::Show(command) => command.run().await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct List {
    #[command(flatten)]
    common: Common,
}

impl List {
    async fn run(&self) -> Outcome {
        let deployments = self.common.client()?.deployments().statuses().await;
        let deployments = deployments.map_err(|error| Failure::call("list deployments", &error))?;
        if self.common.format.json {
            deployments.iter().try_for_each(print_json)?;
        } else if deployments.is_empty() {
            notice("no deployments");
        } else {
            print(&table(&deployments))?;
            deployments.iter().for_each(warn_if_failing);
        }
        Ok(Exit::Done)
    }
}

fn table(deployments: &[DeploymentStatus]) -> String {
    let mut table = Table::new(&[
        "DEPLOYMENT",
        "CURRENT",
        "TRIGGERS",
        "DEPLOYED",
        "PUSHES",
        "NOT 2XX",
        "HANDLER TIME",
        "RETRY DEPTH",
        "HEALTH",
    ]);
    for DeploymentStatus { deployment, pushes, .. } in deployments {
        let own = [
            deployment.deployment_id.clone(),
            if deployment.current { "yes" } else { "" }.to_owned(),
            deployment.triggers.len().to_string(),
            when(deployment.create_time),
        ];
        let pushes = pushes.iter().flat_map(|pushes| {
            [
                pushes.counts.total.to_string(),
                pushes.counts.total.saturating_sub(pushes.counts.succeeded).to_string(),
                handler_time(pushes.duration_total_ms),
                pushes.retry_depth_max.to_string(),
                if pushes.failing { "failing" } else { "" }.to_owned(),
            ]
        });
        table.row(own.into_iter().chain(pushes));
    }
    table.render()
}

fn handler_time(millis: u64) -> String {
    format!("{:.1} s", Duration::from_millis(millis).as_secs_f64())
}

fn warn_if_failing(DeploymentStatus { deployment, pushes, .. }: &DeploymentStatus) {
    let Some(pushes) = pushes.as_ref().filter(|pushes| pushes.failing) else { return };
    let (id, depth) = (&deployment.deployment_id, pushes.retry_depth_max);
    let repeats = format!("its handler returns 2xx, but a message was delivered {depth} times");
    notice(&format!(
        "warning: deployment {id} keeps failing: {}",
        pushes.last_error.as_ref().unwrap_or(&repeats)
    ));
    let remedy = if deployment.current { "deploy a fix, or stop it" } else { "stop it" };
    notice(&format!("  what to do: {remedy} with `millpond deployment remove {id}`"));
}

#[derive(Debug, Args)]
pub(crate) struct Show {
    /// ID or full name of the deployment
    deployment: String,

    #[command(flatten)]
    common: Common,
}

impl Show {
    async fn run(&self) -> Outcome {
        let deployment = self.common.client()?.deployments().status(&self.deployment).await;
        let what = format!("show deployment {}", self.deployment);
        let deployment = deployment.map_err(|error| Failure::call(&what, &error))?;
        self.common.format.show(&deployment, || describe(&deployment))?;
        if !self.common.format.json {
            warn_if_failing(&deployment);
        }
        Ok(Exit::Done)
    }
}

fn describe(DeploymentStatus { deployment, pushes, .. }: &DeploymentStatus) -> String {
    let current = if deployment.current { "yes" } else { "no, another was deployed later" };
    let mut pairs = vec![
        ("name", deployment.name.clone()),
        ("current", current.to_owned()),
        ("deployed", when(deployment.create_time)),
    ];
    if let Some(pushes) = pushes {
        pairs.extend([
            ("pushes", trigger::counts(&pushes.counts)),
            ("handler time", handler_time(pushes.duration_total_ms)),
            ("retry depth", pushes.retry_depth_max.to_string()),
            ("last push", pushes.last_time.map(when).unwrap_or_default()),
            ("last error", pushes.last_error.clone().unwrap_or_default()),
        ]);
    }
    format!("{}\n\n{}", fields(&pairs), trigger::table(&deployment.triggers))
}

#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// ID or full name of the deployment
    deployment: String,

    /// Succeed if the deployment does not exist
    #[arg(long)]
    allow_missing: bool,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    common: Common,
}

impl Remove {
    async fn run(&self) -> Outcome {
        let what = format!("remove deployment {}", self.deployment);
        if !self.allow_missing {
            self.confirm.check(&what)?;
        }
        let client = self.common.client()?;
        let failed = |error| Failure::call(&what, &error);
        if !self.confirm.is_given() {
            match client.deployments().get(&self.deployment).await {
                Ok(Deployment { triggers, current, .. }) => {
                    self.confirm.check(&what)?;
                    let triggers = count_of(triggers.len() as u64, "trigger");
                    let which = if current { ", the current one," } else { "" };
                    let question = format!("Remove deployment {}{which} with {triggers}?", self.deployment);
                    self.confirm.ask(&what, &question).await?;
                }
                // There is nothing to remove, so no confirmation is needed.
                Err(error) if self.allow_missing && error.code() == Some(&ErrorCode::DeploymentNotFound) => {
                    return self.report();
                }
                Err(error) => return Err(failed(error)),
            }
        }
        client.deployments().delete(&self.deployment, self.allow_missing).await.map_err(failed)?;
        self.report()
    }

    fn report(&self) -> Outcome {
        let answer = json!({ "deployment": self.deployment, "removed": true });
        self.common.format.show(&answer, || format!("removed deployment {}", self.deployment))?;
        Ok(Exit::Done)
    }
}
