//! Forwards a request to the server that owns its environment. The request keeps its credential, which the owner
//! checks again, so servers need no secret between them.
//!
//! Invariants:
//! - a request is forwarded at most twice, and only the server that it was meant for accepts it;
//! - a request is sent again only if no connection was made or HTTP/2 has refused it, so it never takes effect twice.

pub(crate) mod forwarder;
pub(crate) mod front;
pub(crate) mod gate;
mod paths;
pub(crate) mod relayed;
mod transport;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue};
use axum::response::Response;
use millpond_api::ErrorCode;
use millpond_store::{Owner, Servers, Standing};
use tokio::time::{Instant, sleep};

use crate::app::App;
use crate::error::ApiError;
use crate::http::long_polls::usage_mark;
use crate::metrics::http::HttpMetrics;
use crate::regions::deferred::Deferral;
use crate::request::Observer;
use crate::routes::envelope;
use crate::routes::router::ROUTER;
use crate::shutdown::ShutdownWatch;
use forwarder::Failure;
use paths::Paths;
pub use transport::{ByteStream, Dialer, Transport};

/// The ID of the server that a forwarded request is meant for.
pub(crate) const FORWARDED_TO: HeaderName = HeaderName::from_static("millpond-forwarded-to");
/// How often the request has been forwarded.
pub(crate) const HOPS: HeaderName = HeaderName::from_static("millpond-forwarded-hops");
/// Present if a forwarding server requires a credential.
pub(crate) const NEEDS_KEY: HeaderName = HeaderName::from_static("millpond-forwarded-needs-key");

/// The second hop serves a sender whose list of servers is outdated, or that has not joined yet.
const HOPS_MAX: u16 = 2;
/// How long a request waits for an owner. A takeover after a crash fits into it.
const HANDOVER_MAX: Duration = Duration::from_secs(10);
const HANDOVER_POLL: Duration = Duration::from_millis(20);
const TAKEOVER_POLL: Duration = Duration::from_millis(250);
/// How long a server that has lost the database waits for a response. It exceeds the longest poll.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(60);
/// How long a stopping server waits for responses. It cannot tell a long poll from a slow request.
pub(crate) const DRAIN_FORWARDS_MAX: Duration = Duration::from_secs(3);

pub(crate) struct Peers {
    pub(crate) servers: Arc<dyn Servers>,
    pub(crate) observer: Arc<Observer>,
    pub(crate) shutdown: ShutdownWatch,
    paths: Arc<Paths>,
    unreachable: &'static str,
}

/// Where a request is served.
pub(crate) enum Served {
    Here(Request),
    Elsewhere(Response),
}

impl Peers {
    pub(crate) fn new(servers: Arc<dyn Servers>, transport: Transport<'_>, shutdown: ShutdownWatch) -> Self {
        let observer = Arc::new(Observer::new(Arc::new(HttpMetrics::new(&ROUTER.labels))));
        let unreachable = transport.unreachable();
        Self { servers, observer, shutdown, paths: Paths::new(transport), unreachable }
    }

    /// Checks that a request that may have been forwarded has reached the right server.
    pub(crate) fn accept(&self, request: &mut Request, requires_keys: bool) -> Result<(), ApiError> {
        if request.headers_mut().remove(FORWARDED_TO).is_some_and(|id| id != self.servers.own_id()) {
            return Err(misdirected());
        }
        if !requires_keys && request.headers().contains_key(NEEDS_KEY) {
            let detail = "the environment's owner requires no access key, but the server that forwarded this does: \
                          start every server with the same admin key";
            return Err(ApiError::new(ErrorCode::HostNotAllowed, detail));
        }
        Ok(())
    }

    /// Routes a request to `app` by its environment. One that has none, or will be refused anyway, stays here.
    pub(crate) async fn route(&self, app: &App, request: Request) -> Served {
        let (parts, body) = request.into_parts();
        let routed = ROUTER.route(&parts.method, parts.uri.path());
        let environment = match routed.operation {
            Ok(operation) if operation.is_owned(&routed.parameters) => {
                app.access
                    .locate(app, &parts.headers, |caller| {
                        let target = app.target(routed.parameters, caller).ok()?;
                        Some(if operation.counts_deferred() || parts.extensions.get::<Deferral>().is_some() {
                            Arc::clone(&app.regions.as_ref()?.holding)
                        } else if operation.uses_cache() {
                            Arc::clone(&app.default_environment)
                        } else {
                            target.environment
                        })
                    })
                    .await
            }
            _ => None,
        };
        let request = Request::from_parts(parts, body);
        match environment {
            Some(environment) => {
                self.deliver(request, &environment.text, app.access.is_enforced(), || true).await
            }
            None => Served::Here(request),
        }
    }

    /// Forwards a request unless this server owns `environment` and `is_serving`. Waits during a handover.
    pub(crate) async fn deliver(
        &self,
        mut request: Request,
        environment: &str,
        needs_key: bool,
        is_serving: impl Fn() -> bool,
    ) -> Served {
        let hops = request.headers().get(HOPS).and_then(|hops| hops.to_str().ok()?.parse().ok()).unwrap_or(0);
        let (deadline, mut cause) = (Instant::now() + HANDOVER_MAX, None::<String>);
        loop {
            let owner = self.servers.owner(environment);
            match &owner {
                Owner::Own if is_serving() => return Served::Here(request),
                // A request to an overdue server would probably get no response, so it waits here instead.
                Owner::Other { id, url, is_overdue: false } if hops < HOPS_MAX => {
                    let head = envelope::head_of(&request);
                    let mut marks = vec![
                        (HOPS, HeaderValue::from(hops + 1)),
                        usage_mark(&self.observer, request.headers()),
                    ];
                    marks.extend(needs_key.then_some((NEEDS_KEY, HeaderValue::from_static("true"))));
                    match self.forward(request, (id, url), marks).await {
                        Ok(response) => {
                            self.note_forwarded(&head, &response);
                            return Served::Elsewhere(response);
                        }
                        Err(Failure::Unsent(unsent, why)) => {
                            request = *unsent;
                            cause = Some(why);
                        }
                        Err(Failure::Unanswered(why)) => {
                            return Served::Elsewhere(envelope::refuse(
                                &self.observer,
                                &head,
                                unanswered(&why, self.servers.is_disk_full()),
                            ));
                        }
                    }
                }
                _ => {}
            }
            let is_unchecked = matches!(&owner, Owner::Other { id, .. } if self.paths.is_unchecked(id));
            let is_stopping = self.shutdown.is_draining() && !is_unchecked;
            if Instant::now() >= deadline || is_stopping || self.servers.is_disk_full() {
                let error = self.no_owner(&owner, cause.as_deref());
                return Served::Elsewhere(envelope::refuse(
                    &self.observer,
                    &envelope::head_of(&request),
                    error,
                ));
            }
            sleep(HANDOVER_POLL).await;
        }
    }

    async fn forward(
        &self,
        request: Request,
        server @ (id, _): (&str, &str),
        mut marks: Vec<(HeaderName, HeaderValue)>,
    ) -> Result<Response, Failure> {
        let forwarder = match self.paths.to(server, &request) {
            Ok(forwarder) => forwarder,
            Err(cause) => return Err(Failure::Unsent(Box::new(request), cause)),
        };
        marks.extend(forwarder.address_mark(id));
        let result = forwarder.forward(request, server, marks, self.gives_up_on(id)).await;
        result.inspect_err(|failure| self.paths.failed(id, failure))
    }

    /// Lets a forwarded request end an outage. The owner logs its own failures.
    fn note_forwarded(&self, head: &Parts, response: &Response) {
        if self.observer.outages.is_any() && response.status().is_success() {
            self.observer.outages.succeeded(ROUTER.route(&head.method, head.uri.path()).label.verb);
        }
    }

    /// Ends when a response from the server `id` is no longer worth waiting for, and returns why.
    async fn gives_up_on(&self, id: &str) -> &'static str {
        let removed = async {
            let mut confirmed_at = Instant::now();
            while confirmed_at.elapsed() < UNCONFIRMED_MAX {
                sleep(TAKEOVER_POLL).await;
                match self.servers.is_running(id) {
                    Some(true) => confirmed_at = Instant::now(),
                    Some(false) => break,
                    None => {}
                }
            }
        };
        let stopped = async {
            self.shutdown.clone().draining().await;
            sleep(DRAIN_FORWARDS_MAX).await;
        };
        tokio::select! {
            () = removed => "it is no longer known to be running",
            () = stopped => "this server is shutting down",
        }
    }

    /// Callers may be unauthenticated here, so names and addresses go only to the log.
    fn no_owner(&self, owner: &Owner, cause: Option<&str>) -> ApiError {
        let (detail, cause) = match (owner, self.servers.standing()) {
            _ if self.shutdown.is_draining() => {
                return ApiError::new(ErrorCode::ShuttingDown, "the server is shutting down");
            }
            _ if self.servers.is_disk_full() => return ApiError::new(ErrorCode::StorageFull, DISK_FULL),
            (Owner::Other { url, .. }, _) => (
                self.unreachable,
                format!(
                    "{url}: {}",
                    cause.unwrap_or("its renewal is overdue, or the servers disagree on the owner")
                ),
            ),
            (_, Standing::Excluded(name)) => (EXCLUDED, name),
            (_, Standing::OtherVersion) => (OTHER_VERSION, OTHER_VERSION.to_owned()),
            (_, standing) => ("no server has taken over the environment yet", format!("{standing:?}")),
        };
        ApiError::retryable(ErrorCode::StorageUnavailable, detail.to_owned()).with_cause(cause)
    }
}

const DISK_FULL: &str = "the database's disk is full, and even a read needs space there to reach the owner's host: \
     enlarge the disk, or purge jobs from that host";
pub(crate) const OTHER_VERSION: &str = "the schema belongs to another version of Millpond, and no server of that version is running: start one, or use that version here";
pub(crate) const EXCLUDED: &str = "the store is held by a process that accepts no forwarded requests";

/// The error for a forwarded request that reached a server other than the one it was meant for.
pub(crate) fn misdirected() -> ApiError {
    let detail = "another server answers at the address of the environment's owner: if this persists, check --advertise";
    ApiError::retryable(ErrorCode::StorageUnavailable, detail.to_owned())
}

fn unanswered(cause: &str, is_disk_full: bool) -> ApiError {
    tracing::info!(cause, "a forwarded request got no response");
    let detail = "the request was forwarded to the environment's owner, which did not respond";
    ApiError::retryable(ErrorCode::OutcomeUnknown, if is_disk_full { DISK_FULL } else { detail }.to_owned())
}
