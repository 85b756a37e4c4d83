//! Paths of the Vercel Queues API.
//!
//! The prefix before `/api/v3/topic/` is arbitrary and may name a region. Segments are percent-decoded after
//! splitting, so an encoded slash stays within its segment.

use crate::event::binary::percent_decode;
use crate::input_error::{Fault, InputError};
use crate::limits::VERCEL_NAME_BYTES_MAX;

/// The segments that identify a path of this API.
const MARK: &str = "/api/v3/topic/";

/// A path of the Vercel Queues API, split at `/api/v3/` and not decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VercelPath<'p> {
    prefix: &'p str,
    /// The part that selects the operation, starting with `topic/`.
    pub rest: &'p str,
}

/// The decoded parameters of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names {
    /// The topic's name.
    pub topic: String,
    /// The consumer group's name, or empty if the path has none.
    pub group: String,
    /// An unvalidated message ID or receipt handle, or empty if the path has none.
    pub id: String,
}

impl<'p> VercelPath<'p> {
    /// Splits a path, or returns `None` if it does not belong to this API.
    pub fn of(path: &'p str) -> Option<Self> {
        let (prefix, rest) = path.split_at(path.find(MARK)?);
        Some(Self { prefix, rest: rest.strip_prefix("/api/v3/")? })
    }

    /// Returns the region, if the prefix ends with `/r/REGION`.
    pub fn region(&self) -> Option<&'p str> {
        let (before, region) = self.prefix.rsplit_once('/')?;
        before.ends_with("/r").then_some(region)
    }
}

impl Names {
    /// Decodes and validates the parameters of a path.
    pub fn decode(topic: &str, group: Option<&str>, id: &str) -> Result<Self, InputError> {
        let name = |field, segment| {
            let name = decoded(field, segment)?;
            check_name(field, &name).map(|()| name)
        };
        let topic = name("topic", topic)?;
        let group = group.map(|group| name("consumer", group)).transpose()?.unwrap_or_default();
        Ok(Self { topic, group, id: decoded("id", id)? })
    }
}

/// Percent-decodes a segment.
pub(super) fn decoded(field: &str, segment: &str) -> Result<String, InputError> {
    String::from_utf8(percent_decode(segment.as_bytes()))
        .map_err(|_| Fault::new("percent-encoded utf-8").at(field, segment))
}

/// Checks the name of a topic, consumer group or deployment.
pub(super) fn check_name(field: &str, name: &str) -> Result<(), InputError> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    if (1..=VERCEL_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(legal) {
        return Ok(());
    }
    let expected = format!("1 to {VERCEL_NAME_BYTES_MAX} letters, digits, - and _");
    Err(Fault::beyond(VERCEL_NAME_BYTES_MAX, expected).at(field, name))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_region_is_the_last_prefix_segment_after_r() {
        for (path, region) in [
            ("/r/iad1/api/v3/topic/t", Some("iad1")),
            ("/x/r/fra1/api/v3/topic/t", Some("fra1")),
            ("/r//api/v3/topic/t", Some("")),
            ("/iad1/api/v3/topic/t", None),
            ("/r/iad1/x/api/v3/topic/t", None),
            ("/bar/iad1/api/v3/topic/t", None),
            ("r/iad1/api/v3/topic/t", None),
            ("/api/v3/topic/t", None),
        ] {
            assert_eq!(VercelPath::of(path).expect("it is of this wire").region(), region, "{path}");
        }
    }

    proptest! {
        #[test]
        fn splitting_any_path_never_panics(prefix in "[/ra-z%]{0,12}", rest in "[/a-z%0-9]{0,60}") {
            let path = format!("{prefix}/api/v3/topic/{rest}");
            let path = VercelPath::of(&path).expect("it is of this wire");
            let _ = (path.region(), Names::decode(&rest, Some(&rest), &rest), Names::decode("t", None, &rest));
        }
    }
}
