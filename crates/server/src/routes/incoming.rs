//! Sends a message whose payload is the request body. A payload of one chunk is an ordinary send; a larger
//! one is stored as it arrives.
//!
//! An upload in flight is lost if its environment is reopened after a storage failure. The client can retry.

use std::sync::Arc;

use axum::body::Body;
use http_body::Body as _;
use millpond_api::send::SendOptions;
use millpond_api::{Event, EventData};
use millpond_rules::command::Idempotency;
use millpond_rules::id::UploadId;
use millpond_rules::limits::{CHUNK_BYTES, WAIT_MAX};
use millpond_rules::queue::{
    AppendUpload, BeginUpload, CreateQueue, Data, DataKind, FinishUpload, MessageContent, NewMessage, Send,
    Sent,
};
use millpond_rules::requests::{self, Request};
use millpond_runtime::Answer;

use crate::app::App;
use crate::error::ApiError;
use crate::http::bodies::Share;
use crate::http::extract::{self, Environment};
use crate::http::idempotency::{CallDigest, Key};
use crate::http::pieces::Pieces;
use crate::request::Phases;
use crate::routes::convert::message::{content_of, new_message};

/// A message without its payload.
pub(crate) struct Draft<'a> {
    pub(crate) environment: &'a Environment,
    /// The destination.
    pub(crate) queue: Box<str>,
    /// The resources to create if they are missing.
    pub(crate) create_if_missing: Vec<CreateQueue>,
    /// The event, without data.
    pub(crate) event: Event,
    pub(crate) options: SendOptions,
    pub(crate) key: Key,
    /// The request's digest, before the body is added. `None` makes the key match any request.
    pub(crate) digest: Option<CallDigest>,
    /// A second key, under which another region sends the message.
    pub(crate) once: Option<Idempotency>,
}

impl Draft<'_> {
    async fn submit<T>(&self, app: &App, request: Request<T>) -> Result<Answer<T>, ApiError> {
        app.submit_creating(self.environment, &self.create_if_missing, request).await
    }

    async fn send_whole(mut self, app: &App, data: Vec<u8>) -> Result<Sent, ApiError> {
        self.event.data = EventData::from_body(self.event.text("datacontenttype"), data);
        let event = std::mem::replace(&mut self.event, Event { attributes: Vec::new(), data: None });
        let messages = vec![new_message(content_of(event), self.options)];
        let idempotency = self.take_key();
        let send = requests::send(Send { queue: self.queue.clone(), messages, idempotency });
        Ok(self.submit_once(app, send).await?.outcome)
    }

    /// Creates the message. A repeat under `once` is another attempt at one request, so its caller sent no duplicate.
    async fn submit_once(&mut self, app: &App, request: Request<Sent>) -> Result<Answer<Sent>, ApiError> {
        let once = self.once.take();
        let has_id = once.is_some();
        let mut answer = self.submit(app, request.once(once)).await?;
        if has_id && answer.repeated {
            answer.outcome.repeated = false;
        }
        Ok(answer)
    }

    fn take_key(&mut self) -> Option<Idempotency> {
        std::mem::take(&mut self.key).with_digest(self.digest.take())
    }
}

/// Sends a message with this body as its payload.
pub(crate) async fn send(app: &App, mut draft: Draft<'_>, body: Body) -> Result<Sent, ApiError> {
    extract::check_declared_length(&body, app.data_bytes_max)?;
    let told = body.size_hint().exact();
    let chunk = u64::try_from(CHUNK_BYTES).unwrap_or(u64::MAX);
    if told.is_some_and(|told| told <= chunk) {
        let body = app.bodies.read(body, CHUNK_BYTES).await?;
        if let Some(digest) = &mut draft.digest {
            digest.add_body(&body);
        }
        return draft.send_whole(app, Vec::from(body)).await;
    }
    let pieces = Pieces::new(body, app.data_bytes_max, draft.digest.take());
    let message = new_message(large_content(&draft.event, told.unwrap_or(0)), draft.options);
    let upload = Upload { app, message, draft, pieces };
    match told {
        Some(_) => upload.run(Vec::new()).await,
        None => upload.run_without_length().await,
    }
}

/// Builds the stored content of an event with a chunked payload. Such a payload is only ever returned as raw
/// bytes, so its kind is always binary.
fn large_content(event: &Event, bytes: u64) -> MessageContent {
    MessageContent {
        attributes: event.attributes_json().into_boxed_str(),
        data_kind: DataKind::Binary,
        data: Data::Chunked { bytes },
    }
}

/// A large body that is being stored.
struct Upload<'a> {
    app: &'a App,
    draft: Draft<'a>,
    message: NewMessage,
    pieces: Pieces,
}

impl Upload<'_> {
    /// Stores a body of unknown length, which may still fit into one chunk.
    async fn run_without_length(mut self) -> Result<Sent, ApiError> {
        let app = self.app;
        let mut share = app.bodies.share(0)?;
        let first = next(app, &mut self.pieces, Some(&mut share)).await?;
        let second = match &first {
            Some(first) if first.len() == CHUNK_BYTES => {
                next(app, &mut self.pieces, Some(&mut share)).await?
            }
            _ => None,
        };
        if second.is_none() {
            let data = first.map_or_else(Vec::new, |first| first.to_vec());
            let Self { mut draft, pieces, .. } = self;
            draft.digest = pieces.digest;
            return draft.send_whole(app, data).await;
        }
        share.grow_to(2 * CHUNK_BYTES)?;
        let sent = self.run(first.into_iter().chain(second).collect()).await;
        drop(share);
        sent
    }

    /// Stores the chunks in `read` and the rest of the body, then creates the message.
    async fn run(mut self, read: Vec<Arc<[u8]>>) -> Result<Sent, ApiError> {
        let begin = requests::begin_upload(BeginUpload {
            queue: self.draft.queue.clone(),
            message: self.message.clone(),
            key: self.draft.key.text().map(Into::into),
            wait: WAIT_MAX,
            // The engine assigns the ID.
            waiter: millpond_rules::command::WaiterId(0),
        });
        Phases::may_wait(WAIT_MAX);
        // If the upload is abandoned, dropping the receipt makes the engine remove its chunks.
        let Answer { outcome: upload, receipt, .. } = self.draft.submit(self.app, begin).await?;

        match upload {
            Some(upload) => self.store(upload, read).await?,
            None => while next(self.app, &mut self.pieces, None).await?.is_some() {},
        }
        let Self { app, mut draft, mut message, pieces } = self;
        message.content = Arc::new(MessageContent {
            data: Data::Chunked { bytes: pieces.bytes },
            ..Arc::unwrap_or_clone(message.content)
        });
        draft.digest = pieces.digest;
        let idempotency = draft.take_key();
        let send = Send { queue: draft.queue.clone(), messages: vec![message], idempotency };
        let finish = requests::finish_upload(FinishUpload { upload, send });
        let Answer { outcome: sent, repeated, .. } = draft.submit_once(app, finish).await?;
        if let Some(receipt) = receipt.filter(|_| !repeated) {
            receipt.delivered();
        }
        Ok(sent)
    }

    /// Stores the chunks, reading the next one while the previous one commits.
    async fn store(&mut self, upload: UploadId, read: Vec<Arc<[u8]>>) -> Result<(), ApiError> {
        let (app, environment) = (self.app, self.draft.environment);
        let mut number = 0;
        let mut append = |data: Arc<[u8]>| {
            let append = AppendUpload { upload, number, data };
            number += 1;
            async move { app.submit(environment, requests::append_upload(append)).await.map(drop) }
        };
        for data in read {
            append(data).await?;
        }
        let mut piece = next(app, &mut self.pieces, None).await?;
        while let Some(data) = piece {
            let ((), following) = tokio::try_join!(append(data), next(app, &mut self.pieces, None))?;
            piece = following;
        }
        Ok(())
    }
}

async fn next(
    app: &App,
    pieces: &mut Pieces,
    share: Option<&mut Share<'_>>,
) -> Result<Option<Arc<[u8]>>, ApiError> {
    let piece = pieces.next(share).await?;
    app.bodies.count_received(piece.as_ref().map_or(0, |piece| piece.len()));
    Ok(piece)
}
