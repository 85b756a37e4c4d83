//! Operations on the Vercel runtime cache.

use millpond_api::ErrorCode::*;
use millpond_api::limits::{VERCEL_CACHE_TTL_MAX, VERCEL_CACHE_TTL_MIN};
use serde_json::json;

use super::{DELETE, GET, Operation, POST};
use crate::operation::Mount::Server;
use crate::operation::Permission::*;
use crate::operation::{JSON, errors};
use crate::routes::handlers::cache;

const CACHE: &str = "cache";

pub(super) fn all() -> Vec<Operation> {
    let seconds = json!({
        "type": "integer",
        "minimum": VERCEL_CACHE_TTL_MIN.as_secs(),
        "maximum": VERCEL_CACHE_TTL_MAX.as_secs(),
    });
    vec![
        Operation::new(GET, Server, "cache/{key}", "cache_get", Reads, handler!(cache::get))
            .named(CACHE, "cache.get", "Get a value")
            .description("Returns the bytes exactly as they were stored.")
            .returns_as(JSON, json!({}))
            .response_header("X-Vercel-Cache-State")
            .codes(errors::QUERY)
            .codes(&[ValueNotFound]),
        Operation::new(POST, Server, "cache/{key}", "cache_set", Consumes, handler!(cache::set))
            .named(CACHE, "cache.set", "Set a value")
            .description(
                "Replaces any value under the key. The body is up to 2 MiB of JSON and is not validated. \
                 It may also be sent as `text/plain` or without a content type.",
            )
            .header("X-Vercel-Revalidate", seconds, "Time to live in seconds. Default: until evicted.")
            .header(
                "X-Vercel-Cache-Tags",
                json!({ "type": "string" }),
                "Up to 128 comma-separated tags of up to 256 bytes each.",
            )
            .bodies(&[(JSON, json!({}))], true)
            .returns("Empty")
            .codes(errors::QUERY)
            .codes(&[MissingField]),
        Operation::new(DELETE, Server, "cache/{key}", "cache_delete", Consumes, handler!(cache::delete))
            .named(CACHE, "cache.delete", "Delete a value")
            .description("Succeeds even if the key does not exist.")
            .returns("Empty")
            .codes(errors::QUERY),
        Operation::new(
            POST,
            Server,
            "cache/revalidate",
            "cache_revalidate",
            Consumes,
            handler!(cache::revalidate),
        )
        .named(CACHE, "cache.revalidate", "Delete values by tag")
        .description("Deletes every value that has at least one of the tags.")
        .query("tags", json!({ "type": "string", "minLength": 1 }), "Up to 128 comma-separated tags.")
        .required()
        .returns("Empty")
        .codes(errors::QUERY)
        .codes(&[NotFound]),
    ]
}
