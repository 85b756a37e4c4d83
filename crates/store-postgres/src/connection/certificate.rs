//! Inspects X.509 certificates of any version. rustls parses only version 3.

use std::net::IpAddr;

use rustls::CertificateError;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::ParsedCertificate;
use webpki::RawPublicKeyEntity;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{AnyRef, Decode as _, Encode as _, Reader as _, SliceReader};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, NameConstraints, SubjectAltName};
use x509_cert::{Certificate, Version};

/// A decoded certificate.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Parsed {
    decoded: Certificate,
    /// The bytes that its issuer signed. Encoding them again would change the form of some dates.
    signed: Vec<u8>,
}

impl Parsed {
    pub(super) fn of(der: &CertificateDer<'_>) -> Result<Self, CertificateError> {
        Self::decode(der).map_err(|_| CertificateError::BadEncoding)
    }

    fn decode(der: &[u8]) -> Result<Self, x509_cert::der::Error> {
        let signed = SliceReader::new(AnyRef::from_der(der)?.value())?.tlv_bytes()?.to_vec();
        Ok(Self { decoded: Certificate::from_der(der)?, signed })
    }

    pub(super) fn is_version_1(&self) -> bool {
        self.decoded.tbs_certificate().version() == Version::V1
            && self.decoded.tbs_certificate().extensions().is_none()
    }

    /// Returns whether this is an authority without name constraints.
    pub(super) fn may_issue(&self) -> bool {
        let is_authority = matches!(self.decoded.tbs_certificate().get_extension::<BasicConstraints>(), Ok(Some((_, basic))) if basic.ca);
        self.is_version_1() || is_authority && !self.constrains_names()
    }

    pub(super) fn constrains_names(&self) -> bool {
        !matches!(self.decoded.tbs_certificate().get_extension::<NameConstraints>(), Ok(None))
    }

    pub(super) fn is_issued_by(&self, issuer: &Self, algorithms: &WebPkiSupportedAlgorithms) -> bool {
        let Ok(key) = issuer.key() else { return false };
        self.decoded.tbs_certificate().issuer() == issuer.decoded.tbs_certificate().subject()
            && is_signed(&key, algorithms.all, &self.signed, self.decoded.signature().raw_bytes())
    }

    pub(super) fn check_dates(&self, now: UnixTime) -> Result<(), CertificateError> {
        let validity = self.decoded.tbs_certificate().validity();
        if now.as_secs() < validity.not_before.to_unix_duration().as_secs() {
            return Err(CertificateError::NotValidYet);
        }
        if now.as_secs() > validity.not_after.to_unix_duration().as_secs() {
            return Err(CertificateError::Expired);
        }
        Ok(())
    }

    /// Matches a host as libpq does: against the alternative names, and against the common name if there is
    /// no alternative name of the host's type.
    pub(super) fn is_for(&self, name: &ServerName<'_>) -> bool {
        let (body, host) = (self.decoded.tbs_certificate(), name.to_str());
        let Ok(alternatives) = body.get_extension::<SubjectAltName>() else { return false };
        let address = host.parse().ok().map(|address| match address {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        });
        let mut has_same_type = false;
        for alternative in alternatives.iter().flat_map(|(_, names)| &names.0) {
            match alternative {
                GeneralName::DnsName(pattern) if matches_host(pattern.as_bytes(), &host) => return true,
                GeneralName::IpAddress(octets) if address.as_deref() == Some(octets.as_bytes()) => {
                    return true;
                }
                GeneralName::DnsName(_) => has_same_type |= address.is_none(),
                GeneralName::IpAddress(_) => has_same_type |= address.is_some(),
                _ => {}
            }
        }
        let mut attributes = body.subject().iter();
        let common_name = attributes.find(|attribute| attribute.oid == COMMON_NAME);
        !has_same_type && common_name.is_some_and(|common| matches_host(common.value.value(), &host))
    }

    fn key(&self) -> Result<SubjectPublicKeyInfoDer<'static>, CertificateError> {
        let key = self.decoded.tbs_certificate().subject_public_key_info().to_der();
        key.map(Into::into).map_err(|_| CertificateError::BadEncoding)
    }
}

/// Returns a certificate's public key.
pub(super) fn public_key(
    der: &CertificateDer<'_>,
) -> Result<SubjectPublicKeyInfoDer<'static>, rustls::Error> {
    match ParsedCertificate::try_from(der) {
        Ok(certificate) => Ok(certificate.subject_public_key_info()),
        Err(_) => Ok(Parsed::of(der)?.key()?),
    }
}

/// Returns whether `key` signed `message` with one of the algorithms.
pub(super) fn is_signed(
    key: &SubjectPublicKeyInfoDer<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Ok(key) = RawPublicKeyEntity::try_from(key) else { return false };
    algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
}

/// Compares names without regard to case. A leading `*.` matches exactly one label.
fn matches_host(pattern: &[u8], host: &str) -> bool {
    match (pattern.strip_prefix(b"*."), host.split_once('.')) {
        (Some(domain), Some((_, parent))) => domain.eq_ignore_ascii_case(parent.as_bytes()),
        _ => pattern.eq_ignore_ascii_case(host.as_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::pem::PemObject as _;

    use super::*;
    use crate::connection::tls::crypto_provider;

    /// Self-signed, with dates before 2050 in four-digit years, as `openssl ca -startdate` used to write them.
    const WITH_LONG_DATES: &str = "-----BEGIN CERTIFICATE-----
MIHEMHgCAQEwBQYDK2VwMA0xCzAJBgNVBAMMAmRiMCIYDzIwMjQwMTAxMDAwMDAw
WhgPMjA0NDAxMDEwMDAwMDBaMA0xCzAJBgNVBAMMAmRiMCowBQYDK2VwAyEAoD6w
X9H3Tc2aWigG5GgO3PpNNmr/og5wkt/9kFNc2ekwBQYDK2VwA0EAMLMM+JI/2qsJ
iFmX+X/4GxParuirweGbCvuWUoT7CyilOfiBPyih3ZJcFmvPJQ+ndTVRkDRmDJHo
8XWHad0nAA==
-----END CERTIFICATE-----";

    #[test]
    fn a_signature_is_checked_against_the_original_encoding() {
        let der = CertificateDer::from_pem_slice(WITH_LONG_DATES.as_bytes()).expect("PEM");
        let certificate = Parsed::of(&der).expect("a certificate");
        assert!(certificate.is_issued_by(&certificate, &crypto_provider().signature_verification_algorithms));
    }

    #[test]
    fn a_wildcard_matches_one_label() {
        assert!(matches_host(b"*.Shop.test", "db.shop.test") && matches_host(b"DB", "db"));
        for host in ["shop.test", "a.db.shop.test", "db.shop.test.other", "test"] {
            assert!(!matches_host(b"*.shop.test", host), "{host}");
        }
    }
}
