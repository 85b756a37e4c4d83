//! `millpond serve` on PostgreSQL, where any number of servers share a schema. A server that cannot join them yet
//! listens all the same, and starts its engine once it has joined.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use millpond_server::config::Database;
use millpond_server::{Front, Settings, Shutdown, StopSignals, app, serve};
use millpond_store::{Outage, Servers as _, Standing, StoreErrorKind};
use tokio::time::sleep;

use crate::descriptors;
use crate::serve::{CANNOT_ANNOUNCE, announce, listen, load_tls};
use crate::services::{Prepared, Services, cannot_serve};
use crate::wiring::{Opened, SharedDatabase};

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
    // Before joining, since the other servers start forwarding at once.
    let (listener, address, url) = listen(settings, tls).await?;
    let advertised = settings.sharing.advertise.clone().unwrap_or_else(|| default_url(&url, address));
    let shutdown = Shutdown::default();
    let front = Front::new(
        database.member.clone(),
        &settings.default_environment,
        &settings.access.trust,
        settings.access.admin_key.is_some() || settings.access.oidc.is_some() || !address.ip().is_loopback(),
        shutdown.watch(),
    );
    let server =
        Server { settings, database: &database, advertised: &advertised, front: &front, shutdown: &shutdown };
    let mut services = match database.join(&advertised).map_err(failed)? {
        Some(store) => Some(server.start(store).await?),
        None => None,
    };
    let role = if services.is_some() { "" } else { server.explain_wait() };
    announce(&url, &format!("{}{role}", database.location)).context(CANNOT_ANNOUNCE)?;

    let mut result = Ok(());
    let stop = async {
        let run = async {
            if services.is_none() {
                services = Some(server.join_when_possible().await?);
            }
            std::future::pending().await
        };
        tokio::select! {
            failure = run => result = failure,
            () = signals.received() => {}
        }
        if let Some(services) = &services {
            services.stop_pushing().await;
        }
    };
    let connections = front.connections(descriptors::connections_that_fit(settings.max_connections));
    let connections = connections.per_client(settings.clients.connections);
    serve(listener, front.router(), &connections, &shutdown, stop).await;
    if let Some(services) = &services {
        services.engine.shut_down().await;
    }
    database.release().await;
    result
}

struct Server<'a> {
    settings: &'a Settings,
    database: &'a SharedDatabase,
    advertised: &'a str,
    front: &'a Front,
    shutdown: &'a Shutdown,
}

impl Server<'_> {
    async fn start(&self, store: Opened) -> anyhow::Result<Services> {
        let prepared = Prepared::new(self.settings, store, None).await?;
        let requires_keys = prepared.access.is_enforced();
        let (services, served) = prepared.start(self.settings, self.shutdown)?;
        let served = served.behind(self.front, self.settings.sharing.require_sync);
        self.front.activate(millpond_dashboard::mount(app(served)), requires_keys);
        Ok(services)
    }

    /// Fails only if this server can never serve, as after a later version's migration.
    async fn join_when_possible(&self) -> anyhow::Result<Services> {
        let (begun, mut outage) = (Instant::now(), Outage::default());
        loop {
            sleep(POLL_EVERY).await;
            if !self.database.member.may_join() {
                continue;
            }
            let (database, url) = (self.database.clone(), self.advertised.to_owned());
            match tokio::task::spawn_blocking(move || database.join(&url)).await? {
                Ok(Some(store)) => return self.start(store).await,
                Ok(None) => {}
                Err(error) if error.kind == StoreErrorKind::Corrupt => {
                    return Err(cannot_serve(self.settings, error));
                }
                Err(error) => {
                    if let Some(lasted) = outage.failed(begun.elapsed()) {
                        tracing::warn!(%error, ?lasted, "cannot join the schema");
                    }
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Logs why the server has not joined, and returns that for the announcement.
    fn explain_wait(&self) -> &'static str {
        if let Standing::Excluded(holder) = self.database.member.standing() {
            tracing::warn!(
                holder,
                "the schema's holder accepts no forwarded requests; waiting for it to stop"
            );
            return ", once its current holder has stopped";
        }
        tracing::warn!(
            "the schema needs a migration; forwarding all requests until the earlier version has stopped"
        );
        ", through the servers of an earlier version"
    }
}

/// Returns the listen URL, with this machine's name in place of a wildcard address.
fn default_url(url: &str, address: SocketAddr) -> String {
    if !address.ip().is_unspecified() {
        return url.to_owned();
    }
    let host = rustix::system::uname();
    url.replace(&address.to_string(), &format!("{}:{}", host.nodename().to_string_lossy(), address.port()))
}
