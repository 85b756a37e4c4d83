//! Encrypts relayed connections, so that a dump or a read-only role reveals no access key.
//!
//! Each process generates a key and registers its public half, which clients pin (TLS 1.3 with raw public keys,
//! RFC 7250). Clients are not authenticated here: the right to write frames is the right to connect.

use std::io;
use std::sync::Arc;

use millpond_store::{StoreError, StoreErrorKind};
use ring::rand::SystemRandom;
use ring::signature::Ed25519KeyPair;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::sign::any_eddsa_type;
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, ServerConfig, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::client::TlsStream;
use tokio_rustls::{Accept, TlsAcceptor, TlsConnector};

use crate::connection::tls::crypto_provider;

/// A server's key pair. The private key never leaves the process.
pub(super) struct Key {
    /// A DER `SubjectPublicKeyInfo`.
    pub(super) public: Vec<u8>,
    acceptor: TlsAcceptor,
}

impl Key {
    pub(super) fn generate() -> Result<Self, StoreError> {
        let failed = || StoreError::new(StoreErrorKind::Unavailable, "generating the relay's key");
        let pair = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).map_err(|_| failed())?;
        let signer = any_eddsa_type(&PrivatePkcs8KeyDer::from(pair.as_ref()));
        let signer = signer.map_err(|error| failed().with_source(error))?;
        let public = signer.public_key().ok_or_else(failed)?.to_vec();
        let certified = Arc::new(CertifiedKey::new(vec![CertificateDer::from(public.clone())], signer));
        let mut config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| failed().with_source(error))?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(certified)));
        config.send_tls13_tickets = 0;
        Ok(Self { public, acceptor: Arc::new(config).into() })
    }

    pub(super) fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> Accept<S> {
        self.acceptor.accept(stream)
    }
}

/// Performs the handshake with the server that has `public_key`.
pub(super) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    public_key: Vec<u8>,
) -> io::Result<TlsStream<S>> {
    let config = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Pinned(public_key)))
        .with_no_client_auth();
    let name = ServerName::try_from("relay").map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(config)).connect(name, stream).await
}

/// Accepts exactly one public key.
#[derive(Debug)]
struct Pinned(Vec<u8>);

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match presented.as_ref() == self.0 {
            true => Ok(ServerCertVerified::assertion()),
            false => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("the relay requires TLS 1.3".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        _: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = crypto_provider().signature_verification_algorithms;
        let key = SubjectPublicKeyInfoDer::from(self.0.as_slice());
        verify_tls13_signature_with_raw_key(message, &key, signature, &algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join;

    use super::*;

    async fn handshake(server: &Key, pinned: &Key) -> bool {
        let (near, far) = tokio::io::duplex(1 << 16);
        join(connect(near, pinned.public.clone()), server.accept(far)).await.0.is_ok()
    }

    #[tokio::test]
    async fn only_the_registered_key_is_accepted() {
        let [registered, other] = [Key::generate(), Key::generate()].map(|key| key.expect("a key"));
        assert!(handshake(&registered, &registered).await);
        assert!(!handshake(&other, &registered).await);
    }
}
