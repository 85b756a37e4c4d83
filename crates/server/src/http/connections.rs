//! The connection limits, in total and per client. An excess connection gets an error response if it sends a
//! request promptly. When many are already being refused, further ones are closed immediately.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::CONNECTION;
use axum::response::{IntoResponse as _, Response};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::ApiError;
use crate::http::client::Client;
use crate::http::problem::write_error;
use crate::operation::Protocol;
use crate::request::{Observer, REQUEST_ID};

/// The default connection limit, which equals the limit on long polls in an environment.
pub const CONNECTIONS: usize = 20_000;
/// The highest configurable connection limit.
pub const CONNECTIONS_MAX: usize = 1_000_000;
/// The maximum number of excess connections that are kept open to receive an error response.
const REFUSALS_MAX: usize = 64;
/// How long an excess connection has to send its request.
const REFUSAL_WAIT_MAX: Duration = Duration::from_secs(5);

/// The connection limiter.
#[derive(Debug)]
pub struct Connections {
    most: usize,
    free: Arc<Semaphore>,
    per_client: Option<usize>,
    by_client: OpenByClient,
    refusals: Arc<Semaphore>,
    observer: Arc<Observer>,
}

/// The number of open connections of each client that has any.
type OpenByClient = Arc<Mutex<HashMap<Client, usize>>>;

/// A connection slot, which is released on drop.
#[derive(Debug)]
pub(crate) struct Admitted {
    observer: Arc<Observer>,
    pub(super) counted: Option<Counted>,
    _place: OwnedSemaphorePermit,
}

/// A connection's part in the limit of its client.
#[derive(Clone, Debug)]
pub(super) struct Counted {
    client: Client,
    by_client: OpenByClient,
    most: usize,
}

impl Counted {
    fn usage(&self) -> Usage {
        let by_client = self.by_client.lock().unwrap_or_else(PoisonError::into_inner);
        Usage { open: by_client.get(&self.client).copied().unwrap_or(0), most: self.most }
    }
}

tokio::task_local! {
    /// That of the TCP connection which the running task serves, if clients have a limit.
    pub(super) static COUNTED: Option<Counted>;
}

/// How much of a limit on connections is in use.
#[derive(Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) open: usize,
    pub(crate) most: usize,
}

/// Returns the percentage in use of the server's limit or of that of the running task's client, whichever is higher.
pub(super) fn percent_used(observer: &Observer) -> usize {
    let client = COUNTED.try_with(|own| own.as_ref().map(Counted::usage)).ok().flatten();
    let usages = observer.http.connection_usage().into_iter().chain(client);
    usages.map(|usage| (usage.open * 100).div_ceil(usage.most.max(1))).max().unwrap_or(0)
}

/// An excess connection that will get an error response.
#[derive(Debug)]
pub(crate) struct Refusal {
    error: ApiError,
    observer: Arc<Observer>,
    _place: OwnedSemaphorePermit,
}

impl Connections {
    pub(crate) fn new(most: usize, observer: Arc<Observer>) -> Self {
        observer.http.connections_max_is(most);
        let free = Arc::new(Semaphore::new(most));
        let refusals = Arc::new(Semaphore::new(REFUSALS_MAX));
        Self { most, free, per_client: None, by_client: Arc::default(), refusals, observer }
    }

    /// Limits the connections of each client address. By default there is no such limit.
    #[must_use]
    pub fn per_client(self, most: Option<usize>) -> Self {
        Self { per_client: most, ..self }
    }

    /// Acquires a connection slot.
    pub(crate) fn admit(&self, client: Option<Client>) -> Result<Admitted, ApiError> {
        let full = |_| ApiError::overloaded("too many connections are open".to_owned(), self.most);
        let place = Arc::clone(&self.free).try_acquire_owned().map_err(full)?;
        let mut counted = None;
        if let Some((client, most)) = client.zip(self.per_client) {
            let mut by_client = self.by_client.lock().unwrap_or_else(PoisonError::into_inner);
            let open = by_client.entry(client).or_default();
            if *open >= most {
                return Err(ApiError::overloaded(
                    "too many connections are open from this address".to_owned(),
                    most,
                ));
            }
            *open += 1;
            counted = Some(Counted { client, by_client: Arc::clone(&self.by_client), most });
        }
        self.observer.http.connection_began();
        Ok(Admitted { observer: Arc::clone(&self.observer), counted, _place: place })
    }

    /// Prepares the error response for an excess connection. Returns `None` if too many are being refused already.
    pub(crate) fn refuse(&self, error: ApiError) -> Option<Refusal> {
        self.observer.http.connection_refused();
        tracing::debug!(?error, "connection refused: limit reached");
        let place = Arc::clone(&self.refusals).try_acquire_owned().ok()?;
        Some(Refusal { error, observer: Arc::clone(&self.observer), _place: place })
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.observer.http.connection_ended();
        let Some(Counted { client, by_client, .. }) = &self.counted else { return };
        let mut by_client = by_client.lock().unwrap_or_else(PoisonError::into_inner);
        if let Entry::Occupied(mut open) = by_client.entry(*client) {
            *open.get_mut() -= 1;
            if *open.get() == 0 {
                open.remove();
            }
        }
    }
}

impl Refusal {
    /// Responds to the first request with the error, and closes the connection.
    pub(crate) async fn answer<S>(self, stream: S)
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let service = service_fn(|_: hyper::Request<hyper::body::Incoming>| {
            std::future::ready(Ok::<_, Infallible>(self.response()))
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), service);
        // The connection closes whether or not the client got the response.
        let _ = tokio::time::timeout(REFUSAL_WAIT_MAX, connection).await;
    }

    fn response(&self) -> Response<Body> {
        let error = self.error.clone();
        let id = self.observer.ids.next();
        let request_id = id.to_str().unwrap_or_default();
        self.observer.refused(request_id, "other", error.code(), error.cause_to_log());
        let mut response = error.clone().into_response();
        response.extensions_mut().clear();
        write_error(&mut response, Protocol::Native, error, request_id);
        response.headers_mut().insert(REQUEST_ID, id);
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::http::HttpMetrics;

    #[test]
    fn a_client_at_its_limit_leaves_room_for_others() {
        let connections =
            Connections::new(3, Arc::new(Observer::new(Arc::new(HttpMetrics::new(&[]))))).per_client(Some(2));
        let admit = |host: u8| connections.admit(Some(Client::at([127, 0, 0, host].into())));
        let open = [admit(1), admit(1)].map(|admitted| admitted.expect("it is within the limit"));
        assert!(admit(1).is_err());
        assert!(admit(2).is_ok());
        drop(open);
        assert!(connections.by_client.lock().expect("no panic").is_empty());
    }
}
