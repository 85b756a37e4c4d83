//! Acknowledges, extends, shortens, releases and hands off leases.
//!
//! A `PATCH` body is validated before the lease is looked up, so an invalid body hides a stale lease.

use std::time::Duration;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use millpond_api::limits::VERCEL_VISIBILITY_BODY_BYTES_MAX;
use millpond_api::vercel::answer::{self, Detail};
use millpond_api::vercel::handle::{ReceiptHandle, group_tag, push_tag};
use millpond_api::vercel::{header, visibility};
use millpond_api::{ErrorCode, time};
use millpond_rules::id::{LeaseGeneration, MessageId, Sequence};
use millpond_rules::queue::{
    Holder, LeaseRef, MessageRef, Require, Settle, SettleAction, Settlement, WhyStale,
};
use millpond_rules::time::Timestamp;
use millpond_rules::{Rejection, requests};
use millpond_runtime::Answer;

use super::{Call, Refusal};
use crate::app::App;

const HANDOFF: HeaderName = HeaderName::from_static("vqs-experimental-handoff");
/// After this many leases of a message, a handoff spends an attempt, so that a handler cannot loop for ever.
const HANDOFFS_MAX: u64 = 1_000;

pub(crate) async fn acknowledge(app: &App, call: &Call<'_>, _: Body) -> Result<Response, Refusal> {
    settle(app, call, &handle_of(call)?, SettleAction::Ack).await?;
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    Ok(response)
}

/// Changes a lease's visibility timeout, which serves to extend it, to retry after a delay and to release it.
pub(crate) async fn change(app: &App, call: &Call<'_>, body: Body) -> Result<Response, Refusal> {
    let handle = handle_of(call)?;
    let body = app.bodies.read_json(body, VERCEL_VISIBILITY_BODY_BYTES_MAX).await?;
    let timeout = visibility::parse(&body)?;
    let is_handoff = header::is_handoff(|name| call.header(name))?;
    let may_hand_off = is_handoff && LeaseGeneration(handle.generation).earlier_leases() < HANDOFFS_MAX;
    let handoff = match timeout {
        Duration::ZERO if may_hand_off => hand_off(app, call, &handle).await.map(|()| "accepted"),
        Duration::ZERO => {
            settle(app, call, &handle, SettleAction::Nack(Some(timeout))).await.map(|_| "limit_reached")
        }
        _ => settle(app, call, &handle, SettleAction::Extend(Some(timeout))).await.map(|_| "not_immediate"),
    }?;
    let mut response = Response::new(Body::from(answer::CHANGED));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(answer::JSON));
    if is_handoff {
        response.headers_mut().insert(HANDOFF, HeaderValue::from_static(handoff));
    }
    Ok(response)
}

/// Revokes the lease, so that it does not count as a delivery. Reserving it first checks that it is held, and makes an
/// extended lease revocable. After a crash between the two steps, it expires like any other lease.
async fn hand_off(app: &App, call: &Call<'_>, handle: &ReceiptHandle) -> Result<(), Refusal> {
    let lease = settle(app, call, handle, SettleAction::Reserve).await?;
    app.submit(&call.environment, requests::undo(vec![lease])).await?;
    Ok(())
}

fn handle_of(call: &Call<'_>) -> Result<ReceiptHandle, Refusal> {
    ReceiptHandle::parse(&call.names.id).ok_or_else(Refusal::not_found)
}

async fn settle(
    app: &App,
    call: &Call<'_>,
    handle: &ReceiptHandle,
    action: SettleAction,
) -> Result<LeaseRef, Refusal> {
    let message: MessageId = handle.message_id.parse().map_err(|_| Refusal::not_found())?;
    let is_of_push = handle.group_tag == push_tag(&call.names.group);
    if !is_of_push && handle.group_tag != group_tag(&call.names.group) {
        return Err(of_another_group(app, call, message).await?);
    }
    let (delivery, generation) = (Sequence(handle.delivery), LeaseGeneration(handle.generation));
    let lease = LeaseRef { delivery, message, generation };
    let settlement = Settlement {
        queue: call.group(),
        lease,
        action,
        holder: Holder {
            asked_at: header::client_time(|name| call.header(name)).map(Timestamp::from_millis),
            partition: call.deployment.filter(|_| !is_of_push).map(Into::into),
            error: None,
        },
    };
    let settle = Settle { settlements: vec![settlement], sends: Vec::new(), require: Require::Fresh };
    let pushes = app.pushes.as_ref().filter(|_| action == SettleAction::Ack);
    match app.ask(&call.environment, requests::settle(settle)).await? {
        Ok(Answer { outcome: (stale, _), .. }) => {
            if let Some(pushes) = pushes.filter(|_| stale.is_empty()) {
                pushes.acked(&call.environment.text, lease);
            }
            stale.first().map_or(Ok(()), |stale| no_longer_held(stale.why, action)).map(|()| lease)
        }
        Err(Rejection::BeyondExpiry { expires_at, requested }) => Err(beyond_expiry(expires_at, requested)),
        Err(rejection) => Err(rejection.into()),
    }
}

/// Returns the error for a stale lease. Acking an already acked message succeeds, so that acks are idempotent.
fn no_longer_held(why: WhyStale, action: SettleAction) -> Result<(), Refusal> {
    let text = match why {
        WhyStale::Acked if action == SettleAction::Ack => return Ok(()),
        WhyStale::Acked => answer::NOT_IN_FLIGHT,
        WhyStale::Unknown => return Err(Refusal::not_found()),
        WhyStale::Over => answer::LEASE_EXPIRED,
        WhyStale::Returned => answer::NOT_IN_FLIGHT,
        WhyStale::Settling | WhyStale::Taken => answer::NOT_THE_HOLDER,
    };
    Err(Refusal::new(ErrorCode::LeaseStale, 409, text))
}

/// Returns the error for a receipt handle of another group: not in flight if the message exists, otherwise
/// not found.
async fn of_another_group(app: &App, call: &Call<'_>, message: MessageId) -> Result<Refusal, Refusal> {
    let command = requests::get_message(MessageRef { queue: call.log().0, message });
    app.ask(&call.environment, command).await??;
    Ok(Refusal::new(ErrorCode::LeaseStale, 409, answer::NOT_IN_FLIGHT))
}

fn beyond_expiry(expires_at: Timestamp, requested: Timestamp) -> Refusal {
    let shown = |at: Timestamp| Detail::Text(time::render_millis(at.as_millis()));
    Refusal::new(ErrorCode::BeyondExpiry, 400, answer::BEYOND_EXPIRY)
        .with("messageExpiresAt", shown(expires_at))
        .with("requestedExpiresAt", shown(requested))
}
