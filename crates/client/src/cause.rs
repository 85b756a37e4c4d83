//! The causes of an [`Error`] that have their own remedy.
//!
//! Released error types cannot gain fields, so a cause travels in the error's text. This module writes the text of TLS
//! errors itself, so that recognising it does not depend on the wording of rustls.

use std::io;

use rustls::CertificateError;

use crate::error::{Error, ErrorCode};

const INVALID_CERTIFICATE: &str = "invalid peer certificate";
const EXPIRED_CERTIFICATE: &str = "invalid peer certificate: certificate expired";
const NO_CERTIFICATE: &str = "peer sent no certificates";
const NOT_TLS: &str = "received corrupt message";

/// Part of the server's plain-text response to HTTP on a TLS port.
const SERVES_TLS: &str = "serves TLS";
/// Part of the detail of `unsuited_resource`. The response has no field for the expected kind.
const EXPECTED_PLAIN_QUEUE: &str = "expected a plain queue";

/// A cause of an [`Error`] that has its own remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorCause {
    /// The server's certificate has expired.
    CertificateExpired,
    /// The server's certificate is missing, untrusted, for another host name, or otherwise invalid.
    CertificateInvalid,
    /// The request works only on a plain queue, and names a job queue.
    PlainQueueExpected,
    /// The URL starts with `http://`, and the server requires TLS.
    TlsRequired,
    /// The URL starts with `https://`, and the server does not use TLS.
    TlsUnsupported,
}

impl Error {
    /// Returns the cause, if it is one that has its own remedy.
    pub fn known_cause(&self) -> Option<ErrorCause> {
        match self {
            Error::Refused(problem) if problem.code == ErrorCode::UnsuitedResource => {
                problem.detail.contains(EXPECTED_PLAIN_QUEUE).then_some(ErrorCause::PlainQueueExpected)
            }
            Error::Unexpected { reason, .. } => {
                reason.contains(SERVES_TLS).then_some(ErrorCause::TlsRequired)
            }
            Error::Unreachable { reason, .. } => tls_cause(reason),
            _ => None,
        }
    }

    /// Returns the ID of the queue that a `queue_not_found` error is about, since a request can name several.
    pub fn missing_queue(&self) -> Option<&str> {
        match self {
            // The response has no field for it.
            Error::Refused(problem) if problem.code == ErrorCode::QueueNotFound => {
                problem.detail.strip_prefix("queue ")?.strip_suffix(" does not exist")
            }
            _ => None,
        }
    }

    /// Returns the ID of the resource that an `unsuited_resource` error is about, since a request can name several.
    pub fn unsuited_resource(&self) -> Option<&str> {
        match self {
            // The detail starts with the ID. The response has no field for it.
            Error::Refused(problem) if problem.code == ErrorCode::UnsuitedResource => {
                problem.detail.split(' ').next()
            }
            _ => None,
        }
    }
}

/// Returns the text for a failed request if TLS failed with an [`ErrorCause`].
pub(crate) fn tls_reason(error: &(dyn std::error::Error + 'static)) -> Option<String> {
    Some(match tls_error(error)? {
        rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { time, not_after }) => {
            let (time, not_after) = (time.as_secs(), not_after.as_secs());
            format!(
                "{EXPIRED_CERTIFICATE}: verification time {time} (UNIX), but certificate is not valid after \
                 {not_after} ({} seconds ago)",
                time.saturating_sub(not_after)
            )
        }
        rustls::Error::InvalidCertificate(fault) => format!("{INVALID_CERTIFICATE}: {fault}"),
        rustls::Error::NoCertificatesPresented => NO_CERTIFICATE.to_owned(),
        rustls::Error::InvalidMessage(kind) => format!("{NOT_TLS} of type {kind:?}"),
        _ => return None,
    })
}

/// Returns the cause for which [`tls_reason`] wrote `reason`.
fn tls_cause(reason: &str) -> Option<ErrorCause> {
    let causes = [
        (EXPIRED_CERTIFICATE, ErrorCause::CertificateExpired),
        (INVALID_CERTIFICATE, ErrorCause::CertificateInvalid),
        (NO_CERTIFICATE, ErrorCause::CertificateInvalid),
        (NOT_TLS, ErrorCause::TlsUnsupported),
    ];
    causes.into_iter().find(|(start, _)| reason.starts_with(*start)).map(|(_, cause)| cause)
}

/// Finds the error of rustls among an error's sources.
fn tls_error<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a rustls::Error> {
    match error.downcast_ref::<io::Error>() {
        // The `source` of an I/O error skips the error that it wraps.
        Some(wrapper) => tls_error(wrapper.get_ref()?),
        None => error.downcast_ref::<rustls::Error>().or_else(|| tls_error(error.source()?)),
    }
}
