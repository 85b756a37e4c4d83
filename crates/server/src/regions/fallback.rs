//! Passes a Vercel send that this region cannot store to a neighbour that defers for it.
//!
//! A load balancer would turn to the neighbour only after its health checks have failed. The send keeps one ID through all
//! attempts, so it is stored once even if a commit that reported an error succeeded. One that arrives with an ID is never
//! passed on, because the server that gave it the ID is waiting to defer it.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::ErrorCode;
use millpond_api::vercel::path::VercelPath;
use tokio::time::sleep;

use super::Regions;
use super::deferred::{self, SEND_ID};
use super::link::Link;
use super::recording::Recording;
use super::routing::{forward, reports_outage, stalled, with_path};
use crate::app::App;
use crate::error::ApiError;
use crate::routes::envelope;
use crate::routes::handlers::health::readiness;

const READINESS_POLL: Duration = Duration::from_millis(100);

impl Regions {
    /// Returns whether a neighbour would hold this send if it failed here.
    pub(super) fn has_fallback(&self, app: &App, parts: &Parts) -> bool {
        let names_region = VercelPath::of(parts.uri.path()).is_some_and(|path| path.region().is_some());
        // The neighbour needs the region in the path, which must not select another environment.
        let keeps_environment = names_region || !app.vercel_regions.contains_key(&self.own);
        keeps_environment && !parts.headers.contains_key(SEND_ID) && self.neighbours().next().is_some()
    }

    fn neighbours(&self) -> impl Iterator<Item = &Arc<Link>> {
        self.links.values().filter(|link| link.is_fallback())
    }

    /// Stores a send here, or else through the first neighbour that accepts it.
    pub(super) async fn store_or_pass_on(
        &self,
        app: &App,
        mut parts: Parts,
        body: Body,
    ) -> Result<Response, ApiError> {
        parts.headers.insert(SEND_ID, deferred::new_id(app.engine.now())?);
        let store = |body| Box::pin(envelope::serve_in_region(app, Request::from_parts(parts.clone(), body)));
        let mut recording = self.recorder.record(body);
        let failure = tokio::select! {
            biased;
            () = too_slow(app, &recording) => None,
            response = store(Body::new(recording.clone())) => {
                if !reports_outage(&response) {
                    return Ok(response);
                }
                Some(response)
            }
        };
        let mut passed = parts.clone();
        passed.uri = with_path(&parts.uri, format!("/r/{}{}", self.own, parts.uri.path()))?;
        for link in self.neighbours() {
            let Some(body) = recording.rewind() else { break };
            recording = self.recorder.record(body);
            let body = Body::new(recording.clone());
            match forward(app, link, &passed, body, link.down_for(Duration::ZERO)).await {
                Ok(response) if response.status().is_success() && !reports_outage(&response) => {
                    return Ok(response);
                }
                _ => {}
            }
        }
        if let Some(response) = failure {
            return Ok(response);
        }
        // The first attempt was abandoned, and this region may only be slow.
        let detail = "the region's database did not respond, and no neighbour deferred the send";
        let body = recording.rewind();
        let body = body.ok_or_else(|| ApiError::retryable(ErrorCode::OutcomeUnknown, detail.to_owned()))?;
        Ok(store(body).await)
    }
}

/// Waits until passing a send on is better than waiting for this region. Never ends if its body cannot be read again.
async fn too_slow(app: &App, recording: &Recording) {
    let unready = async {
        // A server that is shutting down still completes its requests.
        while app.shutdown.is_draining() || readiness(&app.shutdown, app.servers()).is_ok() {
            sleep(READINESS_POLL).await;
        }
    };
    tokio::select! {
        () = unready => {}
        () = stalled(recording) => {}
    }
    if !recording.can_rewind() {
        std::future::pending::<()>().await;
    }
}
