//! The secret that an environment's pushes are signed with.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde::Serialize;

use crate::input_error::InputError;
use crate::limits::{SECRET_GRACE_DEFAULT, SECRET_GRACE_MAX};
use crate::queue::as_time;
use crate::reader::Node;
use crate::time;

/// Fields of a rotation.
pub(crate) const ROTATE_NAMES: &[&str] = &["grace"];
pub(crate) const GRACE: RangeInclusive<Duration> = Duration::ZERO..=SECRET_GRACE_MAX;

/// A `:rotate` request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RotateRequest {
    /// How long the old secret continues to sign alongside the new one, up to 30 days.
    pub grace: Duration,
}

impl RotateRequest {
    /// Parses a request body. An empty body selects the default grace period.
    pub fn parse(body: &[u8]) -> Result<RotateRequest, InputError> {
        let root = Node::optional_root(body)?;
        let grace = root.object(ROTATE_NAMES)?.optional("grace", |node| node.duration(GRACE))?;
        Ok(RotateRequest { grace: grace.unwrap_or(SECRET_GRACE_DEFAULT) })
    }
}

/// The signing secret resource.
#[derive(Clone, PartialEq, Eq, Serialize)]
pub struct SigningSecret {
    /// `whsec_` and 32 bytes in base64, in the Standard Webhooks format.
    pub secret: String,
    /// When it took effect, in Unix milliseconds.
    #[serde(serialize_with = "as_time")]
    pub since: i64,
    /// When the previous secret stops signing, in Unix milliseconds, or `None` if there is none.
    #[serde(serialize_with = "as_optional_time")]
    pub previous_until: Option<i64>,
}

impl SigningSecret {
    /// Renders the response as JSON.
    pub fn render(&self) -> String {
        serde_json::to_string(self).expect("strings serialize")
    }
}

impl std::fmt::Debug for SigningSecret {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("SigningSecret").field("since", &self.since).finish_non_exhaustive()
    }
}

pub(crate) fn as_optional_time<S: serde::Serializer>(
    millis: &Option<i64>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    millis.map(time::render).serialize(serializer)
}
