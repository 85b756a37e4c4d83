//! `millpond serve`: opens the store, starts the engine, serves HTTP and shuts down gracefully on a signal.

use std::fmt::{self, Display};
use std::io::Write as _;
use std::sync::Arc;

use anyhow::{Context as _, anyhow};
use clap::{ArgMatches, Args};
use millpond_engine::clock::Clock;
use millpond_engine::{Engine, EngineSettings};
use millpond_push::alerter::Alerter;
use millpond_push::{PushSettings, Pusher};
use millpond_server::{
    AccessControl, AllowedHosts, App, DRAIN_MAX, Listener, OidcSettings, Settings, SettingsError, Shutdown,
    StopSignals, Tls, app, bind, serve,
};
use millpond_store::StoreError;
use tokio::runtime::Runtime;

use crate::attached::{Attachment, Status, report_failure};
use crate::serve_arguments::ServeArguments;
use crate::{descriptors, log, wiring};

/// Options that `--attached` replaces with its settings on stdin, or that need a TCP port.
const NOT_ATTACHED: [&str; 7] =
    ["listen", "data_dir", "database_url", "database_schema", "allow_host", "tls_cert", "tls_key"];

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
        // Before anything else: until then a signal to stop ends the process as if it had failed.
        let (runtime, signals) = runtime()?;
        matches.subcommand().map_or(Ok(()), |(_, own)| arguments.check_location(own))?;
        log::start(arguments.log_filter()?, arguments.log_format);
        let mut settings = arguments.settings();
        if !attached {
            return runtime.block_on(serve_until_stopped(settings.resolve()?, signals, None));
        }
        let Some(attachment) = Attachment::acquire(&mut settings)? else {
            return Ok(Status::Served.report()?);
        };
        runtime.block_on(serve_until_stopped(settings.resolve()?, signals, Some(&attachment)))
    }
}

/// Starts the async runtime and catches the signals that stop a server.
pub(crate) fn runtime() -> anyhow::Result<(Runtime, StopSignals)> {
    let runtime = Runtime::new().context("cannot start the async runtime")?;
    let _inside = runtime.enter();
    let signals = StopSignals::install().context("cannot install signal handlers")?;
    Ok((runtime, signals))
}

/// Opens the store and creates the environments that the settings name. Also returns where the data is.
async fn start_engine(
    settings: &Settings,
    clock: Option<Arc<dyn Clock>>,
) -> anyhow::Result<(Engine, String)> {
    let location = || match &settings.database {
        Some(database) => database.to_string(),
        None => settings.data_dir.display().to_string(),
    };
    let store = wiring::open_store(settings).map_err(|error| {
        let what = format!("cannot serve {}", location());
        // What the store says by itself says what to do.
        let is_databases = settings.database.is_some() && error.source.is_some();
        let error = told(error);
        if is_databases { error.context(DatabaseFailed(what)) } else { error.context(what) }
    })?;
    let engine_settings = settings.quotas.lay_over(EngineSettings::default());
    let engine = Engine::start_with_clock(engine_settings, store.factory, clock.unwrap_or(store.clock));
    let of_regions = settings.vercel_regions.iter().map(|(_, name)| name);
    let of_tokens = settings.access.oidc.as_ref().and_then(OidcSettings::fixed_environment);
    for name in std::iter::once(&settings.default_environment).chain(of_regions).chain(&of_tokens) {
        let name = name.to_string();
        engine
            .create_environment(&name)
            .await
            .with_context(|| format!("cannot create {name} in {}", store.location))?;
    }
    Ok((engine, store.location))
}

/// Loads the keys, and refuses to face a network without any.
async fn load_access(engine: &Engine, settings: &Settings) -> anyhow::Result<AccessControl> {
    let admin_key = settings.access.admin_key.as_ref().map(|key| key.0.as_str());
    let access = AccessControl::load(engine, admin_key, settings.access.oidc.clone()).await;
    let access = access.context("cannot read the access keys")?;
    if !settings.listen.ip().is_loopback() {
        if !access.is_enforced() {
            engine.shut_down().await;
            return Err(SettingsError::NotLoopback(settings.listen).into());
        }
        if settings.access.tls.is_none() {
            tracing::warn!(
                "access keys travel unencrypted: pass --tls-cert and --tls-key, or terminate TLS in a proxy"
            );
        }
    }
    Ok(access)
}

/// An attached server catches the signals but ignores them, so that its parent's handlers can finish their jobs.
async fn serve_until_stopped(
    settings: Settings,
    mut signals: StopSignals,
    attachment: Option<&Attachment>,
) -> anyhow::Result<()> {
    let until = async |server: &Listening| {
        let announced = if attachment.is_some() { Status::Listening.report() } else { announce(server) };
        announced.context("cannot write to stdout to announce the listen address")?;
        match attachment {
            Some(attachment) => attachment.detached().await,
            None => signals.received().await,
        }
        Ok(())
    };
    serve_until(settings, None, attachment, until).await
}

/// A server that accepts connections.
pub(crate) struct Listening {
    pub(crate) url: String,
    pub(crate) engine: Engine,
    /// Where the data is.
    location: String,
}

/// Serves while `until` runs, then shuts down gracefully and returns its result. `clock` replaces the store's.
pub(crate) async fn serve_until(
    settings: Settings,
    clock: Option<Arc<dyn Clock>>,
    attachment: Option<&Attachment>,
    until: impl AsyncFnOnce(&Listening) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let tls = settings.access.tls.clone().map(Tls::load).transpose().map_err(SettingsError::Access)?;
    let scheme = if tls.is_some() { "https" } else { "http" };
    let (engine, location) = start_engine(&settings, clock).await?;
    let push = push_settings(&settings)?;
    let _alerter = Alerter::start(engine.clone(), push.call.clone(), settings.mailer.clone());
    let access = load_access(&engine, &settings).await?;
    let (listener, address) = if let Some(attachment) = attachment {
        (Listener::from(attachment.listen()?), settings.listen)
    } else {
        let tcp =
            bind(settings.listen).await.with_context(|| format!("cannot listen on {}", settings.listen))?;
        let address = tcp.local_addr().context("cannot determine the listen address")?;
        (Listener::new(tcp, tls), address)
    };

    let shutdown = Shutdown::default();
    let hosts = AllowedHosts::new(address, settings.allow_hosts.clone());
    let pusher = Pusher::start(engine.clone(), push);
    let mut served = App::new(engine.clone(), hosts, settings.default_environment, shutdown.watch())
        .with_access(access)
        .with_pushes(Arc::new(pusher.clone()))
        .with_mail(settings.mailer.is_some())
        .with_backups(settings.backup_dir.clone())
        .with_metrics_queues(settings.metrics_queues)
        .with_data_bytes(settings.max_data_bytes)
        .with_vercel_regions(settings.vercel_regions);
    if let Some(bytes) = settings.runtime_cache {
        served = served.with_runtime_cache(bytes);
    }
    let connections = served.connections(descriptors::connections_that_fit(settings.max_connections));
    let router = millpond_dashboard::mount(app(served));
    let server = Listening { url: format!("{scheme}://{address}"), engine, location };
    let mut result = Ok(());
    // Handlers under way can still say what becomes of their messages while nothing new is pushed.
    let stop = async {
        result = until(&server).await;
        pusher.stop(DRAIN_MAX).await;
    };
    serve(listener, router, &connections, &shutdown, stop).await;
    server.engine.shut_down().await;
    result
}

/// A database that was to be served answered with an error.
#[derive(Debug)]
pub(crate) struct DatabaseFailed(String);

impl Display for DatabaseFailed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// Without its kind, which tells programs what to do and people nothing.
fn told(error: StoreError) -> anyhow::Error {
    match error.source {
        Some(source) => anyhow!(source).context(error.context),
        None => anyhow!(error.context),
    }
}

fn push_settings(settings: &Settings) -> anyhow::Result<PushSettings> {
    let mut push = PushSettings::default();
    push.call.allowed = settings.push_allow.clone();
    push.calls = Some(settings.push_concurrency);
    let regions = settings.vercel_regions.iter();
    push.regions = regions.map(|(region, name)| (name.to_string(), region.clone())).collect();
    if let Some(pem) = settings.access.trust.private_pem() {
        push.call
            .trust(pem.as_bytes())
            .map_err(|fault| SettingsError::Access(format!("ca-file is invalid: {fault:?}")))?;
    }
    Ok(push)
}

/// Scripts wait for the first line; with port 0 nothing else tells where the server is. They may hang up once they have read it, so
/// both lines are one write.
pub(crate) fn announce(Listening { url, location, .. }: &Listening) -> std::io::Result<()> {
    let location = location.replace(char::is_control, " ");
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(format!("listening on {url}\nserving the data in {location}\n").as_bytes())?;
    stdout.flush()
}
