//! Authorization of push tokens. Other credentials are ignored, because the server has no access keys.
//!
//! A push token may receive by id, settle and send within its environment. It is not restricted to its group,
//! because Vercel's Python client keeps one token per process, whichever push supplied it.

use axum::http::header::AUTHORIZATION;
use millpond_api::ErrorCode;
use millpond_push::token;

use super::{Call, Refusal};
use crate::app::App;

/// Whether an operation accepts the token that accompanies a push.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PushToken {
    Allowed,
    Refused,
}

pub(super) async fn check(app: &App, call: &Call<'_>, push_token: PushToken) -> Result<(), Refusal> {
    let Some(pushes) = &app.pushes else { return Ok(()) };
    let value = call.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    let Some(token) = value.and_then(bearer).filter(|token| token::is_ours(token)) else { return Ok(()) };
    let environment = &call.environment.text;
    let claims = pushes.verify(environment, token).await.map_err(|error| {
        Refusal::new(ErrorCode::CredentialInvalid, 401, format!("the push token is invalid: {error}"))
    })?;
    if push_token == PushToken::Allowed && claims.environment == **environment {
        return Ok(());
    }
    let text = "a push token may only receive by id, settle and send, within its own environment";
    Err(Refusal::new(ErrorCode::CredentialScope, 403, text))
}

/// The scheme is not case-sensitive (RFC 9110, section 11.1).
fn bearer(value: &str) -> Option<&str> {
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
