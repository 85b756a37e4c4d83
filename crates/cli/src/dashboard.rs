//! `millpond dashboard`: a loopback port for the dashboard, API and metrics of attached servers, which have none.
//!
//! It forwards every request, so the owner renders the pages and checks hosts, origins and keys as usual.

mod directory;

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use millpond_server::config::DEFAULT_LISTEN;
use millpond_server::{Listener, RawSettings, StopSignals, bind};

use crate::serve::{CANNOT_ANNOUNCE, announce, runtime};
use crate::serve_arguments::{ArgumentError, DatabaseArguments, LogArguments};
use crate::serve_candidate::{Stopped, serve_candidate};
use crate::wiring::Role;
use crate::{log, value};

#[derive(Debug, Args)]
pub(crate) struct Dashboard {
    /// Loopback address to listen on; port 0 picks a free port
    #[arg(long, default_value = DEFAULT_LISTEN, value_name = "ADDRESS:PORT", value_parser = value::loopback)]
    listen: SocketAddr,

    /// SQLite data directory of a running application
    #[arg(long, env = "MILLPOND_DATA_DIR", value_name = "DIR")]
    data_dir: Option<PathBuf>,

    #[command(flatten)]
    database: DatabaseArguments,

    #[command(flatten)]
    log: LogArguments,
}

impl Dashboard {
    /// `matches` are those of the whole command line.
    pub(crate) fn run(mut self, matches: &ArgMatches) -> anyhow::Result<()> {
        let (runtime, signals) = runtime()?;
        log::start(self.log.filter()?, self.log.log_format);
        // An option on the command line overrides the other's environment variable.
        let source = |id| matches.subcommand().and_then(|(_, own)| own.value_source(id));
        let is_given = |id| source(id) == Some(ValueSource::CommandLine);
        match (is_given("data_dir"), is_given("database_url")) {
            (true, false) => self.database.database_url = None,
            (false, true) => self.data_dir = None,
            _ => {}
        }
        runtime.block_on(self.serve(signals))
    }

    async fn serve(self, mut signals: StopSignals) -> anyhow::Result<()> {
        let database = self.database.database();
        if self.data_dir.is_some() == database.is_some() {
            let usage =
                "pass either --database-url URL or --data-dir DIR, as the application's options have it";
            return Err(ArgumentError(usage.to_owned()).into());
        }
        let settings = RawSettings { listen: self.listen.to_string(), database, ..RawSettings::default() };
        let settings = settings.resolve()?;
        let tcp = bind(self.listen).await.with_context(|| format!("cannot listen on {}", self.listen))?;
        let url = format!("http://{}", tcp.local_addr().context("cannot determine the listen address")?);
        let listen =
            |location: &str| announce(&url, location).context(CANNOT_ANNOUNCE).map(|()| Listener::from(tcp));
        let Some(database) = &settings.database else {
            let directory = self.data_dir.unwrap_or_default();
            return directory::serve_directory(&settings, directory, listen, signals.received()).await;
        };
        let stopped =
            serve_candidate(&settings, (database, Role::Dashboard), listen, signals.received()).await?;
        ensure!(stopped == Stopped::AsRequested, "the schema {} was dropped", database.schema);
        Ok(())
    }
}
