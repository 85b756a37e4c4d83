//! JSON Schemas for the components of the OpenAPI document.
//!
//! A new request is a [`Shape`](crate::shape::Shape), and a new response is a type in [`crate::response`]; both give
//! their own schemas. The others are written by hand, share constants and field lists with the parsers, and are
//! tested against them (`tests/it/schemas.rs`).
//!
//! Names that end in `Input` describe requests, where null is equivalent to an omitted field; the rest
//! describe responses. Parsers may be stricter than schemas, never more lenient: they count string lengths in
//! bytes, not characters, and enforce duration ranges that a schema only describes.

mod access;
mod app;
mod backups;
mod calls;
mod derived;
mod events;
mod evidence;
mod messages;
mod problem;
mod queues;
mod servers;
mod subscriptions;
mod topics;
mod triggers;

use serde_json::{Map, Value};

use crate::{job, worker};

pub use problem::problem_of;
pub use triggers::deployment_id;

/// Returns every component by name.
///
/// # Panics
/// If two components have the same name.
pub fn components() -> Map<String, Value> {
    let written = [
        access::all(),
        app::all(),
        backups::all(),
        calls::all(),
        events::all(),
        evidence::all(),
        messages::all(),
        problem::all(),
        queues::all(),
        servers::all(),
        subscriptions::all(),
        topics::all(),
        triggers::all(),
    ];
    let requests = job::BODIES.into_iter().chain(worker::BODIES).map(|(name, shape)| (name, shape.schema()));
    let mut components = derived::all();
    for (name, schema) in written.into_iter().flatten().chain(requests) {
        assert!(components.insert(name.to_owned(), schema).is_none(), "{name} is declared twice");
    }
    components
}
