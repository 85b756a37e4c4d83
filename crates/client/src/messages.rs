//! Client methods that send, lease and read messages.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::{CONTENT_TYPE, HeaderName, RANGE};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::call::{BULK_RESPONSE_TIMEOUT, Call, encode};
use crate::client::Client;
use crate::combine::{self, Events, Sent};
use crate::error::Error;
use crate::event::{AttributeValue, Event};
use crate::message::{Lease, LeasedMessage, Message, MessageData, MessagePage, MessageState};
use crate::request::{DeadLetterQuery, LeaseOptions, SendOptions};
use crate::source::{Destination, Source, Start};
use crate::wire;

const LEASE_GENERATION: HeaderName = HeaderName::from_static("millpond-lease-generation");

#[derive(Deserialize)]
struct Leased {
    messages: Vec<LeasedMessage>,
}

#[derive(Deserialize)]
pub(crate) struct AckedAndLeased {
    pub(crate) stale_leases: Vec<Lease>,
    pub(crate) messages: Vec<LeasedMessage>,
}

#[derive(Deserialize)]
struct Peeked {
    messages: Vec<Message>,
}

#[derive(Serialize)]
struct LeaseBody<'a> {
    max_messages: u32,
    min_messages: u32,
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    visibility_timeout: Option<Duration>,
    #[serde(with = "wire::duration")]
    wait: Option<Duration>,
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    max_wait: Option<Duration>,
    #[serde(flatten)]
    group: Option<GroupBody<'a>>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    acks: &'a [Lease],
}

impl<'a> LeaseBody<'a> {
    fn of(from: &'a Source, options: &LeaseOptions) -> Self {
        Self {
            max_messages: options.max_messages,
            min_messages: options.min_messages,
            visibility_timeout: options.visibility_timeout,
            wait: Some(options.wait),
            max_wait: options.max_wait,
            group: GroupBody::of(from),
            acks: &[],
        }
    }
}

/// The additional fields of a lease request on a topic.
#[derive(Serialize)]
struct GroupBody<'a> {
    group: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<&'a str>,
    start: Start,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_in_flight: Option<u32>,
}

impl<'a> GroupBody<'a> {
    fn of(source: &'a Source) -> Option<Self> {
        let Source::Group(reader) = source else { return None };
        Some(Self {
            group: &reader.group,
            partition: reader.partition.as_deref(),
            start: reader.start,
            max_in_flight: reader.max_in_flight,
        })
    }
}

/// Message operations. Any method can return an [`Error`]; each lists the codes specific to it.
impl Client {
    /// Sends 1 to 100 events atomically and returns their message IDs in the same order.
    ///
    /// Concurrent sends with the same destination and options share a request, unless they have an idempotency key.
    ///
    /// # Errors
    /// `queue_not_found`, `topic_not_found`, `payload_too_large`, `storage_full`, `idempotency_key_reused`.
    pub async fn send(
        &self,
        to: impl Into<Destination>,
        events: &[Event],
        options: &SendOptions,
    ) -> Result<Vec<String>, Error> {
        let (call, events) = (self.send_call(&to.into(), options)?, Events::new(events));
        if options.idempotency_key.is_none() {
            return combine::submit(self, call.into_target(), events).await;
        }
        let call = call.json_text(Events::body(&[events]));
        self.fetch::<Sent>(call).await.map(|answer| answer.message_ids)
    }

    /// Sends one event with a payload of up to 100 MiB and returns its message ID. `data` is the payload;
    /// `event.data` is ignored.
    ///
    /// # Errors
    /// As for [`Client::send`], and `upload_limit`.
    pub async fn send_large(
        &self,
        to: impl Into<Destination>,
        event: &Event,
        data: Bytes,
        options: &SendOptions,
    ) -> Result<String, Error> {
        let mut call = self.send_call(&to.into(), options)?.bytes(data).within(BULK_RESPONSE_TIMEOUT);
        for (name, value) in header_attributes(event) {
            let header = format!("ce-{name}");
            let refuse = |_| Error::InvalidArgument {
                field: "extensions",
                value: name.to_owned(),
                expected: "names of lower-case letters and digits",
            };
            let header = HeaderName::from_bytes(header.as_bytes()).map_err(refuse)?;
            call = call.header(header, "event", &encode_attribute(&value))?;
        }
        let content_type = event.data_content_type.as_deref().unwrap_or("application/json");
        call = call.header(CONTENT_TYPE, "data_content_type", content_type)?;
        let sent = self.fetch::<Sent>(call).await?;
        Ok(sent.message_ids.into_iter().next().unwrap_or_default())
    }

    fn send_call(&self, to: &Destination, options: &SendOptions) -> Result<Call, Error> {
        let partition = match to {
            Destination::Queue(_) => None,
            Destination::Topic { partition, .. } => partition.as_deref(),
        };
        let call = Call::change(Method::POST, &format!("{}:send", self.path_to(to)))
            .query_option("partition", partition)
            .query_option("delay", options.delay.map(wire::render_duration).as_deref())
            .query_option("priority", options.priority.map(|priority| priority.to_string()).as_deref())
            .query_option("ttl", options.ttl.map(wire::render_duration).as_deref());
        match &options.idempotency_key {
            Some(key) => call.key(key),
            None => Ok(call),
        }
    }

    /// Leases messages, long-polling for up to [`LeaseOptions::wait`]. Dropping the future cancels the poll.
    ///
    /// # Errors
    /// `queue_not_found`, `topic_not_found`; `concurrency_limit` if a group has reached the reader's
    /// `max_in_flight`.
    pub async fn lease(
        &self,
        from: impl Into<Source>,
        options: &LeaseOptions,
    ) -> Result<Vec<LeasedMessage>, Error> {
        let from = from.into();
        let body = LeaseBody::of(&from, options);
        let call = Call::harmless(&format!("{}:lease", self.path_from(&from)))
            .json(&body)
            .within(Self::long_poll_timeout(options.wait + options.max_wait.unwrap_or_default()));
        self.fetch::<Leased>(call).await.map(|answer| answer.messages)
    }

    /// Acks and leases in one request, without long polling or retries.
    pub(crate) async fn ack_and_lease_once(
        &self,
        from: &Source,
        acks: &[Lease],
        options: &LeaseOptions,
        within: Duration,
    ) -> Result<AckedAndLeased, Error> {
        let body = LeaseBody { acks, ..LeaseBody::of(from, options) };
        self.fetch_once(Call::harmless(&format!("{}:lease", self.path_from(from))).json(&body).within(within))
            .await
    }

    /// Returns up to `max_messages` (1 to 100) messages in `state`, in delivery order, without leasing them.
    ///
    /// For a topic, `state` must be ready or delayed. Only the given partition is read, or only unpartitioned
    /// messages if none is given.
    ///
    /// # Errors
    /// `queue_not_found`, `topic_not_found`, `partition_not_found`.
    pub async fn peek(
        &self,
        into: impl Into<Destination>,
        state: MessageState,
        max_messages: u32,
    ) -> Result<Vec<Message>, Error> {
        let into = into.into();
        let mut body = json!({ "max_messages": max_messages, "state": state });
        if let Destination::Topic { partition: Some(partition), .. } = &into {
            body["partition"] = json!(partition);
        }
        let call = Call::harmless(&format!("{}:peek", self.path_to(&into))).json(&body);
        self.fetch::<Peeked>(call).await.map(|answer| answer.messages)
    }

    /// Returns a page of a queue's dead letters, in the order in which they were dead-lettered.
    ///
    /// # Errors
    /// `queue_not_found`, `page_token_invalid`.
    pub async fn list_dead_letters(
        &self,
        queue: &str,
        query: &DeadLetterQuery,
    ) -> Result<MessagePage, Error> {
        self.fetch(query.to_call(&self.queue_path(queue))).await
    }

    /// Returns a message by ID. For a topic, the message may be in any partition.
    ///
    /// # Errors
    /// `queue_not_found`, `topic_not_found`, `message_not_found`.
    pub async fn get_message(&self, of: impl Into<Destination>, message_id: &str) -> Result<Message, Error> {
        self.fetch(Call::get(&self.message_path(&of.into(), message_id))).await
    }

    /// Deletes a message.
    ///
    /// # Errors
    /// `queue_not_found`, `message_not_found`, `invalid_state` if it is leased.
    pub async fn delete_message(&self, queue: &str, message_id: &str) -> Result<(), Error> {
        self.delete_message_of(queue, message_id).await
    }

    /// Downloads a message's payload, or a byte range of it. A leased message requires its
    /// `lease_generation`.
    ///
    /// # Errors
    /// `queue_not_found`, `topic_not_found`, `message_not_found`, `lease_stale`, `range_not_satisfiable`.
    pub async fn message_data(
        &self,
        of: impl Into<Destination>,
        message_id: &str,
        lease_generation: Option<u64>,
        range: Option<RangeInclusive<u64>>,
    ) -> Result<MessageData, Error> {
        let path = format!("{}/data", self.message_path(&of.into(), message_id));
        let mut call = Call::get(&path).within(BULK_RESPONSE_TIMEOUT);
        if let Some(generation) = lease_generation {
            call = call.header(LEASE_GENERATION, "lease_generation", &generation.to_string())?;
        }
        if let Some(range) = range {
            call = call.header(RANGE, "range", &format!("bytes={}-{}", range.start(), range.end()))?;
        }
        let reply = self.reply(call).await?;
        let content_type = reply.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        Ok(MessageData { content_type: content_type.map(str::to_owned), bytes: reply.body })
    }

    fn message_path(&self, of: &Destination, message_id: &str) -> String {
        format!("{}/messages/{}", self.path_to(of), encode(message_id))
    }

    fn path_to(&self, to: &Destination) -> String {
        match to {
            Destination::Queue(queue) => self.queue_path(queue),
            Destination::Topic { topic, .. } => self.topic_path(topic),
        }
    }

    pub(crate) fn path_from(&self, from: &Source) -> String {
        match from {
            Source::Group(reader) => self.topic_path(&reader.topic),
            Source::Queue(queue) => self.queue_path(queue),
        }
    }
}

/// Returns the attributes that are sent as headers, by their CloudEvents names.
fn header_attributes(event: &Event) -> Vec<(&str, String)> {
    let mut attributes = vec![
        ("specversion", "1.0".to_owned()),
        ("id", event.id.clone()),
        ("source", event.source.clone()),
        ("type", event.kind.clone()),
    ];
    let optional = [("subject", &event.subject), ("time", &event.time), ("dataschema", &event.data_schema)];
    attributes.extend(optional.iter().filter_map(|(name, value)| Some((*name, value.as_ref()?.clone()))));
    attributes.extend(
        event.extensions.iter().map(|(name, value): (_, &AttributeValue)| (name.as_str(), value.to_string())),
    );
    attributes
}

/// Percent-encodes spaces, quotes, percent signs and anything but printable ASCII, as CloudEvents' HTTP
/// binding requires.
fn encode_attribute(value: &str) -> String {
    use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
    const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');
    utf8_percent_encode(value, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_encoded_for_headers() {
        assert_eq!(encode_attribute("/s €\"%\u{7f}"), "/s%20%E2%82%AC%22%25%7F");
    }
}
