//! `millpond dashboard`: a port for the dashboard, API and metrics of attached servers, which have none.
//!
//! Without a key it listens on loopback and forwards every request, so the owner renders the pages and checks hosts,
//! origins and keys as usual. With one it renders the pages itself, and checks every API request before forwarding it.

mod directory;

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use millpond_server::config::{DEFAULT_LISTEN, RawAccess, Secret};
use millpond_server::{Front, RawSettings, SettingsError, StopSignals, require_key};

pub(crate) use self::directory::serve_directory;
use crate::access_arguments::ADMIN_KEY;
use crate::launch::Server;
use crate::serve::{CANNOT_ANNOUNCE, announce, listen, runtime};
use crate::serve_arguments::{ArgumentError, DatabaseArguments, LogArguments};
use crate::serve_candidate::{Stopped, serve_candidate};
use crate::wiring::Role;
use crate::{log, value};

#[derive(Debug, Args)]
pub(crate) struct Dashboard {
    /// Address to listen on; any but a loopback address needs an admin key; port 0 picks a free port
    #[arg(long, env = "MILLPOND_LISTEN", default_value = DEFAULT_LISTEN, value_name = "ADDRESS:PORT")]
    listen: String,

    /// File that holds the admin key, instead of MILLPOND_ADMIN_KEY; with either, every request needs a key
    #[arg(long, env = "MILLPOND_ADMIN_KEY_FILE", value_name = "FILE")]
    admin_key_file: Option<PathBuf>,

    /// SQLite data directory of an application; if none runs, this starts its attached server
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
            // As for `serve`, since the container image always sets the directory's variable.
            (false, _) if self.database.database().is_some() => self.data_dir = None,
            _ => {}
        }
        let access = RawAccess {
            admin_key: std::env::var_os(ADMIN_KEY).map(|key| Secret(key.to_string_lossy().into_owned())),
            admin_key_file: self.admin_key_file.take(),
            ..RawAccess::default()
        };
        // The image also sets a public address, which must not prevent local use.
        let has_key = access.admin_key.is_some() || access.admin_key_file.is_some();
        if !has_key && !is_given("listen") && value::loopback(&self.listen).is_err() {
            tracing::warn!(
                "MILLPOND_LISTEN is {:?}, which needs {ADMIN_KEY}; using {DEFAULT_LISTEN}",
                self.listen
            );
            DEFAULT_LISTEN.clone_into(&mut self.listen);
        }
        runtime.block_on(self.serve(access, signals))
    }

    async fn serve(self, access: RawAccess, mut signals: StopSignals) -> anyhow::Result<()> {
        let database = self.database.database();
        if self.data_dir.is_some() == database.is_some() {
            let usage =
                "pass either --database-url URL or --data-dir DIR, as the application's options have it";
            return Err(ArgumentError(usage.to_owned()).into());
        }
        let public = RawSettings { listen: self.listen, access, ..RawSettings::default() }.resolve()?;
        let key = public.access.admin_key.as_ref();
        if !public.listen.ip().is_loopback() {
            key.ok_or(SettingsError::NotLoopback(public.listen))?;
            tracing::warn!("access keys travel unencrypted: terminate TLS in a proxy");
        }
        let router = |front: &Arc<Front>| match key {
            Some(key) => millpond_dashboard::mount(require_key(front, &key.0)),
            None => front.router(),
        };
        // Without the key: while this process owns the schema, it also serves applications, which do not have it.
        let settings = RawSettings { database, ..RawSettings::default() }.resolve()?;
        let (listener, _, url) = listen(&public, None).await?;
        let listen = |location: &str| announce(&url, location).context(CANNOT_ANNOUNCE).map(|()| listener);
        let Some(database) = &settings.database else {
            let directory = self.data_dir.unwrap_or_default();
            // Only now, since a later start could take the directory from a restore or an upgrade.
            let _server = Server::existing(&directory)?;
            return serve_directory(&settings, directory, router, listen, signals.received()).await;
        };
        let stopped =
            serve_candidate(&settings, (database, Role::Dashboard), router, listen, signals.received())
                .await?;
        ensure!(stopped == Stopped::AsRequested, "the schema {} was dropped", database.schema);
        Ok(())
    }
}
