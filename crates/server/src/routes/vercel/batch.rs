//! Batch sends, one message per part. An invalid part fails individually within a successful response.
//!
//! Messages are stored in commits of up to [`COMMIT_BYTES`], usually one per batch. A chunked payload is
//! stored separately. If a commit is refused, for example because the environment is full, all remaining
//! messages fail. If none was stored, the request fails.

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use bytes::Bytes;
use futures_util::future::join_all;
use millpond_api::limits::VERCEL_BATCH_BYTES_MAX;
use millpond_api::vercel::TRACE_HEADERS;
use millpond_api::vercel::answer::{BatchResult, JSON, render_results};
use millpond_api::vercel::multipart::{self, Part};
use millpond_api::{ErrorCode, EventData, Fault};
use millpond_rules::limits::CHUNK_BYTES;
use millpond_rules::queue::{Require, Send, Sent, Settle};
use millpond_rules::requests;

use super::send::answered_id;
use super::{Call, Refusal};
use crate::app::App;
use crate::error::ApiError;
use crate::regions::deferred::{OUTAGES, SEND_ID};
use crate::routes::convert::message::{content_of, new_message};
use crate::routes::envelope::ERROR_CODE;
use crate::routes::incoming::{self, Draft};

/// The size limit for a commit of several messages, which bounds how long other requests wait for it.
const COMMIT_BYTES: usize = 1 << 20;

const _: () = assert!(CHUNK_BYTES <= COMMIT_BYTES);

/// How the message of a part is sent.
enum Order<'a> {
    /// Separately, because its payload is chunked.
    Alone(Box<Draft<'a>>, Bytes),
    /// In a commit with other messages.
    Together(Send),
}

pub(crate) async fn send(app: &App, call: &Call<'_>, body: Body) -> Result<Response, Refusal> {
    let content_type = call.header("content-type").unwrap_or_default();
    let boundary = match std::str::from_utf8(content_type) {
        Ok(text) => multipart::boundary_of(text)?,
        Err(_) => {
            let shown = String::from_utf8_lossy(content_type);
            return Err(Fault::new("multipart/mixed with a boundary").at("Content-Type", &shown).into());
        }
    };
    let body = app.bodies.read(body, VERCEL_BATCH_BYTES_MAX).await?;
    let parts = multipart::parse(&body, &boundary)?;
    if call.headers.contains_key(SEND_ID) {
        return send_separately(app, call, &body, &parts).await;
    }
    Ok(respond(&send_in_commits(app, call, &body, &parts).await?))
}

fn respond(results: &[BatchResult]) -> Response {
    let mut response = Response::new(Body::from(render_results(results)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    response
}

/// Sends the parts of a batch that may be deferred. Each has an ID of its own, because it is relocated alone.
async fn send_separately(
    app: &App,
    call: &Call<'_>,
    body: &Bytes,
    parts: &[Part<'_>],
) -> Result<Response, Refusal> {
    // A chunked part takes several commits, as does the first if it creates the topic. Later parts must not overtake them.
    let is_quick = |&(at, part): &(usize, &Part<'_>)| at > 0 && part.payload.len() <= CHUNK_BYTES;
    let numbered: Vec<_> = parts.iter().enumerate().collect();
    let runs: Vec<_> = numbered.chunk_by(|one, next| is_quick(one) && is_quick(next)).collect();
    let mut results = Vec::new();
    for run in runs {
        results.extend(join_all(run.iter().map(|&(at, part)| send_part(app, call, body, at, part))).await);
    }
    let is_stored =
        |result: &Result<_, _>| matches!(result, Ok(BatchResult::Sent { .. } | BatchResult::Deferred));
    // The batch's error must show that a part may be stored, or else that its region is down.
    let errors =
        results.iter().enumerate().filter_map(|(at, result)| Some((at, result.as_ref().err()?.code())));
    let worst = errors.min_by_key(|(_, code)| (*code != ErrorCode::OutcomeUnknown, !OUTAGES.contains(code)));
    if let Some((at, _)) = worst.filter(|_| !results.iter().any(is_stored)) {
        results.swap_remove(at)?;
    }
    let results: Vec<_> =
        results.into_iter().map(|result| result.unwrap_or_else(|error| failed(&error.into()))).collect();
    let mut response = respond(&results);
    // After an outage, the server that gave the batch its ID defers all of it. No part is stored twice.
    response
        .headers_mut()
        .extend(worst.map(|(_, code)| (ERROR_CODE, HeaderValue::from_static(code.as_str()))));
    Ok(response)
}

/// An invalid part is a result, and a failure to store a valid one is an error.
async fn send_part(
    app: &App,
    call: &Call<'_>,
    body: &Bytes,
    at: usize,
    part: &Part<'_>,
) -> Result<BatchResult, ApiError> {
    let draft = match draft_of(call, at, part) {
        Ok(draft) => draft,
        Err(invalid) => return Ok(failed(&invalid.into())),
    };
    Ok(match call.store(app, draft, Body::from(body.slice_ref(part.payload))).await? {
        Some(sent) => BatchResult::Sent { message_id: answered_id(&sent)? },
        None => BatchResult::Deferred,
    })
}

async fn send_in_commits(
    app: &App,
    call: &Call<'_>,
    body: &Bytes,
    parts: &[Part<'_>],
) -> Result<Vec<BatchResult>, Refusal> {
    let mut batch = Batch { results: Vec::new(), stored: false };
    let mut commit = Commit::default();
    for (at, part) in parts.iter().enumerate() {
        batch.results.push(None);
        match order_of(call, body, at, part) {
            Ok(Order::Together(send)) if commit.takes(&send) => commit.push(at, send),
            Ok(Order::Together(send)) => {
                batch.store(app, call, std::mem::take(&mut commit)).await?;
                commit.push(at, send);
            }
            Ok(Order::Alone(draft, payload)) => {
                batch.store(app, call, std::mem::take(&mut commit)).await?;
                let sent = incoming::send(app, *draft, Body::from(payload)).await;
                batch.note(&[at], sent.map(|sent| vec![sent]).map_err(Into::into))?;
            }
            Err(refusal) => batch.results[at] = Some(failed(&refusal)),
        }
    }
    batch.store(app, call, commit).await?;
    Ok(batch.results.into_iter().flatten().collect())
}

fn draft_of<'a>(call: &'a Call<'_>, at: usize, part: &Part<'_>) -> Result<Draft<'a>, ApiError> {
    let of_call = |name: &str| TRACE_HEADERS.contains(&name).then(|| call.header(name)).flatten();
    call.draft(at, |name| part.header(name).or_else(|| of_call(name)))
}

/// Converts a part to a send.
fn order_of<'a>(call: &'a Call<'_>, body: &Bytes, at: usize, part: &Part<'_>) -> Result<Order<'a>, Refusal> {
    let draft = draft_of(call, at, part)?;
    if part.payload.len() > CHUNK_BYTES {
        return Ok(Order::Alone(Box::new(draft), body.slice_ref(part.payload)));
    }
    let Draft { queue, mut event, options, key, .. } = draft;
    event.data = EventData::from_body(event.text("datacontenttype"), part.payload.to_vec());
    Ok(Order::Together(Send {
        queue,
        messages: vec![new_message(content_of(event), options)],
        idempotency: key.with_digest(None),
    }))
}

fn failed(refusal: &Refusal) -> BatchResult {
    BatchResult::Failed {
        status: refusal.status(),
        error: refusal.text().to_owned(),
        retryable: refusal.is_retryable(),
    }
}

/// Messages that are stored together, with their indexes in the batch.
#[derive(Default)]
struct Commit {
    places: Vec<usize>,
    sends: Vec<Send>,
    bytes: usize,
}

impl Commit {
    fn takes(&self, send: &Send) -> bool {
        self.sends.is_empty() || self.bytes + bytes_of(send) <= COMMIT_BYTES
    }

    fn push(&mut self, at: usize, send: Send) {
        self.bytes += bytes_of(&send);
        self.places.push(at);
        self.sends.push(send);
    }
}

fn bytes_of(send: &Send) -> usize {
    send.messages.iter().map(|message| message.content.held_bytes()).sum()
}

struct Batch {
    /// The result of each part, or `None` while it is pending.
    results: Vec<Option<BatchResult>>,
    stored: bool,
}

impl Batch {
    async fn store(&mut self, app: &App, call: &Call<'_>, commit: Commit) -> Result<(), Refusal> {
        let Commit { places, sends, .. } = commit;
        if places.is_empty() {
            return Ok(());
        }
        self.note(&places, send_together(app, call, sends).await)
    }

    /// Records the result for the parts at these indexes.
    fn note(&mut self, places: &[usize], result: Result<Vec<Sent>, Refusal>) -> Result<(), Refusal> {
        match result {
            Ok(sent) => {
                self.stored = true;
                for (&at, sent) in places.iter().zip(&sent) {
                    self.results[at] = Some(BatchResult::Sent { message_id: answered_id(sent)? });
                }
            }
            Err(refusal) if self.stored => {
                places.iter().for_each(|&at| self.results[at] = Some(failed(&refusal)));
            }
            Err(refusal) => return Err(refusal),
        }
        Ok(())
    }
}

async fn send_together(app: &App, call: &Call<'_>, sends: Vec<Send>) -> Result<Vec<Sent>, Refusal> {
    let settle = Settle { settlements: Vec::new(), sends, require: Require::All };
    let (_, sent) =
        app.ask_creating(&call.environment, &call.log().1, requests::settle(settle)).await??.outcome;
    Ok(sent)
}
