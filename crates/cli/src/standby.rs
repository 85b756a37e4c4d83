//! `millpond serve` on PostgreSQL. The server is active if it gets the ownership lease. Otherwise it stands by: it
//! forwards requests to the active server, and runs an engine only while it is active itself.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use millpond_engine::EngineError;
use millpond_server::config::Database;
use millpond_server::{Front, Settings, Shutdown, StopSignals, app, serve};
use millpond_store::{Active, Outage, Servers as _, StoreError, StoreErrorKind};
use tokio::time::sleep;

use crate::descriptors;
use crate::serve::{CANNOT_ANNOUNCE, announce, listen, load_tls};
use crate::services::{Prepared, Services, cannot_serve};
use crate::wiring::SharedDatabase;

const POLL_EVERY: Duration = Duration::from_millis(50);
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Serves until a signal arrives, then shuts down gracefully.
pub(crate) async fn serve_shared(
    settings: &Settings,
    database: &Database,
    mut signals: StopSignals,
) -> anyhow::Result<()> {
    let tls = load_tls(settings)?;
    let failed = |error| cannot_serve(settings, error);
    let database = SharedDatabase::new(database, settings).map_err(failed)?;
    let prepared = match database.acquire().map_err(failed)? {
        Some(store) => Some(Prepared::new(settings, store, None).await?),
        None => None,
    };
    let (listener, address, url) = listen(settings, tls).await?;
    let advertised = settings.sharing.advertise.clone().unwrap_or_else(|| default_url(&url, address));
    database.member.join(&advertised).map_err(failed)?;

    let shutdown = Shutdown::default();
    let expects_keys = has_credentials(settings) || !address.ip().is_loopback();
    let front = Front::new(database.member.clone(), &settings.access.trust, expects_keys, shutdown.watch());
    let mut server =
        Server { settings, database: &database, front: &front, shutdown: &shutdown, services: None };
    let role = if prepared.is_some() { "" } else { ", as a standby" };
    match prepared {
        Some(prepared) => server.activate(prepared)?,
        None => warn_of_obstacles(settings, &database),
    }
    announce(&url, &format!("{}{role}", database.location)).context(CANNOT_ANNOUNCE)?;

    let mut result = Ok(());
    let stop = async {
        tokio::select! {
            error = server.change_roles() => result = Err(error),
            () = signals.received() => {}
        }
        if let Some(services) = &server.services {
            services.stop_pushing().await;
        }
    };
    let connections = front.connections(descriptors::connections_that_fit(settings.max_connections));
    serve(listener, front.router(), &connections, &shutdown, stop).await;
    if let Some(services) = &server.services {
        services.engine.shut_down().await;
    }
    database.release().await;
    result
}

struct Server<'a> {
    settings: &'a Settings,
    database: &'a SharedDatabase,
    front: &'a Front,
    shutdown: &'a Shutdown,
    /// `None` while the server stands by.
    services: Option<Services>,
}

impl Server<'_> {
    fn activate(&mut self, prepared: Prepared) -> anyhow::Result<()> {
        let requires_keys = prepared.access.is_enforced();
        let (services, served) = prepared.start(self.settings, self.shutdown)?;
        let served = served.behind(self.front, self.settings.sharing.require_sync);
        self.front.activate(millpond_dashboard::mount(app(served)), requires_keys);
        self.services = Some(services);
        Ok(())
    }

    /// Takes over when the ownership lease is free, and stands down when another server has it. Returns only if this
    /// server can never take over, as after a later version's migration.
    async fn change_roles(&mut self) -> anyhow::Error {
        let (begun, mut outage) = (Instant::now(), Outage::default());
        loop {
            sleep(POLL_EVERY).await;
            let member = &self.database.member;
            if self.services.is_some() {
                if member.is_replaced() {
                    self.stand_down().await;
                }
            } else if member.may_acquire()
                && let Err(error) = self.take_over().await
            {
                if !is_transient(&error) {
                    return error;
                }
                if let Some(lasted) = outage.failed(begun.elapsed()) {
                    tracing::warn!(error = format!("{error:#}"), ?lasted, "cannot take over");
                }
                self.database.release().await;
                sleep(RETRY_AFTER).await;
            }
        }
    }

    async fn take_over(&mut self) -> anyhow::Result<()> {
        let database = self.database.clone();
        if let Some(store) = tokio::task::spawn_blocking(move || database.acquire()).await?? {
            self.activate(Prepared::new(self.settings, store, None).await?)?;
            tracing::warn!("took over as the active server");
        }
        Ok(())
    }

    /// Discards everything in memory, since the other server can change any of it.
    async fn stand_down(&mut self) {
        self.front.deactivate();
        self.database.release().await;
        if let Some(services) = self.services.take() {
            // In the background, because the engine may still be waiting on dead connections.
            tokio::spawn(async move {
                services.stop_pushing().await;
                services.engine.shut_down().await;
            });
        }
    }
}

fn is_transient(error: &anyhow::Error) -> bool {
    error.downcast_ref::<StoreError>().is_some_and(|error| error.kind != StoreErrorKind::Corrupt)
        || error.downcast_ref::<EngineError>().is_some_and(|error| !matches!(error, EngineError::Corrupt(_)))
}

/// Returns the listen URL, with this machine's name in place of a wildcard address.
fn default_url(url: &str, address: SocketAddr) -> String {
    if !address.ip().is_unspecified() {
        return url.to_owned();
    }
    let host = rustix::system::uname();
    url.replace(&address.to_string(), &format!("{}:{}", host.nodename().to_string_lossy(), address.port()))
}

fn has_credentials(settings: &Settings) -> bool {
    settings.access.admin_key.is_some() || settings.access.oidc.is_some()
}

fn warn_of_obstacles(settings: &Settings, database: &SharedDatabase) {
    if let Active::Unlisted { name } = database.member.active() {
        tracing::warn!(
            holder = name,
            "the schema's holder accepts no forwarded requests; waiting for it to stop"
        );
    }
    if !settings.listen.ip().is_loopback() && !has_credentials(settings) {
        tracing::warn!("without an admin key, this standby can take over only if the store has access keys");
    }
}
