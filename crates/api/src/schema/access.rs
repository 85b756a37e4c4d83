//! Access keys and lists of environments.

use serde_json::{Value, json};

use super::queues::next_page_token;
use crate::access::{Allowance, COPY_NAMES, KEY_NAMES, KEY_TTL_MIN, Role, Scope};
use crate::json_schema::{
    about, answer, answer_with, array, boolean, component, duration_in, input, integer, list, text, time,
    words,
};
use crate::limits::{
    ACCESS_KEY_TTL_MAX, DISPLAY_NAME_BYTES_MAX, KEY_QUEUES_MAX, RATE_LIMIT_MAX, TOPIC_ID_BYTES_MAX,
};

pub(super) fn all() -> Vec<(&'static str, Value)> {
    let page = |field, of| {
        answer(vec![
            (field, json!({ "type": "array", "items": component(of) })),
            ("next_page_token", next_page_token()),
        ])
    };
    vec![
        ("Credential", credential()),
        ("EnvironmentList", page("environments", "Environment")),
        ("Key", key()),
        ("KeyCopy", key_copy()),
        ("KeyInput", key_input()),
        ("KeyList", page("keys", "Key")),
    ]
}

fn scopes(least: usize) -> Value {
    list(words(Scope::ALL.map(|(name, _)| name)), least..=Scope::ALL.len())
}

fn grant() -> [(&'static str, Value); 5] {
    let pattern = json!({
        "type": "string",
        "pattern": "^[A-Za-z0-9_.~-]*[A-Za-z0-9_.~*-]$",
        "maxLength": TOPIC_ID_BYTES_MAX,
        "examples": ["ocr-*"],
    });
    let limits = list(pattern.clone(), 0..=KEY_QUEUES_MAX);
    let allow = list(words(Allowance::ALL.map(|(name, _)| name)), 0..=Allowance::ALL.len());
    [
        ("role", about(words(Role::ALL.map(|(name, _)| name)), "A key has either a role or scopes.")),
        ("queues", about(list(pattern, 1..=KEY_QUEUES_MAX), "Limits a role to these queues. Default: all.")),
        ("limits", about(limits, "The named limits that a key with `queues` may use. Default: none.")),
        ("allow", about(allow, "The optional rights of a sender.")),
        ("no_payloads", about(boolean(), "Hides the application's data from any role but `worker`.")),
    ]
}

fn parent() -> Value {
    about(
        json!({
            "type": "string",
            "pattern": "^(\\*|orgs/[a-z0-9-]+(/projects/[a-z0-9-]+(/envs/[a-z0-9-]+)?)?)$",
            "examples": ["orgs/acme/projects/shop"],
        }),
        "The full name of an org, project or environment, or `*` for the whole server.",
    )
}

fn rate_limit() -> Value {
    about(integer(1..=RATE_LIMIT_MAX), "The maximum number of requests per second.")
}

fn credential() -> Value {
    let string = || json!({ "type": "string" });
    let always = vec![
        ("enforced", about(boolean(), "Whether the server requires a credential.")),
        ("parent", parent()),
        ("scopes", json!({ "type": "array", "items": words(Scope::ALL.map(|(name, _)| name)) })),
        ("environment", about(string(), "The full name of the environment that short paths address.")),
    ];
    let mut sometimes = vec![
        ("id", about(string(), "The credential's name in the audit log.")),
        ("operations", about(array(string()), "The IDs of the operations that a key with a role may call.")),
    ];
    sometimes.extend(grant());
    answer_with(always, sometimes)
}

fn key() -> Value {
    let string = || json!({ "type": "string" });
    let always = vec![
        ("name", about(string(), "`keys/` followed by the id.")),
        ("key_id", string()),
        ("display_name", string()),
        ("parent", parent()),
        ("scopes", scopes(0)),
        ("state", words(["active", "expired", "revoked"])),
        ("create_time", time()),
    ];
    let mut sometimes = vec![
        ("rate_limit", rate_limit()),
        ("expire_time", time()),
        ("revoke_time", time()),
        ("secret", about(string(), "The bearer token. Only the response that creates the key has it.")),
    ];
    sometimes.extend(grant());
    answer_with(always, sometimes)
}

fn key_copy() -> Value {
    let hexadecimal = |prefix: &str, digits: usize| {
        let example = format!("{prefix}{}", "3f".repeat(digits / 2));
        json!({ "type": "string", "pattern": format!("^{prefix}[0-9a-f]{{{digits}}}$"), "examples": [example] })
    };
    let must = vec![
        ("key_id", hexadecimal("key_", 16)),
        ("sha256", about(hexadecimal("", 64), "The hash of the secret.")),
        ("scopes", scopes(0)),
        ("parent", parent()),
        ("display_name", text(0..=DISPLAY_NAME_BYTES_MAX)),
        ("create_time", time()),
    ];
    let mut may = vec![("expire_time", time()), ("revoke_time", time()), ("rate_limit", rate_limit())];
    may.extend(grant());
    let mut schema = input(COPY_NAMES, must, may);
    // It is also a response, which can gain fields. The parser still refuses those that it does not know.
    schema.as_object_mut().map(|schema| schema.remove("additionalProperties"));
    schema
}

fn key_input() -> Value {
    let [role, queues, limits, allow, no_payloads] = grant();
    let may = vec![
        limits,
        allow,
        no_payloads,
        ("parent", parent()),
        ("display_name", text(0..=DISPLAY_NAME_BYTES_MAX)),
        ("ttl", duration_in(KEY_TTL_MIN..=ACCESS_KEY_TTL_MAX)),
        ("expire_time", about(time(), "A future time. Conflicts with `ttl`.")),
        ("rate_limit", rate_limit()),
    ];
    // These cannot be null, but only one of the first two is required.
    let mut schema = input(KEY_NAMES, vec![("scopes", scopes(1)), role, queues], may);
    schema["required"] = json!([]);
    // OpenAPI Generator turns the equivalent `oneOf` into Go that does not compile.
    schema["if"] = json!({ "required": ["role"] });
    schema["then"] = json!({ "not": { "required": ["scopes"] } });
    schema["else"] = json!({ "required": ["scopes"] });
    schema
}
