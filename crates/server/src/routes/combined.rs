//! Serves one call of a combined request with the checks, handler, metrics and errors of a request of its own.

use std::borrow::Cow;
use std::cell::Cell;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Method, Uri};
use axum::response::{IntoResponse as _, Response};
use tracing::Instrument as _;

use crate::access::caller;
use crate::app::App;
use crate::http::combined::{COMBINED, Call, Input};
use crate::http::extract::Target;
use crate::http::payloads::{SHARE, take_share};
use crate::operation::Protocol;
use crate::request::{Observed, PHASES, Phases};
use crate::routes::envelope;
use crate::routes::router::ROUTER;

pub(crate) async fn serve(
    app: &App,
    request: &Target<'_>,
    parts: &Parts,
    call: Call,
    jobs_per_fetch: usize,
) -> Response {
    let (parts, body) = match call.input {
        Input::Body(bytes) => (Cow::Borrowed(parts), bytes.into()),
        Input::Query(uri) => (Cow::Owned(head_of_get(parts, uri)), Body::empty()),
    };
    let parts = parts.as_ref();
    let routed = ROUTER.route(&parts.method, &call.path);
    let mut observed = Observed::begin(&app.observer, parts, routed.label);
    let span = observed.span.clone();
    let handled = async {
        let (caller, operation) = (caller(), routed.operation?);
        if !call.is_first {
            caller.admit(&app.engine)?;
        }
        let target = Target { environment: request.environment.clone(), parameters: routed.parameters };
        envelope::authorize(app, &caller, operation, &target)?;
        let response = envelope::run(app, operation, target, parts, body).await?;
        app.responses.hold(response, take_share(), parts.extensions.get())
    };
    let scoped = COMBINED
        .scope(jobs_per_fetch, PHASES.scope(Phases::default(), SHARE.scope(Cell::default(), handled)));
    let result = scoped.instrument(span.clone()).await.map_err(|error| error.with_reset(app.engine.now()));
    let _inside = span.enter();
    let response = envelope::render_error(&observed, Protocol::Native, result.into_response());
    // The combined request counts the bytes, and warns if it is slow.
    observed.end(response.status().as_u16(), None, None);
    response
}

fn head_of_get(shared: &Parts, uri: Uri) -> Parts {
    let mut head = shared.clone();
    head.method = Method::GET;
    head.uri = uri;
    head
}
