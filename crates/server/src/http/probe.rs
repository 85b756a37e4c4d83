//! Asks the server on this machine whether it is ready, for a container that has no other HTTP client.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};
use serde_json::Value;
use tokio::time::timeout;

use super::tls::Trust;
use super::tls::crypto_provider;
use crate::text::causes;

const PROBE_MAX: Duration = Duration::from_secs(4);
const RESPONSE_BYTES_MAX: usize = 16 << 10;

/// Requests `/readyz` from the server that listens on `address`.
///
/// # Errors
/// Why the server is not ready.
pub async fn probe_readiness(mut address: SocketAddr, uses_tls: bool) -> Result<(), String> {
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    let url = format!("{}://{address}/readyz", if uses_tls { "https" } else { "http" });
    let late = |_| Err(format!("no response within {PROBE_MAX:?}"));
    timeout(PROBE_MAX, get(&url)).await.unwrap_or_else(late).map_err(|cause| format!("{url}: {cause}"))
}

async fn get(url: &str) -> Result<(), String> {
    let mut config = Trust::default().client_config();
    config.dangerous().set_certificate_verifier(Arc::new(AnyCertificate));
    let connector =
        HttpsConnectorBuilder::new().with_tls_config(config).https_or_http().enable_http1().build();
    let client = Client::builder(TokioExecutor::new()).build::<_, Body>(connector);
    let uri = url.parse().map_err(|error| causes(&error))?;
    let response = client.get(uri).await.map_err(|error| causes(&error))?;
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }
    let body = to_bytes(Body::new(response.into_body()), RESPONSE_BYTES_MAX).await.unwrap_or_default();
    let problem: Value = serde_json::from_slice(&body).unwrap_or_default();
    Err(problem["detail"].as_str().map_or_else(|| status.to_string(), str::to_owned))
}

/// A server's certificate rarely covers its loopback address, and the probe sends no credential.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        crypto_provider().signature_verification_algorithms.supported_schemes()
    }
}
