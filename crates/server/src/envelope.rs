//! The pipeline of every request: route, check the caller (`guard`), run the handler, write any error, and
//! record metrics and logs (`request`).
//!
//! An error travels as an [`ApiError`] in the response's extensions. Here it gets the request id and a body
//! in the format of the request's protocol. Its internal cause goes only to the log, under the same id.

use std::pin::pin;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::HeaderValue;
use axum::http::header::{ALLOW, CONTENT_RANGE, CONTENT_TYPE, RETRY_AFTER};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use http_body::Body as _;
use millpond_api::{ErrorCode, problem};
use tracing::Instrument as _;

use crate::app::App;
use crate::error::ApiError;
use crate::extract::{ResourcePath, Target};
use crate::guard;
use crate::operations::Handler;
use crate::request::{Observed, PHASES, Phases, REQUEST_ID};
use crate::router::{Protocol, ROUTER, Routed};
use crate::vercel::{Call, Refusal, Refused};

/// Serves one request.
pub(crate) async fn serve(State(app): State<Arc<App>>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let routed = ROUTER.route(&parts.method, parts.uri.path());
    let protocol = routed.protocol;
    let mut observed = Observed::begin(&app.observer, &parts, routed.label);
    let span = observed.span.clone();
    let mut work = pin!(PHASES.scope(Phases::default(), dispatch(&app, routed, &parts, body)));
    let result = work.as_mut().instrument(span.clone()).await;
    let _inside = span.enter();
    let held = result.and_then(|response| app.answers.hold(response, parts.extensions.get()));
    finish(&mut observed, protocol, held.into_response(), work.take_value())
}

/// Runs the checks that apply to every operation, then its handler. Only the handler reads the body.
async fn dispatch(app: &App, routed: Routed<'_>, parts: &Parts, body: Body) -> Result<Response, ApiError> {
    guard::check(&app.hosts, &parts.uri, &parts.headers)?;
    let operation = routed.operation?;
    let target = Target::resolve(app, routed.parameters)?;
    match operation.handler {
        Handler::Plain(handler) => handler(app, &target, parts, body).await,
        Handler::Resource(kind, handler) => handler(app, &ResourcePath::new(kind, target), parts, body).await,
        Handler::Vercel(push_token, handler) => Ok(match Call::read(app, target, parts, push_token).await {
            Ok(call) => handler(app, &call, body).await.into_response(),
            Err(refusal) => refusal.into_response(),
        }),
    }
}

fn finish(
    observed: &mut Observed,
    protocol: Protocol,
    mut response: Response,
    phases: Option<Phases>,
) -> Response {
    if protocol == Protocol::Vercel
        && let Some(error) = response.extensions_mut().remove::<ApiError>()
    {
        response = Refusal::from(error).into_response();
    }
    if let Some(error) = response.extensions_mut().remove::<ApiError>() {
        observed.refused(error.code());
        write_error(&mut response, error, observed.id());
    } else if let Some(Refused { code, cause }) = response.extensions_mut().remove() {
        observed.refused(code);
        log_refusal(observed.id(), code, cause.as_deref());
    }
    observed.end(response.status().as_u16(), response.body().size_hint().exact(), phases.as_ref());
    response.headers_mut().insert(REQUEST_ID, observed.id.clone());
    response
}

pub(crate) fn write_error(response: &mut Response, error: ApiError, id: &str) {
    log_refusal(id, error.code(), error.cause());
    if let Some(allow) = error.allow() {
        response.headers_mut().insert(ALLOW, HeaderValue::from_static(allow));
    }
    if let Some(total) = error.total()
        && let Ok(range) = HeaderValue::try_from(format!("bytes */{total}"))
    {
        response.headers_mut().insert(CONTENT_RANGE, range);
    }
    let problem = error.problem(id);
    if let Some(milliseconds) = problem.retry_after_ms {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(milliseconds.div_ceil(1_000)));
    }
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(problem::MEDIA_TYPE));
    *response.body_mut() = Body::from(problem.render());
}

/// What went on inside goes to the log alone.
fn log_refusal(id: &str, code: ErrorCode, cause: Option<&str>) {
    match cause {
        Some(cause) => tracing::error!(request_id = id, %code, cause, "request failed"),
        None => tracing::debug!(request_id = id, %code, "request refused"),
    }
}
