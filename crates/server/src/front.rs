//! The entry point of a server that shares its store with others. The active server handles requests itself, and a
//! standby forwards them to it unchanged, so that only the active server authenticates callers.
//!
//! Invariants:
//! - a request is forwarded at most once, and only the server that it was meant for accepts it;
//! - a request is sent again only if no connection was made, so it never takes effect twice.

mod forwarder;

use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, Method};
use axum::response::{IntoResponse as _, Response};
use millpond_api::ErrorCode;
use millpond_store::{Active, Servers};
use tokio::time::{Instant, sleep};
use tower::Service as _;

use crate::connections::Connections;
use crate::envelope;
use crate::error::ApiError;
use crate::handlers::health;
use crate::request::Observer;
use crate::shutdown::ShutdownWatch;
use crate::tls::Trust;
use forwarder::{Failure, Forwarder};

/// The ID of the server that a forwarded request is meant for.
pub(crate) const FORWARDED_TO: HeaderName = HeaderName::from_static("millpond-forwarded-to");
/// Present if the forwarding server would itself require a credential.
const NEEDS_KEY: HeaderName = HeaderName::from_static("millpond-forwarded-needs-key");

/// How long a request waits for a server to become active. A takeover after a crash fits into it.
const HANDOVER_MAX: Duration = Duration::from_secs(10);
const HANDOVER_POLL: Duration = Duration::from_millis(20);
const TAKEOVER_POLL: Duration = Duration::from_millis(250);
/// How long a standby that has lost the database waits for a response. It exceeds the longest poll.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(60);
/// How long a stopping standby waits for responses. It cannot tell a long poll from a slow request.
const DRAIN_FORWARDS_MAX: Duration = Duration::from_secs(3);

/// Routes each request to the active server, which may be this one.
pub struct Front {
    pub(crate) servers: Arc<dyn Servers>,
    pub(crate) observer: Arc<Observer>,
    /// `None` while this server stands by.
    local: RwLock<Option<Local>>,
    forwarder: Forwarder,
    expects_keys: bool,
    shutdown: ShutdownWatch,
}

#[derive(Clone)]
struct Local {
    router: Router,
    requires_keys: bool,
}

impl Front {
    /// Creates the front of a standby. `trust` verifies the certificates of other servers. With `expects_keys`,
    /// an active server that requires no credentials refuses what this one forwards.
    pub fn new(
        servers: Arc<dyn Servers>,
        trust: &Trust,
        expects_keys: bool,
        shutdown: ShutdownWatch,
    ) -> Arc<Self> {
        Arc::new(Self {
            servers,
            observer: Arc::new(Observer::new(Arc::default())),
            local: RwLock::default(),
            forwarder: Forwarder::new(trust),
            expects_keys,
            shutdown,
        })
    }

    /// Serves requests with `router` from now on, whenever this server holds the ownership lease.
    pub fn activate(&self, router: Router, requires_keys: bool) {
        *self.local.write().unwrap_or_else(PoisonError::into_inner) = Some(Local { router, requires_keys });
    }

    /// Returns to standing by.
    pub fn deactivate(&self) {
        *self.local.write().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Returns the HTTP service.
    pub fn router(self: &Arc<Self>) -> Router {
        Router::new().fallback(serve).with_state(Arc::clone(self))
    }

    /// Returns a connection limiter that admits at most `most` connections at once.
    pub fn connections(&self, most: usize) -> Connections {
        Connections::new(most, Arc::clone(&self.observer))
    }

    /// Returns the local service, unless another server is known to be active. Without the ownership lease the
    /// service reports the outage itself.
    fn local(&self) -> Option<Local> {
        let is_own = || self.servers.hold().is_some() || self.servers.active() == Active::Own;
        let local = self.local.read().unwrap_or_else(PoisonError::into_inner).clone();
        local.filter(|_| is_own() || !self.servers.is_current())
    }

    async fn route(&self, mut request: Request) -> Result<Response, ApiError> {
        let meant_for = request.headers_mut().remove(FORWARDED_TO);
        if meant_for.as_ref().is_some_and(|id| id != self.servers.own_id()) {
            return Err(misdirected());
        }
        let (mut deadline, mut cause) = (None, None::<String>);
        loop {
            if let Some(local) = self.local() {
                return local.serve(request).await;
            }
            let active = self.servers.active();
            // A request to an overdue server would probably get no response, so it waits here instead.
            if let (Active::Other { id, url, is_overdue: false }, None) = (&active, &meant_for) {
                match self.forward(request, id, url).await {
                    Ok(response) => return Ok(response),
                    Err(Failure::Unsent(unsent, why)) => (request, cause) = (*unsent, Some(why)),
                    Err(Failure::Unanswered(why)) => return Err(unanswered(&why)),
                }
            }
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + HANDOVER_MAX);
            if Instant::now() >= deadline || self.shutdown.is_draining() {
                return Err(no_active_server(&active, cause.as_deref()));
            }
            sleep(HANDOVER_POLL).await;
        }
    }

    async fn forward(&self, mut request: Request, id: &str, url: &str) -> Result<Response, Failure> {
        let headers = request.headers_mut();
        headers.insert(FORWARDED_TO, HeaderValue::from_str(id).unwrap_or(HeaderValue::from_static("")));
        if self.expects_keys {
            headers.insert(NEEDS_KEY, HeaderValue::from_static("true"));
        }
        let mut result = self.forwarder.forward(request, url, self.gives_up_on(id)).await;
        if let Err(Failure::Unsent(request, _)) = &mut result {
            request.headers_mut().remove(FORWARDED_TO);
        }
        result
    }

    /// Ends when a response from the server `id` is no longer worth waiting for, and returns why.
    async fn gives_up_on(&self, id: &str) -> &'static str {
        let replaced = async {
            let mut confirmed_at = Instant::now();
            while confirmed_at.elapsed() < UNCONFIRMED_MAX {
                sleep(TAKEOVER_POLL).await;
                if !matches!(self.servers.active(), Active::Other { id: active, .. } if active == id) {
                    break;
                }
                if self.servers.is_current() {
                    confirmed_at = Instant::now();
                }
            }
        };
        let stopped = async {
            self.shutdown.clone().draining().await;
            sleep(DRAIN_FORWARDS_MAX).await;
        };
        tokio::select! {
            () = replaced => "it is no longer known to be active",
            () = stopped => "this server is shutting down",
        }
    }
}

impl Local {
    async fn serve(mut self, request: Request) -> Result<Response, ApiError> {
        if !self.requires_keys && request.headers().contains_key(NEEDS_KEY) {
            let detail = "the active server requires no access key, but the standby that forwarded this does: \
                          start every server with the same admin key";
            return Err(ApiError::new(ErrorCode::HostNotAllowed, detail));
        }
        Ok(self.router.call(request).await.into_response())
    }
}

async fn serve(State(front): State<Arc<Front>>, request: Request) -> Response {
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let is_probe = || matches!(method, Method::GET | Method::HEAD) && front.local().is_none();
    let result = match uri.path() {
        "/healthz" if is_probe() => health::liveness(&front.shutdown),
        "/readyz" if is_probe() => health::readiness(&front.shutdown, Some(&*front.servers)),
        _ => front.route(request).await,
    };
    result.unwrap_or_else(|error| envelope::refuse(&front.observer, &method, uri.path(), error))
}

/// The error for a forwarded request that reached a server other than the one it was meant for.
pub(crate) fn misdirected() -> ApiError {
    let detail = "another server answers at the active server's address: if this persists, check --advertise";
    ApiError::retryable(ErrorCode::StorageUnavailable, detail.to_owned())
}

fn unanswered(cause: &str) -> ApiError {
    tracing::info!(cause, "a forwarded request got no response");
    let detail = "the request was forwarded to the active server, which did not respond";
    ApiError::retryable(ErrorCode::OutcomeUnknown, detail.to_owned())
}

/// Callers are not authenticated here, so names and addresses go only to the log.
fn no_active_server(active: &Active, cause: Option<&str>) -> ApiError {
    let (detail, cause) = match active {
        Active::Other { url, .. } => (
            "the active server cannot be reached: check --advertise and --ca-file, and see the standby's log",
            format!("{url}: {}", cause.unwrap_or("its renewal is overdue")),
        ),
        Active::Unlisted { name } => {
            ("the store is held by a process that accepts no forwarded requests", name.clone())
        }
        Active::Own | Active::Vacant => ("no server is active", "no server has taken over".to_owned()),
    };
    ApiError::retryable(ErrorCode::StorageUnavailable, detail.to_owned()).with_cause(cause)
}
