//! Sends plain-text mail through the operator's SMTP server.

use std::fmt;

use lettre::message::Mailbox;
use lettre::message::header::ContentType;
use lettre::{Address, AsyncSmtpTransport, AsyncTransport as _, Message, Tokio1Executor};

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
        "smtp-url is invalid, expected smtps://USER:PASSWORD@HOST:PORT or smtp://HOST:PORT[?tls=required]"
    )]
    Url,
    /// The sender.
    #[error("mail-from is {0:?}, expected an address such as alerts@example.com")]
    From(String),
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

impl Mailer {
    /// Checks the settings without connecting.
    ///
    /// # Errors
    /// Either is invalid.
    pub fn new(url: &str, from: &str) -> Result<Self, MailSettingsError> {
        let query = url.split_once('?').map(|(_, query)| query);
        if query.is_some_and(|query| !matches!(query, "tls=required" | "tls=opportunistic")) {
            return Err(MailSettingsError::Url);
        }
        let builder = AsyncSmtpTransport::<Tokio1Executor>::from_url(&with_safe_default(url));
        Ok(Self {
            transport: builder.map_err(|_| MailSettingsError::Url)?.build(),
            from: from.parse().map_err(|_| MailSettingsError::From(from.to_owned()))?,
        })
    }

    /// Sends one message. Repeats share `id`, so that mail systems can drop them.
    pub(crate) async fn send(&self, to: &str, id: &str, subject: String, body: String) -> Result<(), String> {
        let to: Address = to.parse().map_err(|error| format!("invalid recipient: {error}"))?;
        let message = Message::builder()
            .from(self.from.clone())
            .to(to.into())
            .message_id(Some(format!("<{id}@{}>", self.from.email.domain())))
            .subject(subject)
            .header(ContentType::TEXT_PLAIN)
            .body(body);
        let sent = self.transport.send(message.map_err(|error| error.to_string())?).await;
        sent.map(drop).map_err(|error| format!("SMTP: {error}"))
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
            assert_eq!(Mailer::new(url, "a@example.com").err(), Some(MailSettingsError::Url), "{url}");
        }
        assert_eq!(Mailer::new("smtp://h", "a").err(), Some(MailSettingsError::From("a".to_owned())));
        assert!(!is_address("a@example.com\r\nBcc: b@example.com"));
    }
}
