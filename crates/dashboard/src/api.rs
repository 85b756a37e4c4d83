//! The in-process client of the HTTP API.
//!
//! Only the `Host` header and the key are forwarded from the browser's request. Cookies never are.

use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use axum::http::{HeaderMap, HeaderValue, Method, Request};
use axum::response::Response;
use millpond_api::response::JobList;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tower::ServiceExt as _;

use crate::error::{Error, Result};
use crate::json;

/// Above the API's largest JSON response, a page of jobs.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

#[derive(Clone)]
pub(crate) struct Api {
    router: Router,
    pub(crate) headers: HeaderMap,
    /// The prefix of paths that do not start with `/`: the selected environment.
    pub(crate) base: String,
}

impl Api {
    pub(crate) fn new(router: Router, browser: &HeaderMap, key: Option<&str>) -> Self {
        let mut headers = HeaderMap::new();
        for host in browser.get_all(HOST) {
            headers.append(HOST, host.clone());
        }
        // A key that is not ASCII must be refused as a wrong key, not sent as none.
        let bearer = key.and_then(|key| HeaderValue::from_bytes(format!("Bearer {key}").as_bytes()).ok());
        if let Some(bearer) = bearer {
            headers.insert(AUTHORIZATION, bearer);
        }
        Self { router, headers, base: "/v1".to_owned() }
    }

    /// Sends a request and returns its response unread. An empty `body` is omitted.
    pub(crate) async fn open(&self, method: Method, path: &str, body: String) -> Result<Response> {
        let uri = if path.starts_with('/') { path.to_owned() } else { format!("{}/{path}", self.base) };
        let mut headers = self.headers.clone();
        if !body.is_empty() {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        let mut request =
            Request::builder().method(method).uri(uri).body(Body::from(body)).map_err(Error::invalid)?;
        *request.headers_mut() = headers;
        let Ok(response) = self.router.clone().oneshot(request).await;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let problem = serde_json::from_slice(&read(response).await?);
        Err(problem.unwrap_or_else(|_| Error::new(status, format!("the API returned {status}"))))
    }

    pub(crate) async fn call(&self, method: Method, path: &str, body: String) -> Result<Bytes> {
        read(self.open(method, path, body).await?).await
    }

    /// Reads a response that has no type in [`millpond_api::response`].
    pub(crate) async fn get(&self, path: &str) -> Result<Value> {
        self.get_as(path).await
    }

    pub(crate) async fn get_as<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        parse(&self.call(Method::GET, path, String::new()).await?)
    }

    pub(crate) async fn find_jobs(&self, filter: Value) -> Result<JobList> {
        parse(&self.call(Method::POST, "jobs:find", filter.to_string()).await?)
    }

    /// Reads messages, whose payloads stay [JSON text](json::with_payloads). A `body` makes it a `POST`.
    pub(crate) async fn payloads(&self, path: &str, body: Option<Value>) -> Result<Value> {
        let method = if body.is_some() { Method::POST } else { Method::GET };
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let bytes = self.call(method, path, body).await?;
        serde_json::from_slice(&bytes).and_then(json::with_payloads).map_err(Error::internal)
    }
}

pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(body)
        .map_err(|error| Error::internal(format!("the API returned an unexpected response: {error}")))
}

pub(crate) async fn read(response: Response) -> Result<Bytes> {
    to_bytes(response.into_body(), RESPONSE_BYTES_MAX).await.map_err(Error::internal)
}

/// Appends the parameters that are not empty to `path`.
pub(crate) fn with_query(path: &str, parameters: &[(&str, &str)]) -> String {
    let given = parameters.iter().filter(|(_, value)| !value.is_empty());
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish();
    let separator = if path.contains('?') { '&' } else { '?' };
    // A slash is legal in a query, and environment names are easier to read with it.
    if query.is_empty() { path.to_owned() } else { format!("{path}{separator}{}", query.replace("%2F", "/")) }
}
