//! The listener: accepts connections until shutdown, then drains them.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use millpond_store::Outage;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::mpsc;

use crate::http::client::{CLIENT, Client};
use crate::http::connection::serve_connection;
use crate::http::connections::{COUNTED, Connections};
use crate::http::tls::Tls;
use crate::shutdown::Shutdown;

/// How long requests in flight get to finish during shutdown.
pub const DRAIN_MAX: Duration = Duration::from_secs(10);
/// The pause after `accept` fails for lack of file descriptors or memory, so that running requests can free some.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Binds a TCP listener. Port 0 picks a free port, which the listener reports.
///
/// # Errors
/// The address cannot be bound.
pub async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    TcpListener::bind(address).await
}

/// A TCP socket that serves plain HTTP or TLS, or a Unix socket that serves plain HTTP.
pub struct Listener {
    socket: Socket,
    tls: Option<Arc<Tls>>,
}

enum Socket {
    Tcp(TcpListener),
    /// With the listeners that replace it.
    Unix(UnixListener, mpsc::Receiver<UnixListener>),
}

enum Stream {
    Tcp((TcpStream, Client)),
    Unix(UnixStream),
}

impl Socket {
    async fn accept(&mut self) -> io::Result<Stream> {
        Ok(match self {
            Self::Tcp(listener) => {
                let (stream, address) = listener.accept().await?;
                Stream::Tcp((stream, Client::at(address.ip())))
            }
            Self::Unix(listener, replacements) => loop {
                *listener = tokio::select! {
                    biased;
                    accepted = listener.accept() => break Stream::Unix(accepted?.0),
                    Some(next) = replacements.recv() => next,
                };
            },
        })
    }
}

impl Listener {
    /// Creates a listener that serves TLS if `tls` is given.
    #[must_use]
    pub fn new(tcp: TcpListener, tls: Option<Tls>) -> Self {
        Self { socket: Socket::Tcp(tcp), tls: tls.map(Arc::new) }
    }

    /// Creates a listener that moves to each socket sent on the returned channel. Open connections stay.
    #[must_use]
    pub fn replaceable(unix: UnixListener) -> (Self, mpsc::Sender<UnixListener>) {
        let (sender, replacements) = mpsc::channel(1);
        (Self { socket: Socket::Unix(unix, replacements), tls: None }, sender)
    }
}

impl From<TcpListener> for Listener {
    fn from(tcp: TcpListener) -> Self {
        Self::new(tcp, None)
    }
}

impl From<UnixListener> for Listener {
    fn from(unix: UnixListener) -> Self {
        Self::replaceable(unix).0
    }
}

/// Serves until `stop` completes, then drains connections for at most [`DRAIN_MAX`] and closes the rest. On
/// return no connection is left, so the engine can be shut down.
pub async fn serve(
    listener: impl Into<Listener>,
    app: Router,
    connections: &Connections,
    shutdown: &Shutdown,
    stop: impl Future<Output = ()>,
) {
    let Listener { socket: mut listener, tls } = listener.into();
    let reloading = tls.clone().map(|tls| tokio::spawn(tls.watch()));
    let (alive, mut all_gone) = mpsc::channel::<()>(1);
    let mut stop = std::pin::pin!(stop);
    let (begun, mut outage) = (Instant::now(), Outage::default());
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stop.as_mut() => break,
        };
        match accepted {
            Ok(stream) => {
                if let Some(lasted) = outage.over(begun.elapsed()) {
                    tracing::info!(?lasted, "connections are accepted again");
                }
                let alive = alive.clone();
                match stream {
                    Stream::Tcp(stream) => take(stream, tls.clone(), &app, connections, shutdown, alive),
                    Stream::Unix(stream) => take_unix(stream, &app, connections, shutdown, alive),
                }
            }
            // Ignore an error of a single connection. If the process is out of resources, back off.
            Err(error) if is_of_one_connection(&error) => (),
            Err(error) => {
                if let Some(lasted) = outage.failed(begun.elapsed()) {
                    tracing::error!(%error, ?lasted, "cannot accept connections");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop((listener, alive));
    if let Some(task) = reloading {
        task.abort();
    }
    shutdown.drain();
    if tokio::time::timeout(DRAIN_MAX, all_gone.recv()).await.is_err() {
        tracing::warn!("aborting requests still running {DRAIN_MAX:?} after the stop signal");
        shutdown.cut();
        all_gone.recv().await;
    }
}

/// Serves a connection in its own task, or refuses it if it exceeds a limit. `alive` is held until it closes.
fn take(
    (stream, client): (TcpStream, Client),
    tls: Option<Arc<Tls>>,
    app: &Router,
    connections: &Connections,
    shutdown: &Shutdown,
    alive: mpsc::Sender<()>,
) {
    match connections.admit(Some(client)).map_err(|error| connections.refuse(error)) {
        Ok(admitted) => {
            if let Err(error) = stream.set_nodelay(true) {
                tracing::debug!(%error, "cannot set TCP_NODELAY");
            }
            let (app, mut watch) = (app.clone(), shutdown.watch());
            let counted = admitted.counted.clone();
            let served = async move {
                match tls {
                    None => serve_connection(stream, app, watch).await,
                    // Boxed, so that plain connections do not carry the TLS state.
                    Some(tls) => {
                        Box::pin(async move {
                            let stream = tokio::select! {
                                stream = tls.accept(stream) => stream,
                                () = watch.draining() => None,
                            };
                            if let Some(stream) = stream {
                                serve_connection(stream, app, watch).await;
                            }
                        })
                        .await;
                    }
                }
                drop((admitted, alive));
            };
            tokio::spawn(CLIENT.scope(client, COUNTED.scope(counted, served)));
        }
        Err(Some(refusal)) => {
            tokio::spawn(async move {
                match tls {
                    None => refusal.answer(stream).await,
                    Some(tls) => {
                        if let Some(stream) = tls.accept(stream).await {
                            refusal.answer(stream).await;
                        }
                    }
                }
                drop(alive);
            });
        }
        Err(None) => {}
    }
}

/// Like [`take`], for a connection without an address, TCP options or TLS.
fn take_unix(
    stream: UnixStream,
    app: &Router,
    connections: &Connections,
    shutdown: &Shutdown,
    alive: mpsc::Sender<()>,
) {
    match connections.admit(None).map_err(|error| connections.refuse(error)) {
        Ok(admitted) => {
            let (app, watch) = (app.clone(), shutdown.watch());
            tokio::spawn(async move {
                serve_connection(stream, app, watch).await;
                drop((admitted, alive));
            });
        }
        Err(Some(refusal)) => {
            tokio::spawn(async move {
                refusal.answer(stream).await;
                drop(alive);
            });
        }
        Err(None) => {}
    }
}

fn is_of_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}
