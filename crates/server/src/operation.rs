//! The description of an operation, and of a request that matched one. The table of operations is in `routes`.
//!
//! Imports nothing else from this crate, so that every other module can use it.

pub(crate) mod entry;
pub(crate) mod errors;
mod permission;
mod role_rule;

use axum::http::Method;

pub(crate) use entry::{Entry, JSON};
pub(crate) use permission::Permission;
pub(crate) use role_rule::RoleRule;

/// One method on one path. `H` is the handler, which only `routes` knows.
pub(crate) struct Operation<H> {
    pub(crate) method: Method,
    pub(crate) mount: Mount,
    /// The path template below the mount, which is also the `route` field in logs.
    pub(crate) path: &'static str,
    /// The `verb` label in metrics. Rows that share a label are logged under the path of the first.
    pub(crate) label: &'static str,
    pub(crate) permission: Permission,
    pub(crate) roles: RoleRule,
    pub(crate) push_token: PushToken,
    pub(crate) handler: H,
    /// The OpenAPI entry, filled in by the builder methods in `entry`.
    pub(crate) entry: Entry,
}

impl<H> Operation<H> {
    /// Returns whether only the owner of an environment can serve this.
    pub(crate) fn is_owned(&self, parameters: &Parameters<'_>) -> bool {
        match self.mount {
            Mount::Environment | Mount::Vercel => true,
            Mount::Project => parameters.get("env").is_some(),
            Mount::Server | Mount::Root => self.uses_cache() || self.counts_deferred(),
        }
    }

    /// Returns whether this reads the holding queues of other regions.
    pub(crate) fn counts_deferred(&self) -> bool {
        self.mount == Mount::Server && self.path == "regions"
    }

    /// The runtime cache belongs to the default environment, whatever the caller's is.
    pub(crate) fn uses_cache(&self) -> bool {
        self.mount == Mount::Server && self.path.starts_with("cache/")
    }
}

/// The level of the URL space at which an operation is served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mount {
    /// Outside the versioned API.
    Root,
    /// The whole server.
    Server,
    /// One project.
    Project,
    /// One environment: the default, or the one that the path names.
    Environment,
    /// The Vercel Queues API, below any prefix that ends in `/api/v3`.
    Vercel,
}

impl Mount {
    /// Returns each path prefix with the prefix of its OpenAPI operation ids. Vercel's API has no fixed
    /// prefix, so it is not in the OpenAPI document.
    pub(crate) fn prefixes(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Root => &[("", "")],
            Self::Server => &[("/v1", "")],
            Self::Project => &[("/v1/orgs/{org}/projects/{project}", "")],
            Self::Environment => &[("/v1", "default."), ("/v1/orgs/{org}/projects/{project}/envs/{env}", "")],
            Self::Vercel => &[],
        }
    }
}

/// Whether an operation accepts the token that accompanies a push.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PushToken {
    Allowed,
    Refused,
}

/// The name of a request in metrics and logs. Labels come from the table, never from client input.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Label {
    /// The position in the router's labels.
    pub(crate) index: usize,
    /// The `verb` label in metrics.
    pub(crate) verb: &'static str,
    /// The `route` field in logs.
    pub(crate) route: &'static str,
}

/// The API that a request addresses, which decides the format of its errors.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Protocol {
    Native,
    /// The native operations, with Sylphx's errors.
    Sylphx,
    Vercel,
}

/// Path parameters by name, neither decoded nor validated.
#[derive(Default)]
pub(crate) struct Parameters<'p>(pub(crate) Vec<(&'static str, &'p str)>);

impl<'p> Parameters<'p> {
    pub(crate) fn get(&self, name: &str) -> Option<&'p str> {
        self.0.iter().find(|(own, _)| *own == name).map(|(_, value)| *value)
    }
}
