//! Requires a key in front of an owner that may require none.
//!
//! Invariant: apart from health checks, a request passes only with the gate's own key, or with one that an owner
//! which enforces keys has accepted. The key travels on, so such an owner applies its scopes.

use std::sync::Arc;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_LENGTH, HOST, ORIGIN};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Uri};
use axum::response::{IntoResponse as _, Response};
use serde_json::{Map, Value};
use tower::Service as _;

use crate::access::{SecretHash, bearer, guard, hash, invalid};
use crate::error::ApiError;
use crate::operation::Permission;
use crate::peers::front::Front;
use crate::request::Observer;
use crate::routes::envelope;
use crate::routes::router::ROUTER;

const CREDENTIAL: &str = "/v1/credential";
const CREDENTIAL_BYTES_MAX: usize = 64 << 10;
/// Every owner accepts this host. One without keys would refuse the gate's public name.
const LOCALHOST: HeaderValue = HeaderValue::from_static("localhost");

struct Gate {
    key: SecretHash,
    owner: Router,
    observer: Arc<Observer>,
}

/// Returns the HTTP service of `front` for callers that have `key`, or one of the owner's access keys.
pub fn require_key(front: &Arc<Front>, key: &str) -> Router {
    let gate = Gate { key: hash(key), owner: front.router(), observer: Arc::clone(&front.peers.observer) };
    Router::new().fallback(serve).with_state(Arc::new(gate))
}

async fn serve(State(gate): State<Arc<Gate>>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    if let Some(refusal) = gate.refusal(&parts).await {
        return refusal;
    }
    let is_credential = parts.uri.path() == CREDENTIAL;
    let response = gate.forward(Request::from_parts(parts, body)).await;
    if !is_credential || !response.status().is_success() {
        return response;
    }
    // Otherwise the dashboard would say that it requires no key, and offer no way to sign out.
    let (mut head, body) = response.into_parts();
    let mut credential = read(body).await;
    credential.insert("enforced".to_owned(), true.into());
    head.headers.remove(CONTENT_LENGTH);
    Response::from_parts(head, Value::from(credential).to_string().into())
}

impl Gate {
    async fn refusal(&self, parts: &Parts) -> Option<Response> {
        let refuse = |error: ApiError| Some(envelope::refuse(&self.observer, parts, error));
        if let Err(error) = guard::check(None, parts) {
            return refuse(error);
        }
        let operation = ROUTER.route(&parts.method, parts.uri.path()).operation;
        if operation.is_ok_and(|operation| operation.permission == Permission::Public) {
            return None;
        }
        let Some(token) = bearer(&parts.headers) else {
            return refuse(invalid("this server requires an access key: send `Authorization: Bearer KEY`"));
        };
        if hash(token) == self.key {
            return None;
        }
        // Every owner enforces stored keys. One that took over after the check below might not limit a token.
        if token.split('.').count() > 2 {
            return refuse(invalid("this server accepts access keys, but no OIDC or push tokens"));
        }
        let mut probe = Request::new(Body::empty());
        *probe.uri_mut() = Uri::from_static(CREDENTIAL);
        probe.headers_mut().extend(parts.headers.get(AUTHORIZATION).map(|key| (AUTHORIZATION, key.clone())));
        let response = self.forward(probe).await;
        if !response.status().is_success() {
            return Some(response);
        }
        let is_checked = read(response.into_body()).await.get("enforced") == Some(&Value::Bool(true));
        if is_checked { None } else { refuse(invalid("the access key is unknown")) }
    }

    async fn forward(&self, mut request: Request) -> Response {
        *request.uri_mut() = request.uri().path_and_query().cloned().map(Uri::from).unwrap_or_default();
        request.headers_mut().insert(HOST, LOCALHOST);
        request.headers_mut().remove(ORIGIN);
        self.owner.clone().call(request).await.into_response()
    }
}

/// Returns the fields of a credential, or none if it cannot be read.
async fn read(body: Body) -> Map<String, Value> {
    let bytes = to_bytes(body, CREDENTIAL_BYTES_MAX).await.unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}
