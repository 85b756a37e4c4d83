//! TLS: the server's certificate, which is reloaded when its files change, and the authorities that it trusts.

use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::text::read_text;

const RELOAD_EVERY: Duration = Duration::from_secs(1);
/// How long a client may hold a connection slot without completing the handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
const PLAIN_HTTP_RESPONSE: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\nconnection: close\r\n\
    content-length: 34\r\n\r\nthis port serves TLS: use https://";

/// The PEM files of a certificate chain and its private key. They may be the same file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The server's certificate, followed by any intermediates.
    pub certificate: PathBuf,
    /// The unencrypted private key.
    pub key: PathBuf,
}

/// The contents of the two files.
type Pem = (String, String);

impl TlsFiles {
    fn read(&self) -> Result<Pem, String> {
        let read = |flag, path: &Path| {
            read_text(path).map_err(|error| format!("{flag} is {}: {error}", path.display()))
        };
        Ok((read("tls-cert", &self.certificate)?, read("tls-key", &self.key)?))
    }

    fn configure(&self, (chain, key): &Pem) -> Result<Arc<ServerConfig>, String> {
        if chain.contains("PRIVATE KEY") && !key.contains("PRIVATE KEY") {
            return Err(format!(
                "tls-cert {} holds the private key: swap tls-cert and tls-key",
                self.certificate.display()
            ));
        }
        let chain = certificates(chain, "tls-cert", &self.certificate)?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| {
            format!("tls-key is {}, expected an unencrypted private key in PEM", self.key.display())
        })?;
        let builder = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
        let builder =
            builder.with_safe_default_protocol_versions().expect("the provider supports these versions");
        let mut config = builder.with_no_client_auth().with_single_cert(chain, key).map_err(|error| {
            format!(
                "tls-key {} does not match the first certificate in tls-cert {}: {error}",
                self.key.display(),
                self.certificate.display()
            )
        })?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }
}

/// Terminates TLS with the most recent valid certificate.
pub struct Tls {
    files: TlsFiles,
    current: RwLock<(Pem, Arc<ServerConfig>)>,
}

impl Tls {
    /// Loads the certificate.
    ///
    /// # Errors
    /// A message that names the file and the problem.
    pub fn load(files: TlsFiles) -> Result<Self, String> {
        let pem = files.read()?;
        let config = files.configure(&pem)?;
        Ok(Self { files, current: RwLock::new((pem, config)) })
    }

    /// Reloads the files forever. Contents are compared, because replacing a symlink need not change a timestamp.
    pub(crate) async fn watch(self: Arc<Self>) {
        let mut last_error = None;
        loop {
            tokio::time::sleep(RELOAD_EVERY).await;
            let tls = Arc::clone(&self);
            let error = tokio::task::spawn_blocking(move || tls.reload().err()).await.unwrap_or_default();
            // A renewal may be half written; the next read completes it.
            if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                tracing::warn!(error, "cannot reload the TLS certificate; keeping the previous one");
            }
            last_error = error;
        }
    }

    fn reload(&self) -> Result<(), String> {
        let pem = self.files.read()?;
        if pem != self.current.read().unwrap_or_else(PoisonError::into_inner).0 {
            let config = self.files.configure(&pem)?;
            *self.current.write().unwrap_or_else(PoisonError::into_inner) = (pem, config);
            tracing::info!(target: crate::access::AUDIT_TARGET, "reloaded the TLS certificate");
        }
        Ok(())
    }

    /// Performs the handshake. Returns `None` if it fails or times out.
    pub(crate) async fn accept(&self, mut stream: TcpStream) -> Option<TlsStream<TcpStream>> {
        let config = Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner).1);
        let handshake = async move {
            let mut first = [0];
            // An HTTP request starts with a method, and a handshake with the byte 22.
            if stream.peek(&mut first).await? == 1 && first[0].is_ascii_uppercase() {
                stream.write_all(PLAIN_HTTP_RESPONSE).await?;
                stream.shutdown().await?;
                // Closing with unread bytes would reset the connection and lose the response.
                tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
                return Err(std::io::Error::other("the client sent plain HTTP"));
            }
            TlsAcceptor::from(config).accept(stream).await
        };
        let accepted =
            tokio::time::timeout(HANDSHAKE_MAX, handshake).await.unwrap_or_else(|late| Err(late.into()));
        accepted.inspect_err(|error| tracing::debug!(%error, "TLS handshake failed")).ok()
    }
}

/// The certificate authorities for outgoing connections: the public ones, and optionally private ones.
#[derive(Clone, Debug)]
pub struct Trust {
    roots: Arc<RootCertStore>,
    private_pem: Option<String>,
}

impl Default for Trust {
    fn default() -> Self {
        Self {
            roots: Arc::new(RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() }),
            private_pem: None,
        }
    }
}

impl Trust {
    pub(crate) fn with_file(path: &Path) -> Result<Self, String> {
        let failed = |error: &dyn std::error::Error| format!("ca-file is {}: {error}", path.display());
        let pem = read_text(path).map_err(|error| failed(&error))?;
        let mut roots = Arc::unwrap_or_clone(Self::default().roots);
        for certificate in certificates(&pem, "ca-file", path)? {
            roots.add(certificate).map_err(|error| failed(&error))?;
        }
        Ok(Self { roots: Arc::new(roots), private_pem: Some(pem) })
    }

    /// Returns the private authorities as PEM, if there are any.
    #[must_use]
    pub fn private_pem(&self) -> Option<&str> {
        self.private_pem.as_deref()
    }

    pub(crate) fn client_config(&self) -> ClientConfig {
        let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
        let builder =
            builder.with_safe_default_protocol_versions().expect("the provider supports these versions");
        builder.with_root_certificates(Arc::clone(&self.roots)).with_no_client_auth()
    }
}

fn certificates(pem: &str, flag: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let certificates = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>().ok();
    let certificates = certificates.filter(|certificates| !certificates.is_empty());
    certificates
        .ok_or_else(|| format!("{flag} is {}, expected one or more certificates in PEM", path.display()))
}

#[expect(deprecated, reason = "the only other provider, aws-lc, is a much larger C build")]
pub(super) fn crypto_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
