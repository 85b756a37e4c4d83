//! The table of operations: the only place that states a route.
//!
//! A row gives an operation's method, path, metric label, permission, handler and OpenAPI entry.
//! `router` derives matching, 404, 405, `Allow` and the labels from the table, and `openapi` derives the document. To add an
//! operation, write its handler, add a row and run `make generate`.

use std::pin::Pin;
use std::sync::LazyLock;

use axum::body::Body;
use axum::http::Method;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::name::Kind;

use crate::access::Permission;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{ResourcePath, Target};
use crate::openapi::Entry;
use crate::routes::router::Parameters;
use crate::routes::vercel::{Call, PushToken, Refusal};

/// Wraps an `async fn` in a [`Handler`], boxing its future so that all rows have one type.
macro_rules! handler {
    (PushToken::$access:ident, $function:path) => {
        super::Handler::Vercel(super::PushToken::$access, |app, call, body| {
            Box::pin($function(app, call, body))
        })
    };
    ($kind:ident, $function:path) => {
        super::Handler::Resource(super::Kind::$kind, |app, path, parts, body| {
            Box::pin($function(app, path, parts, body))
        })
    };
    ($function:path) => {
        super::Handler::Plain(|app, target, parts, body| Box::pin($function(app, target, parts, body)))
    };
}

mod access;
mod app;
mod cache;
mod events;
mod evidence;
mod group_messages;
mod jobs;
mod parameters;
mod queues;
mod regions;
mod server;
mod topics;
mod triggers;
mod vercel;

const DELETE: Method = Method::DELETE;
const GET: Method = Method::GET;
const PATCH: Method = Method::PATCH;
const POST: Method = Method::POST;

/// Every operation that the server offers.
pub(crate) static OPERATIONS: LazyLock<Vec<Operation>> = LazyLock::new(|| {
    let sections = [
        server::all,
        access::all,
        queues::all,
        topics::all,
        group_messages::all,
        evidence::all,
        events::all,
        jobs::all,
        app::all,
        triggers::all,
        regions::all,
        cache::all,
        vercel::all,
    ];
    sections.into_iter().flat_map(|section| section()).collect()
});

/// One method on one path.
pub(crate) struct Operation {
    pub(crate) method: Method,
    pub(crate) mount: Mount,
    /// The path template below the mount, which is also the `route` field in logs.
    pub(crate) path: &'static str,
    /// The `verb` label in metrics. Rows that share a label are logged under the path of the first.
    pub(crate) label: &'static str,
    pub(crate) permission: Permission,
    pub(crate) handler: Handler,
    /// The OpenAPI entry, filled in by the builder methods in `openapi::entry`.
    pub(crate) entry: Entry,
}

impl Operation {
    fn new(
        method: Method,
        mount: Mount,
        path: &'static str,
        label: &'static str,
        permission: Permission,
        handler: Handler,
    ) -> Self {
        Self { method, mount, path, label, permission, handler, entry: Entry::default() }
    }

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

type Reply<'a, E = ApiError> = Pin<Box<dyn Future<Output = Result<Response, E>> + Send + 'a>>;

/// The function that serves an operation. It receives the body unread and never parses the path itself.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// Takes the environment and the path parameters as they were matched.
    Plain(for<'a> fn(&'a App, &'a Target<'a>, &'a Parts, Body) -> Reply<'a>),
    /// Serves queues, topics, groups or partitions, which share their handlers.
    Resource(Kind, for<'a> fn(&'a App, &'a ResourcePath<'a>, &'a Parts, Body) -> Reply<'a>),
    /// Serves Vercel's API, which has its own error format.
    Vercel(PushToken, for<'a> fn(&'a App, &'a Call<'a>, Body) -> Reply<'a, Refusal>),
}
