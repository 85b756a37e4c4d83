//! Serves independent calls on several job queues in one request.

use axum::body::{Body, Bytes, HttpBody as _, to_bytes};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Request, Uri};
use axum::response::Response;
use futures_util::future::join_all;
use millpond_api::job as request;
use millpond_api::shape::Parsed;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use uuid::Uuid;

use super::read;
use crate::app::App;
use crate::error::ApiError;
use crate::http::combined::{Call, Input, jobs_per_fetch};
use crate::http::delivery::{Deliveries, ReceiptBody};
use crate::http::extract::Target;
use crate::http::responses::SelfReserved;
use crate::request::Phases;
use crate::routes::combined;
use crate::routes::handlers::{JSON, json};
use crate::routes::in_place::in_place;

/// Room for the JSON around the body of a result.
const RESULT_OVERHEAD_BYTES: usize = 40;

pub(crate) async fn combine(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let bytes = read(app, parts, body).await?;
    let body = request::COMBINE.parse(&bytes)?;
    let collected = Deliveries::default();
    let (mut head, ()) = Request::new(()).into_parts();
    head.method = parts.method.clone();
    head.headers.insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    if let Some(version) = parts.headers.get(request::step::VERSION_HEADER) {
        head.headers.insert(request::step::VERSION_HEADER, version.clone());
    }
    head.extensions.insert(collected.clone());

    let mut calls = Vec::new();
    for (index, call) in body.get("calls").items().iter().enumerate() {
        calls.push(call_of(call, index, &bytes)?);
    }
    let share = app.combined.reserve(&target.environment.text, &calls).await?;
    let jobs_per_fetch = jobs_per_fetch(&calls);
    let served: Vec<_> = calls
        .into_iter()
        .map(|call| Box::pin(combined::serve(app, target, &head, call, jobs_per_fetch)))
        .collect();
    let text = render(Phases::engine(in_place(app, join_all(served))).await).await?;
    for mut permit in share {
        drop(permit.split(permit.num_permits().saturating_sub(text.len().div_ceil(1 << 10))));
        collected.hold(text.len(), permit);
    }
    let body = ReceiptBody::combining(text.into(), &collected, parts.extensions.get().cloned());
    let mut response = json(Body::new(body));
    response.extensions_mut().insert(SelfReserved);
    Ok(response)
}

/// Returns the request that a call stands for. `bytes` is the text from which it was parsed.
fn call_of(call: &Parsed<'_>, index: usize, bytes: &Bytes) -> Result<Call, ApiError> {
    let [queue, verb, body] = ["queue", "verb", "body"].map(|name| call.get(name).text().unwrap_or_default());
    let posted = || Input::Body(bytes.slice_ref(body.as_bytes()));
    let field = || format!("calls[{index}].job");
    let (path, input) = match (verb, call.get("job").uuid().map(Uuid::from_u128)) {
        ("call", Some(job)) => (format!("/v1/jobQueues/{queue}/jobs/{job}:call"), posted()),
        ("steps", Some(job)) => (format!("/v1/jobQueues/{queue}/jobs/{job}/steps"), query_of(body)?),
        ("call" | "steps", None) => return Err(ApiError::missing(&field())),
        (_, Some(job)) => {
            return Err(ApiError::field(
                field(),
                job.to_string(),
                format!("{verb} takes no job; only call and steps do"),
            ));
        }
        (_, None) => (format!("/v1/jobQueues/{queue}:{verb}"), posted()),
    };
    Ok(Call { path, input, is_first: index == 0 })
}

fn query_of(body: &str) -> Result<Input, ApiError> {
    let parameters = request::COMBINED_STEPS.parse(body.as_bytes())?;
    let known = utf8_percent_encode(parameters.get("known").text().unwrap_or_default(), NON_ALPHANUMERIC);
    let uri = Uri::try_from(format!("/?known={known}"));
    uri.map(Input::Query).map_err(|error| ApiError::internal(error.to_string()))
}

/// Renders a [`millpond_api::response::JobCallResults`] without parsing the bodies again.
async fn render(responses: Vec<Response>) -> Result<Vec<u8>, ApiError> {
    // Growing the buffer would take up to three times its size.
    let size = |response: &Response| response.body().size_hint().lower() as usize + RESULT_OVERHEAD_BYTES;
    let mut text = Vec::with_capacity(responses.iter().map(size).sum());
    text.extend_from_slice(br#"{"results":["#);
    for (index, response) in responses.into_iter().enumerate() {
        let (comma, status) = (if index == 0 { "" } else { "," }, response.status().as_u16());
        let body = to_bytes(response.into_body(), usize::MAX).await;
        text.extend_from_slice(format!(r#"{comma}{{"status":{status},"body":"#).as_bytes());
        text.extend_from_slice(&body.map_err(|error| ApiError::internal(error.to_string()))?);
        text.push(b'}');
    }
    text.extend_from_slice(b"]}");
    Ok(text)
}
