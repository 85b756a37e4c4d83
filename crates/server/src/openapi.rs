//! The OpenAPI document: every route and verb, what it takes, and every answer that it can give, errors by their codes.
//!
//! Built from the code's own limits, words, codes and routes, served at `/openapi.json` and kept as `docs/openapi.json`
//! (`cargo run -p millpond-server --example openapi > docs/openapi.json`). Router tests hold every answer that they get
//! against it (`tests/it/documented.rs`).

mod entry;
pub(crate) mod errors;

use std::sync::LazyLock;

use millpond_api::schema;
use serde_json::{Map, Value, json};

pub(crate) use entry::{Entry, JSON};

use crate::operations::OPERATIONS;

/// The document as it is served and kept: JSON with a line feed at its end.
pub fn text() -> &'static str {
    static TEXT: LazyLock<String> = LazyLock::new(|| format!("{:#}\n", document()));
    &TEXT
}

/// The document.
pub fn document() -> Value {
    let mut paths = Map::new();
    let mut responses = Map::new();
    for operation in OPERATIONS.iter() {
        for (prefix, id_prefix) in operation.mount.prefixes() {
            let path = format!("{prefix}/{}", operation.path);
            let entry = operation.entry.render(&path, id_prefix, &mut responses);
            paths.entry(path).or_insert_with(|| json!({}))[operation.method.as_str().to_lowercase()] = entry;
        }
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Millpond",
            "version": env!("CARGO_PKG_VERSION"),
            "summary": "A durable queue server.",
            "description": DESCRIPTION,
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        },
        "servers": [{ "url": "/" }],
        "tags": [
            { "name": "queues", "description": "What a queue is and does." },
            { "name": "topics", "description": "What a topic and a partition are and do." },
            { "name": "groups", "description": "Readers of topics." },
            { "name": "messages", "description": "Sending, leasing, settling, looking." },
            { "name": "dead letters", "description": "Messages out of attempts." },
            { "name": "triggers", "description": "What pushes messages of topics, and what it signs with." },
            { "name": "deployments", "description": "Triggers that are put and removed together." },
            { "name": "environments", "description": "Units of isolation." },
            { "name": "cache", "description": "Values that programs for Vercel keep in memory; off unless the server is told." },
            { "name": "server", "description": "About the server itself." },
        ],
        "paths": paths,
        "components": {
            "headers": entry::headers(),
            "responses": responses,
            "schemas": schema::components(),
        },
    })
}

const DESCRIPTION: &str = "Paths directly below `/v1` mean the default environment; below \
    `/v1/orgs/{org}/projects/{project}/envs/{env}` any one. Durations are seconds such as `1.5s`, times RFC 3339, \
    64-bit numbers strings. In what is sent, a null is the same as an absent field, and fields and query parameters that \
    are not named here are refused. Refused calls store nothing. Every answer carries `Millpond-Request-Id`. What is not \
    HTTP at all, or has a head beyond the server's bounds, is answered with a bare 400, 414 or 431.";

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use millpond_api::ErrorCode;

    use super::*;
    use crate::router::ROUTER;

    #[test]
    fn every_route_is_documented() {
        let document = document();
        for operation in OPERATIONS.iter() {
            for (prefix, _) in operation.mount.prefixes() {
                let path = format!("{prefix}/{}", operation.path);
                let entry = &document["paths"][&path][operation.method.as_str().to_lowercase()];
                assert!(entry["summary"].as_str().is_some_and(|summary| !summary.is_empty()), "{path}");
                assert_ne!(entry["responses"]["200"]["content"], json!({}), "{path}");
            }
        }
    }

    #[test]
    fn every_verb_is_documented_and_every_documented_verb_is_one() {
        for (path, item) in document()["paths"].as_object().expect("an object") {
            for name in ["DELETE", "GET", "PATCH", "POST", "PUT"] {
                let routed = ROUTER.route(&name.parse().expect("a method"), path).operation.is_ok();
                assert_eq!(routed, item.get(name.to_lowercase()).is_some(), "{name} {path}");
            }
        }
    }

    /// Codes of calls that this document does not describe.
    const OF_OTHERS: [ErrorCode; 6] = [
        ErrorCode::CredentialInvalid,
        ErrorCode::CredentialScope,
        ErrorCode::MessageDelayed,
        ErrorCode::MessageSettled,
        ErrorCode::RunLimit,
        ErrorCode::UnsuitedResource,
    ];

    #[test]
    fn every_code_is_documented_somewhere() {
        let text = document()["components"]["responses"].to_string();
        for code in ErrorCode::all() {
            let is_documented = text.contains(&format!("\"{code}\""));
            assert_eq!(is_documented, !OF_OTHERS.contains(code), "{code}");
        }
    }

    #[test]
    fn every_reference_leads_somewhere_and_every_component_is_used() {
        let document = document();
        let mut references = BTreeSet::new();
        collect(&document, &mut references);
        for reference in &references {
            let pointer = reference.strip_prefix('#').expect("a local reference");
            assert!(document.pointer(pointer).is_some(), "{reference}");
        }
        for kind in ["headers", "responses", "schemas"] {
            for name in document["components"][kind].as_object().expect("an object").keys() {
                assert!(references.contains(&format!("#/components/{kind}/{name}")), "{kind} {name}");
            }
        }
    }

    fn collect(value: &Value, references: &mut BTreeSet<String>) {
        match value {
            Value::Object(members) => {
                references.extend(members.get("$ref").and_then(Value::as_str).map(str::to_owned));
                members.values().for_each(|member| collect(member, references));
            }
            Value::Array(items) => items.iter().for_each(|item| collect(item, references)),
            _ => {}
        }
    }

    #[test]
    fn operations_have_distinct_ids_and_all_their_path_parameters() {
        let document = document();
        let mut ids = BTreeSet::new();
        for (path, item) in document["paths"].as_object().expect("an object") {
            for operation in item.as_object().expect("an object").values() {
                assert!(ids.insert(operation["operationId"].as_str().expect("an id").to_owned()), "{path}");
                let parameters = operation["parameters"].as_array().expect("a list").iter();
                let named: BTreeSet<_> = parameters
                    .filter(|parameter| parameter["in"] == "path")
                    .map(|parameter| parameter["name"].as_str().expect("a name"))
                    .collect();
                let wanted: BTreeSet<_> =
                    path.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0)).collect();
                assert_eq!(named, wanted, "{path}");
            }
        }
    }
}
