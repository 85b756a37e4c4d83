//! Forwards to the attached server of a data directory. It never opens the directory itself, because the application
//! could then not start.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use millpond_server::{Dialer, Front, Listener, Settings, Shutdown, Transport, serve};
use millpond_store::{Owner, ServerEntry, Servers, Standing};
use tokio::net::UnixStream;

use crate::attached::socket_of;
use crate::descriptors;
use crate::launch::Server;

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

/// Starts the next server if a page is requested and the last has gone with its application. Other requests, such as those for
/// metrics, must not keep the directory in use while the application is stopped for a backup or an upgrade.
pub(super) async fn start_for_pages(
    State((directory, server)): State<(PathBuf, Arc<Mutex<Server>>)>,
    request: Request,
    next: Next,
) -> Response {
    let start = move || {
        let mut server = server.lock().unwrap_or_else(PoisonError::into_inner);
        if !server.is_running() {
            *server = Server::existing(&directory)?;
        }
        anyhow::Ok(())
    };
    let path = request.uri().path();
    if (path == "/" || path.starts_with("/ui/"))
        && let Ok(Err(error)) = tokio::task::spawn_blocking(start).await
    {
        tracing::warn!("{error:#}");
    }
    next.run(request).await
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
