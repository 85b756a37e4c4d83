//! Operations on the server itself: health, metrics, the OpenAPI document and backups.

use millpond_api::ErrorCode::*;
use serde_json::json;

use super::{GET, Operation, POST};
use crate::operation::Mount::{Root, Server};
use crate::operation::Permission::*;
use crate::operation::{JSON, errors};
use crate::routes::handlers::{backups, health, metrics, openapi, servers};

const SERVER: &str = "server";

pub(super) fn all() -> Vec<Operation> {
    vec![
        Operation::new(GET, Root, "healthz", "health", Public, handler!(health::get))
            .named(SERVER, "health", "Check liveness")
            .description("Succeeds until the server starts shutting down. It does not check the store.")
            .returns("Health")
            .codes(&[ShuttingDown]),
        Operation::new(GET, Root, "readyz", "ready", Public, handler!(health::ready))
            .named(SERVER, "ready", "Check readiness")
            .description("Also fails while one of this server's environments is stalled, while every environment is corrupt, or while a PostgreSQL server can neither handle nor forward requests. A full disk does not fail it.")
            .returns("Health")
            .codes(&[ShuttingDown, StorageUnavailable]),
        Operation::new(GET, Server, "servers", "list_servers", AdministersServer, handler!(servers::list))
            .named(SERVER, "servers.list", "List servers")
            .description("Lists the servers that share a PostgreSQL schema, oldest first, or none on SQLite. Also lists the problems of the responding server's environments.")
            .query(
                "environment",
                json!({ "type": "string" }),
                "The full name of the environment whose owner to return. Default: the server's default environment.",
            )
            .returns("ServerList")
            .codes(errors::QUERY),
        Operation::new(GET, Root, "metrics", "metrics", Reads, handler!(metrics::get))
            .named(SERVER, "metrics", "Scrape metrics")
            .description("Prometheus text format. docs/reference/metrics.md lists every metric.")
            .returns_as(crate::metrics::MEDIA_TYPE, json!({ "type": "string" }))
            .codes(errors::QUERY),
        Operation::new(GET, Root, "openapi.json", "openapi", Authenticated, handler!(openapi::get))
            .named(SERVER, "openapi", "Get this OpenAPI document")
            .returns_as(JSON, json!({ "type": "object" })),
        Operation::new(
            POST,
            Server,
            "backups",
            "create_backup",
            AdministersServer,
            handler!(backups::create),
        )
        .named(SERVER, "backups.create", "Start a backup")
        .description("Writes an online backup to the server's backup directory. One runs at a time.")
        .uses_engine()
        .query(
            "environments",
            json!({ "type": "string" }),
            "Comma-separated full names. Default: all environments.",
        )
        .ignores_key("Not stored: a repeated request is refused while the first backup runs.")
        .optional_body("Empty")
        .returns("Backup")
        .codes(&[InvalidState, NotFound]),
        Operation::new(
            GET,
            Server,
            "backups/{backup}",
            "get_backup",
            AdministersServer,
            handler!(backups::get),
        )
        .named(SERVER, "backups.get", "Get a backup")
        .description("Returns its progress. Backups from before the last restart are not found.")
        .returns("Backup")
        .codes(errors::QUERY)
        .codes(&[NotFound]),
    ]
}
