//! Finds the region that a request names, and serves the request here or forwards it there.
//!
//! A forwarded request is authenticated by its region alone, so forwarding works while this server's store is down.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{HOST, ORIGIN};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Uri};
use axum::response::Response;
use millpond_api::ErrorCode;
use millpond_api::vercel::path::VercelPath;
use tokio::time::sleep;

use super::Regions;
use super::deferred::SEND_ID;
use super::link::{FORWARDED_TO_REGION, Link};
use crate::app::App;
use crate::error::ApiError;
use crate::http::long_polls::usage_mark;
use crate::operation::{Permission, Protocol};
use crate::peers::forwarder::Failure;
use crate::peers::{self, DRAIN_FORWARDS_MAX, Served};
use crate::routes::envelope::{self, ERROR_CODE};
use crate::routes::router::{ROUTER, Routed};

/// How long a request that cannot be deferred waits for a region that is down. One that has only lost its database
/// responds sooner.
pub(super) const DOWN_MAX: Duration = Duration::from_secs(15);

/// Returns whether a request needs [`route`].
pub(crate) fn applies(app: &App, request: &Request) -> bool {
    // Without regions, a server would store another region's send as its own.
    let is_regional = if app.regions.is_some() {
        request.uri().path().contains("/r/") || VercelPath::of(request.uri().path()).is_some()
    } else {
        request.headers().contains_key(SEND_ID)
    };
    is_regional || request.headers().contains_key(FORWARDED_TO_REGION)
}

/// Forwards a request, or returns it with the path under which this region serves it.
pub(crate) async fn route(app: &App, request: Request) -> Served {
    let head = envelope::head_of(&request);
    let refuse = |error| Served::Elsewhere(envelope::refuse(&app.observer, &head, error));
    try_route(app, request).await.unwrap_or_else(refuse)
}

async fn try_route(app: &App, request: Request) -> Result<Served, ApiError> {
    let (mut parts, body) = request.into_parts();
    let meant_for = parts.headers.remove(FORWARDED_TO_REGION);
    let is_meant = |name: &str| meant_for.as_ref().is_none_or(|meant| meant == name);
    let Some(regions) = app.regions.as_ref().filter(|regions| is_meant(&regions.own)) else {
        return Err(misdirected(app, meant_for.as_ref()));
    };
    if meant_for.is_some() && parts.headers.contains_key(peers::NEEDS_KEY) && !app.access.is_enforced() {
        let detail =
            format!("region {} requires no access key, but the server that forwarded this does", regions.own);
        return Err(ApiError::new(ErrorCode::HostNotAllowed, detail));
    }
    let Some((name, rest)) = regions.split(app, parts.uri.path())? else {
        return regions.serve_own(app, parts, body).await;
    };
    let (link, routed) = (regions.links.get(name), ROUTER.route(&parts.method, rest));
    let is_vercel = routed.protocol == Protocol::Vercel;
    let is_deferrable = is_vercel_send(&routed) && link.is_some_and(|link| link.defers());
    let needed = routed.operation.ok().map(|own| own.permission);
    let is_passed_on = is_deferrable && parts.headers.contains_key(SEND_ID);
    if !is_meant(name) && !is_passed_on {
        return Err(misdirected(app, meant_for.as_ref()));
    }
    // A Vercel path keeps its region, which `--vercel-region` may map to an environment.
    let path = if is_vercel || link.is_some() { format!("/r/{name}{rest}") } else { rest.to_owned() };
    parts.uri = with_path(&parts.uri, path)?;
    let Some(link) = link else { return regions.serve_own(app, parts, body).await };
    envelope::check_sender(app, &parts, needed == Some(Permission::Public))?;
    if is_deferrable {
        return regions.forward_or_hold(app, link, parts, body).await.map(Served::Elsewhere);
    }
    forward(app, link, &parts, body, link.down_for(DOWN_MAX)).await.map(Served::Elsewhere)
}

fn is_vercel_send(routed: &Routed<'_>) -> bool {
    routed.protocol == Protocol::Vercel
        && routed.operation.as_ref().is_ok_and(|operation| operation.permission == Permission::Sends)
}

impl Regions {
    async fn serve_own(&self, app: &App, parts: Parts, body: Body) -> Result<Served, ApiError> {
        if !self.has_fallback(app, &parts) || !is_vercel_send(&ROUTER.route(&parts.method, parts.uri.path()))
        {
            return Ok(Served::Here(Request::from_parts(parts, body)));
        }
        // The neighbour does not see the host and the origin.
        envelope::check_sender(app, &parts, false)?;
        self.store_or_pass_on(app, parts, body).await.map(Served::Elsewhere)
    }

    /// Returns the region that a path names, and the path without its leading regions. The last region counts, because a
    /// load balancer puts its own before the client's.
    fn split<'p>(&self, app: &App, mut path: &'p str) -> Result<Option<(&'p str, &'p str)>, ApiError> {
        let leading =
            |path: &'p str| path.strip_prefix("/r/").and_then(|rest| Some(rest.split_at(rest.find('/')?)));
        let mut region = None;
        while let Some((name, rest)) = leading(path).filter(|(name, _)| self.contains(name)) {
            region = Some(name);
            path = rest;
        }
        let of_vercel = VercelPath::of(path).and_then(|path| path.region());
        match of_vercel.or(leading(path).map(|(name, _)| name)) {
            Some(name) if self.contains(name) => Ok(Some((name, path))),
            Some(name) if of_vercel.is_none() || !app.vercel_regions.contains_key(name) => {
                let known: Vec<_> =
                    std::iter::once(&self.own).chain(self.links.keys()).map(String::as_str).collect();
                let detail = format!("region is {name:?}, expected one of {}", known.join(", "));
                Err(ApiError::field("region", name, detail).with_code(ErrorCode::RegionNotFound))
            }
            _ => Ok(region.map(|name| (name, path))),
        }
    }
}

pub(super) async fn forward(
    app: &App,
    link: &Link,
    parts: &Parts,
    body: Body,
    too_late: impl Future<Output = ()>,
) -> Result<Response, ApiError> {
    // A copy that is started with its original's options must not change the other regions, or lease from them.
    if app.engine.is_paused() {
        let detail = format!("this server is paused, and forwards nothing to region {}", link.peer.name);
        return Err(ApiError::retryable(ErrorCode::RegionUnavailable, detail));
    }
    let mut request = Request::new(body);
    *request.method_mut() = parts.method.clone();
    *request.uri_mut() = parts.uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
    let headers = request.headers_mut();
    headers.clone_from(&parts.headers);
    // This server has checked the host and the origin. The other region has its own names and servers.
    for name in [HOST, ORIGIN, peers::HOPS] {
        headers.remove(name);
    }
    headers.extend(app.access.is_enforced().then_some((peers::NEEDS_KEY, HeaderValue::from_static("true"))));
    headers.extend([usage_mark(&app.observer, &parts.headers)]);
    let give_up = async {
        let stopped = async {
            app.shutdown.clone().draining().await;
            sleep(DRAIN_FORWARDS_MAX).await;
        };
        tokio::select! {
            () = too_late => "it did not respond in time",
            () = stopped => "this server is shutting down",
        }
    };
    // The caller is unauthenticated, so causes and addresses go only to the log.
    let region = &link.peer.name;
    let unavailable =
        || ApiError::retryable(ErrorCode::RegionUnavailable, format!("region {region} is unavailable"));
    match link.forward(request, give_up).await {
        // The URL is that of a load balancer, which has turned to its backup.
        Ok(response) if link.was_reached() && has_code(&response, ErrorCode::RegionLoop) => {
            Err(unavailable())
        }
        Ok(response) => Ok(response),
        Err(Failure::Unsent(..)) => Err(unavailable()),
        Err(Failure::Unanswered(cause)) => {
            tracing::info!(region, cause, "a forwarded request got no response");
            let detail = format!("the request was forwarded to region {region}, which did not respond");
            Err(ApiError::retryable(ErrorCode::OutcomeUnknown, detail))
        }
    }
}

pub(super) fn has_code(response: &Response, code: ErrorCode) -> bool {
    response.headers().get(ERROR_CODE).is_some_and(|own| own == code.as_str())
}

pub(super) fn with_path(uri: &Uri, mut path: String) -> Result<Uri, ApiError> {
    path.extend(uri.query().into_iter().flat_map(|query| ["?", query]));
    let changed = axum::http::uri::Builder::from(uri.clone()).path_and_query(path).build();
    changed.map_err(|error| ApiError::new(ErrorCode::NotFound, format!("the path is invalid: {error}")))
}

fn misdirected(app: &App, meant_for: Option<&HeaderValue>) -> ApiError {
    let Some(meant) = meant_for.and_then(|name| name.to_str().ok()) else {
        let detail =
            "a send reached a server without --region: give all servers of a region the same options";
        return ApiError::new(ErrorCode::RegionLoop, detail);
    };
    let reached =
        app.regions.as_ref().map_or("without --region".to_owned(), |own| format!("of region {}", own.own));
    let detail = format!(
        "a request for region {meant} was forwarded to a server {reached}: check --peer-region {meant}=URL"
    );
    ApiError::new(ErrorCode::RegionLoop, detail)
}
