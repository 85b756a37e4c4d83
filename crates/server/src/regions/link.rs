//! The connection to another region, and its health.
//!
//! Only the health check decides whether the region is down, because a forwarded request can also fail through its client.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::response::Response;
use millpond_api::access::Scope;
use millpond_api::response::Region;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::config::{PeerRegion, RegionSettings};
use crate::http::tls::Trust;
use crate::peers::Transport;
use crate::peers::forwarder::{Failure, Forwarder};

/// The region that a forwarded request is meant for.
pub(super) const FORWARDED_TO_REGION: HeaderName = HeaderName::from_static("millpond-forwarded-to-region");
/// In the response to a health check, each region whose sends the server would hold.
pub(super) const DEFERS_FOR: HeaderName = HeaderName::from_static("millpond-defers-for");

const CHECK_EVERY: Duration = Duration::from_secs(1);
const CHECK_MAX: Duration = Duration::from_secs(3);
const REPLY_BYTES_MAX: usize = 64 << 10;

pub(super) struct Link {
    pub(super) peer: PeerRegion,
    own_region: String,
    /// The `Authorization` header of this server's own requests.
    credential: Option<HeaderValue>,
    forwarder: Forwarder,
    state: watch::Sender<State>,
}

#[derive(Clone, Default, PartialEq, Eq)]
enum Health {
    #[default]
    Unknown,
    Up,
    /// It is up, but would not accept a relocation.
    RefusesKey(String),
    Down(String),
}

#[derive(Default)]
struct State {
    health: Health,
    /// Whether the URL has ever led to the region.
    was_reached: bool,
    /// Whether it has ever refused this server's key, or the lack of one.
    has_refused_key: bool,
    /// Whether the last health check reached a server of another region.
    is_misdirected: bool,
    /// Whether the last health check found that it would hold this region's sends.
    is_fallback: bool,
    /// Why the last round of relocations left sends behind.
    relocation_error: Option<String>,
}

impl State {
    /// A URL that has only ever led to another region is a mistake rather than an outage. Sends that were deferred for it
    /// would wait until they expire.
    fn has_wrong_url(&self) -> bool {
        self.is_misdirected && !self.was_reached
    }

    fn has_outage(&self) -> bool {
        matches!(self.health, Health::Down(_)) && !self.has_wrong_url()
    }
}

/// The failure of one of this server's own requests.
pub(super) struct Unsuccessful {
    /// The error code, if Millpond responded.
    pub(super) code: Option<String>,
    pub(super) detail: String,
}

impl From<String> for Unsuccessful {
    fn from(detail: String) -> Self {
        Self { code: None, detail }
    }
}

impl Link {
    pub(super) fn new(peer: PeerRegion, settings: &RegionSettings, trust: &Trust) -> Self {
        let credential =
            settings.key.as_ref().and_then(|key| format!("Bearer {}", key.0).into_bytes().try_into().ok());
        Self {
            peer,
            own_region: settings.name.clone(),
            credential,
            forwarder: Forwarder::new(Transport::Network(trust)),
            state: watch::Sender::default(),
        }
    }

    /// Sends a request whose path names the region, unless `give_up` completes before the response begins.
    pub(super) async fn forward(
        &self,
        request: Request,
        give_up: impl Future<Output = &'static str>,
    ) -> Result<Response, Failure> {
        let PeerRegion { name, url, .. } = &self.peer;
        let marks = HeaderValue::from_str(name).map(|name| (FORWARDED_TO_REGION, name));
        self.forwarder.forward(request, (name, url), marks.into_iter().collect(), give_up).await
    }

    /// Makes a request with this server's key, and returns the JSON of a successful response.
    pub(super) async fn call(
        &self,
        request: (Method, &str),
        headers: HeaderMap,
        body: Body,
    ) -> Result<Value, Unsuccessful> {
        self.exchange(request, headers, body).await.map(Response::into_body)
    }

    async fn exchange(
        &self,
        (method, path): (Method, &str),
        headers: HeaderMap,
        body: Body,
    ) -> Result<Response<Value>, Unsuccessful> {
        let request = Request::builder().method(method).uri(format!("/r/{}{path}", self.peer.name));
        let mut request = request.body(body).map_err(|error| error.to_string())?;
        *request.headers_mut() = headers;
        request.headers_mut().extend(self.credential.clone().map(|key| (AUTHORIZATION, key)));
        let response = self.forward(request, std::future::pending()).await;
        let response = response.map_err(|(Failure::Unsent(_, cause) | Failure::Unanswered(cause))| cause)?;
        let (head, body) = response.into_parts();
        let status = head.status;
        let bytes = to_bytes(body, REPLY_BYTES_MAX).await.map_err(|error| error.to_string())?;
        let reply: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        if status == StatusCode::OK && reply.is_object() {
            return Ok(Response::from_parts(head, reply));
        }
        let text = |field: &str| reply[field].as_str().map(str::to_owned);
        let detail = text("detail").unwrap_or_else(|| format!("unexpected response with status {status}"));
        Err(Unsuccessful { code: text("code"), detail })
    }

    /// Checks the region's health until this is dropped.
    pub(super) async fn monitor(&self) {
        loop {
            let late = |_| Health::Down(format!("it did not respond within {CHECK_MAX:?}"));
            let health = timeout(CHECK_MAX, self.check()).await.unwrap_or_else(late);
            let (region, before) = (&self.peer.name, self.state.borrow().health.clone());
            match (&before, &health) {
                (Health::Down(_), Health::Down(_)) | (Health::RefusesKey(_), Health::RefusesKey(_)) => {}
                (_, Health::Down(cause)) => tracing::warn!(region, cause, "a region is down"),
                (_, Health::RefusesKey(cause)) => tracing::warn!(region, cause, "sends cannot be relocated"),
                (Health::Down(_), _) => tracing::warn!(region, "a region is up again"),
                _ => {}
            }
            if health != before {
                self.state.send_modify(|state| {
                    state.was_reached |= !matches!(health, Health::Down(_));
                    state.has_refused_key |= matches!(health, Health::RefusesKey(_));
                    state.health = health;
                });
            }
            sleep(CHECK_EVERY).await;
        }
    }

    /// Also checks the key, so that a wrong one is reported before an outage needs it.
    async fn check(&self) -> Health {
        let get = |path| self.exchange((Method::GET, path), HeaderMap::new(), Body::empty());
        let ready = get("/readyz").await;
        self.state.send_if_modified(|state| {
            state.is_misdirected =
                ready.as_ref().is_err_and(|failure| failure.code.as_deref() == Some("region_loop"));
            state.is_fallback = ready.as_ref().is_ok_and(|response| self.is_advertised(response.headers()));
            false
        });
        if let Err(failure) = ready {
            return Health::Down(failure.detail);
        }
        if !self.peer.defers && self.credential.is_none() {
            return Health::Up;
        }
        let may_send = |scope: &Value| scope == Scope::Publish.name() || scope == Scope::Admin.name();
        let cause = match get("/v1/credential").await.map(Response::into_body) {
            Ok(own)
                if own["parent"] == "*" && own["scopes"].as_array().into_iter().flatten().any(may_send) =>
            {
                return Health::Up;
            }
            Ok(_) => "the key needs the scope events:publish on the whole server".to_owned(),
            Err(Unsuccessful { code, detail }) => match code.as_deref() {
                None | Some("shutting_down" | "storage_unavailable") => return Health::Down(detail),
                Some(_) => detail,
            },
        };
        Health::RefusesKey(format!("it does not accept MILLPOND_REGION_KEY: {cause}"))
    }

    /// A proxy may have joined the header's lines.
    fn is_advertised(&self, headers: &HeaderMap) -> bool {
        let lines = headers.get_all(DEFERS_FOR).iter().flat_map(HeaderValue::to_str);
        lines.flat_map(|line| line.split(',')).any(|name| name.trim() == self.own_region)
    }

    pub(super) fn has_outage(&self) -> bool {
        self.state.borrow().has_outage()
    }

    /// Returns whether the other region is up, and would hold this region's sends.
    pub(super) fn is_fallback(&self) -> bool {
        let state = self.state.borrow();
        state.is_fallback && !matches!(state.health, Health::Down(_))
    }

    /// Returns whether this server would hold the other region's sends in an outage.
    pub(super) fn would_defer(&self) -> bool {
        self.defers() && !self.state.borrow().has_wrong_url()
    }

    /// A server without keys cannot check the callers of a region that requires them.
    pub(super) fn defers(&self) -> bool {
        self.peer.defers && (self.credential.is_some() || !self.state.borrow().has_refused_key)
    }

    pub(super) fn was_reached(&self) -> bool {
        self.state.borrow().was_reached
    }

    /// Waits until sends can be relocated.
    pub(super) async fn up(&self) {
        self.reaches(|state| state.health == Health::Up).await;
    }

    /// Waits until the region has been down for `duration` without a break.
    pub(super) async fn down_for(&self, duration: Duration) {
        loop {
            self.reaches(State::has_outage).await;
            if timeout(duration, self.reaches(|state| !state.has_outage())).await.is_err() {
                return;
            }
        }
    }

    async fn reaches(&self, is_wanted: fn(&State) -> bool) {
        // This fails only without a sender, which `self` is.
        let _ = self.state.subscribe().wait_for(is_wanted).await;
    }

    pub(super) fn note_relocation(&self, error: Option<String>) {
        self.state.send_if_modified(|state| {
            if let Some(cause) = error.as_ref().filter(|_| state.relocation_error.is_none()) {
                tracing::warn!(region = self.peer.name, cause, "sends cannot be relocated");
            }
            state.relocation_error = error;
            false
        });
    }

    pub(super) fn describe(&self) -> Region {
        let (defers, state) = (self.defers(), self.state.borrow());
        let (word, error) = match &state.health {
            Health::Unknown => ("unknown", None),
            Health::Up => ("up", state.relocation_error.clone()),
            Health::RefusesKey(cause) => ("up", Some(cause.clone())),
            Health::Down(cause) => ("down", Some(cause.clone())),
        };
        let PeerRegion { name, url, .. } = self.peer.clone();
        Region { id: name, state: word.to_owned(), defers, url: Some(url), error, ..Region::default() }
    }
}
