//! Selects the signing secrets that are valid for an environment at a given time.

use millpond_rules::time::Timestamp;
use millpond_rules::topic::SecretRow;

use crate::signature::Secret;

#[derive(Debug, Default)]
pub(crate) struct Secrets {
    current: Option<Secret>,
    /// The previous secret, and the end of its grace period.
    previous: Option<(Secret, Timestamp)>,
}

impl Secrets {
    /// Parses the stored secrets, skipping any that are invalid.
    pub(crate) fn of(row: &SecretRow) -> Self {
        let read = |text: &str| {
            let secret = Secret::parse(text).ok();
            if secret.is_none() {
                tracing::error!("ignoring an invalid stored signing secret");
            }
            secret
        };
        let previous = row.previous.as_ref();
        let previous = previous.and_then(|(text, until)| Some((read(text)?, *until)));
        Self { current: read(&row.current), previous }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.current.is_none() && self.previous.is_none()
    }

    pub(crate) fn current(&self) -> Option<&Secret> {
        self.current.as_ref()
    }

    /// Returns the secrets that are valid at `now`.
    pub(crate) fn in_force(&self, now: Timestamp) -> Vec<Secret> {
        let previous = self.previous.iter().filter(|(_, until)| *until > now).map(|(secret, _)| secret);
        self.current.iter().chain(previous).cloned().collect()
    }
}
