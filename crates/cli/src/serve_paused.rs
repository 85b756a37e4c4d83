//! `millpond serve --paused` on PostgreSQL. It takes the exclusive ownership lease and never yields it, because a server that
//! shared the schema would deliver its share. So it forwards nothing, whichever servers a copied database lists.

use anyhow::Context as _;
use millpond_server::config::Database;
use millpond_server::{Settings, Shutdown, StopSignals, app, serve};

use crate::descriptors;
use crate::relaying::Relaying;
use crate::serve::{CANNOT_ANNOUNCE, announce, listen, load_tls};
use crate::serve_candidate::relayed_front;
use crate::services::{Prepared, cannot_serve};
use crate::wiring::{RelayedDatabase, Role};

/// Serves until a signal arrives. Fails if another server is running on the schema.
pub(crate) async fn serve_paused(
    settings: &Settings,
    database: &Database,
    signals: StopSignals,
) -> anyhow::Result<()> {
    // A running application would yield to `Role::Serve`, and be paused by a mistaken URL.
    let database = RelayedDatabase::new(database, settings, Role::Attached)
        .map_err(|error| cannot_serve(settings, error))?;
    let result = serve_alone(settings, &database, signals).await;
    database.candidate.withdraw();
    database.release().await;
    database.candidate.relay().leave().await;
    result
}

async fn serve_alone(
    settings: &Settings,
    database: &RelayedDatabase,
    mut signals: StopSignals,
) -> anyhow::Result<()> {
    let (listener, _, url) = listen(settings, load_tls(settings)?).await?;
    let store = database.take().map_err(|error| cannot_serve(settings, error))?;
    let prepared = Prepared::new(settings, store, None).await?;
    let requires_keys = prepared.access.is_enforced();
    let shutdown = Shutdown::default();
    let (services, served) = prepared.start(settings, &shutdown)?;
    let front = relayed_front(settings, database, &shutdown);
    front.activate(millpond_dashboard::mount(app(served.behind(&front, 0))), requires_keys);
    let relaying = Relaying::start(database.candidate.relay(), front.router(), shutdown.watch());
    announce(&url, &database.location).context(CANNOT_ANNOUNCE)?;

    let connections = front.connections(descriptors::connections_that_fit(settings.max_connections));
    let connections = connections.per_client(settings.clients.connections);
    let stop = async {
        signals.received().await;
        services.stop_pushing().await;
    };
    serve(listener, front.router(), &connections, &shutdown, stop).await;
    relaying.drained().await;
    services.engine.shut_down().await;
    Ok(())
}
