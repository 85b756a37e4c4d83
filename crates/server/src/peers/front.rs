//! The entry point of a server that shares its store with others. It listens before the server has joined them, and
//! whenever it has no service of its own forwards every request unparsed.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::Method;
use axum::response::{IntoResponse as _, Response};
use millpond_api::name::EnvironmentName;
use millpond_store::Servers;
use tokio::sync::watch;
use tower::Service as _;

use crate::http::connections::Connections;
use crate::peers::{Peers, Served, Transport};
use crate::routes::envelope;
use crate::routes::handlers::health;
use crate::shutdown::ShutdownWatch;

/// Passes each request to this server's service, or to another server while there is none.
pub struct Front {
    pub(crate) peers: Arc<Peers>,
    local: watch::Sender<Option<Arc<Local>>>,
    /// Its owner is the likeliest to own an unparsed request's environment.
    default_environment: String,
    expects_keys: bool,
}

/// This server's own service.
struct Local {
    router: Router,
    requires_keys: bool,
    /// Closed once the service is deactivated and its last request has returned.
    in_use: watch::Sender<()>,
}

impl Front {
    /// Creates the front of a server that has not joined yet.
    /// With `expects_keys`, a server that requires no credentials refuses what this one forwards.
    pub fn new(
        servers: Arc<dyn Servers>,
        default_environment: &EnvironmentName,
        transport: Transport<'_>,
        expects_keys: bool,
        shutdown: ShutdownWatch,
    ) -> Arc<Self> {
        Arc::new(Self {
            peers: Arc::new(Peers::new(servers, transport, shutdown)),
            local: watch::Sender::default(),
            default_environment: default_environment.to_string(),
            expects_keys,
        })
    }

    /// Serves requests with `router` from now on.
    pub fn activate(&self, router: Router, requires_keys: bool) {
        self.local.send_replace(Some(Arc::new(Local {
            router,
            requires_keys,
            in_use: watch::Sender::default(),
        })));
    }

    /// Forwards new requests from now on. The result waits for those that the service is still handling.
    pub fn deactivate(&self) -> impl Future<Output = ()> + use<> {
        let in_use = self.local.send_replace(None).map(|local| local.in_use.subscribe());
        async move {
            if let Some(mut in_use) = in_use {
                // Nothing is ever sent, so this returns only when the sender is dropped.
                let _ = in_use.changed().await;
            }
        }
    }

    /// Returns the HTTP service.
    pub fn router(self: &Arc<Self>) -> Router {
        Router::new().fallback(serve).with_state(Arc::clone(self))
    }

    /// Returns a connection limiter that admits at most `most` connections at once.
    pub fn connections(&self, most: usize) -> Connections {
        Connections::new(most, Arc::clone(&self.peers.observer))
    }

    /// Responds to a health check, or forwards the request. Returns it if the service has started meanwhile.
    async fn stand_in(&self, request: Request) -> Served {
        let Peers { servers, observer, shutdown, .. } = &*self.peers;
        let health = match (request.method(), request.uri().path()) {
            (&Method::GET | &Method::HEAD, "/healthz") => health::liveness(shutdown),
            (&Method::GET | &Method::HEAD, "/readyz") => health::readiness(shutdown, Some(&**servers)),
            _ => {
                let is_serving = || self.local.borrow().is_some();
                return self
                    .peers
                    .deliver(request, &self.default_environment, self.expects_keys, is_serving)
                    .await;
            }
        };
        let refuse = |error| envelope::refuse(observer, &envelope::head_of(&request), error);
        Served::Elsewhere(health.unwrap_or_else(refuse))
    }
}

async fn serve(State(front): State<Arc<Front>>, mut request: Request) -> Response {
    loop {
        let local = front.local.borrow().clone();
        if let Err(error) =
            front.peers.accept(&mut request, local.as_ref().is_none_or(|local| local.requires_keys))
        {
            return envelope::refuse(&front.peers.observer, &envelope::head_of(&request), error);
        }
        match local {
            Some(local) => return local.router.clone().call(request).await.into_response(),
            None => match Box::pin(front.stand_in(request)).await {
                Served::Here(returned) => request = returned,
                Served::Elsewhere(response) => return response,
            },
        }
    }
}
