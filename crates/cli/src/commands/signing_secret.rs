//! `millpond signing-secret`: shows and rotates the secret that signs an environment's push requests.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::Common;
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{notice, when};
use crate::value::duration;

#[derive(Debug, Subcommand)]
pub(crate) enum SigningSecretCommand {
    /// Rotate the secret; pushes carry both signatures during a grace period
    Rotate(Rotate),
    /// Print the secret, generating it on first use
    Show(Show),
}

impl SigningSecretCommand {
    pub(crate) async fn run(&self) -> Outcome {
        match self {
            SigningSecretCommand::Rotate(command) => command.run().await,
            SigningSecretCommand::Show(command) => command.run().await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Show {
    #[command(flatten)]
    common: Common,
}

impl Show {
    async fn run(&self) -> Outcome {
        let secret = self.common.client()?.signing_secret().await;
        let secret = secret.map_err(|error| Failure::call("show the signing secret", &error))?;
        self.common.format.show(&secret, || secret.secret.clone())?;
        Ok(Exit::Done)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Rotate {
    /// How long pushes are also signed with the previous secret, up to 30 days; 0s revokes it immediately
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "24h")]
    grace: Duration,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    common: Common,
}

impl Rotate {
    async fn run(&self) -> Outcome {
        let what = "rotate the signing secret";
        self.confirm.check(what)?;
        let client = self.common.client()?;
        if !self.confirm.is_given() {
            let grace = humantime::format_duration(self.grace);
            let question = format!("Rotate the signing secret with a grace period of {grace}?");
            self.confirm.ask(what, &question).await?;
        }
        let secret = client.rotate_signing_secret(Some(self.grace)).await;
        let secret = secret.map_err(|error| Failure::call(what, &error))?;
        if !self.common.format.json
            && let Some(until) = secret.previous_until
        {
            notice(&format!("pushes are also signed with the previous secret until {}", when(until)));
        }
        self.common.format.show(&secret, || secret.secret.clone())?;
        Ok(Exit::Done)
    }
}
