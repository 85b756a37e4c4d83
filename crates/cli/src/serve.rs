//! `millpond serve`: opens the store, starts the engine, serves HTTP and shuts down gracefully on a signal.

use std::io::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Context as _;
use clap::{ArgMatches, Args};
use millpond_runtime::Engine;
use millpond_runtime::clock::Clock;
use millpond_server::{Listener, Settings, SettingsError, Shutdown, StopSignals, Tls, app, bind, serve};
use tokio::runtime::Runtime;

use crate::attached::{Attachment, Status, report_failure};
use crate::container::{Waited, wait_for_database, warn_without_volume};
use crate::serve_arguments::{ArgumentError, ServeArguments};
use crate::serve_paused::serve_paused;
use crate::services::{Prepared, cannot_serve};
use crate::{descriptors, log, serve_shared, wiring};

pub(crate) const CANNOT_ANNOUNCE: &str = "cannot write to stdout to announce the listen address";

/// Options that `--attached` replaces with its settings on stdin, or that need a TCP port.
const NOT_ATTACHED: [&str; 11] = [
    "listen",
    "data_dir",
    "database_url",
    "database_schema",
    "allow_host",
    "tls_cert",
    "tls_key",
    "advertise",
    "require_sync",
    "max_client_connections",
    "unauthenticated_rate_limit",
];

#[derive(Debug, Args)]
pub(crate) struct Serve {
    /// Run as the child of an SDK: read the store and a Unix socket from stdin, and exit when stdin closes
    #[arg(long, conflicts_with_all = NOT_ATTACHED)]
    attached: bool,

    #[command(flatten)]
    arguments: ServeArguments,
}

impl Serve {
    /// `matches` are those of the whole command line.
    pub(crate) fn run(self, matches: &ArgMatches) -> anyhow::Result<()> {
        if self.attached { self.start(matches).map_err(report_failure) } else { self.start(matches) }
    }

    fn start(self, matches: &ArgMatches) -> anyhow::Result<()> {
        let Self { attached, arguments } = self;
        // Install the signal handlers first. Until then, a stop signal ends the process with a failure status.
        let (runtime, mut signals) = runtime()?;
        matches.subcommand().map_or(Ok(()), |(_, own)| arguments.check(own))?;
        log::start(arguments.logging.filter()?, arguments.logging.log_format);
        let (expects_volume, database_wait) = (arguments.expect_volume, arguments.wait_for_database);
        let mut settings = arguments.settings()?;
        if !attached {
            let settings = settings.resolve()?;
            let begun = Instant::now();
            if let Some((database, longest)) = settings.database.as_ref().zip(database_wait) {
                match runtime.block_on(wait_for_database(database, longest, &mut signals)) {
                    Waited::Enough => {}
                    Waited::InVain(error) => return Err(cannot_serve(&settings, error)),
                    Waited::UntilStopped => {
                        // An attempt to connect may still be running.
                        runtime.shutdown_background();
                        return Ok(());
                    }
                }
            }
            if expects_volume && settings.database.is_none() {
                warn_without_volume(&settings.data_dir);
            }
            return match &settings.database {
                Some(database) if settings.paused => {
                    runtime.block_on(serve_paused(&settings, database, signals))
                }
                Some(database) => {
                    let lock_wait = database_wait.unwrap_or_default().saturating_sub(begun.elapsed());
                    runtime.block_on(serve_shared::serve_shared(&settings, (database, lock_wait), signals))
                }
                None => runtime.block_on(serve_until_stopped(settings, signals, None)),
            };
        }
        if settings.paused {
            // It may only forward to a server that delivers.
            let refusal = "an attached server cannot be paused: set --paused or MILLPOND_PAUSED only on a separate `millpond serve`";
            return Err(ArgumentError(refusal.to_owned()).into());
        }
        let Some(attachment) = Attachment::acquire(&mut settings)? else {
            return Ok(Status::Served.report()?);
        };
        let settings = settings.resolve()?;
        match &settings.database {
            Some(database) => {
                runtime.block_on(serve_shared::serve_attached(&settings, database, &attachment))
            }
            None => runtime.block_on(serve_until_stopped(settings, signals, Some(&attachment))),
        }
    }
}

/// Starts the async runtime and catches the signals that stop a server.
pub(crate) fn runtime() -> anyhow::Result<(Runtime, StopSignals)> {
    let runtime = Runtime::new().context("cannot start the async runtime")?;
    let _inside = runtime.enter();
    let signals = StopSignals::install().context("cannot install signal handlers")?;
    Ok((runtime, signals))
}

/// An attached server catches the signals but ignores them, so that its parent's handlers can finish their jobs.
async fn serve_until_stopped(
    settings: Settings,
    mut signals: StopSignals,
    attachment: Option<&Attachment>,
) -> anyhow::Result<()> {
    let directory = settings.data_dir.clone();
    let until = async |server: &Listening| {
        let Some(attachment) = attachment else {
            announce(&server.url, &server.location).context(CANNOT_ANNOUNCE)?;
            signals.received().await;
            return Ok(());
        };
        let _record = attachment.record_in(&directory);
        Status::Listening.report().context(CANNOT_ANNOUNCE)?;
        attachment.detached(&*server.is_removed).await;
        Ok(())
    };
    serve_until(settings, None, attachment, until).await
}

/// A server that accepts connections.
pub(crate) struct Listening {
    pub(crate) url: String,
    pub(crate) engine: Engine,
    /// The location of the data.
    pub(crate) location: String,
    is_removed: wiring::IsRemoved,
}

/// Serves while `until` runs, then shuts down gracefully and returns its result. `clock` replaces the store's.
pub(crate) async fn serve_until(
    settings: Settings,
    clock: Option<Arc<dyn Clock>>,
    attachment: Option<&Attachment>,
    until: impl AsyncFnOnce(&Listening) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let tls = load_tls(&settings)?;
    let store = wiring::open_store(&settings).map_err(|error| cannot_serve(&settings, error))?;
    let (location, is_removed) = (store.location.clone(), Arc::clone(&store.is_removed));
    let prepared = Prepared::new(&settings, store, clock).await?;
    let (listener, url) = match attachment {
        Some(attachment) => (attachment.listen()?, format!("http://{}", settings.listen)),
        None => listen(&settings, tls).await.map(|(listener, _, url)| (listener, url))?,
    };
    let shutdown = Shutdown::default();
    let (services, served) = prepared.start(&settings, &shutdown)?;
    let connections = served.connections(descriptors::connections_that_fit(settings.max_connections));
    let connections = connections.per_client(settings.clients.connections);
    let router = millpond_dashboard::mount(app(served));
    let server = Listening { url, engine: services.engine.clone(), location, is_removed };
    let mut result = Ok(());
    let stop = async {
        result = until(&server).await;
        services.stop_pushing().await;
    };
    serve(listener, router, &connections, &shutdown, stop).await;
    server.engine.shut_down().await;
    result
}

pub(crate) fn load_tls(settings: &Settings) -> Result<Option<Tls>, SettingsError> {
    settings.access.tls.clone().map(Tls::load).transpose().map_err(SettingsError::Access)
}

/// Binds the listen address. Also returns the address that was bound, and its URL.
pub(crate) async fn listen(
    settings: &Settings,
    tls: Option<Tls>,
) -> anyhow::Result<(Listener, SocketAddr, String)> {
    let tcp = bind(settings.listen).await.with_context(|| format!("cannot listen on {}", settings.listen))?;
    let address = tcp.local_addr().context("cannot determine the listen address")?;
    let scheme = if tls.is_some() { "https" } else { "http" };
    Ok((Listener::new(tcp, tls), address, format!("{scheme}://{address}")))
}

/// Prints the URL and the data location. Scripts wait for the first line, which is the only way to learn the
/// address with port 0. They may close the pipe once they have read it, so both lines are one write.
pub(crate) fn announce(url: &str, location: &str) -> std::io::Result<()> {
    let location = location.replace(char::is_control, " ");
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(format!("listening on {url}\nserving the data in {location}\n").as_bytes())?;
    stdout.flush()
}
