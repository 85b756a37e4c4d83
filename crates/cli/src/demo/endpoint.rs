//! The push target of the demo's two deployments. The old one always fails, and the current one acks.

use std::net::Ipv4Addr;

use axum::Router;
use axum::extract::State;
use axum::routing::post;
use http::{HeaderMap, Method, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::net::TcpListener;

use super::api::Api;

const OLD_ERROR: &str = "error: column \"plan_name\" does not exist";

/// Serves `/old` and `/current` on a free loopback port until the runtime ends. Returns the base URL.
pub(super) async fn start(api: Api) -> std::io::Result<String> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let url = format!("http://{}", listener.local_addr()?);
    let router = Router::new()
        .route("/old", post(async || (StatusCode::INTERNAL_SERVER_ERROR, OLD_ERROR)))
        .route("/current", post(handle))
        .with_state(api);
    tokio::spawn(axum::serve(listener, router).into_future());
    Ok(url)
}

/// Acks through the Vercel API, as its SDK does, because a 2xx response is not an ack.
async fn handle(State(api): State<Api>, headers: HeaderMap) -> StatusCode {
    let header = |name| Some(utf8_percent_encode(headers.get(name)?.to_str().ok()?, NON_ALPHANUMERIC));
    let [Some(topic), Some(group), Some(lease)] =
        ["ce-vqsqueuename", "ce-vqsconsumergroup", "ce-vqsreceipthandle"].map(header)
    else {
        return StatusCode::BAD_REQUEST;
    };
    let path = format!("/api/v3/topic/{topic}/consumer/{group}/lease/{lease}");
    api.call(Method::DELETE, &path, None).await.map_or(StatusCode::BAD_GATEWAY, |_| StatusCode::OK)
}
