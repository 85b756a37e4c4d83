//! Stored messages with their attempts, and the operations that queues and consumer groups share.
//!
//! These methods take a [`Source`] and apply to a whole group, so they refuse a reader that names a partition.

use hyper::Method;
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::call::{BULK_RESPONSE_TIMEOUT, Call, encode};
use crate::client::Client;
use crate::diagnosis::Attempt;
use crate::error::Error;
use crate::message::{Message, MessageState};
use crate::request::{DeadLetterQuery, PurgeTarget, Selection};
use crate::source::Source;
use crate::wire;

/// A stored message with its history.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct MessageDetail {
    /// The message. For a group, its state and counts are the group's.
    #[serde(flatten)]
    pub message: Message,
    /// The full name of the consumer group, if it was read through one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Its last 10 unsuccessful attempts, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub attempts: Vec<Attempt>,
}

impl<'de> Deserialize<'de> for MessageDetail {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Rest {
            group: Option<String>,
            #[serde(default)]
            attempts: Vec<Attempt>,
        }
        // `flatten` would parse the payload, which must keep its numbers exactly as they were sent.
        let json = Box::<RawValue>::deserialize(deserializer)?;
        let Rest { group, attempts } = serde_json::from_str(json.get()).map_err(de::Error::custom)?;
        Ok(Self { message: serde_json::from_str(json.get()).map_err(de::Error::custom)?, group, attempts })
    }
}

/// One page of messages with their histories.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MessageDetailPage {
    /// The messages on this page.
    pub messages: Vec<MessageDetail>,
    /// The token for the next page; empty on the last page.
    #[serde(default)]
    pub next_page_token: String,
}

/// Options for reading a page of messages without leasing them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct PeekQuery {
    /// The state of the messages.
    pub state: MessageState,
    /// The maximum number of messages. Range: 1 to 100.
    pub max_messages: u32,
    /// The previous page's `next_page_token`; empty for the first page.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub page_token: String,
}

impl PeekQuery {
    /// Creates a query for the first page.
    pub fn new(state: MessageState, max_messages: u32) -> Self {
        Self { state, max_messages, page_token: String::new() }
    }
}

#[derive(Deserialize)]
struct Purged {
    #[serde(with = "wire::number")]
    purged_count: u64,
}

#[derive(Deserialize)]
struct Replayed {
    #[serde(with = "wire::number")]
    replayed_count: u64,
}

/// Inspection and repair. Any method can return an [`Error`]; each lists the codes specific to it.
impl Client {
    /// Returns a message of a queue or group.
    ///
    /// # Errors
    /// `queue_not_found`, `group_not_found`, `message_not_found`.
    pub async fn inspect_message(
        &self,
        of: impl Into<Source>,
        message_id: &str,
    ) -> Result<MessageDetail, Error> {
        self.fetch(Call::get(&self.source_message_path(&of.into(), message_id)?)).await
    }

    /// Returns a page of a queue's or group's messages in delivery order, without leasing them.
    ///
    /// # Errors
    /// `queue_not_found`, `group_not_found`, `page_token_invalid`.
    pub async fn peek_page(
        &self,
        of: impl Into<Source>,
        query: &PeekQuery,
    ) -> Result<MessageDetailPage, Error> {
        self.fetch(Call::harmless(&format!("{}:peek", self.source_path(&of.into())?)).json(query)).await
    }

    /// Returns a page of the ready or delayed messages in a topic's partition, or of its unpartitioned ones.
    ///
    /// # Errors
    /// `topic_not_found`, `partition_not_found`, `page_token_invalid`.
    pub async fn peek_topic_page(
        &self,
        topic: &str,
        partition: Option<&str>,
        query: &PeekQuery,
    ) -> Result<MessageDetailPage, Error> {
        let mut body = json!(query);
        if let Some(partition) = partition {
            body["partition"] = json!(partition);
        }
        self.fetch(Call::harmless(&format!("{}:peek", self.topic_path(topic))).json(&body)).await
    }

    /// Returns a page of a queue's or group's dead letters, in the order in which they were dead-lettered.
    ///
    /// # Errors
    /// `queue_not_found`, `group_not_found`, `page_token_invalid`.
    pub async fn inspect_dead_letters(
        &self,
        of: impl Into<Source>,
        query: &DeadLetterQuery,
    ) -> Result<MessageDetailPage, Error> {
        self.fetch(query.to_call(&self.source_path(&of.into())?)).await
    }

    /// Deletes a message of a queue, or a dead letter of a group.
    ///
    /// # Errors
    /// `queue_not_found`, `group_not_found`, `message_not_found`, `invalid_state`.
    pub async fn delete_message_of(&self, of: impl Into<Source>, message_id: &str) -> Result<(), Error> {
        let call = Call::change(Method::DELETE, &self.source_message_path(&of.into(), message_id)?);
        self.fetch::<Value>(call).await.map(drop)
    }

    /// Deletes a queue's or group's messages that `target` selects, and returns their number. Current leases
    /// remain valid, and other groups are unaffected.
    ///
    /// # Errors
    /// `queue_not_found`, `group_not_found`.
    pub async fn purge(&self, of: impl Into<Source>, target: PurgeTarget) -> Result<u64, Error> {
        self.purge_at(&self.source_path(&of.into())?, target).await
    }

    /// Deletes a topic's messages for all groups and returns their number.
    ///
    /// # Errors
    /// `topic_not_found`.
    pub async fn purge_topic(&self, topic: &str) -> Result<u64, Error> {
        self.purge_at(&self.topic_path(topic), PurgeTarget::Waiting).await
    }

    async fn purge_at(&self, path: &str, target: PurgeTarget) -> Result<u64, Error> {
        let call = Call::change(Method::POST, &format!("{path}:purge")).within(BULK_RESPONSE_TIMEOUT);
        let call = match target {
            PurgeTarget::Waiting => call,
            other => call.json(&json!({ "target": other })),
        };
        self.fetch::<Purged>(call).await.map(|answer| answer.purged_count)
    }

    /// Makes a queue's or group's dead letters ready again and returns their number. An interrupted replay keeps
    /// its progress and can be repeated.
    ///
    /// # Errors
    /// `queue_not_found`, `group_not_found`; `invalid_state` if it has a `dead_letter_queue`.
    pub async fn replay_dead_letters(&self, of: impl Into<Source>, which: &Selection) -> Result<u64, Error> {
        let call = Call::change(Method::POST, &format!("{}:replay", self.source_path(&of.into())?));
        let replayed = self.fetch::<Replayed>(call.json(which).within(BULK_RESPONSE_TIMEOUT)).await?;
        Ok(replayed.replayed_count)
    }

    /// Returns the path of a queue or of a whole group.
    pub(crate) fn source_path(&self, source: &Source) -> Result<String, Error> {
        match source {
            Source::Queue(queue) => Ok(self.queue_path(queue)),
            Source::Group(reader) => match &reader.partition {
                None => Ok(self.group_path(&reader.topic, &reader.group)),
                Some(partition) => Err(Error::InvalidArgument {
                    field: "partition",
                    value: partition.clone(),
                    expected: "none, because this request applies to the whole group",
                }),
            },
        }
    }

    pub(crate) fn source_message_path(&self, source: &Source, message_id: &str) -> Result<String, Error> {
        Ok(format!("{}/messages/{}", self.source_path(source)?, encode(message_id)))
    }
}
