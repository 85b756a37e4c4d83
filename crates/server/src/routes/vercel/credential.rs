//! Push tokens on an open server, which ignores every other credential. Otherwise `access` has checked them.
//!
//! A push token may receive by id, settle and send within its environment. It is not restricted to its group,
//! because Vercel's Python client keeps one token per process, whichever push supplied it.

use millpond_api::ErrorCode;
use millpond_push::token;

use super::{Call, Refusal};
use crate::access::bearer;
use crate::app::App;
use crate::operation::PushToken;

pub(super) async fn check(app: &App, call: &Call<'_>, push_token: PushToken) -> Result<(), Refusal> {
    let Some(pushes) = app.pushes.as_ref().filter(|_| !app.access.is_enforced()) else { return Ok(()) };
    let Some(token) = bearer(call.headers).filter(|token| token::is_ours(token)) else { return Ok(()) };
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
