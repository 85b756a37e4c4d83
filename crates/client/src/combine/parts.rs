//! The calls that can share a request, and how its response is divided among them.

use hyper::Method;
use serde::Deserialize;
use serde::de::Error as _;

use super::{Combiner, Part};
use crate::call::Call;
use crate::client::Client;
use crate::error::Error;
use crate::event::Event;
use crate::message::Lease;

/// The events of one send.
pub(crate) struct Events {
    /// The serialized events, separated by commas.
    json: Vec<u8>,
    count: usize,
}

#[derive(Deserialize)]
pub(crate) struct Sent {
    pub(crate) message_ids: Vec<String>,
}

impl Events {
    pub(crate) fn new(events: &[Event]) -> Self {
        let mut json = Vec::with_capacity(512);
        for (index, event) in events.iter().enumerate() {
            if index > 0 {
                json.push(b',');
            }
            serde_json::to_writer(&mut json, event).expect("an event can be written as JSON");
        }
        Self { json, count: events.len() }
    }

    /// Returns the body of a request that sends all of `parts`.
    pub(crate) fn body(parts: &[Self]) -> Vec<u8> {
        let mut body = Vec::with_capacity(parts.iter().map(|part| part.json.len() + 1).sum::<usize>() + 16);
        body.extend_from_slice(br#"{"events":["#);
        for (index, part) in parts.iter().enumerate() {
            if index > 0 {
                body.push(b',');
            }
            body.extend_from_slice(&part.json);
        }
        body.extend_from_slice(b"]}");
        body
    }
}

impl Part for Events {
    /// The path and query, which hold the destination and the options.
    type Key = String;
    type Output = Vec<String>;

    fn combiner(client: &Client) -> &Combiner<Self> {
        &client.combiners().0
    }

    fn size(&self) -> (usize, usize) {
        (self.count, self.json.len())
    }

    async fn submit(client: &Client, target: &String, parts: &[Self]) -> Result<Vec<Vec<String>>, Error> {
        let call = Call::change(Method::POST, target).json_text(Self::body(parts));
        let ids = client.fetch::<Sent>(call).await?.message_ids;
        if let [_] = parts {
            return Ok(vec![ids]);
        }
        if ids.len() != parts.iter().map(|part| part.count).sum::<usize>() {
            let error = serde_json::Error::invalid_length(ids.len(), &"one message ID for each event");
            return Err(client.malformed_response(&error));
        }
        let mut ids = ids.into_iter();
        Ok(parts.iter().map(|part| ids.by_ref().take(part.count).collect()).collect())
    }
}

/// The leases of one ack.
pub(crate) struct Acks(pub(crate) Vec<Lease>);

impl Part for Acks {
    /// The queue, or the topic and group.
    type Key = (String, Option<String>);
    type Output = Vec<Lease>;

    fn combiner(client: &Client) -> &Combiner<Self> {
        &client.combiners().1
    }

    fn size(&self) -> (usize, usize) {
        (self.0.len(), self.0.iter().map(|lease| lease.message_id.len()).sum())
    }

    async fn submit(client: &Client, key: &Self::Key, parts: &[Self]) -> Result<Vec<Vec<Lease>>, Error> {
        let leases: Vec<_> = parts.iter().flat_map(|part| &part.0).collect();
        let mut stale = client.ack_at(&key.0, key.1.as_deref(), &leases).await?;
        if let [_] = parts {
            return Ok(vec![stale]);
        }
        // Stale leases come in request order. One that two parts name is listed twice.
        let own = |part: &Self| {
            let found = part.0.iter().rev().filter_map(|lease| stale.pop_if(|last| last == lease));
            let mut found: Vec<_> = found.collect();
            found.reverse();
            found
        };
        let mut outputs: Vec<_> = parts.iter().rev().map(own).collect();
        outputs.reverse();
        Ok(outputs)
    }
}
