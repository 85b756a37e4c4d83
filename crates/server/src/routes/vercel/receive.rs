//! Receives the next messages, or one by id. It never long-polls: an empty result is a 204.
//!
//! A peek (visibility timeout 0) is empty if the group is at its concurrency limit and a page of the log
//! would have to be read.

use std::sync::Arc;

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::Response;
use millpond_api::ErrorCode;
use millpond_api::limits::VERCEL_RECEIVE_BYTES_MAX;
use millpond_api::vercel::answer::{self, Detail};
use millpond_api::vercel::handle::{group_tag, original_of, push_tag};
use millpond_api::vercel::header::{CursorFallback, ReceiveOptions};
use millpond_rules::command::WaiterId;
use millpond_rules::id::MessageId;
use millpond_rules::queue::{Data, Grant, Lease, MessageContent, MessageRef, OpenData};
use millpond_rules::time::Timestamp;
use millpond_rules::topic::{LeaseMessage, Reading, Start};
use millpond_rules::{Rejection, requests};
use millpond_runtime::Answer;

use super::response_body::Writer;
use super::{Call, Refusal};
use crate::app::App;
use crate::error::ApiError;
use crate::http::stream::DataStream;

pub(crate) async fn receive(app: &App, call: &Call<'_>, _: Body) -> Result<Response, Refusal> {
    let options = ReceiveOptions::read(|name| call.header(name))?;
    let group = call.group();
    let command = requests::lease(Lease {
        queue: group.clone(),
        max_messages: options.max_messages,
        min_messages: 1,
        visibility_timeout: options.visibility,
        wait: std::time::Duration::ZERO,
        max_wait: None,
        // The engine assigns the ID.
        waiter: WaiterId(0),
        reading: reading(call, &options),
    });
    let start = match options.cursor_fallback {
        CursorFallback::Earliest => Start::Earliest,
        CursorFallback::Latest => Start::Latest,
    };
    let answer = app.ask_creating(&call.environment, &call.group_resources(start), command).await??;
    respond(app, call, &options, group_tag(&call.names.group), answer).await
}

fn reading(call: &Call<'_>, options: &ReceiveOptions) -> Reading {
    Reading {
        unpinned: false,
        pushes: false,
        partition: call.deployment.map(Into::into),
        in_flight_max: options.max_concurrency,
        look: options.visibility.is_none(),
    }
}

pub(crate) async fn receive_by_id(app: &App, call: &Call<'_>, _: Body) -> Result<Response, Refusal> {
    let options = ReceiveOptions::read_by_id(|name| call.header(name))?;
    if let Some(original) = original_of(&call.names.id) {
        return Err(duplicate(app, call, original).await?);
    }
    let message: MessageId = call.names.id.parse().map_err(|_| Refusal::not_found())?;
    let group = call.group();
    let command = requests::lease_message(LeaseMessage {
        queue: group.clone(),
        message,
        visibility_timeout: options.visibility,
        reading: reading(call, &options),
    });
    let mut answer = app.ask(&call.environment, command.clone()).await?;
    if let Err(Rejection::QueueNotFound { .. }) = answer {
        // Do not create a group for a message that does not exist.
        find(app, call, message).await?;
        let create_if_missing = call.group_resources(Start::default());
        answer = app.ask_creating(&call.environment, &create_if_missing, command).await?;
    }
    match answer {
        Err(rejection) => Err(not_by_id(rejection, app.engine.now())),
        // This is how the handler of a header-only push gets its handle.
        Ok(answer) => respond(app, call, &options, push_tag(&call.names.group), answer).await,
    }
}

/// Fails if the message does not exist.
async fn find(app: &App, call: &Call<'_>, message: MessageId) -> Result<(), Refusal> {
    let command = requests::get_message(MessageRef { queue: call.log().0, message });
    app.ask(&call.environment, command).await??;
    Ok(())
}

/// Returns the error for the ID of a deduplicated send. It names the original message, if that still exists.
async fn duplicate(app: &App, call: &Call<'_>, original: String) -> Result<Refusal, Refusal> {
    let message = original.parse().map_err(|_| Refusal::not_found())?;
    find(app, call, message).await?;
    Ok(Refusal::new(ErrorCode::InvalidState, 409, answer::DUPLICATE)
        .with("originalMessageId", Detail::Text(original)))
}

/// Converts the rejection of a receive by ID.
fn not_by_id(rejection: Rejection, now: Timestamp) -> Refusal {
    let later = |code, until: Timestamp, text: String| {
        let milliseconds = u64::try_from(until.as_millis() - now.as_millis()).unwrap_or(0);
        Refusal::new(code, 409, text).retry_after(milliseconds.div_ceil(1_000))
    };
    match rejection {
        Rejection::AlreadySettled { .. } => Refusal::new(ErrorCode::MessageSettled, 410, ""),
        Rejection::MessageDelayed { message, until } => {
            later(ErrorCode::MessageDelayed, until, format!("message {message} is not visible yet"))
        }
        Rejection::MessageLeased { until, .. } => {
            later(ErrorCode::InvalidState, until, answer::LOCKED.to_owned())
        }
        other => other.into(),
    }
}

/// Renders as many of the granted messages as fit into one response.
async fn respond(
    app: &App,
    call: &Call<'_>,
    options: &ReceiveOptions,
    tag: u32,
    mut answer: Answer<Vec<Grant>>,
) -> Result<Response, Refusal> {
    // A peek holds no lease, so there is nothing to revoke.
    if options.visibility.is_none()
        && let Some(receipt) = answer.receipt.take()
    {
        receipt.delivered();
    }
    let fits = fitting(&answer.contents);
    answer.keep(fits);
    let Answer { outcome: grants, contents, receipt, .. } = answer;

    if grants.len() != contents.len() {
        let cause = format!("{} grants, {} contents", grants.len(), contents.len());
        return Err(ApiError::internal(cause).into());
    }
    let mut writer = Writer::new(options.form, receipt, call.deliveries.clone());
    // Open every payload before the response starts.
    for (grant, content) in grants.iter().zip(contents) {
        match open(app, call, grant, &content).await? {
            Opened::Whole => writer.push(tag, grant, &content, None)?,
            Opened::Stream(stream) => writer.push(tag, grant, &content, Some(stream))?,
            Opened::Gone => {}
        }
    }
    if writer.is_empty() {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::NO_CONTENT;
        return Ok(response);
    }
    Ok(writer.finish(&app.responses)?)
}

/// Returns how many messages fit into [`VERCEL_RECEIVE_BYTES_MAX`]. The first always counts as fitting.
fn fitting(contents: &[Arc<MessageContent>]) -> usize {
    let mut bytes = 0u64;
    let fits = contents.iter().take_while(|content| {
        bytes = bytes.saturating_add(u64::try_from(content.size_bytes()).unwrap_or(u64::MAX));
        bytes <= VERCEL_RECEIVE_BYTES_MAX
    });
    fits.count().max(1)
}

/// The location of a message's payload.
enum Opened {
    /// Inline, in its content.
    Whole,
    /// In chunks, which stay pinned until this is dropped.
    Stream(DataStream),
    /// Deleted, because the message expired after it was granted.
    Gone,
}

async fn open(
    app: &App,
    call: &Call<'_>,
    grant: &Grant,
    content: &MessageContent,
) -> Result<Opened, Refusal> {
    let Data::Chunked { bytes } = content.data else { return Ok(Opened::Whole) };
    // No lease generation, because leases belong to groups, not to the topic's message.
    let open = OpenData { queue: call.topic(), message: grant.message, generation: None };
    match app.ask(&call.environment, requests::open_data(open)).await? {
        Ok(Answer { outcome: view, pin: Some(pin), .. }) => {
            Ok(Opened::Stream(DataStream::new(pin, view.chunk_bytes, 0, bytes)))
        }
        Ok(_) => Err(ApiError::internal("data in chunks without a pin").into()),
        Err(Rejection::MessageNotFound { .. } | Rejection::QueueNotFound { .. }) => Ok(Opened::Gone),
        Err(rejection) => Err(rejection.into()),
    }
}
