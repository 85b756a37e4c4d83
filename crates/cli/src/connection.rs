//! Options that select the server and environment.

use std::path::PathBuf;

use clap::Args;
use millpond_client::{Client, ClientBuilder};

use crate::exit::{Failure, Outcome};

/// The default server URL.
pub(crate) const DEFAULT_URL: &str = "http://127.0.0.1:8400";

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Connection {
    /// Server URL (http://, https:// or unix:PATH); its access key is read from MILLPOND_API_KEY
    #[arg(long, visible_alias = "url", env = "MILLPOND_URL", default_value = DEFAULT_URL, value_name = "URL")]
    server: String,

    /// Environment in which IDs are resolved, as orgs/ORG/projects/PROJECT/envs/ENV [default: that of
    /// the key, or else the server's default environment]
    #[arg(long, env = "MILLPOND_ENVIRONMENT", value_name = "NAME")]
    environment: Option<String>,
}

impl Connection {
    /// Returns the environment variables that are equivalent to these options.
    pub(crate) fn variables(&self) -> Vec<(&'static str, String)> {
        let environment = self.environment.iter().map(|name| ("MILLPOND_ENVIRONMENT", name.clone()));
        std::iter::once(("MILLPOND_URL", self.server.clone())).chain(environment).collect()
    }

    /// Returns the value of `--environment`.
    pub(crate) fn environment(&self) -> Option<&str> {
        self.environment.as_deref()
    }

    /// Selects the environment of a queue that is given by its full name.
    pub(crate) fn for_queue(&self, queue: &str) -> Self {
        let environment = queue.rsplitn(3, '/').nth(2).or(self.environment());
        Self { server: self.server.clone(), environment: environment.map(str::to_owned) }
    }

    pub(crate) fn client(&self, trust: &Trust) -> Outcome<Client> {
        let mut builder = Client::builder(&self.server);
        if let Some(name) = &self.environment {
            builder = builder.environment(name);
        }
        trust.build(builder)
    }
}

/// Apart from [`Connection`], because `config print` gets this option from `serve`.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Trust {
    /// PEM file of private certificate authorities to trust
    #[arg(long, env = "MILLPOND_CA_FILE", value_name = "FILE")]
    ca_file: Option<PathBuf>,
}

impl Trust {
    /// Returns the environment variable that is equivalent to this option.
    pub(crate) fn variable(&self) -> Option<(&'static str, String)> {
        self.ca_file.as_ref().map(|path| ("MILLPOND_CA_FILE", path.display().to_string()))
    }

    pub(crate) fn build(&self, mut builder: ClientBuilder) -> Outcome<Client> {
        if let Some(path) = &self.ca_file {
            builder = builder.ca_file(path);
        }
        builder.build().map_err(|error| Failure::call("use this server", &error))
    }
}
