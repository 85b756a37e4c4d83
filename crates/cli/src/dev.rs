//! `millpond dev -- COMMAND`: a server and its dashboard, for as long as an application's worker runs.
//!
//! The server is the store's attached one, and has the default port too. So the command, the CLI and a process in another
//! terminal share it whether they name the store or not, and none of them needs `MILLPOND_URL`.

mod command;
mod terminal;

use std::cell::Cell;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::Args;
use millpond_server::config::{DEFAULT_LISTEN, DEFAULT_SCHEMA, Database};
use millpond_server::{Front, RawSettings};
use tokio::runtime::Runtime;

use self::command::Signals;
use crate::dashboard::serve_directory;
use crate::launch::Server;
use crate::output::notice;
use crate::serve::{CANNOT_ANNOUNCE, announce, listen};
use crate::serve_arguments::{ArgumentError, LogArguments};
use crate::serve_candidate::{Stopped, serve_candidate};
use crate::wiring::Role;
use crate::{log, value};

const CHECK_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub(crate) struct Dev {
    /// SQLite data directory, created if missing
    #[arg(long, default_value = "data", value_name = "DIR")]
    data_dir: PathBuf,

    /// Use PostgreSQL instead of a data directory, as postgres://USER:PASSWORD@HOST:PORT/DATABASE
    #[arg(long, value_name = "URL", conflicts_with = "data_dir")]
    database_url: Option<String>,

    /// PostgreSQL schema, created if missing
    #[arg(long, default_value = DEFAULT_SCHEMA, value_name = "NAME", requires = "database_url")]
    database_schema: String,

    /// Loopback address of the dashboard and the API
    #[arg(long, env = "MILLPOND_LISTEN", default_value = DEFAULT_LISTEN, value_name = "ADDRESS:PORT", value_parser = value::loopback)]
    listen: SocketAddr,

    #[command(flatten)]
    log: LogArguments,

    /// The directory of an app that the npm package runs
    #[arg(hide = true)]
    app: Vec<OsString>,

    /// The command that runs your worker or application, and its arguments
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Dev {
    /// Returns whether it names a command, and not the directory of an app that the npm package runs.
    pub(crate) fn has_command(&self) -> bool {
        match &self.command[..] {
            [] => false,
            [only] => self.app.is_empty() && !Path::new(only).is_dir(),
            _ => self.app.is_empty(),
        }
    }

    /// Returns the command's exit code.
    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        self.check_url()?;
        log::start(self.log.filter()?, self.log.log_format);
        Runtime::new().context("cannot start the async runtime")?.block_on(self.serve())
    }

    /// Refuses to run a command that would use another server.
    fn check_url(&self) -> Result<(), ArgumentError> {
        let Some(url) = std::env::var("MILLPOND_URL").ok().filter(|url| !url.is_empty()) else {
            if self.listen.to_string() != DEFAULT_LISTEN {
                notice("on this address, a client that does not name the store needs MILLPOND_URL");
            }
            return Ok(());
        };
        let address =
            url.strip_prefix("http://").and_then(|rest| value::loopback(rest.trim_end_matches('/')).ok());
        if address == Some(self.listen) {
            return Ok(());
        }
        Err(ArgumentError(format!(
            "MILLPOND_URL names another server than http://{}, so the command would not use this one: unset it",
            self.listen
        )))
    }

    async fn serve(self) -> anyhow::Result<ExitCode> {
        let signals = Signals::install().context("cannot install signal handlers")?;
        let public = RawSettings { listen: self.listen.to_string(), ..RawSettings::default() }.resolve()?;
        let (listener, _, url) = listen(&public, None).await?;
        let listen = |location: &str| announce(&url, location).context(CANNOT_ANNOUNCE).map(|()| listener);
        let database = self.database_url.map(|url| Database { url, schema: self.database_schema });
        let settings = RawSettings { database, ..RawSettings::default() }.resolve()?;
        let ended = Cell::new(None);
        let work = async { ended.set(Some(command::run(&self.command, signals).await)) };
        if let Some(database) = &settings.database {
            let stopped =
                serve_candidate(&settings, (database, Role::Serve), Front::router, listen, work).await?;
            ensure!(stopped == Stopped::AsRequested, "the schema {} was dropped", database.schema);
        } else {
            let mut server = Server::creating(&self.data_dir)?;
            let work = async {
                tokio::select! {
                    () = work => {}
                    () = keep_running(&mut server, &self.data_dir) => {}
                }
            };
            serve_directory(&settings, self.data_dir.clone(), Front::router, listen, work).await?;
        }
        ended.into_inner().context("the server stopped before the command")?
    }
}

/// Starts the next server whenever one has gone, as it does with the process that started it. Never returns.
async fn keep_running(server: &mut Server, directory: &Path) {
    let mut has_warned = false;
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if server.is_running() {
            continue;
        }
        match Server::creating(directory) {
            Ok(next) => {
                *server = next;
                has_warned = false;
            }
            Err(error) if !std::mem::replace(&mut has_warned, true) => tracing::warn!("{error:#}"),
            Err(_) => {}
        }
    }
}
