//! `millpond serve` on PostgreSQL, where any number of servers share a schema. A server that cannot join them yet
//! listens all the same, and starts its engine once it has joined. It also serves what attached servers forward through the
//! relay, and they yield the schema to it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use millpond_server::config::{Database, Sharing};
use millpond_server::{Front, Listener, Settings, Shutdown, StopSignals, Transport, app, serve};
use millpond_store::{Outage, Servers as _, Standing, StoreCause, StoreErrorKind};
use tokio::time::{sleep, timeout};

use crate::attached::{Attachment, Status};
use crate::descriptors;
use crate::relaying::{Relaying, dialer};
use crate::serve::{CANNOT_ANNOUNCE, announce, listen, load_tls};
use crate::serve_candidate::serve_candidate;
use crate::services::{Prepared, Services, cannot_serve};
use crate::wiring::{Opened, Relay, Role, SharedDatabase};

const POLL_EVERY: Duration = Duration::from_millis(50);
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Serves until a signal arrives, then shuts down gracefully. Retries for up to `lock_wait` if a lock blocks its joining.
pub(crate) async fn serve_shared(
    settings: &Settings,
    (database, lock_wait): (&Database, Duration),
    mut signals: StopSignals,
) -> anyhow::Result<()> {
    let tls = load_tls(settings)?;
    let failed = |error| cannot_serve(settings, error);
    let database = SharedDatabase::new(database, settings).map_err(failed)?;
    // Before joining, since the other servers start forwarding at once.
    let (listener, address, url) = listen(settings, tls).await?;
    let advertised = advertised_url(&settings.sharing, &url, address);
    let begun = Instant::now();
    let store = loop {
        match database.join(&advertised) {
            Err(error)
                if error.known_cause() == Some(StoreCause::LockTimeout) && begun.elapsed() < lock_wait =>
            {
                tracing::warn!(error = error.detail(), "waiting for a lock on the schema");
            }
            joined => break joined.map_err(failed)?,
        }
        if timeout(RETRY_AFTER, signals.received()).await.is_ok() {
            database.release().await;
            return Ok(());
        }
    };
    // Started only after joining, so that no attached server yields to one that cannot use the database.
    let relay = database.member.start_relay().map_err(failed)?;
    let shutdown = Shutdown::default();
    let front = Front::new(
        database.member.clone(),
        &settings.default_environment,
        Transport::NetworkOrRelay(&settings.access.trust, dialer(&relay)),
        settings.access.admin_key.is_some() || settings.access.oidc.is_some() || !address.ip().is_loopback(),
        shutdown.watch(),
    );
    let server = Server {
        settings,
        database: &database,
        relay,
        advertised: &advertised,
        front: &front,
        shutdown: &shutdown,
    };
    let result = server.serve(store, (listener, &url), signals).await;
    database.release().await;
    server.relay.leave().await;
    result
}

/// Serves an attached server's socket until its parent ends or the schema is dropped.
pub(crate) async fn serve_attached(
    settings: &Settings,
    database: &Database,
    attachment: &Attachment,
) -> anyhow::Result<()> {
    let listen = |_: &str| {
        let listener = attachment.listen()?;
        Status::Listening.report().context(CANNOT_ANNOUNCE)?;
        Ok(listener)
    };
    let detached = async {
        attachment.detached(&|| false).await;
        attachment.release();
    };
    serve_candidate(settings, (database, Role::Attached), Front::router, listen, detached).await.map(drop)
}

struct Server<'a> {
    settings: &'a Settings,
    database: &'a SharedDatabase,
    relay: Relay,
    advertised: &'a str,
    front: &'a Arc<Front>,
    shutdown: &'a Shutdown,
}

impl Server<'_> {
    /// Without a `store`, the server has not joined yet.
    async fn serve(
        &self,
        store: Option<Opened>,
        (listener, url): (Listener, &str),
        mut signals: StopSignals,
    ) -> anyhow::Result<()> {
        let mut running = match store {
            Some(store) => Some(self.start(store).await?),
            None => None,
        };
        let role = if running.is_some() { "" } else { self.explain_wait().await };
        announce(url, &format!("{}{role}", self.database.location)).context(CANNOT_ANNOUNCE)?;

        let mut result = Ok(());
        let stop = async {
            let run = async {
                if running.is_none() {
                    running = Some(self.join_when_possible().await?);
                }
                std::future::pending().await
            };
            tokio::select! {
                failure = run => result = failure,
                () = signals.received() => {}
            }
            if let Some((services, _)) = &running {
                services.stop_pushing().await;
            }
        };
        let connections =
            self.front.connections(descriptors::connections_that_fit(self.settings.max_connections));
        let connections = connections.per_client(self.settings.clients.connections);
        serve(listener, self.front.router(), &connections, self.shutdown, stop).await;
        if let Some((services, relaying)) = running {
            relaying.drained().await;
            services.engine.shut_down().await;
        }
        result
    }

    async fn start(&self, store: Opened) -> anyhow::Result<(Services, Relaying)> {
        let prepared = Prepared::new(self.settings, store, None).await?;
        let requires_keys = prepared.access.is_enforced();
        let (services, served) = prepared.start(self.settings, self.shutdown)?;
        let served = served.behind(self.front, self.settings.sharing.require_sync);
        self.front.activate(millpond_dashboard::mount(app(served)), requires_keys);
        Ok((services, Relaying::start(&self.relay, self.front.router(), self.shutdown.watch())))
    }

    /// Fails only if this server can never serve, as after a later version's migration.
    async fn join_when_possible(&self) -> anyhow::Result<(Services, Relaying)> {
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
                        tracing::warn!(error = error.detail(), ?lasted, "cannot join the schema");
                    }
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Logs why the server has not joined, and returns that for the announcement.
    async fn explain_wait(&self) -> &'static str {
        if let Standing::Excluded(holder) = self.database.member.standing() {
            self.relay.refresh().await;
            if !self.relay.is_excluded() {
                tracing::info!(holder, "waiting for an attached server to hand over the schema");
                return "";
            }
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

/// The default is the listen URL, with this machine's name in place of a wildcard address.
fn advertised_url(sharing: &Sharing, url: &str, address: SocketAddr) -> String {
    if let Some(ip) = sharing.advertised_ip() {
        return url.replace(&address.to_string(), &SocketAddr::new(ip, address.port()).to_string());
    }
    if let Some(advertised) = &sharing.advertise {
        return advertised.clone();
    }
    if !address.ip().is_unspecified() {
        return url.to_owned();
    }
    let host = rustix::system::uname();
    url.replace(&address.to_string(), &format!("{}:{}", host.nodename().to_string_lossy(), address.port()))
}
