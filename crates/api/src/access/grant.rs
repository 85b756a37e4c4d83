//! The role of a key, and the limits that come with it.

use serde::Serialize;

use crate::input_error::{Fault, InputError};
use crate::limits::{KEY_QUEUES_MAX, TOPIC_ID_BYTES_MAX};
use crate::name::check_job_queue_id;
use crate::reader::{Node, Object};

/// The set of operations that a key may call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Sends jobs, and reads them by ID.
    Sender,
    /// Does all that a task can declare and do.
    Worker,
    /// Reads.
    Viewer,
    /// Reads, retries, cancels, redrives, signals, pauses and holds.
    Operator,
}

impl Role {
    /// Every role, with its name.
    pub const ALL: [(&'static str, Self); 4] = [
        ("sender", Self::Sender),
        ("worker", Self::Worker),
        ("viewer", Self::Viewer),
        ("operator", Self::Operator),
    ];

    /// Returns the role with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|(own, _)| *own == name).map(|(_, role)| role)
    }

    /// Returns the role's name.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].0
    }
}

/// An optional right of a sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Allowance {
    /// Signal jobs.
    Signal,
    /// Cancel jobs and batches by ID.
    Cancel,
}

impl Allowance {
    /// Every allowance, with its name.
    pub const ALL: [(&'static str, Self); 2] = [("signal", Self::Signal), ("cancel", Self::Cancel)];

    /// Returns the allowance with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|(own, _)| *own == name).map(|(_, allowance)| allowance)
    }

    /// Returns the allowance's name.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].0
    }
}

/// The rights of a key that has a role instead of scopes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Grant {
    /// Its role.
    pub role: Role,
    /// Its queues, each a name or a prefix and `*`. Empty if it is not limited.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub queues: Vec<String>,
    /// The patterns of the named limits that it may use, if it has `queues`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<String>,
    /// A sender's optional rights.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<Allowance>,
    /// Whether responses hide the application's data.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_payloads: bool,
}

impl Grant {
    /// Reads its fields from a key. Returns `None` if that has no role.
    pub(super) fn read(object: &mut Object<'_, '_>) -> Result<Option<Self>, InputError> {
        // A client's unset variable must not create a key for every queue.
        object.check_filters(&["queues"])?;
        let role = object.optional("role", |node| node.word(&Role::ALL))?;
        let queues = object.optional("queues", |node| match role {
            Some(_) => node.list(1..=KEY_QUEUES_MAX)?.map(|item| pattern(&item, "queue")).collect(),
            None => Err(node.refuse(Fault::new("none unless the key has a role"))),
        })?;
        let limits = object.optional("limits", |node| match queues {
            Some(_) => node.list(0..=KEY_QUEUES_MAX)?.map(|item| pattern(&item, "limit")).collect(),
            None => Err(node.refuse(Fault::new("none unless the key is limited to queues"))),
        })?;
        let allow = object.optional("allow", |node| match role {
            Some(Role::Sender) => {
                node.list(0..=Allowance::ALL.len())?.map(|item| item.word(&Allowance::ALL)).collect()
            }
            _ => Err(node.refuse(Fault::new("none unless the role is sender"))),
        })?;
        let no_payloads = object.optional("no_payloads", |node| match (node.boolean()?, role) {
            (true, None | Some(Role::Worker)) => {
                Err(node.refuse(Fault::new("false unless the role is sender, viewer or operator")))
            }
            (is_set, _) => Ok(is_set),
        })?;
        let mut allow: Vec<_> = allow.unwrap_or_default();
        allow.sort_unstable();
        allow.dedup();
        Ok(role.map(|role| Self {
            role,
            queues: queues.unwrap_or_default(),
            limits: limits.unwrap_or_default(),
            allow,
            no_payloads: no_payloads.unwrap_or(false),
        }))
    }
}

fn pattern(node: &Node<'_, '_>, kind: &str) -> Result<String, InputError> {
    let text = node.string_of(1..=TOPIC_ID_BYTES_MAX)?;
    let example = text.strip_suffix('*').map_or_else(|| text.clone(), |prefix| format!("{prefix}x"));
    check_job_queue_id(&example)
        .map_err(|_| node.refuse(Fault::new(format!("a {kind}'s name, or a prefix and *, such as ocr-*"))))?;
    Ok(text)
}
