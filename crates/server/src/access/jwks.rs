//! An OIDC issuer's signing keys, read from a file or fetched from a URL and cached.
//!
//! After their first use they are read in the background, once per [`REFRESH_EVERY`]. A request waits for a read only
//! if its token names an unknown key, and not within [`RETRY_AFTER`] of the last read, so forged tokens cannot make
//! this server flood the issuer. If the issuer is unreachable, the cached keys stay in use.

use std::error::Error;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use axum::http::Uri;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use jsonwebtoken::DecodingKey;
use jsonwebtoken::jwk::Jwk;
use millpond_api::ErrorCode;
use serde_json::Value;
use tokio::time::Instant;

use super::OidcSettings;
use crate::error::ApiError;
use crate::http::tls::Trust;

const REFRESH_EVERY: Duration = Duration::from_secs(300);
const RETRY_AFTER: Duration = Duration::from_secs(5);
const READ_MAX: Duration = Duration::from_secs(5);
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

type Failure = Box<dyn Error + Send + Sync>;
type SigningKeys = Vec<(Option<String>, DecodingKey)>;

pub(super) enum KeySource {
    /// The issuer's URL.
    Discovery(String),
    Url(String),
    File(String),
}

impl KeySource {
    pub(super) fn of(settings: &OidcSettings) -> Self {
        match settings.jwks.clone() {
            None => Self::Discovery(settings.issuer.clone()),
            Some(url) if url.contains("://") => Self::Url(url),
            Some(path) => Self::File(path),
        }
    }

    /// Checks what can be checked at startup, without the network.
    pub(super) fn check(&self) -> Result<(), String> {
        let (flag, value, checked) = match self {
            Self::Discovery(url) => ("oidc-issuer", url, secure_url(url).map(drop)),
            Self::Url(url) => ("oidc-jwks", url, secure_url(url).map(drop)),
            Self::File(path) => ("oidc-jwks", path, read_file(path).map(drop)),
        };
        checked.map_err(|error| format!("{flag} is {value:?}: {error}"))
    }
}

pub(super) struct Jwks {
    source: KeySource,
    http: Client<HttpsConnector<HttpConnector>, Empty<Bytes>>,
    cached: Mutex<Arc<SigningKeys>>,
    /// When the last read ended. It is locked during a read.
    read_at: tokio::sync::Mutex<Option<Instant>>,
}

impl Jwks {
    pub(super) fn new(source: KeySource, trust: &Trust) -> Self {
        let connector = HttpsConnectorBuilder::new().with_tls_config(trust.client_config()).https_or_http();
        let http = Client::builder(TokioExecutor::new())
            .pool_max_idle_per_host(0)
            .build(connector.enable_http1().build());
        Self { source, http, cached: Mutex::default(), read_at: tokio::sync::Mutex::default() }
    }

    /// Returns the keys with this ID, or all keys if the token names none.
    pub(super) async fn keys_for(self: &Arc<Self>, id: Option<&str>) -> Result<Vec<DecodingKey>, ApiError> {
        let fits =
            |(own, _): &&(Option<String>, DecodingKey)| id.is_none() || own.is_none() || own.as_deref() == id;
        let current = || Arc::clone(&self.cached.lock().unwrap_or_else(PoisonError::into_inner));
        let mut keys = current();
        if !keys.iter().any(|key| fits(&key)) {
            // In a task, so that a client that disconnects cannot cancel the read that others are waiting for.
            let _ = tokio::spawn(Arc::clone(self).read_on_demand()).await;
            keys = current();
        }
        if keys.is_empty() {
            let detail = "the OIDC issuer's signing keys are unavailable; see the server log".to_owned();
            return Err(ApiError::retryable(ErrorCode::StorageUnavailable, detail));
        }
        Ok(keys.iter().filter(fits).map(|(_, key)| key.clone()).collect())
    }

    async fn read_on_demand(self: Arc<Self>) {
        let mut read_at = self.read_at.lock().await;
        match *read_at {
            Some(at) if at.elapsed() < RETRY_AFTER => return,
            Some(_) => {}
            None => drop(tokio::spawn(Self::refresh_periodically(Arc::downgrade(&self)))),
        }
        self.refresh(&mut read_at).await;
    }

    /// Runs also while no requests arrive, so that a withdrawn key does not outlast an idle period.
    async fn refresh_periodically(jwks: Weak<Self>) {
        loop {
            tokio::time::sleep(REFRESH_EVERY).await;
            let Some(jwks) = jwks.upgrade() else { return };
            jwks.refresh(&mut *jwks.read_at.lock().await).await;
        }
    }

    async fn refresh(&self, read_at: &mut Option<Instant>) {
        match tokio::time::timeout(READ_MAX, self.read()).await.unwrap_or_else(|late| Err(late.into())) {
            Ok(keys) => *self.cached.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(keys),
            Err(error) => {
                let causes = std::iter::successors(Some(&*error as &dyn Error), |error| (*error).source());
                let error = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
                tracing::warn!(error, "cannot read the OIDC issuer's signing keys");
            }
        }
        *read_at = Some(Instant::now());
    }

    async fn read(&self) -> Result<SigningKeys, Failure> {
        match &self.source {
            KeySource::File(path) => read_file(path),
            KeySource::Url(url) => signing_keys(&self.fetch(url).await?),
            KeySource::Discovery(issuer) => {
                let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
                let document = self.fetch(&url).await?;
                let url = document["jwks_uri"].as_str().ok_or("the discovery document has no jwks_uri")?;
                signing_keys(&self.fetch(url).await?)
            }
        }
    }

    async fn fetch(&self, url: &str) -> Result<Value, Failure> {
        let response = self.http.get(secure_url(url)?).await?;
        if !response.status().is_success() {
            return Err(format!("{url} returned {}", response.status()).into());
        }
        let body = Limited::new(response.into_body(), DOCUMENT_BYTES_MAX).collect().await?;
        Ok(serde_json::from_slice(&body.to_bytes())?)
    }
}

fn read_file(path: &str) -> Result<SigningKeys, Failure> {
    let text = crate::text::read_text(path.as_ref())?;
    signing_keys(&serde_json::from_str(&text).map_err(|error| format!("invalid JSON: {error}"))?)
}

/// Skips the keys that are not for signatures or cannot be decoded, as RFC 7517 asks.
fn signing_keys(document: &Value) -> Result<SigningKeys, Failure> {
    let decode = |key: &Value| {
        let jwk: Jwk = serde_json::from_value(key.clone())
            .ok()
            .filter(|_| key["use"] != "enc" && key["kty"] != "oct")?;
        Some((jwk.common.key_id.clone(), DecodingKey::from_jwk(&jwk).ok()?))
    };
    let keys: SigningKeys = document["keys"].as_array().into_iter().flatten().filter_map(decode).collect();
    if keys.is_empty() {
        Err("expected a JWKS with at least one public signing key".into())
    } else {
        Ok(keys)
    }
}

/// Parses a URL and checks that it is secure. Anyone who could alter a plain HTTP response could supply their
/// own keys.
fn secure_url(text: &str) -> Result<Uri, Failure> {
    let url: Uri = text.parse()?;
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback =
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    match url.scheme_str() {
        Some("https") => Ok(url),
        Some("http") if is_loopback => Ok(url),
        _ => Err("expected an https URL, or an http URL on loopback".into()),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use millpond_test_wait::eventually_async;
    use serde_json::json;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Responds with a JWKS whose one key has this ID.
    async fn publish(stream: TcpStream, id: &str) {
        let mut lines = BufReader::new(stream).lines();
        while lines.next_line().await.expect("a request").is_some_and(|line| !line.is_empty()) {}
        let body = json!({ "keys": [{ "kty": "RSA", "kid": id, "n": "AQAB", "e": "AQAB" }] }).to_string();
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        lines.get_mut().write_all(response.as_bytes()).await.expect("written");
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_issuer_does_not_delay_a_cached_key_and_a_withdrawn_key_is_dropped() {
        // The paused clock stands still while a blocking task runs.
        let (_running, ended) = std::sync::mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || ended.recv());
        let issuer = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", issuer.local_addr().expect("an address"));
        let jwks = Arc::new(Jwks::new(KeySource::Url(url), &Trust::default()));
        let accept = async || issuer.accept().await.expect("a connection").0;
        let count = async |id| jwks.keys_for(Some(id)).await.expect("there are keys").len();
        assert_eq!(tokio::join!(count("old"), async { publish(accept().await, "old").await }).0, 1);

        tokio::time::advance(REFRESH_EVERY + Duration::from_secs(1)).await;
        let unanswered = accept().await;
        assert_eq!(count("old").now_or_never(), Some(1));
        publish(unanswered, "new").await;
        eventually_async("the old key is dropped", async || count("old").await == 0).await;
        assert_eq!(count("new").await, 1);
    }
}
