//! Forwards to the attached server of a data directory. It never opens the directory itself, because the application
//! could then not start.

use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use millpond_server::{Dialer, Front, Listener, Settings, Shutdown, Transport, serve};
use millpond_store::{Owner, ServerEntry, Servers, Standing};
use tokio::net::UnixStream;

use crate::attached::socket_of;
use crate::descriptors;

/// Serves until `stop` ends. The attached server may restart meanwhile.
pub(crate) async fn serve_directory(
    settings: &Settings,
    directory: PathBuf,
    router: impl FnOnce(&Arc<Front>) -> Router,
    listen: impl FnOnce(&str) -> anyhow::Result<Listener>,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    let location = directory.display().to_string();
    let connect = move |_| {
        let socket = socket_of(&directory);
        async move { UnixStream::connect(socket?).await }
    };
    let (shutdown, transport) = (Shutdown::default(), Transport::Socket(Dialer::new(connect)));
    let servers = Arc::new(Attached(location.clone()));
    let front = Front::new(servers, &settings.default_environment, transport, false, shutdown.watch());
    let connections = front.connections(descriptors::connections_that_fit(settings.max_connections));
    serve(listen(&location)?, router(&front), &connections, &shutdown, stop).await;
    Ok(())
}

/// The one server of the directory at this location, which owns every environment.
struct Attached(String);

impl Servers for Attached {
    fn own_id(&self) -> &str {
        "dashboard"
    }

    fn standing(&self) -> Standing {
        Standing::Ready
    }

    fn owner(&self, _: &str) -> Owner {
        Owner::Other { id: "attached".to_owned(), url: self.0.clone(), is_overdue: false }
    }

    fn is_alone(&self) -> bool {
        false
    }

    fn generation(&self) -> Option<u64> {
        None
    }

    fn has_changed_lately(&self) -> bool {
        false
    }

    /// The socket closes when the server exits, so a request cannot hang on a dead server.
    fn is_running(&self, _: &str) -> Option<bool> {
        Some(true)
    }

    fn list(&self) -> Vec<ServerEntry> {
        Vec::new()
    }

    fn synchronous_standbys(&self) -> Option<u32> {
        None
    }
}
