//! Verifies a server's certificate as far as `sslmode` requires.
//!
//! rustls follows the rules of the public web. libpq also accepts three things that PostgreSQL's manual
//! teaches users to create: a self-signed certificate that is its own authority, an X.509 v1 certificate, and a
//! host name in the common name. They are accepted here only under the authorities of an `sslrootcert` file.
//!
//! Invariant: in every mode the server proves that it holds the certificate's key, which channel binding
//! relies on.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{VerifierBuilderError, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::certificate::{Parsed, is_signed, public_key};

#[derive(Debug)]
pub(super) struct Verifier {
    /// `None` accepts any certificate.
    pub(super) authorities: Option<Authorities>,
    pub(super) checks_name: bool,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

/// The trusted certificate authorities.
#[derive(Debug)]
pub(super) struct Authorities {
    standard: Arc<WebPkiServerVerifier>,
    /// The certificates in `sslrootcert`; empty for the public authorities.
    own: Vec<Parsed>,
    checks_revocation: bool,
}

impl Authorities {
    pub(super) fn new(
        store: RootCertStore,
        own: &[CertificateDer<'_>],
        lists: Vec<CertificateRevocationListDer<'static>>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, VerifierBuilderError> {
        let checks_revocation = !lists.is_empty();
        let builder = WebPkiServerVerifier::builder_with_provider(Arc::new(store), Arc::clone(provider));
        let standard = builder.with_crls(lists).enforce_revocation_expiration().build()?;
        // All or none, so that a name constraint cannot go unnoticed.
        let own = own.iter().map(Parsed::of).collect::<Result<_, _>>().unwrap_or_default();
        Ok(Self { standard, own, checks_revocation })
    }

    /// Returns whether a certificate that rustls rejected is self-signed and listed, or is an X.509 v1
    /// certificate that a listed authority signed directly. Revocation lists cannot be applied to either.
    fn vouch_for(&self, leaf: &Parsed, algorithms: &WebPkiSupportedAlgorithms) -> bool {
        let vouches = |root: &Parsed| {
            (root == leaf || leaf.is_version_1() && root.may_issue()) && leaf.is_issued_by(root, algorithms)
        };
        !self.checks_revocation && self.own.iter().any(vouches)
    }

    /// Returns whether libpq's rules for names may be used. rustls applies name constraints only to the
    /// names that it would match itself.
    fn allow_legacy_names(&self, intermediates: &[CertificateDer<'_>]) -> bool {
        let is_unconstrained = |der| Parsed::of(der).is_ok_and(|issuer| !issuer.constrains_names());
        !self.own.is_empty()
            && !self.own.iter().any(Parsed::constrains_names)
            && intermediates.iter().all(is_unconstrained)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(authorities) = &self.authorities else { return Ok(ServerCertVerified::assertion()) };
        let result =
            authorities.standard.verify_server_cert(end_entity, intermediates, name, ocsp_response, now);
        let wrong_name = match result {
            Ok(verified) => return Ok(verified),
            // rustls checks the name last, so the chain is valid.
            Err(Error::InvalidCertificate(
                error @ (CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }),
            )) => error,
            Err(error) => {
                let leaf = Parsed::of(end_entity).ok();
                leaf.filter(|leaf| authorities.vouch_for(leaf, &self.algorithms))
                    .ok_or(error)?
                    .check_dates(now)?;
                CertificateError::NotValidForName
            }
        };
        if !self.checks_name
            || authorities.allow_legacy_names(intermediates) && Parsed::of(end_entity)?.is_for(name)
        {
            return Ok(ServerCertVerified::assertion());
        }
        Err(wrong_name.into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let of_scheme = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let key = public_key(certificate)?;
        if of_scheme.is_some_and(|(_, algorithms)| is_signed(&key, algorithms, message, signed.signature())) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
