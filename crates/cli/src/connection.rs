//! Options that select the server and environment.

use std::path::PathBuf;
use std::sync::OnceLock;

use clap::{ArgMatches, Args};
use millpond_client::{Client, ClientBuilder};

use crate::exit::{Exit, Failure, Outcome};
use crate::launch::Server;

/// The default server URL.
pub(crate) const DEFAULT_URL: &str = "http://127.0.0.1:8400";

/// The ID of a client command's `--data-dir`.
pub(crate) const DIRECTORY: &str = "directory_of_server";

/// The URL of that directory's server, which takes the place of `--server`.
static ATTACHED_URL: OnceLock<String> = OnceLock::new();

/// It has no environment variable, because the container image sets `MILLPOND_DATA_DIR` for its server.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Directory {
    /// Use the attached server of an application's data directory instead, and start it if necessary
    #[arg(id = DIRECTORY, long = "data-dir", value_name = "DIR")]
    _path: Option<PathBuf>,
}

/// Finds or starts the server of a client command's `--data-dir`. It has to be kept until the command ends.
pub(crate) fn attach(mut matches: &ArgMatches) -> Outcome<Option<Server>> {
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    let Ok(Some(directory)) = matches.try_get_one::<PathBuf>(DIRECTORY) else { return Ok(None) };
    let server = Server::existing(directory).map_err(|error| {
        Failure::new(Exit::Refused, "cannot use --data-dir", format!("{error:#}"))
            .advise("if `millpond serve` runs on that directory, pass its --server instead")
    })?;
    ATTACHED_URL.get_or_init(|| format!("unix:{}", server.socket.display()));
    Ok(Some(server))
}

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
    fn url(&self) -> &str {
        ATTACHED_URL.get().unwrap_or(&self.server)
    }

    /// Returns the environment variables that are equivalent to these options.
    pub(crate) fn variables(&self) -> Vec<(&'static str, String)> {
        let environment = self.environment.iter().map(|name| ("MILLPOND_ENVIRONMENT", name.clone()));
        std::iter::once(("MILLPOND_URL", self.url().to_owned())).chain(environment).collect()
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
        let mut builder = Client::builder(self.url());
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
