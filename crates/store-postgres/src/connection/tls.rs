//! Translates `sslmode` and the other `ssl…` keywords into a rustls configuration.

use std::fmt::Display;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use millpond_store::StoreError;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use tokio_postgres::Config;
use tokio_postgres::config::{SslMode, SslNegotiation};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::certificate::public_key;
use super::verifier::{Authorities, Verifier};
use super::{Parameters, invalid};

/// A value of `sslmode`, from weakest to strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Mode {
    Disable,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

const MODES: [(&str, Mode); 7] = [
    ("disable", Mode::Disable),
    ("allow", Mode::Prefer),
    ("prefer", Mode::Prefer),
    ("require", Mode::Require),
    ("verify-ca", Mode::VerifyCa),
    ("verify-full", Mode::VerifyFull),
    // From node-postgres.
    ("no-verify", Mode::Require),
];
/// The values of `ssl` beside those of `sslmode`.
const SWITCHES: [(&str, Mode); 4] =
    [("true", Mode::Require), ("1", Mode::Require), ("false", Mode::Disable), ("0", Mode::Disable)];
const NEGOTIATIONS: [(&str, SslNegotiation); 2] =
    [("postgres", SslNegotiation::Postgres), ("direct", SslNegotiation::Direct)];
/// Protocol versions and their minor numbers.
const VERSIONS: [(&str, u8); 4] = [("TLSv1", 0), ("TLSv1.1", 1), ("TLSv1.2", 2), ("TLSv1.3", 3)];
/// The value of `sslrootcert` that selects the public authorities.
const SYSTEM: &str = "system";

/// The settings in use. A server parses its string again when it takes over, by when the files may be gone.
static IN_USE: Mutex<Vec<Weak<Tls>>> = Mutex::new(Vec::new());

/// The TLS settings of a connection string.
pub(super) struct Tls {
    settings: Settings,
    /// Built from the files when they were last readable.
    latest: Mutex<MakeRustlsConnect>,
    is_stale: AtomicBool,
}

#[derive(PartialEq)]
struct Settings {
    mode: Mode,
    negotiation: SslNegotiation,
    versions: Vec<&'static SupportedProtocolVersion>,
    sends_name: bool,
    roots: Option<String>,
    /// A file that adds to the public authorities, as `SSL_CERT_FILE` does for OpenSSL.
    more_roots: Option<String>,
    revocations: Option<String>,
    /// The files of the client's certificate and key.
    identity: Option<(String, String)>,
}

impl Tls {
    /// Validates the settings and reads their files. Returns `None` if no connection would use TLS.
    pub(super) fn of(parameters: &Parameters, uses_tcp: bool) -> Result<Option<Arc<Self>>, StoreError> {
        let mode = mode(parameters)?;
        let settings = Settings {
            mode,
            negotiation: parameters
                .choice("sslnegotiation", &NEGOTIATIONS)?
                .unwrap_or(SslNegotiation::Postgres),
            versions: versions(parameters)?,
            sends_name: parameters.choice("sslsni", &[("0", false), ("1", true)])?.unwrap_or(true),
            roots: parameters
                .get("sslrootcert")
                .or((mode == Mode::VerifyFull).then_some(SYSTEM))
                .map(Into::into),
            more_roots: parameters.get("ssl_cert_file").map(Into::into),
            revocations: parameters.get("sslcrl").map(Into::into),
            identity: identity(parameters)?,
        };
        if mode == Mode::Disable || !uses_tcp {
            return Ok(None);
        }
        settings.check()?;
        let mut in_use = IN_USE.lock().unwrap_or_else(PoisonError::into_inner);
        in_use.retain(|tls| tls.strong_count() > 0);
        if let Some(tls) = in_use.iter().filter_map(Weak::upgrade).find(|tls| tls.settings == settings) {
            return Ok(Some(tls));
        }
        let tls = Arc::new(Self {
            latest: Mutex::new(settings.load()?),
            settings,
            is_stale: AtomicBool::default(),
        });
        in_use.push(Arc::downgrade(&tls));
        Ok(Some(tls))
    }

    /// Configures the driver for a TCP connection.
    pub(super) fn apply(&self, config: &mut Config) {
        let mode = if self.settings.mode == Mode::Prefer { SslMode::Prefer } else { SslMode::Require };
        config.ssl_mode(mode).ssl_negotiation(self.settings.negotiation);
    }

    /// Returns the context of a connection error.
    pub(super) fn context(&self) -> &'static str {
        match self.settings.mode {
            Mode::VerifyFull => "connecting with sslmode=verify-full",
            Mode::VerifyCa => "connecting with sslmode=verify-ca",
            Mode::Require if self.settings.roots.is_some() => {
                "connecting with sslmode=require and sslrootcert"
            }
            Mode::Require => "connecting with sslmode=require",
            Mode::Prefer | Mode::Disable => "connecting",
        }
    }
}

/// Returns the connector for a new connection. Files are read again, so certificates can be renewed without a
/// restart.
pub(super) fn connector(tls: Option<&Tls>) -> Result<MakeRustlsConnect, StoreError> {
    let Some(tls) = tls else {
        // The driver needs a connector even when it does not use it. This one trusts no server.
        let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
        let builder = builder.with_safe_default_protocol_versions().map_err(cannot_set_up)?;
        let config = builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        return Ok(MakeRustlsConnect::new(config));
    };
    let loaded = tls.settings.load();
    let was_stale = tls.is_stale.swap(loaded.is_err(), Ordering::Relaxed);
    let mut latest = tls.latest.lock().unwrap_or_else(PoisonError::into_inner);
    match loaded {
        Ok(connector) => *latest = connector,
        Err(_) if was_stale => {}
        Err(error) => {
            tracing::warn!(error = error.detail(), "connecting with the certificates that were last read")
        }
    }
    Ok(latest.clone())
}

impl Settings {
    fn check(&self) -> Result<(), StoreError> {
        let problem = match (self.mode, self.roots.as_deref()) {
            (Mode::VerifyCa, None) => {
                "sslmode=verify-ca needs sslrootcert, since anyone can get a public certificate: set it, or use verify-full"
            }
            (mode, Some(SYSTEM)) if mode != Mode::VerifyFull => {
                "sslmode is too weak for sslrootcert=system, since anyone can get a public certificate: use verify-full"
            }
            (_, roots) if self.more_roots.is_some() && roots != Some(SYSTEM) => {
                "ssl_cert_file needs sslrootcert=system"
            }
            (_, None) if self.revocations.is_some() => "sslcrl needs sslrootcert",
            (Mode::Prefer, _) if self.negotiation == SslNegotiation::Direct => {
                "sslnegotiation=direct needs sslmode=require, verify-ca or verify-full"
            }
            _ => return Ok(()),
        };
        Err(invalid(problem))
    }

    fn load(&self) -> Result<MakeRustlsConnect, StoreError> {
        let provider = Arc::new(crypto_provider());
        let verifier = Verifier {
            authorities: self.roots.as_deref().map(|roots| self.authorities(roots, &provider)).transpose()?,
            checks_name: self.mode == Mode::VerifyFull,
            algorithms: provider.signature_verification_algorithms,
        };
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
        let builder = builder.with_protocol_versions(&self.versions).map_err(cannot_set_up)?;
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match &self.identity {
            Some((certificate, key)) => {
                let identity = SingleCertAndKey::from(certified_key(certificate, key, &provider)?);
                builder.with_client_cert_resolver(Arc::new(identity))
            }
            None => builder.with_no_client_auth(),
        };
        config.enable_sni = self.sends_name;
        if self.negotiation == SslNegotiation::Direct {
            config.alpn_protocols = vec![b"postgresql".to_vec()];
        }
        Ok(MakeRustlsConnect::new(config))
    }

    fn authorities(&self, roots: &str, provider: &Arc<CryptoProvider>) -> Result<Authorities, StoreError> {
        let mut store = RootCertStore::empty();
        let (keyword, file) = if roots == SYSTEM {
            store.roots = webpki_roots::TLS_SERVER_ROOTS.to_vec();
            ("ssl_cert_file", self.more_roots.as_deref())
        } else {
            ("sslrootcert", Some(roots))
        };
        let own: Vec<CertificateDer<'static>> =
            file.map_or(Ok(Vec::new()), |file| read_pem(keyword, file))?;
        for certificate in &own {
            let added = store.add(certificate.clone());
            added.map_err(|error| unreadable(keyword, file.unwrap_or_default(), error))?;
        }
        let lists = self.revocations.as_deref().map(|file| read_pem("sslcrl", file)).transpose()?;
        // The store is not empty, so only a revocation list can be at fault.
        Authorities::new(store, &own, lists.unwrap_or_default(), provider)
            .map_err(|error| unreadable("sslcrl", self.revocations.as_deref().unwrap_or_default(), error))
    }
}

/// Returns the effective mode. Unlike in libpq, the other keywords never weaken `sslmode`.
fn mode(parameters: &Parameters) -> Result<Mode, StoreError> {
    let default = if parameters.get("sslrootcert") == Some(SYSTEM) { Mode::VerifyFull } else { Mode::Prefer };
    let mode = parameters.choice("sslmode", &MODES)?.unwrap_or(default);
    let ssl = parameters.choice("ssl", &[&SWITCHES[..], &MODES[..]].concat())?;
    let required = parameters.choice("requiressl", &[("0", Mode::Disable), ("1", Mode::Require)])?;
    let prisma = [("accept_invalid_certs", Mode::Disable), ("strict", Mode::VerifyFull)];
    Ok([ssl, required, parameters.choice("sslaccept", &prisma)?].into_iter().flatten().fold(mode, Mode::max))
}

/// Returns libpq's name for the effective mode, if that requires TLS.
pub(super) fn required_mode(parameters: &Parameters) -> Result<Option<&'static str>, StoreError> {
    let mode = mode(parameters)?;
    Ok(MODES.iter().find(|(_, named)| *named == mode && mode >= Mode::Require).map(|(name, _)| *name))
}

fn versions(parameters: &Parameters) -> Result<Vec<&'static SupportedProtocolVersion>, StoreError> {
    let min = parameters.choice("ssl_min_protocol_version", &VERSIONS)?.unwrap_or(0);
    let max = parameters.choice("ssl_max_protocol_version", &VERSIONS)?.unwrap_or(u8::MAX);
    let allowed = [(3, &TLS13), (2, &TLS12)].into_iter().filter(|(minor, _)| (min..=max).contains(minor));
    let versions: Vec<_> = allowed.map(|(_, version)| version).collect();
    if versions.is_empty() {
        return Err(invalid(
            "ssl_max_protocol_version must be at least TLSv1.2 and ssl_min_protocol_version",
        ));
    }
    Ok(versions)
}

fn identity(parameters: &Parameters) -> Result<Option<(String, String)>, StoreError> {
    if parameters.choice("sslcertmode", &[("disable", false), ("allow", true)])? == Some(false) {
        return Ok(None);
    }
    match (parameters.get("sslcert"), parameters.get("sslkey")) {
        (Some(certificate), Some(key)) => Ok(Some((certificate.to_owned(), key.to_owned()))),
        (None, None) => Ok(None),
        _ => Err(invalid("sslcert and sslkey must be set together")),
    }
}

/// Loads the client's identity. rustls's own loader rejects X.509 v1 certificates.
fn certified_key(
    certificate: &str,
    key: &str,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, StoreError> {
    let chain: Vec<CertificateDer<'static>> = read_pem("sslcert", certificate)?;
    let signer = provider.key_provider.load_private_key(read_key(key)?);
    let signer = signer.map_err(|error| unreadable("sslkey", key, error))?;
    let certified = chain.first().map(public_key).transpose();
    if certified.map_err(|error| unreadable("sslcert", certificate, error))? != signer.public_key() {
        return Err(invalid(&format!("sslkey {key} does not match sslcert {certificate}")));
    }
    Ok(CertifiedKey::new(chain, signer))
}

fn read_key(file: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
    let metadata = fs::metadata(file).map_err(|error| unreadable("sslkey", file, error))?;
    // As in libpq, root can share a key with a group.
    let forbidden = if metadata.uid() == 0 { 0o037 } else { 0o077 };
    if metadata.mode() & forbidden != 0 {
        return Err(invalid(&format!("sslkey {file} is accessible to other users: run `chmod 600 {file}`")));
    }
    let bytes = fs::read(file).map_err(|error| unreadable("sslkey", file, error))?;
    let key = PrivateKeyDer::from_pem_slice(&bytes).ok().or_else(|| PrivateKeyDer::try_from(bytes).ok());
    let reason =
        "expected an unencrypted PEM or DER key; sslpassword cannot decrypt one, but `openssl pkey` can";
    key.ok_or_else(|| unreadable("sslkey", file, reason))
}

/// Returns whether a value is PEM text in place of a file's name. An SDK passes its authorities so, because a
/// temporary file could be deleted or replaced.
fn is_inline(file: &str) -> bool {
    file.contains("-----BEGIN ")
}

/// Reads all entries of one type from a PEM file, at least one.
fn read_pem<T: PemObject>(keyword: &str, file: &str) -> Result<Vec<T>, StoreError> {
    let entries = if is_inline(file) {
        T::pem_slice_iter(file.as_bytes()).collect()
    } else {
        T::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<T>, _>>)
    };
    let entries = entries.map_err(|error| unreadable(keyword, file, error))?;
    if entries.is_empty() {
        return Err(unreadable(keyword, file, "it has no PEM entry of the expected type"));
    }
    Ok(entries)
}

fn unreadable(keyword: &str, file: &str, reason: impl Display) -> StoreError {
    let file = if is_inline(file) { "text" } else { file };
    invalid(&format!("{keyword} {file} cannot be read: {reason}"))
}

fn cannot_set_up(error: rustls::Error) -> StoreError {
    invalid(&format!("TLS cannot be set up: {error}"))
}

#[expect(deprecated, reason = "the only other provider, aws-lc, is a much larger C build")]
pub(crate) fn crypto_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_spelling_of_a_setting_weakens_it() {
        for (text, expected) in [
            ("postgres://u@h/d?sslmode=verify%2Dfull", Mode::VerifyFull),
            ("postgres://u@h/d?ssl%6Dode=verify-ca", Mode::VerifyCa),
            ("sslmode = 'verify-full'", Mode::VerifyFull),
            ("postgres://u@h/d?sslrootcert=system", Mode::VerifyFull),
            ("postgres://u@h/d?sslmode=verify-full&ssl=true", Mode::VerifyFull),
            ("sslmode=require requiressl=0", Mode::Require),
            ("requiressl=1", Mode::Require),
            ("sslmode=no-verify ssl=false", Mode::Require),
            ("postgresql+asyncpg://u@h/d?ssl=verify-ca", Mode::VerifyCa),
            ("sslmode=require sslaccept=strict", Mode::VerifyFull),
            ("sslmode=verify-full sslaccept=accept_invalid_certs ssl=1", Mode::VerifyFull),
        ] {
            assert_eq!(mode(&Parameters::parse(text).expect(text)).expect(text), expected, "{text}");
        }
    }
}
