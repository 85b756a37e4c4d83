//! The subscription resource. Updates follow the rules of [`crate::queue`]: without a mask the fields in the body
//! change, and with one the named fields are replaced.

use serde::Serialize;

use crate::input_error::{Fault, InputError};
use crate::limits::{SUBSCRIPTION_ENTRIES_MAX, SUBSCRIPTION_ENTRY_BYTES_MAX};
use crate::name::{QueueReference, TopicReference};
use crate::queue::{Condition, QUEUE_NAMES, QueueBody, QueueMeta, QueueUpdate, UpdateMask, as_string};
use crate::reader::Node;

/// The fields of `spec`.
pub(crate) const SPEC_NAMES: &[&str] = &["topic", "types", "sources", "queue", "paused"];
/// Sylphx's other destinations, which get an error of their own.
const OTHER_TARGETS: [&str; 2] = ["webhook_endpoint", "realtime_channel"];

/// A subscription to create, or a change to one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionUpdate {
    /// The full name, if the body has one.
    pub name: Option<String>,
    /// The changes to `meta`, and the etag. They have the same form as a queue's.
    pub meta: QueueUpdate,
    /// The topic to read.
    pub topic: Option<TopicReference>,
    /// The destination.
    pub queue: Option<QueueReference>,
    /// The event types to match.
    pub types: Vec<String>,
    /// The sources to match.
    pub sources: Vec<String>,
    /// Whether matching is paused.
    pub paused: bool,
    /// The fields of `spec` that the request changes.
    changed: Vec<&'static str>,
}

impl SubscriptionUpdate {
    /// Parses a body and its optional `update_mask`.
    pub fn parse(body: &[u8], mask: Option<&str>) -> Result<Self, InputError> {
        let root = Node::optional_root(body)?;
        let mut object = root.object(QUEUE_NAMES)?;
        let mut update = Self {
            name: object.optional("name", |node| Ok(node.string()?.into_owned()))?,
            meta: QueueUpdate { body: QueueBody::default(), mask: UpdateMask::default() },
            topic: None,
            queue: None,
            types: Vec::new(),
            sources: Vec::new(),
            paused: false,
            changed: Vec::new(),
        };
        let mut given = Vec::new();
        for member in ["meta", "spec"] {
            let Some(node) = object.take(member) else { continue };
            if member == "meta" {
                update.meta.body.read_meta(&node)?
            } else {
                update.read_spec(&node)?
            }
            given.extend(node.map(usize::MAX)?.rest().map(|(field, _)| format!("{member}.{field}")));
        }
        let Some(mask) = mask else {
            // Output-only fields and the etag are not paths.
            given.iter().for_each(|path| _ = update.change(path));
            return Ok(update);
        };
        for path in mask.split(',').map(str::trim) {
            let expected = "paths such as spec, spec.types, spec.paused or meta.labels";
            update.change(path).ok_or_else(|| Fault::new(expected).at("update_mask", path))?;
        }
        Ok(update)
    }

    /// Returns whether the request changes this field of `spec`.
    pub fn changes(&self, field: &str) -> bool {
        self.changed.contains(&field)
    }

    fn read_spec(&mut self, node: &Node<'_, '_>) -> Result<(), InputError> {
        let fields = node.map(SPEC_NAMES.len() + OTHER_TARGETS.len())?;
        if let Some((_, target)) = fields.rest().find(|(name, _)| OTHER_TARGETS.contains(name)) {
            return Err(target.refuse(Fault::new("spec.queue instead: subscriptions deliver only to queues")));
        }
        let mut object = node.object(SPEC_NAMES)?;
        let entries = |node: Node<'_, '_>| {
            let entries = node.list(0..=SUBSCRIPTION_ENTRIES_MAX)?;
            entries
                .map(|entry| entry.string_of(1..=SUBSCRIPTION_ENTRY_BYTES_MAX))
                .collect::<Result<Vec<_>, _>>()
        };
        self.topic = object.optional("topic", |node| TopicReference::parse(&node.path(), &node.string()?))?;
        self.queue = object.optional("queue", |node| QueueReference::parse(&node.path(), &node.string()?))?;
        self.types = object.optional("types", entries)?.unwrap_or_default();
        self.sources = object.optional("sources", entries)?.unwrap_or_default();
        self.paused = object.optional("paused", |node| node.boolean())?.unwrap_or(false);
        Ok(())
    }

    /// Marks a path as changed. Returns `None` if it is unknown.
    fn change(&mut self, path: &str) -> Option<()> {
        match path {
            "meta.annotations" => self.meta.mask.annotations = true,
            "meta.display_name" => self.meta.mask.display_name = true,
            "meta.labels" => self.meta.mask.labels = true,
            "spec" => self.changed.extend(SPEC_NAMES),
            _ => {
                self.changed.push(SPEC_NAMES.iter().find(|name| Some(**name) == path.strip_prefix("spec."))?)
            }
        }
        Some(())
    }
}

/// The resource as it is returned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Subscription {
    /// `{environment}/subscriptions/{id}`.
    pub name: String,
    /// `sub_` and a ULID; never reused.
    pub uid: String,
    /// The resource's metadata.
    pub meta: QueueMeta,
    /// The filter and destination.
    pub spec: SubscriptionSpec,
    /// The current status.
    pub status: SubscriptionStatus,
}

/// A subscription's filter and destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SubscriptionSpec {
    /// The topic's full name.
    pub topic: String,
    /// The event types to match; empty matches all.
    pub types: Vec<Box<str>>,
    /// The sources to match; empty matches all.
    pub sources: Vec<Box<str>>,
    /// The queue's full name.
    pub queue: String,
    /// Whether matching is paused.
    pub paused: bool,
}

/// A subscription's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SubscriptionStatus {
    /// The generation that this status describes.
    #[serde(serialize_with = "as_string")]
    pub observed_generation: u64,
    /// One `Ready` condition.
    pub conditions: Vec<Condition>,
    /// The number of matched events that have yet to be copied into the queue.
    #[serde(serialize_with = "as_string")]
    pub pending_count: u64,
}
