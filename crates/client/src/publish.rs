//! Publishes events to topics and reads them back.

use std::collections::BTreeMap;
use std::time::SystemTime;

use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::value::RawValue;

use crate::call::Call;
use crate::client::Client;
use crate::error::Error;
use crate::event::Event;
use crate::request::QueueQuery;
use crate::wire;

/// The topic that is created on first use.
pub const DEFAULT_TOPIC: &str = "default";

/// An event as a topic stores it.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct StoredEvent {
    /// `{environment}/events/{uid}`.
    pub name: String,
    /// The ID that the server assigned.
    pub uid: String,
    /// The topic's full name.
    pub topic: String,
    /// When the event was first stored.
    #[serde(with = "wire::time")]
    pub admit_time: SystemTime,
    /// The event.
    pub event: Event,
}

/// The server returns one flat object. Its members stay raw, so that the payload is not reformatted.
impl<'de> Deserialize<'de> for StoredEvent {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        const ATTRIBUTES: [&str; 10] = [
            "source",
            "type",
            "subject",
            "event_time",
            "data_content_type",
            "data_schema",
            "extensions",
            "data",
            "data_base64",
            "data_url",
        ];
        let members = BTreeMap::<String, Box<RawValue>>::deserialize(deserializer)?;
        let text = |name: &'static str| -> Result<String, D::Error> {
            serde_json::from_str(members.get(name).ok_or_else(|| de::Error::missing_field(name))?.get())
                .map_err(de::Error::custom)
        };
        let attributes: BTreeMap<_, _> =
            members.iter().filter(|(name, _)| ATTRIBUTES.contains(&name.as_str())).collect();
        let event = serde_json::to_string(&attributes).and_then(|json| serde_json::from_str(&json));
        Ok(Self {
            name: text("name")?,
            uid: text("uid")?,
            topic: text("topic")?,
            admit_time: wire::time::parse(&text("admit_time")?)?,
            event: Event { id: text("event_id")?, ..event.map_err(de::Error::custom)? },
        })
    }
}

/// A page of events, oldest first. A filtered page may be short or empty and still have a next page.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct EventPage {
    /// The events.
    pub events: Vec<StoredEvent>,
    /// The token of the next page; empty on the last.
    #[serde(default)]
    pub next_page_token: String,
}

impl Client {
    /// Publishes 1 to 100 events atomically. An event whose source and ID the topic already has is not stored
    /// again, and the first one is returned.
    ///
    /// # Errors
    /// `topic_not_found`; `event_conflict` if the first event had another type, subject or payload.
    pub async fn publish(&self, topic: &str, events: &[Event]) -> Result<Vec<StoredEvent>, Error> {
        #[derive(Serialize)]
        struct Body<'a> {
            events: &'a [Event],
        }
        let call = Call::harmless(&format!("{}:publish", self.topic_path(topic))).json(&Body { events });
        Ok(self.fetch::<EventPage>(call).await?.events)
    }

    /// Returns an event by its UID or name.
    ///
    /// # Errors
    /// `event_not_found`.
    pub async fn get_event(&self, event: &str) -> Result<StoredEvent, Error> {
        self.fetch(Call::get(&self.member_path("events", event))).await
    }

    /// Returns a page of the default topic's events, or of the topic that the filter names (`topic = "orders"`).
    ///
    /// # Errors
    /// `topic_not_found`, `page_token_invalid`.
    pub async fn list_events(&self, query: &QueueQuery) -> Result<EventPage, Error> {
        self.fetch(query.to_call(&self.collection_path("events"))).await
    }
}
