//! Sends one message, whose payload is the request body.

use std::time::Duration;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use millpond_api::ErrorCode;
use millpond_api::vercel::answer::{DEFERRED, JSON, render_sent};
use millpond_api::vercel::event;
use millpond_api::vercel::handle::duplicate_id;
use millpond_api::vercel::header::SendHeaders;
use millpond_rules::queue::Sent;

use super::{Call, Refusal, random};
use crate::app::App;
use crate::error::ApiError;
use crate::http::idempotency::Key;
use crate::regions::deferred::{self, DEFERRABLE, SEND_ID};
use crate::routes::incoming::{self, Draft};

const MESSAGE_ID: HeaderName = HeaderName::from_static("vqs-message-id");
const FAILURE_POLL: Duration = Duration::from_millis(50);

pub(crate) async fn send(app: &App, call: &Call<'_>, body: Body) -> Result<Response, Refusal> {
    let json = (CONTENT_TYPE, HeaderValue::from_static(JSON));
    let Some(sent) = call.store(app, call.draft(0, |name| call.header(name))?, body).await? else {
        return Ok((StatusCode::ACCEPTED, [json], DEFERRED).into_response());
    };
    let id = answered_id(&sent)?;
    let body = Body::from(render_sent(&id));
    Ok((StatusCode::CREATED, [json], [(MESSAGE_ID, id)], body).into_response())
}

impl Call<'_> {
    /// Reads the headers of the request's message with this index.
    pub(super) fn draft<'h>(
        &self,
        index: usize,
        header: impl Fn(&str) -> Option<&'h [u8]>,
    ) -> Result<Draft<'_>, ApiError> {
        let SendHeaders { key, options } = SendHeaders::read(&header)?;
        let (queue, create_if_missing) = self.log();
        let id =
            self.headers.get(SEND_ID).map(|id| format!("{}-{index}", String::from_utf8_lossy(id.as_bytes())));
        Ok(Draft {
            environment: &self.environment,
            queue,
            create_if_missing,
            event: event(&self.names.topic, header)?,
            options,
            key: Key::of_vercel(key),
            digest: None,
            once: id.map(|id| deferred::key_of("Millpond-Send-Id", &id)).transpose()?,
        })
    }

    /// Stores a message in its topic, or returns `None` after deferring it.
    pub(super) async fn store(
        &self,
        app: &App,
        draft: Draft<'_>,
        body: Body,
    ) -> Result<Option<Sent>, ApiError> {
        if let Some(deferral) = self.deferral {
            let held = deferral.hold(app, draft, (&self.names.topic, self.deployment), body);
            return Box::pin(held).await.map(|()| None);
        }
        tokio::select! {
            biased;
            sent = incoming::send(app, draft, body) => sent.map(Some),
            error = self.store_failure(app), if self.headers.contains_key(DEFERRABLE) => Err(error),
        }
    }

    /// Waits until the environment's store has failed. The engine would wait longer, and may still apply the send.
    async fn store_failure(&self, app: &App) -> ApiError {
        loop {
            tokio::time::sleep(FAILURE_POLL).await;
            if app.engine.has_failed(&self.environment.text) {
                let detail = "the store has failed, and it is unknown whether the send will be stored";
                return ApiError::retryable(ErrorCode::OutcomeUnknown, detail.to_owned());
            }
        }
    }
}

/// Returns the message ID for the response. A deduplicated send gets a new ID that encodes the original's.
pub(super) fn answered_id(sent: &Sent) -> Result<String, ApiError> {
    let id = sent.ids.first().ok_or_else(|| ApiError::internal("a send without an id"))?.to_string();
    Ok(if sent.repeated { duplicate_id(&id, random()) } else { id })
}
