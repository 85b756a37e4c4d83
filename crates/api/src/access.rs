//! Scopes, the resources that a credential is bound to, and the access key resource.

mod grant;

use std::fmt;
use std::time::Duration;

use serde::Serialize;

use crate::input_error::{Fault, InputError};
use crate::limits::{ACCESS_KEY_TTL_MAX, DISPLAY_NAME_BYTES_MAX, RATE_LIMIT_MAX};
use crate::name::{EnvironmentName, check_id};
use crate::reader::{Node, Object};
use crate::response::Time;
pub use grant::{Allowance, Grant, Role};

/// The fields of a request for a new key.
pub(crate) const KEY_NAMES: &[&str] = &[
    "scopes",
    "role",
    "queues",
    "limits",
    "allow",
    "no_payloads",
    "parent",
    "display_name",
    "ttl",
    "expire_time",
    "rate_limit",
];
/// The fields of a [`KeyCopy`].
pub(crate) const COPY_NAMES: &[&str] = &[
    "key_id",
    "sha256",
    "scopes",
    "role",
    "queues",
    "limits",
    "allow",
    "no_payloads",
    "parent",
    "display_name",
    "create_time",
    "expire_time",
    "revoke_time",
    "rate_limit",
];
/// The shortest lifetime of a key.
pub(crate) const KEY_TTL_MIN: Duration = Duration::from_secs(1);

/// A permission. Only `admin` implies others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// Send and publish.
    Publish,
    /// Manage resources, and lease and settle messages.
    Write,
    /// Read resources, messages and metrics.
    Read,
    /// Everything, including keys, environments, signing secrets and backups.
    Admin,
}

impl Scope {
    /// Every scope, with its name.
    pub const ALL: [(&'static str, Self); 4] = [
        ("events:publish", Self::Publish),
        ("events:write", Self::Write),
        ("events:read", Self::Read),
        ("admin", Self::Admin),
    ];

    /// Returns the scope with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|(own, _)| *own == name).map(|(_, scope)| scope)
    }

    /// Returns the scope's name.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].0
    }
}

/// The org, project or environment that a credential is bound to, or `*` for the whole server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parent(String);

impl Parent {
    const SERVER: &str = "*";

    /// Returns the parent that contains everything.
    pub fn server() -> Self {
        Self(Self::SERVER.to_owned())
    }

    /// Parses a parent, reporting an error under `field`.
    pub fn parse(field: &str, text: &str) -> Result<Self, InputError> {
        let parts: Vec<_> = text.split('/').collect();
        let fits = |(pair, collection): (&[&str], &str)| matches!(pair, [own, id] if *own == collection && check_id(id).is_ok());
        if text == Self::SERVER
            || parts.len() <= 6 && parts.chunks(2).zip(["orgs", "projects", "envs"]).all(fits)
        {
            return Ok(Self(text.to_owned()));
        }
        let expected = "*, orgs/ORG, orgs/ORG/projects/PROJECT or orgs/ORG/projects/PROJECT/envs/ENV";
        Err(Fault::new(expected).at(field, text))
    }

    /// Returns whether this is the whole server.
    pub fn is_server(&self) -> bool {
        self.0 == Self::SERVER
    }

    /// Returns whether the named org, project or environment is this one or lies within it.
    pub fn contains(&self, name: &str) -> bool {
        self.is_server()
            || name.strip_prefix(&self.0).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Returns the environment, if the parent is exactly one.
    pub fn environment(&self) -> Option<EnvironmentName> {
        EnvironmentName::parse("parent", &self.0).ok()
    }
}

impl From<&EnvironmentName> for Parent {
    fn from(name: &EnvironmentName) -> Self {
        Self(name.to_string())
    }
}

impl fmt::Display for Parent {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// A request for a new key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRequest {
    /// Its scopes, sorted and distinct.
    pub scopes: Vec<Scope>,
    /// Its role and limits, if it has no scopes.
    pub grant: Option<Grant>,
    /// What it is bound to. Default: the environment that the caller's short paths address.
    pub parent: Option<Parent>,
    /// A human-readable description.
    pub display_name: String,
    /// When it expires, in Unix milliseconds.
    pub expire_time: Option<i64>,
    /// The maximum number of requests per second.
    pub rate_limit: Option<u32>,
}

impl KeyRequest {
    /// Parses a request that arrives at `now`, in Unix milliseconds.
    pub fn parse(body: &[u8], now: i64) -> Result<Self, InputError> {
        let root = Node::optional_root(body)?;
        let mut object = root.object(KEY_NAMES)?;
        let (mut scopes, grant) = read_rights(&mut object)?;
        scopes.sort_unstable();
        scopes.dedup();
        let ttl = object.optional("ttl", |node| node.duration(KEY_TTL_MIN..=ACCESS_KEY_TTL_MAX))?;
        let expire_time = object.optional("expire_time", |node| match node.time()? {
            _ if ttl.is_some() => Err(node.refuse(Fault::new("either ttl or expire_time"))),
            time if time <= now => Err(node.refuse(Fault::new("a time in the future"))),
            time => Ok(time),
        })?;
        let after = |ttl: Duration| now.saturating_add(i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX));
        let display_name =
            object.optional("display_name", |node| node.string_of(0..=DISPLAY_NAME_BYTES_MAX))?;
        Ok(Self {
            scopes,
            grant,
            parent: object.optional("parent", |node| Parent::parse("parent", &node.string()?))?,
            display_name: display_name.unwrap_or_default(),
            expire_time: expire_time.or(ttl.map(after)),
            rate_limit: object.optional("rate_limit", |node| node.integer(1..=RATE_LIMIT_MAX))?,
        })
    }
}

/// Reads either a key's scopes or its grant.
fn read_rights(object: &mut Object<'_, '_>) -> Result<(Vec<Scope>, Option<Grant>), InputError> {
    if let Some(grant) = Grant::read(object)? {
        object.optional("scopes", |node| {
            node.list(0..=0).map(drop).map_err(|_| node.refuse(Fault::new("either scopes or role")))
        })?;
        return Ok((Vec::new(), Some(grant)));
    }
    let scopes = object.require("scopes")?;
    let scopes = scopes.list(1..=Scope::ALL.len())?.map(|node| node.word(&Scope::ALL));
    Ok((scopes.collect::<Result<_, _>>()?, None))
}

/// An access key as it is copied between regions.
#[derive(Clone, Debug, Serialize)]
pub struct KeyCopy {
    /// The public ID.
    pub key_id: String,
    /// The SHA-256 of its secret, in hexadecimal.
    pub sha256: String,
    /// The names of its scopes.
    pub scopes: Vec<String>,
    /// Its role and limits, if it has no scopes.
    #[serde(flatten)]
    pub grant: Option<Grant>,
    /// What it is bound to.
    pub parent: String,
    /// A human-readable description.
    pub display_name: String,
    /// When it was created.
    pub create_time: Time,
    /// When it expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expire_time: Option<Time>,
    /// When it was revoked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revoke_time: Option<Time>,
    /// The maximum number of requests per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<u32>,
}

impl KeyCopy {
    /// Parses a key that another region has exported.
    pub fn parse(body: &[u8]) -> Result<Self, InputError> {
        let root = Node::optional_root(body)?;
        let mut object = root.object(COPY_NAMES)?;
        let (scopes, grant) = read_rights(&mut object)?;
        Ok(Self {
            key_id: hexadecimal("key_id", &object.require("key_id")?.string()?, "key_", 16)?,
            sha256: hexadecimal("sha256", &object.require("sha256")?.string()?, "", 64)?,
            scopes: scopes.iter().map(|scope| scope.name().to_owned()).collect(),
            grant,
            parent: Parent::parse("parent", &object.require("parent")?.string()?)?.0,
            display_name: object.require("display_name")?.string_of(0..=DISPLAY_NAME_BYTES_MAX)?,
            create_time: Time(object.require("create_time")?.time()?),
            expire_time: object.optional("expire_time", |node| node.time().map(Time))?,
            revoke_time: object.optional("revoke_time", |node| node.time().map(Time))?,
            rate_limit: object.optional("rate_limit", |node| node.integer(1..=RATE_LIMIT_MAX))?,
        })
    }
}

/// Checks that a field is `prefix` followed by this many lower-case hexadecimal digits.
pub fn hexadecimal(field: &str, text: &str, prefix: &str, digits: usize) -> Result<String, InputError> {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if text.strip_prefix(prefix).is_some_and(|rest| rest.len() == digits && rest.bytes().all(is_digit)) {
        return Ok(text.to_owned());
    }
    let start = if prefix.is_empty() { String::new() } else { format!("{prefix} and ") };
    Err(Fault::new(format!("{start}{digits} lower-case hexadecimal digits")).at(field, text))
}

/// An access key as it is returned.
#[derive(Clone, Serialize)]
pub struct Key {
    /// `keys/{key_id}`.
    pub name: String,
    /// The public ID.
    pub key_id: String,
    /// A human-readable description.
    pub display_name: String,
    /// What it is bound to.
    pub parent: String,
    /// The names of its scopes.
    pub scopes: Vec<String>,
    /// Its role and limits, if it has no scopes.
    #[serde(flatten)]
    pub grant: Option<Grant>,
    /// `active`, `expired` or `revoked`.
    pub state: &'static str,
    /// The maximum number of requests per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<u32>,
    /// When it was created.
    pub create_time: String,
    /// When it expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expire_time: Option<String>,
    /// When it was revoked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revoke_time: Option<String>,
    /// The bearer token. Only the response that creates the key has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parent_contains_only_whole_names_below_it() {
        let parent = |text| Parent::parse("parent", text);
        let project = parent("orgs/a/projects/b").expect("valid");
        assert!(project.contains("orgs/a/projects/b") && project.contains("orgs/a/projects/b/envs/c"));
        for outside in ["*", "orgs/a", "orgs/a/projects/bb", "orgs/a/projects/bb/envs/c"] {
            assert!(!project.contains(outside), "{outside}");
        }
        assert!(Parent::server().contains("*") && Parent::server().contains("orgs/a"));
        for invalid in
            ["", "orgs", "orgs/", "orgs/*", "projects/b", "orgs/a/", "orgs/a/projects/b/envs/c/queues/d"]
        {
            assert!(parent(invalid).is_err(), "{invalid}");
        }
    }
}
