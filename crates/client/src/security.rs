//! The access key and the certificate authorities that a client uses.

use std::env;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use hyper::header::HeaderValue;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};

use crate::error::Error;

#[derive(Clone, Default)]
pub(crate) struct Security {
    pub(crate) api_key: Option<String>,
    pub(crate) ca_file: Option<PathBuf>,
}

impl fmt::Debug for Security {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Security").field("ca_file", &self.ca_file).finish_non_exhaustive()
    }
}

impl Security {
    pub(crate) fn from_env() -> Self {
        Self {
            api_key: env::var_os("MILLPOND_API_KEY").map(|key| key.to_string_lossy().into_owned()),
            ca_file: env::var_os("MILLPOND_CA_FILE").filter(|path| !path.is_empty()).map(PathBuf::from),
        }
    }

    /// Returns the `Authorization` header, if there is a key.
    pub(crate) fn authorization(&self) -> Result<Option<HeaderValue>, Error> {
        let Some(key) = self
            .api_key
            .as_deref()
            .map(|key| key.trim_start_matches('\u{feff}').trim())
            .filter(|key| !key.is_empty())
        else {
            return Ok(None);
        };
        let header = HeaderValue::try_from(format!("Bearer {key}")).ok();
        let mut header = header.filter(|_| key.bytes().all(|byte| byte.is_ascii_graphic())).ok_or(
            Error::InvalidArgument {
                field: "the access key (MILLPOND_API_KEY)",
                value: "***".to_owned(),
                expected: "printable ASCII characters without spaces",
            },
        )?;
        header.set_sensitive(true);
        Ok(Some(header))
    }

    /// Returns a configuration that trusts the public authorities and those in the CA file.
    pub(crate) fn tls(&self) -> Result<ClientConfig, Error> {
        let mut roots = RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
        if let Some(path) = &self.ca_file {
            let refuse = |expected| Error::InvalidArgument {
                field: "ca-file",
                value: path.display().to_string(),
                expected,
            };
            let mut pem = std::fs::read(path).map_err(|_| refuse("a readable file"))?;
            // PEM is ASCII, so this removes byte order marks and converts UTF-16, even in concatenated files.
            pem.retain(|byte| byte.is_ascii() && *byte != 0);
            let certificates = CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>();
            if !matches!(roots.add_parsable_certificates(certificates.unwrap_or_default()), (1.., 0)) {
                return Err(refuse("one or more certificates in PEM"));
            }
        }
        #[expect(deprecated, reason = "the only other provider, aws-lc, is a much larger C build")]
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let builder =
            builder.with_safe_default_protocol_versions().expect("the provider supports these versions");
        Ok(builder.with_root_certificates(roots).with_no_client_auth())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_trimmed_and_never_shown() {
        let with = |key: &str| Security { api_key: Some(key.to_owned()), ca_file: None };
        let header = with("mpk_secret\r\n").authorization().expect("valid");
        assert_eq!(header, Some(HeaderValue::from_static("Bearer mpk_secret")));
        assert_eq!(with("").authorization().expect("valid"), None);
        let shown = format!("{header:?} {:?} {:?}", with("mpk_secret"), with("mpk_secret x").authorization());
        assert!(shown.contains("Err") && !shown.contains("mpk_secret"), "{shown}");
    }
}
