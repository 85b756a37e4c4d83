//! `millpond deploy`: discovers a project's triggers and registers them as a deployment.

mod app;
mod config;
mod files;
mod functions;
mod group_name;
mod package;
mod plan;
mod policy;
mod project;
mod pyproject;
mod python;
mod route;
mod route_override;
mod show;
mod source;
mod topic;
mod unsupported;
mod vercel_json;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use millpond_client::ErrorCode;

use self::app::App;
use self::plan::{Plan, Trigger};
use self::project::{Found, Project};
use self::route_override::RouteOverride;
use super::{Common, npm};
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{count_of, notice, print};

/// The server's limit on a deployment ID, in bytes. Trigger IDs are derived from it.
const DEPLOYMENT_BYTES_MAX: usize = 250;
const DEPLOYMENT: &str = "1 to 250 of A-Z, a-z, 0-9, _ and -";
/// The maximum lease duration of a push, as in Vercel's protocol.
const LEASE_SECONDS_MAX: u32 = 3_600;
/// The command cannot see the app's environment, so it always says this.
const OPEN_ROUTES: &str = "anyone who can reach these routes can call them, unless the app verifies signatures: run it \
    with the preload or the ASGI middleware, and set MILLPOND_SIGNING_SECRET to the output of `millpond signing-secret show`";

#[derive(Debug, Args)]
pub(crate) struct Deploy {
    /// Project directory, containing vercel.json, vercel.toml or pyproject.toml
    #[arg(value_name = "DIR", default_value = ".")]
    directory: PathBuf,

    /// Base URL of the app, or SERVICE=URL for one service in vercel.json; required, and can be repeated
    #[arg(long = "app", value_name = "[SERVICE=]URL", value_parser = app::app)]
    apps: Vec<App>,

    /// Deployment ID: 1 to 250 characters from A-Z, a-z, 0-9, _ and -
    #[arg(long, env = "VERCEL_DEPLOYMENT_ID", value_name = "ID")]
    deployment: Option<String>,

    /// The app's directory in a monorepo, relative to DIR [default: DIR, or the one app that has the function]
    #[arg(long, value_name = "PATH")]
    app_dir: Option<PathBuf>,

    /// URL path for the function with this key in "functions", instead of the derived one; can be repeated
    #[arg(long = "route", value_name = "[SERVICE~]KEY=PATH", value_parser = route_override::parse)]
    routes: Vec<RouteOverride>,

    /// JSON or TOML file to read instead of the project's vercel.json, such as the output of vercel.ts
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// Python interpreter with the app's packages [default: the project's .venv/bin/python, else python3]
    #[arg(long, value_name = "PATH")]
    python: Option<PathBuf>,

    /// URL path at which the app receives pushes for its Python subscribers
    #[arg(long, default_value = "/", value_name = "PATH", value_parser = app::path)]
    subscriber_path: String,

    /// Lease duration of each push, 1 to 3600 seconds
    #[arg(long, default_value_t = 300, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..=i64::from(LEASE_SECONDS_MAX)))]
    lease: u32,

    /// Queue for messages that reach their delivery limit
    #[arg(long, value_name = "QUEUE")]
    dead_letter_queue: Option<String>,

    /// Print the triggers without contacting the server
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    common: Common,
}

impl Deploy {
    pub(crate) async fn run(&self) -> Outcome {
        let what = format!("deploy {}", self.directory.display());
        if self.apps.is_empty() {
            return Err(npm::refer_deploy(&what, &self.directory).unwrap_or_else(|| {
                Failure::usage(format!("cannot {what}"), "--app is missing")
                    .advise("add --app with the base URL of the app, such as http://127.0.0.1:3000")
            }));
        }
        if !self.dry_run {
            self.confirm.check(&what)?;
        }
        let plan = self.plan(&what).await?;
        if self.dry_run {
            self.common.format.show(&show::object(&plan, None, false), || show::table(&plan, None))?;
            return Ok(Exit::Done);
        }
        self.register(&plan, &what).await
    }

    async fn register(&self, plan: &Plan, what: &str) -> Outcome {
        let client = self.common.client()?;
        let failed = |error| Failure::call(what, &error);
        let current = match client.deployments().get(&plan.deployment).await {
            Ok(deployment) => deployment.triggers.iter().map(Trigger::of).collect(),
            Err(error) if error.code() == Some(&ErrorCode::DeploymentNotFound) => Vec::new(),
            Err(error) => return Err(failed(error)),
        };
        let triggers: Vec<_> = plan.planned.iter().map(|one| one.trigger.to_new()).collect();
        // Validate first, so that the server's errors appear before the prompt.
        client.deployments().deploy(&plan.deployment, &triggers, true).await.map_err(failed)?;
        if !self.confirm.is_given() {
            print(&show::table(plan, Some(&current)))?;
            let count = count_of(triggers.len() as u64, "trigger");
            self.confirm.ask(what, &format!("Register {count} for deployment {}?", plan.deployment)).await?;
        }
        client.deployments().deploy(&plan.deployment, &triggers, false).await.map_err(failed)?;
        let shown = || {
            format!(
                "{}\n{OPEN_ROUTES}\nregistered as the current deployment",
                show::table(plan, Some(&current))
            )
        };
        self.common.format.show(&show::object(plan, Some(&current), true), shown)?;
        Ok(Exit::Done)
    }

    async fn plan(&self, what: &str) -> Outcome<Plan> {
        let deployment = self.deployment(what)?;
        let project = Project {
            directory: &self.directory,
            apps: &self.apps,
            app_dir: self.app_dir.as_deref(),
            routes: &self.routes,
            config: self.config.as_deref(),
            deployment,
            python: self.python.as_deref(),
            subscriber_path: &self.subscriber_path,
            lease: Duration::from_secs(u64::from(self.lease)),
            dead_letter_queue: self.dead_letter_queue.as_deref(),
        };
        let Found { planned, notes, unsupported } = project.read().await?;
        notes.iter().for_each(|note| notice(note));
        unsupported.iter().for_each(|skipped| notice(&format!("warning: {skipped}")));
        Plan::of(deployment, planned)
    }

    /// Returns the deployment ID. There is no default, because the next deployment would silently replace this one.
    fn deployment(&self, what: &str) -> Outcome<&str> {
        let advice =
            "set --deployment ID or VERCEL_DEPLOYMENT_ID to the ID that the app uses to send and receive";
        match self.deployment.as_deref() {
            Some(id) if topic::is_name(id) && id.len() <= DEPLOYMENT_BYTES_MAX => Ok(id),
            Some(id) => {
                let why = format!("invalid deployment ID {id:?}, expected {DEPLOYMENT}");
                Err(Failure::usage(format!("cannot {what}"), why).advise(advice))
            }
            None => {
                Err(Failure::usage(format!("cannot {what}"), "the deployment ID is missing").advise(advice))
            }
        }
    }
}
