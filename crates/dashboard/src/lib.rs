//! The web dashboard: server-rendered pages at `/` and under `/ui/`.
//!
//! Invariant: every read and every action is a request to the public HTTP API, made in process with the
//! user's key. Scopes, host checks, rate limits and the audit log are therefore the API's, and a page cannot
//! show or do anything that its user could not with `curl`.

mod actions;
mod api;
mod chart;
mod credential;
mod error;
mod format;
mod graph;
mod job;
mod json;
mod pages;
mod payload;
mod render;
mod resource;
mod session;
mod site;
mod timeline;
mod viewer;
mod visit;
mod zone;

use axum::Router;
use axum::routing::any;

/// Adds the dashboard's routes to `api`, which serves the HTTP API as its fallback.
pub fn mount(api: Router) -> Router {
    let site = any(site::serve).with_state(api.clone());
    ["/", "/ui", "/ui/", "/ui/{*page}"].into_iter().fold(api, |router, path| router.route(path, site.clone()))
}
