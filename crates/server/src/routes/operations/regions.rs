//! Operations that concern other regions.

use millpond_api::ErrorCode::*;
use millpond_api::json_schema::{text, time};
use serde_json::json;

use super::{GET, Operation, POST};
use crate::operation::Mount::{Environment, Server};
use crate::operation::Permission::{AdministersServer, Authenticated, Sends};
use crate::operation::errors;
use crate::regions::deferred::SEND_ID_BYTES_MAX;
use crate::routes::handlers::{keys, regions};

pub(super) fn all() -> Vec<Operation> {
    vec![
        Operation::new(GET, Server, "regions", "list_regions", Authenticated, handler!(regions::list))
            .named("server", "regions.list", "List regions")
            .description("Put `/r/REGION` before any path to address one of them.")
            .returns("RegionList")
            .codes(errors::QUERY)
            .codes(&[RegionLoop, RegionNotFound, RegionUnavailable]),
        Operation::new(
            GET,
            Server,
            "keys/{key_id}:export",
            "export_key",
            AdministersServer,
            handler!(keys::export),
        )
        .named("keys", "keys.export", "Export an access key for another region")
        .uses_engine()
        .returns("KeyCopy")
        .codes(&[InvalidState, KeyNotFound]),
        Operation::new(POST, Server, "keys:import", "import_key", AdministersServer, handler!(keys::import))
            .named("keys", "keys.import", "Import an access key of another region")
            .description("If the key is already stored, only a revocation is taken over.")
            .uses_engine()
            .ignores_key("Not stored: the request is safe to repeat.")
            .body("KeyCopy")
            .returns("Key")
            .codes(&[InvalidState, KeyLimit]),
        Operation::new(
            POST,
            Environment,
            "topics/{topic}:relocate",
            "relocate",
            Sends,
            handler!(regions::relocate),
        )
        .named("topics", "topics.relocate", "Store a send that another region deferred")
        .description("For use between servers. The body is the payload of one Vercel message.")
        .uses_engine()
        .query("send_id", text(1..=SEND_ID_BYTES_MAX), "A repeated ID stores nothing.")
        .required()
        .query("sender", text(1..=63), "The ID of the caller's key, or `admin`, `oidc` or `anonymous`.")
        .required()
        .query("expire_time", time(), "When the message expires.")
        .required()
        .query("visible_time", time(), "When its delay ends.")
        .query("deployment", text(1..=255), "The deployment that sent it.")
        .query("key_sha256", text(64..=64), "The hash of its idempotency key.")
        .bodies(&[("*/*", json!({}))], false)
        .returns("Sent")
        .codes(&[
            ByteLimit,
            DedupLimit,
            MessageLimit,
            MissingField,
            QueueLimit,
            StorageFull,
            UploadLimit,
        ]),
    ]
}
