//! Serves independent calls on several job queues in one request.

use axum::body::{Body, HttpBody as _, to_bytes};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Request};
use axum::response::Response;
use futures_util::future::join_all;
use millpond_api::job as request;

use super::read;
use crate::app::App;
use crate::error::ApiError;
use crate::http::combined::{Call, jobs_per_fetch};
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
    for call in body.get("calls").items() {
        let [queue, verb, body] =
            ["queue", "verb", "body"].map(|name| call.get(name).text().unwrap_or_default());
        let (path, body) = (format!("/v1/jobQueues/{queue}:{verb}"), bytes.slice_ref(body.as_bytes()));
        calls.push(Call { path, body, is_first: calls.is_empty() });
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
