//! Requests and responses of `:ack`, `:nack`, `:extend` and `:settle`.
//!
//! A stale lease is not an error: the response lists it and the other leases are settled. A request on a
//! topic applies to one group, whose lease ids also include the delivery.

mod together;

use std::time::Duration;

use crate::input_error::InputError;
use crate::lease::{VISIBILITY_TIMEOUT, push_lease, read_id};
use crate::limits::{LEASES_PER_CALL_MAX, MESSAGE_ID_BYTES_MAX, NACK_ERROR_BYTES_MAX};
use crate::name::Kind;
use crate::reader::{Node, Object};
use crate::send::DELAY;
use crate::writer;

pub(crate) use together::{EXTEND_ENTRY, NACK_ENTRY, SEND_ENTRY_NAMES, SETTLE};
pub use together::{SendTo, SettleRequest, SettleSend, render_settled};

/// A request's field names, for a queue and for a topic.
pub(crate) struct Names {
    of_queue: &'static [&'static str],
    of_topic: &'static [&'static str],
}

impl Names {
    pub(crate) fn of(&self, kind: Kind) -> &'static [&'static str] {
        if kind == Kind::Topic { self.of_topic } else { self.of_queue }
    }
}

/// Fields of an ack.
pub(crate) const ACK: Names = Names { of_queue: &["leases"], of_topic: &["leases", "group"] };
/// Fields of a nack.
pub(crate) const NACK: Names =
    Names { of_queue: &["leases", "delay", "error"], of_topic: &["leases", "delay", "error", "group"] };
/// Fields of an extend request.
pub(crate) const EXTEND: Names = Names {
    of_queue: &["leases", "visibility_timeout"],
    of_topic: &["leases", "visibility_timeout", "group"],
};
/// Fields of a lease ID.
pub(crate) const LEASE_ID: Names = Names {
    of_queue: &["message_id", "lease_generation"],
    of_topic: &["message_id", "lease_generation", "delivery"],
};

/// The identity of a lease: its message and generation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaseId {
    /// The message ID, which is any string of up to 128 bytes. An unknown ID makes the lease stale.
    pub message_id: String,
    /// The generation that `:lease` returned.
    pub lease_generation: u64,
    /// The delivery that `:lease` returned, for a group's lease.
    pub delivery: Option<u64>,
}

/// An `:ack` request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AckRequest {
    /// The id of the group, on a topic.
    pub group: Option<String>,
    /// The leases. The response lists stale ones in the same order.
    pub leases: Vec<LeaseId>,
}

/// A `:nack` request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NackRequest {
    /// The id of the group, on a topic.
    pub group: Option<String>,
    /// The leases. The response lists stale ones in the same order.
    pub leases: Vec<LeaseId>,
    /// The retry delay. `None` uses the queue's backoff; zero retries immediately.
    pub delay: Option<Duration>,
    /// Why the attempts failed.
    pub error: Option<String>,
}

/// An `:extend` request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExtendRequest {
    /// The id of the group, on a topic.
    pub group: Option<String>,
    /// The leases. The response lists stale ones in the same order.
    pub leases: Vec<LeaseId>,
    /// The new lease duration, counted from now. `None` uses the queue's visibility timeout.
    pub visibility_timeout: Option<Duration>,
}

impl AckRequest {
    /// Parses a request on a queue or topic.
    pub fn parse(kind: Kind, body: &[u8]) -> Result<AckRequest, InputError> {
        let root = Node::root(body)?;
        let mut object = root.object(ACK.of(kind))?;
        Ok(AckRequest { group: read_group(kind, &mut object)?, leases: read_leases(kind, &mut object)? })
    }
}

impl NackRequest {
    /// Parses a request on a queue or topic.
    pub fn parse(kind: Kind, body: &[u8]) -> Result<NackRequest, InputError> {
        let root = Node::root(body)?;
        let mut object = root.object(NACK.of(kind))?;
        let delay = object.optional("delay", |node| node.duration(DELAY))?;
        let group = read_group(kind, &mut object)?;
        Ok(NackRequest {
            group,
            leases: read_leases(kind, &mut object)?,
            delay,
            error: read_error(&mut object)?,
        })
    }
}

impl ExtendRequest {
    /// Parses a request on a queue or topic.
    pub fn parse(kind: Kind, body: &[u8]) -> Result<ExtendRequest, InputError> {
        let root = Node::root(body)?;
        let mut object = root.object(EXTEND.of(kind))?;
        let visibility_timeout =
            object.optional("visibility_timeout", |node| node.duration(VISIBILITY_TIMEOUT))?;
        let group = read_group(kind, &mut object)?;
        Ok(ExtendRequest { group, leases: read_leases(kind, &mut object)?, visibility_timeout })
    }
}

/// Reads the group of a request on a topic.
fn read_group(kind: Kind, object: &mut Object<'_, '_>) -> Result<Option<String>, InputError> {
    if kind != Kind::Topic {
        return Ok(None);
    }
    read_id(&object.require("group")?, Kind::Group).map(Some)
}

fn read_error(object: &mut Object<'_, '_>) -> Result<Option<String>, InputError> {
    object.optional("error", |node| node.string_of(1..=NACK_ERROR_BYTES_MAX))
}

fn read_leases(kind: Kind, object: &mut Object<'_, '_>) -> Result<Vec<LeaseId>, InputError> {
    let list = object.require("leases")?;
    list.list(1..=LEASES_PER_CALL_MAX)?.map(|node| read_lease(kind, &node)).collect()
}

pub(crate) fn read_lease(kind: Kind, node: &Node<'_, '_>) -> Result<LeaseId, InputError> {
    take_lease(kind, &mut node.object(LEASE_ID.of(kind))?)
}

fn take_lease(kind: Kind, object: &mut Object<'_, '_>) -> Result<LeaseId, InputError> {
    let delivery = if kind == Kind::Topic { Some(object.require("delivery")?.unsigned64()?) } else { None };
    Ok(LeaseId {
        message_id: object.require("message_id")?.string_of(1..=MESSAGE_ID_BYTES_MAX)?,
        lease_generation: object.require("lease_generation")?.unsigned64()?,
        delivery,
    })
}

/// Renders the response of `:ack`, `:nack` or `:extend`, which lists the stale leases.
pub fn render_stale(leases: &[LeaseId]) -> String {
    let mut out = String::from("{");
    push_stale(&mut out, leases);
    out.push('}');
    out
}

pub(crate) fn push_stale(out: &mut String, leases: &[LeaseId]) {
    writer::push_name(out, "stale_leases");
    writer::push_list(out, leases, |out, lease| {
        push_lease(out, &lease.message_id, lease.lease_generation, lease.delivery);
    });
}
