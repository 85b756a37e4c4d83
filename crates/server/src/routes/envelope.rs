//! The pipeline of every request: route, check the caller (`guard`, `access`), run the handler, write any
//! error, and record metrics and logs (`request`).
//!
//! An error travels as an [`ApiError`] in the response's extensions. Here it gets the request id and a body
//! in the format of the request's protocol. Its internal cause goes only to the log, under the same id.

use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{ACCEPT_ENCODING, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use http_body::Body as _;
use millpond_api::ErrorCode;
use tracing::Instrument as _;

use crate::access::{Audit, CALLER, Caller, guard};
use crate::app::App;
use crate::error::ApiError;
use crate::http::content_coding::{self, Coding};
use crate::http::extract::{ResourcePath, Target};
use crate::http::payloads::{SHARE, take_share};
use crate::http::preconditions;
use crate::http::problem::write_error;
use crate::operation::{Permission, Protocol};
use crate::peers::{self, Served};
use crate::regions::deferred::Deferral;
use crate::regions::routing;
use crate::request::{Observed, Observer, PHASES, Phases, REQUEST_ID};
use crate::routes::operations::{Handler, Operation};
use crate::routes::router::{ROUTER, Routed};
use crate::routes::vercel::{Call, Refusal, Refused};
use crate::routes::{hiding, sylphx};

/// The code of an error, whatever the format of its body.
pub(crate) const ERROR_CODE: HeaderName = HeaderName::from_static("millpond-error-code");

/// Serves one request.
pub(crate) async fn serve(State(app): State<Arc<App>>, mut request: Request) -> Response {
    if routing::applies(&app, &request) {
        match Box::pin(routing::route(&app, request)).await {
            Served::Here(returned) => request = returned,
            Served::Elsewhere(response) => return response,
        }
    }
    serve_in_region(&app, request).await
}

/// Serves a request here, or through the server that owns its environment.
pub(crate) async fn serve_in_region(app: &App, mut request: Request) -> Response {
    if let Some(peers) = app.peers.as_ref().filter(|peers| !peers.servers.is_alone()) {
        match Box::pin(peers.route(app, request)).await {
            Served::Here(returned) => request = returned,
            Served::Elsewhere(response) => return response,
        }
    }
    let (parts, body) = request.into_parts();
    let routed = ROUTER.route(&parts.method, parts.uri.path());
    let protocol = routed.protocol;
    let mut observed = Observed::begin(&app.observer, &parts, routed.label);
    let span = observed.span.clone();
    let id = observed.id.clone();
    let dispatched = async {
        let result = dispatch(app, routed, &parts, body, id.to_str().unwrap_or_default()).await;
        (result, take_share())
    };
    let mut work = pin!(PHASES.scope(Phases::default(), SHARE.scope(Cell::default(), dispatched)));
    let (result, share) = work.as_mut().instrument(span.clone()).await;
    let _inside = span.enter();
    let result = result.map_err(|error| match parts.extensions.get::<Deferral>() {
        Some(deferral) => deferral.explain(error),
        None => error.with_reset(app.engine.now()),
    });
    // RFC 9110 allows `Accept-Encoding` in a 415 only if the coding was the cause.
    let refuses_coding = result.as_ref().is_err_and(|error| error.code() == ErrorCode::UnsupportedMediaType)
        && Coding::of(&parts.headers).is_err();
    let held = result.and_then(|response| app.responses.hold(response, share, parts.extensions.get()));
    let mut response = finish(&mut observed, protocol, held.into_response(), work.take_value());
    if refuses_coding {
        response.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static(content_coding::ACCEPTED));
    }
    response
}

/// Runs the checks that apply to every operation, then its handler. Only the handler reads the body.
async fn dispatch(
    app: &App,
    routed: Routed<'_>,
    parts: &Parts,
    body: Body,
    id: &str,
) -> Result<Response, ApiError> {
    let is_public =
        routed.operation.as_ref().is_ok_and(|operation| operation.permission == Permission::Public);
    check_sender(app, parts, is_public)?;
    let caller =
        if is_public { app.access.anonymous() } else { app.access.authenticate(app, &parts.headers).await? };
    let operation = routed.operation?;
    let target = app.target(routed.parameters, &caller)?;
    let mut audit = Audit::begin(&caller, operation, &target, parts, id);
    let result = match authorize(app, &caller, operation, &target) {
        Err(refusal) => Err(refusal),
        Ok(()) if routed.protocol == Protocol::Sylphx => {
            Box::pin(CALLER.scope(Arc::clone(&caller), run_for_sylphx(app, operation, target, parts, body)))
                .await
        }
        Ok(()) => CALLER.scope(Arc::clone(&caller), run(app, operation, target, parts, body)).await,
    };
    if let Some(audit) = &mut audit {
        audit.status = Some(result.as_ref().map_or_else(ApiError::status, Response::status));
    }
    result
}

pub(super) fn authorize(
    app: &App,
    caller: &Caller,
    operation: &Operation,
    target: &Target<'_>,
) -> Result<(), ApiError> {
    caller.authorize(operation, target)?;
    match &app.regions {
        Some(regions) => regions.protect(&target.environment, caller, operation.permission),
        None => Ok(()),
    }
}

/// Refuses a request that was meant for another server, or that a foreign web page sent.
pub(crate) fn check_sender(app: &App, parts: &Parts, is_public: bool) -> Result<(), ApiError> {
    let checks_host = !app.access.is_enforced() || app.hosts.is_restricted() && !is_public;
    // A front removes the header from the requests that are meant for it.
    if parts.headers.contains_key(peers::FORWARDED_TO) {
        return Err(peers::misdirected());
    }
    guard::check(checks_host.then_some(&app.hosts), parts)
}

async fn run_for_sylphx(
    app: &App,
    operation: &Operation,
    target: Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    sylphx::prepare(app, operation, &target).await?;
    sylphx::translate(operation, run(app, operation, target, parts, body).await?).await
}

pub(super) async fn run(
    app: &App,
    operation: &Operation,
    target: Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    if hiding::applies() {
        return Box::pin(hiding::filtered(&operation.entry, handle(app, operation, target, parts, body)))
            .await;
    }
    handle(app, operation, target, parts, body).await
}

async fn handle(
    app: &App,
    operation: &Operation,
    target: Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    preconditions::check(operation, &parts.headers)?;
    if operation.permission == Permission::Sends {
        app.check_durability()?;
    }
    let body = content_coding::decode(&parts.headers, body)?;
    match operation.handler {
        Handler::Plain(handler) => handler(app, &target, parts, body).await,
        Handler::Resource(kind, handler) => handler(app, &ResourcePath::new(kind, target), parts, body).await,
        Handler::Vercel(push_token, handler) => Ok(match Call::read(app, target, parts, push_token).await {
            Ok(call) => handler(app, &call, body).await.into_response(),
            Err(refusal) => refusal.into_response(),
        }),
    }
}

/// Copies what [`refuse`] needs of a request.
pub(crate) fn head_of(request: &Request) -> Parts {
    let (mut head, ()) = Request::new(()).into_parts();
    head.method = request.method().clone();
    head.uri = request.uri().clone();
    head.headers.extend(request.headers().get(REQUEST_ID).map(|id| (REQUEST_ID, id.clone())));
    head
}

/// Writes the response to a request that was refused before it entered the pipeline.
pub(crate) fn refuse(observer: &Arc<Observer>, head: &Parts, error: ApiError) -> Response {
    let routed = ROUTER.route(&head.method, head.uri.path());
    finish(&mut Observed::begin(observer, head, routed.label), routed.protocol, error.into_response(), None)
}

/// Counts and logs the error of a response, and writes its body.
pub(super) fn render_error(observed: &Observed, protocol: Protocol, mut response: Response) -> Response {
    if protocol == Protocol::Vercel
        && let Some(error) = response.extensions_mut().remove::<ApiError>()
    {
        response = Refusal::from(error).into_response();
    }
    if let Some(error) = response.extensions_mut().remove::<ApiError>() {
        observed.refused(error.code(), error.cause_to_log());
        response.headers_mut().insert(ERROR_CODE, HeaderValue::from_static(error.code().as_str()));
        write_error(&mut response, protocol, error, observed.id());
    } else if let Some(Refused { code, cause }) = response.extensions_mut().remove() {
        observed.refused(code, cause.as_deref());
        response.headers_mut().insert(ERROR_CODE, HeaderValue::from_static(code.as_str()));
    }
    response
}

fn finish(
    observed: &mut Observed,
    protocol: Protocol,
    response: Response,
    phases: Option<Phases>,
) -> Response {
    let mut response = render_error(observed, protocol, response);
    observed.end(response.status().as_u16(), response.body().size_hint().exact(), phases.as_ref());
    response.headers_mut().insert(REQUEST_ID, observed.id.clone());
    if protocol == Protocol::Sylphx {
        response.headers_mut().insert(sylphx::REQUEST_ID, observed.id.clone());
    }
    if response.status() == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

#[cfg(test)]
mod tests;
