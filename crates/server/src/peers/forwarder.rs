//! Sends a request to another server and streams the response back.
//!
//! Dropping the call closes its connection or resets its HTTP/2 stream, so the other server sees a client's
//! disconnect and revokes any leases.

use std::error::Error;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{CONNECTION, EXPECT, HOST, TE, TRAILER, TRANSFER_ENCODING, UPGRADE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Version};
use axum::response::Response;
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};

use super::transport::{Connector, Transport};
use crate::http::connection::HEAD_READ_MAX;
use crate::http::long_polls::close_if_declined;
use crate::http::tls::Trust;
use crate::peers::{FORWARDED_TO, relayed};
use crate::text::causes;

const CONNECT_MAX: Duration = Duration::from_secs(2);
/// Detects a machine that was lost in the middle of a response.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(30);

/// The owner never closes an idle relayed connection, and opening one takes four round trips to the database.
const RELAY_IDLE_MAX: Duration = Duration::from_secs(3_600);
/// A body up to this size is read before a relayed request is sent, so that both fit into one round trip.
const PREFETCH_BYTES_MAX: u64 = 64 << 10;

pub(crate) enum Forwarder {
    Network(Client<HttpsConnector<HttpConnector>, LentBody>),
    Dialed(Client<Connector, LentBody>),
}

pub(crate) enum Failure {
    /// No connection was made or the other server has refused it unread, so the request can be sent elsewhere.
    Unsent(Box<Request>, String),
    /// The request may have taken effect.
    Unanswered(String),
}

impl Forwarder {
    pub(crate) fn new(transport: Transport<'_>) -> Self {
        // Idle connections close here first, so that a request never meets one that the other server is closing.
        let mut client = Client::builder(TokioExecutor::new());
        client.timer(TokioTimer::new()).pool_timer(TokioTimer::new()).pool_idle_timeout(HEAD_READ_MAX / 2);
        match transport {
            Transport::Network(trust) | Transport::NetworkOrRelay(trust, _) => {
                Self::Network(client.build(Self::network(trust)))
            }
            Transport::Relay(dialer) => Self::Dialed(
                client
                    .pool_idle_timeout(RELAY_IDLE_MAX)
                    .http2_only(true)
                    .http2_initial_stream_window_size(relayed::STREAM_WINDOW)
                    .http2_initial_connection_window_size(relayed::CONNECTION_WINDOW)
                    .http2_max_header_list_size(relayed::HEAD_BYTES_MAX)
                    .build(Connector(dialer)),
            ),
            Transport::Socket(dialer) => Self::Dialed(client.build(Connector(dialer))),
        }
    }

    fn network(trust: &Trust) -> HttpsConnector<HttpConnector> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_keepalive(Some(KEEPALIVE_AFTER));
        tcp.set_connect_timeout(Some(CONNECT_MAX));
        let connector = HttpsConnectorBuilder::new().with_tls_config(trust.client_config()).https_or_http();
        connector.enable_http1().wrap_connector(tcp)
    }

    /// Returns whether servers are reached at their URLs, where another may answer instead.
    fn uses_network(&self) -> bool {
        matches!(self, Self::Network(_))
    }

    /// Returns the header by which any other server than `id` refuses a request.
    pub(super) fn address_mark(&self, id: &str) -> Option<(HeaderName, HeaderValue)> {
        HeaderValue::from_bytes(id.as_bytes())
            .ok()
            .filter(|_| self.uses_network())
            .map(|id| (FORWARDED_TO, id))
    }

    /// Forwards `request` to the server `id` at `url` with the headers `marks`, unless `give_up` completes
    /// before the response begins.
    pub(crate) async fn forward(
        &self,
        request: Request,
        (id, url): (&str, &str),
        marks: Vec<(HeaderName, HeaderValue)>,
        give_up: impl Future<Output = &'static str>,
    ) -> Result<Response, Failure> {
        let (parts, mut body) = request.into_parts();
        let mut prefetched = None;
        if !self.uses_network() && body.size_hint().exact().is_some_and(|bytes| bytes <= PREFETCH_BYTES_MAX) {
            let bytes = body.collect().await.map_err(|error| Failure::Unanswered(causes(&error)))?.to_bytes();
            body = Body::from(bytes.clone());
            prefetched = Some(bytes);
        }
        let (lent, slot) = LentBody::new(body);
        let url = if self.uses_network() { url.to_owned() } else { format!("http://{id}") };
        let send = |outgoing| match self {
            Self::Network(client) => client.request(outgoing),
            Self::Dialed(client) => client.request(outgoing),
        };
        let result = match outgoing(&parts, &url, marks, lent) {
            Ok(outgoing) => tokio::select! {
                biased;
                result = send(outgoing) => result.map_err(|error| (error.is_connect() || is_refused(&error), causes(&error))),
                why = give_up => Err((false, why.to_owned())),
            },
            Err(error) => Err((true, causes(&error))),
        };
        match result {
            Ok(mut response) => {
                remove_hop_by_hop(response.headers_mut());
                close_if_declined(response.headers_mut());
                *response.version_mut() = Version::HTTP_11;
                Ok(response.map(Body::new))
            }
            Err((is_unsent, cause)) => {
                Err(match take(&slot).or(prefetched.map(Body::from)).filter(|_| is_unsent) {
                    Some(body) => Failure::Unsent(Box::new(Request::from_parts(parts, body)), cause),
                    None => Failure::Unanswered(cause),
                })
            }
        }
    }
}

/// Returns whether HTTP/2 guarantees that a request was not processed, as when the other server has begun to stop.
fn is_refused(error: &(dyn Error + 'static)) -> bool {
    let mut chain = std::iter::successors(Some(error), |&error| error.source());
    chain.find_map(|error| error.downcast_ref::<h2::Error>()).is_some_and(|error| {
        let refusal = if error.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM };
        error.is_remote() && error.reason() == Some(refusal)
    })
}

/// Keeps the host that the client named, which the owner checks.
fn outgoing(
    parts: &Parts,
    url: &str,
    marks: Vec<(HeaderName, HeaderValue)>,
    body: LentBody,
) -> Result<Request<LentBody>, axum::http::Error> {
    let target = parts.uri.path_and_query().map(|target| target.as_str());
    let target = target.filter(|target| target.starts_with('/')).unwrap_or("/*");
    let mut request = Request::builder().method(&parts.method).uri(format!("{url}{target}")).body(body)?;
    let headers = request.headers_mut();
    headers.clone_from(&parts.headers);
    remove_hop_by_hop(headers);
    for (name, value) in marks {
        headers.insert(name, value);
    }
    if let Some(authority) = parts.uri.authority() {
        headers.insert(HOST, HeaderValue::from_str(authority.as_str())?);
    }
    Ok(request)
}

/// Removes the headers that describe a single connection. Those that `Connection` lists stay, so that a client cannot
/// use it to remove the headers of the forwarding server.
fn remove_hop_by_hop(headers: &mut HeaderMap) {
    for name in [CONNECTION, EXPECT, TE, TRAILER, TRANSFER_ENCODING, UPGRADE] {
        headers.remove(name);
    }
    headers.remove("keep-alive");
}

type Slot = Arc<Mutex<Option<Body>>>;

fn take(slot: &Slot) -> Option<Body> {
    slot.lock().unwrap_or_else(PoisonError::into_inner).take()
}

/// A request body that stays in its slot until it is first read, so that an unsent request can be restored.
pub(crate) struct LentBody {
    slot: Slot,
    taken: Option<Body>,
    size: SizeHint,
}

impl LentBody {
    fn new(body: Body) -> (Self, Slot) {
        let size = body.size_hint();
        let slot = Arc::new(Mutex::new(Some(body)));
        (Self { slot: Arc::clone(&slot), taken: None, size }, slot)
    }
}

impl HttpBody for LentBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.taken.is_none() {
            self.taken = take(&self.slot);
        }
        match &mut self.taken {
            Some(body) => Pin::new(body).poll_frame(context),
            // An error rather than an end, or an abandoned request could arrive with an empty body.
            None => Poll::Ready(Some(Err(axum::Error::new("the request was abandoned")))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.taken.as_ref().map_or(self.size.exact() == Some(0), HttpBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.taken.as_ref().map_or(self.size, HttpBody::size_hint)
    }
}
