//! Tries a Vercel send in its region, and has it deferred if that region cannot store it.
//!
//! A neighbour holds the send itself. The region passes it to a neighbour, which a load balancer would do only after its
//! health checks have failed. The send keeps one ID through all attempts, so it is stored once even if a commit that
//! reported an error succeeded. One that arrives with an ID is never passed on, so it cannot loop.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::HeaderValue;
use axum::http::header::ACCEPT_ENCODING;
use axum::http::request::Parts;
use axum::response::Response;
use http_body::Body as _;
use millpond_api::ErrorCode;
use millpond_api::vercel::path::VercelPath;
use tokio::time::sleep;

use super::Regions;
use super::attempt::{
    Attempt, as_uncertain, combine, failed_with, is_complete, is_invalid, is_outage, is_success,
    is_uncertain, read_whole,
};
use super::deferred::{self, DEFERRABLE, Deferral, SEND_ID};
use super::link::Link;
use super::recording::Recording;
use super::routing::{DOWN_MAX, forward, with_path};
use crate::app::App;
use crate::error::ApiError;
use crate::routes::envelope;
use crate::routes::handlers::health::readiness;

/// How long a region that passes its health checks may take to store a send, before the send is deferred.
const STORE_MAX: Duration = Duration::from_secs(5);
const READINESS_POLL: Duration = Duration::from_millis(100);

/// Where a send is tried.
#[derive(Clone, Copy)]
enum Place<'a> {
    /// Its region, which is this server's.
    Own,
    /// Its region, which is another.
    Region(&'a Link),
    /// This region's holding queue for another.
    Holding(&'a Link),
    /// A neighbour that defers for this region.
    Neighbour(&'a Link),
}

/// A request that can be repeated.
struct DeferrableSend<'a> {
    app: &'a App,
    regions: &'a Regions,
    parts: Parts,
    recording: Recording,
    /// Whether a failed attempt may have stored it, or some of its parts.
    is_uncertain: bool,
}

impl Regions {
    /// Returns whether a neighbour would hold this send if it failed here.
    pub(super) fn has_fallback(&self, app: &App, parts: &Parts) -> bool {
        let names_region = VercelPath::of(parts.uri.path()).is_some_and(|path| path.region().is_some());
        // The neighbour needs the region in the path, which must not select another environment.
        let keeps_environment = names_region || !app.vercel_regions.contains_key(&self.own);
        keeps_environment
            && !parts.headers.contains_key(SEND_ID)
            && self.links.values().any(|link| link.is_fallback())
    }

    /// Stores a send here, or else through the first neighbour that accepts it.
    pub(super) async fn store_or_pass_on(&self, app: &App, parts: Parts, body: Body) -> Attempt {
        let neighbours = self.links.values().filter(|link| link.is_fallback());
        let fallbacks: Vec<_> = neighbours.map(|link| Place::Neighbour(link)).collect();
        self.deferrable(app, parts, body).run(Place::Own, &fallbacks).await
    }

    /// Forwards a send to its region, or else holds it.
    pub(super) async fn forward_or_hold(
        &self,
        app: &App,
        link: &Link,
        mut parts: Parts,
        body: Body,
    ) -> Attempt {
        if link.has_outage() {
            assign_id(app, &mut parts)?;
            return Ok(hold(app, link, parts, body).await);
        }
        self.deferrable(app, parts, body).run(Place::Region(link), &[Place::Holding(link)]).await
    }

    fn deferrable<'a>(&'a self, app: &'a App, parts: Parts, body: Body) -> DeferrableSend<'a> {
        DeferrableSend {
            app,
            regions: self,
            parts,
            recording: self.recorder.record(body),
            is_uncertain: false,
        }
    }
}

impl DeferrableSend<'_> {
    async fn run(mut self, home: Place<'_>, fallbacks: &[Place<'_>]) -> Attempt {
        let result = self.try_in_turn(home, fallbacks).await;
        if self.is_uncertain { as_uncertain(result).await } else { result }
    }

    async fn try_in_turn(&mut self, home: Place<'_>, fallbacks: &[Place<'_>]) -> Attempt {
        let is_first_server = assign_id(self.app, &mut self.parts)?;
        // The results of a batch are read here, so a proxy must not compress them.
        self.parts.headers.remove(ACCEPT_ENCODING);
        self.parts.headers.insert(DEFERRABLE, HeaderValue::from_static("true"));
        let first = self.attempt_in_time(home).await;
        self.parts.headers.remove(DEFERRABLE);
        // The environment's owner has no `--region` yet, and has refused the ID.
        if matches!(home, Place::Own) && failed_with(&first, ErrorCode::RegionLoop) && self.rewind() {
            self.parts.headers.remove(SEND_ID);
            return self.attempt(home).await;
        }
        if !is_outage(&first) {
            return first;
        }
        self.is_uncertain |= is_uncertain(&first);
        let mut best = first;
        for &place in fallbacks {
            if !self.rewind() {
                return best;
            }
            let result = self.attempt(place).await;
            self.is_uncertain |= is_uncertain(&result);
            let is_rejected = matches!(place, Place::Holding(_)) && is_invalid(&result);
            if is_complete(&result) || is_rejected && !is_success(&best) {
                return result;
            }
            // A neighbour that has tried the region too gives its refusal as an unknown outcome.
            let has_cause =
                matches!(place, Place::Neighbour(_)) && failed_with(&result, ErrorCode::OutcomeUnknown);
            best = if has_cause && !is_success(&best) { result } else { combine(best, result).await };
        }
        // The first attempt did not wait, and the region may be slow or recover at once.
        if !is_first_server || !self.rewind() {
            return best;
        }
        let last = match home {
            Place::Own => self.attempt(home).await,
            _ => self.attempt_in_time(home).await,
        };
        self.is_uncertain |= is_uncertain(&last);
        let hides_stored_parts = is_success(&best) && !is_complete(&last);
        if is_outage(&last) || hides_stored_parts { combine(best, last).await } else { last }
    }

    /// Prepares the body for another attempt. Returns whether all that was read of it has been kept.
    fn rewind(&mut self) -> bool {
        let Some(body) = self.recording.rewind() else { return false };
        self.recording = self.regions.recorder.record(body);
        true
    }

    async fn attempt_in_time(&self, home: Place<'_>) -> Attempt {
        let late = "the region's database is unavailable or slow, and the send may have been stored";
        tokio::select! {
            biased;
            () = self.too_slow(home) => Err(ApiError::retryable(ErrorCode::OutcomeUnknown, late.to_owned())),
            result = self.attempt(home) => result,
        }
    }

    async fn attempt(&self, place: Place<'_>) -> Attempt {
        let mut parts = self.parts.clone();
        let body = Body::new(self.recording.clone());
        let result = match place {
            Place::Own => Ok(serve_here(self.app, parts, body).await),
            Place::Holding(link) => Ok(hold(self.app, link, parts, body).await),
            Place::Region(link) => forward(self.app, link, &parts, body, self.gives_up_on(link)).await,
            Place::Neighbour(link) => {
                parts.uri = with_path(&parts.uri, format!("/r/{}{}", self.regions.own, parts.uri.path()))?;
                forward(self.app, link, &parts, body, self.gives_up_on(link)).await
            }
        };
        read_whole(result).await
    }

    /// Waits until another region is down, and longer if the send could not be tried elsewhere.
    async fn gives_up_on(&self, link: &Link) {
        link.down_for(Duration::ZERO).await;
        if !self.recording.can_rewind() {
            link.down_for(DOWN_MAX).await;
        }
    }

    /// Waits until deferring the send is better than waiting for its region. Never ends if it cannot be deferred.
    async fn too_slow(&self, home: Place<'_>) {
        let stalled = async {
            while !self.recording.is_end_stream() {
                sleep(Duration::from_secs(1)).await;
            }
            sleep(STORE_MAX).await;
        };
        let unready = async {
            // A server that is shutting down still completes its requests.
            while self.app.shutdown.is_draining() || readiness(&self.app.shutdown, self.app.servers()).is_ok()
            {
                sleep(READINESS_POLL).await;
            }
        };
        tokio::select! {
            () = stalled => {}
            () = unready, if matches!(home, Place::Own) => {}
        }
        if !self.recording.can_rewind() {
            std::future::pending::<()>().await;
        }
    }
}

/// Gives a send an ID, unless another server has. Returns whether it did.
fn assign_id(app: &App, parts: &mut Parts) -> Result<bool, ApiError> {
    if parts.headers.contains_key(SEND_ID) {
        return Ok(false);
    }
    parts.headers.insert(SEND_ID, deferred::new_id(app.engine.now())?);
    Ok(true)
}

async fn hold(app: &App, link: &Link, mut parts: Parts, body: Body) -> Response {
    parts.extensions.insert(Deferral { region: link.peer.name.clone() });
    serve_here(app, parts, body).await
}

async fn serve_here(app: &App, parts: Parts, body: Body) -> Response {
    Box::pin(envelope::serve_in_region(app, Request::from_parts(parts, body))).await
}
