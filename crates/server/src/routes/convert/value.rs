//! Converts the core's times, durations, IDs and enumerations to those of responses.

use millpond_api::{response, time};
use millpond_rules::job::{JobId, Span};
use millpond_rules::time::Timestamp;
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

pub(crate) fn time(time: Timestamp) -> response::Time {
    response::Time(time.as_millis())
}

/// Formats a time as text, such as for a sentence.
pub(crate) fn at(time: Timestamp) -> String {
    time::render(time.as_millis())
}

pub(crate) fn span(span: Span) -> response::Span {
    response::Span(span.duration())
}

pub(crate) fn uuid(id: JobId) -> Uuid {
    Uuid::from_u128(id.0)
}

pub(crate) fn uuids(ids: impl IntoIterator<Item = JobId>) -> Vec<Uuid> {
    ids.into_iter().map(uuid).collect()
}

pub(super) fn text(text: Option<&str>) -> Option<String> {
    text.map(str::to_owned)
}

/// Returns the API's variant that has the same word as the core's. A `match` would need a wildcard, because the core's
/// enumerations are not exhaustive.
pub(crate) fn variant<T: DeserializeOwned>(own: impl Serialize) -> T {
    serde_json::to_value(own).and_then(serde_json::from_value).expect("the API has each word of the core")
}

#[cfg(test)]
mod tests {
    use millpond_api::words;
    use millpond_rules::job::{JobState, OnParentFailure, Policy};

    #[test]
    fn the_api_has_the_words_of_the_core() {
        assert_eq!(JobState::ALL.map(JobState::word), words::JobState::WORDS);
        assert_eq!(OnParentFailure::ALL.map(OnParentFailure::word), words::OnParentFailure::WORDS);
        assert_eq!(Policy::ALL.map(Policy::word), words::Policy::WORDS);
    }
}
