//! Matches a request's method and path against the table of operations.
//!
//! Paths are matched in a tree of segments. axum's router is not used for this because it cannot match a
//! custom verb (`{queue}:send`) or Vercel's arbitrary prefix. Matching is independent of the handlers, so a
//! request that is refused before it reaches one still has its label.

use std::sync::LazyLock;

use axum::http::Method;
use millpond_api::ErrorCode;
use millpond_api::name::split_verb;
use millpond_api::sylphx;
use millpond_api::vercel::path::VercelPath;

use crate::error::ApiError;
use crate::operation::{Label, Mount, Parameters, Protocol};
use crate::routes::operations::{OPERATIONS, Operation};

/// Parameters of the native API whose values may contain `:`. In any other, a colon starts a custom verb.
const OPAQUE_PARAMETERS: [&str; 6] = ["backup", "env", "key", "message", "org", "project"];

/// The router over [`OPERATIONS`].
pub(crate) static ROUTER: LazyLock<Router> = LazyLock::new(|| Router::new(&OPERATIONS));

/// The result of routing a request.
pub(crate) struct Routed<'p> {
    pub(crate) protocol: Protocol,
    pub(crate) label: Label,
    /// The operation, or a 404 or 405 error.
    pub(crate) operation: Result<&'static Operation, ApiError>,
    pub(crate) parameters: Parameters<'p>,
}

pub(crate) struct Router {
    native: Tree,
    vercel: Tree,
    /// Every label, in alphabetical order.
    pub(crate) labels: Vec<Label>,
}

impl Router {
    fn new(operations: &'static [Operation]) -> Self {
        let mut names = vec![("other", "other"), ("vercel_other", "topic/other")];
        names.extend(operations.iter().map(|operation| (operation.label, operation.path)));
        names.sort_by_key(|(verb, _)| *verb);
        names.dedup_by_key(|(verb, _)| *verb);
        let labels: Vec<_> = names
            .into_iter()
            .enumerate()
            .map(|(index, (verb, route))| Label { index, verb, route })
            .collect();
        let label = |verb| *labels.iter().find(|label| label.verb == verb).expect("every label is listed");
        let tree =
            |protocol, unmatched| Tree { protocol, unmatched: label(unmatched), root: Node::default() };
        let mut native = tree(Protocol::Native, "other");
        let mut vercel = tree(Protocol::Vercel, "vercel_other");
        for operation in operations {
            let path = || operation.path.split('/');
            if operation.mount == Mount::Vercel {
                vercel.insert(path(), operation, label(operation.label));
            }
            for (prefix, _) in operation.mount.prefixes() {
                native.insert(prefix.split('/').chain(path()), operation, label(operation.label));
            }
        }
        Self { native, vercel, labels }
    }

    /// Finds the operation for a request. `HEAD` is served by the `GET` operation.
    pub(crate) fn route<'p>(&'static self, method: &Method, path: &'p str) -> Routed<'p> {
        let mut parameters = Parameters::default();
        let below_sylphx = path.strip_prefix(sylphx::PREFIX).filter(|rest| rest.starts_with("/v1/"));
        let (tree, protocol, rest) = match VercelPath::of(path) {
            Some(vercel) => {
                parameters.0.extend(vercel.region().map(|region| ("region", region)));
                (&self.vercel, Protocol::Vercel, vercel.rest)
            }
            None => match below_sylphx {
                Some(rest) => (&self.native, Protocol::Sylphx, rest),
                None => (&self.native, Protocol::Native, path),
            },
        };
        let method = if method == Method::HEAD { &Method::GET } else { method };
        let (operation, label) = match tree.find(rest, &mut parameters) {
            None => (Err(ApiError::new(ErrorCode::NotFound, format!("no route {path}"))), tree.unmatched),
            Some(node) => match node.operations.iter().find(|(operation, _)| operation.method == method) {
                Some(&(operation, label)) => (Ok(operation), label),
                None => (Err(ApiError::method_not_allowed(&node.allow)), tree.unmatched),
            },
        };
        Routed { protocol, label, operation, parameters }
    }
}

/// The paths of one protocol.
struct Tree {
    protocol: Protocol,
    /// The label of requests that match no operation.
    unmatched: Label,
    root: Node,
}

#[derive(Default)]
struct Node {
    /// Sorted, so that a literal takes precedence over a parameter. Matching does not backtrack.
    children: Vec<(Segment, Node)>,
    operations: Vec<(&'static Operation, Label)>,
    /// The `Allow` header: the methods of `operations`, in the order of the table.
    allow: String,
}

/// One segment of a path template.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Segment {
    Literal(&'static str),
    /// `{name}` or `{name}:verb`.
    Id {
        name: &'static str,
        verb: Option<&'static str>,
    },
    /// `{name}`, matching a whole segment, colons included.
    Opaque(&'static str),
}

impl Segment {
    fn parse(template: &'static str, protocol: Protocol) -> Self {
        let (id, verb) = split_verb(template);
        let is_opaque = |name| protocol == Protocol::Vercel || OPAQUE_PARAMETERS.contains(&name);
        match id.strip_prefix('{').and_then(|id| id.strip_suffix('}')) {
            None => Self::Literal(template),
            Some(name) if verb.is_none() && is_opaque(name) => Self::Opaque(name),
            Some(name) => Self::Id { name, verb },
        }
    }
}

impl Tree {
    fn insert(
        &mut self,
        path: impl Iterator<Item = &'static str>,
        operation: &'static Operation,
        label: Label,
    ) {
        let mut node = &mut self.root;
        for segment in path.map(|template| Segment::parse(template, self.protocol)) {
            let at = node.children.binary_search_by_key(&segment, |(own, _)| *own).unwrap_or_else(|at| {
                node.children.insert(at, (segment, Node::default()));
                at
            });
            node = &mut node.children[at].1;
        }
        if !node.allow.is_empty() {
            node.allow += if self.protocol == Protocol::Vercel { ", " } else { "," };
        }
        node.allow += if operation.method == Method::GET { "GET,HEAD" } else { operation.method.as_str() };
        node.operations.push((operation, label));
    }

    fn find<'p>(&self, path: &'p str, parameters: &mut Parameters<'p>) -> Option<&Node> {
        // A trailing slash is a 404 in the native API; Vercel's API reports the empty name as invalid.
        if self.protocol == Protocol::Native && path.ends_with('/') {
            return None;
        }
        let mut node = &self.root;
        for text in path.split('/') {
            let (id, given_verb) = split_verb(text);
            let (parameter, child) = node.children.iter().find_map(|(segment, child)| match *segment {
                Segment::Literal(literal) => (literal == text).then_some((None, child)),
                Segment::Id { name, verb } => (verb == given_verb).then_some((Some((name, id)), child)),
                Segment::Opaque(name) => Some((Some((name, text)), child)),
            })?;
            parameters.0.extend(parameter);
            node = child;
        }
        (!node.operations.is_empty()).then_some(node)
    }
}

#[cfg(test)]
mod tests;
