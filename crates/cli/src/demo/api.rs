//! Plain JSON requests to the demo's own server.
//!
//! The Rust client has no calls for an app's host or a push handler, and takes credentials from the environment.

use anyhow::ensure;
use axum::body::{Body, to_bytes};
use http::header::CONTENT_TYPE;
use http::{Method, Request};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::Value;

#[derive(Clone)]
pub(super) struct Api {
    http: Client<HttpConnector, Body>,
    url: String,
}

impl Api {
    pub(super) fn new(url: &str) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        Self { http: Client::builder(TokioExecutor::new()).build(connector), url: url.to_owned() }
    }

    /// Posts to a path below `/v1/`.
    pub(super) async fn post(&self, path: &str, body: Value) -> anyhow::Result<Value> {
        self.call(Method::POST, &format!("/v1/{path}"), Some(body)).await
    }

    /// Returns the response's JSON, or null if it has no body. Any status but 2xx is an error.
    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> anyhow::Result<Value> {
        let request = Request::builder().method(&method).uri(format!("{}{path}", self.url));
        let request = request.header("millpond-steps", "2");
        let request = match body {
            Some(body) => request.header(CONTENT_TYPE, "application/json").body(body.to_string().into())?,
            None => request.body(Body::empty())?,
        };
        let (head, body) = self.http.request(request).await?.into_parts();
        let body = to_bytes(Body::new(body), usize::MAX).await?;
        let status = head.status;
        ensure!(status.is_success(), "{method} {path} returned {status}: {}", String::from_utf8_lossy(&body));
        Ok(if body.is_empty() { Value::Null } else { serde_json::from_slice(&body)? })
    }
}
