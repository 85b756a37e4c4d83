//! Sends plain-text mail through the operator's SMTP server.

use std::fmt;

use lettre::message::Mailbox;
use lettre::message::header::ContentType;
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{Address, AsyncSmtpTransport, AsyncTransport as _, Message, Tokio1Executor};
use url::Url;

/// An SMTP server and the sender's address. Each message uses a connection of its own.
#[derive(Clone)]
pub struct Mailer {
    transport: AsyncSmtpTransport<Tokio1Executor>,
    from: Mailbox,
}

/// An invalid setting. The error omits the URL, because it may hold a password.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MailSettingsError {
    /// The URL of the server.
    #[error(
        "smtp-url is invalid, expected smtps://USER:PASSWORD@HOST:PORT or smtp://HOST:PORT[?tls=required]; \
         percent-encode the user and the password, such as / as %2F, ? as %3F and # as %23"
    )]
    Url,
    /// The sender.
    #[error("mail-from is {0:?}, expected an address such as alerts@example.com")]
    From(String),
    /// The private certificate authorities.
    #[error("ca-file cannot be used for SMTP: {0}")]
    Authorities(String),
}

/// A failed attempt to deliver an alert.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Undelivered {
    /// Another attempt would fail the same way.
    Permanent(String),
    Transient(String),
}

impl fmt::Debug for Mailer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Mailer").field("from", &self.from).finish_non_exhaustive()
    }
}

/// Returns whether mail can be sent to `text`.
#[must_use]
pub fn is_address(text: &str) -> bool {
    text.parse::<Address>().is_ok()
}

/// Requires STARTTLS for an `smtp://` URL with a password, unless the URL chooses.
fn with_safe_default(url: &str) -> String {
    let exposes_password = url.starts_with("smtp://") && url.contains('@') && !url.contains('?');
    format!("{url}{}", if exposes_password { "?tls=required" } else { "" })
}

/// Returns the kind of TLS that a URL asks for, trusting the authorities in `pem` as well as the public ones.
fn tls_trusting(url: &str, pem: &str) -> Result<Tls, MailSettingsError> {
    let url = Url::parse(url).map_err(|_| MailSettingsError::Url)?;
    let kind = match (url.scheme(), url.query()) {
        ("smtps", _) => Tls::Wrapper,
        (_, Some("tls=opportunistic")) => Tls::Opportunistic,
        (_, Some(_)) => Tls::Required,
        (_, None) => return Ok(Tls::None),
    };
    let builder = TlsParameters::builder(url.host_str().ok_or(MailSettingsError::Url)?.to_owned());
    Certificate::from_pem(pem.as_bytes())
        .and_then(|authorities| builder.add_root_certificate(authorities).build())
        .map(kind)
        .map_err(|error| MailSettingsError::Authorities(error.to_string()))
}

impl Mailer {
    /// Checks the settings without connecting. `private_pem` holds certificate authorities to trust.
    ///
    /// # Errors
    /// A setting is invalid.
    pub fn new(url: &str, from: &str, private_pem: Option<&str>) -> Result<Self, MailSettingsError> {
        let query = url.split_once('?').map(|(_, query)| query);
        if query.is_some_and(|query| !matches!(query, "tls=required" | "tls=opportunistic")) {
            return Err(MailSettingsError::Url);
        }
        let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
        let after_host = rest.find(['/', '?', '#']).map_or("", |end| &rest[end..]);
        // `user:123/abc@host` is a valid URL, whose host is `user` and whose path has the rest of the password.
        if after_host.contains(['@', '#']) {
            return Err(MailSettingsError::Url);
        }
        let url = with_safe_default(url);
        let builder = AsyncSmtpTransport::<Tokio1Executor>::from_url(&url);
        let mut builder = builder.map_err(|_| MailSettingsError::Url)?;
        if let Some(pem) = private_pem {
            builder = builder.tls(tls_trusting(&url, pem)?);
        }
        let from: Mailbox = from.parse().map_err(|_| MailSettingsError::From(from.to_owned()))?;
        // The default greeting is `[127.0.0.1]`, which relays reject. A path in the URL names another.
        let has_name = after_host.split('?').next().is_some_and(|path| path.len() > 1);
        if !has_name && from.email.domain().is_ascii() {
            builder = builder.hello_name(ClientId::Domain(from.email.domain().to_owned()));
        }
        Ok(Self { transport: builder.build(), from })
    }

    /// Sends one message. Repeats share `id`, so that mail systems can drop them.
    pub(crate) async fn send(
        &self,
        to: &str,
        id: &str,
        subject: String,
        body: String,
    ) -> Result<(), Undelivered> {
        let to: Address =
            to.parse().map_err(|error| Undelivered::Permanent(format!("invalid recipient: {error}")))?;
        let message = Message::builder()
            .from(self.from.clone())
            .to(to.into())
            .message_id(Some(format!("<{id}@{}>", self.from.email.domain())))
            .subject(subject)
            .header(ContentType::TEXT_PLAIN)
            .body(body);
        let message = message.map_err(|error| Undelivered::Permanent(error.to_string()))?;
        match self.transport.send(message).await {
            Ok(_) => Ok(()),
            // RFC 5321 forbids repeating a request after a 5xx reply, and repeated logins can lock an account.
            Err(error) if error.is_permanent() => Err(Undelivered::Permanent(format!("SMTP: {error}"))),
            Err(error) => Err(Undelivered::Transient(format!("SMTP: {error}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_sent_only_over_tls_unless_the_url_says_otherwise() {
        assert_eq!(with_safe_default("smtp://u:p@h:587"), "smtp://u:p@h:587?tls=required");
        for kept in ["smtp://h:25", "smtps://u:p@h", "smtp://u:p@h?tls=opportunistic"] {
            assert_eq!(with_safe_default(kept), kept);
        }
    }

    #[test]
    fn invalid_settings_are_named() {
        for url in ["h:25", "http://h", "smtp://u:p@h?tsl=required"] {
            assert_eq!(Mailer::new(url, "a@example.com", None).err(), Some(MailSettingsError::Url), "{url}");
        }
        for url in ["smtps://u:a/b@h", "smtps://u:123/b@h", "smtps://u:1#b@h", "smtps://u:a?b@h"] {
            let error = Mailer::new(url, "a@example.com", None).expect_err(url);
            assert!(error.to_string().contains("/ as %2F"), "{error}");
        }
        assert!(Mailer::new("smtps://u%40example.com:a%2Fb@h", "a@example.com", None).is_ok());
        assert_eq!(Mailer::new("smtp://h", "a", None).err(), Some(MailSettingsError::From("a".to_owned())));
        assert!(!is_address("a@example.com\r\nBcc: b@example.com"));
    }
}
