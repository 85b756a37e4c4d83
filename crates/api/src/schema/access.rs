//! Access keys and lists of environments.

use serde_json::{Value, json};

use super::queues::next_page_token;
use crate::access::{COPY_NAMES, KEY_NAMES, KEY_TTL_MIN, Scope};
use crate::json_schema::{
    about, answer, answer_with, boolean, component, duration_in, input, integer, list, text, time, words,
};
use crate::limits::{ACCESS_KEY_TTL_MAX, DISPLAY_NAME_BYTES_MAX, RATE_LIMIT_MAX};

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

fn scopes() -> Value {
    list(words(Scope::ALL.map(|(name, _)| name)), 1..=Scope::ALL.len())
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
    answer_with(always, vec![("id", about(string(), "The credential's name in the audit log."))])
}

fn key() -> Value {
    let string = || json!({ "type": "string" });
    let always = vec![
        ("name", about(string(), "`keys/` followed by the id.")),
        ("key_id", string()),
        ("display_name", string()),
        ("parent", parent()),
        ("scopes", scopes()),
        ("state", words(["active", "expired", "revoked"])),
        ("create_time", time()),
    ];
    let sometimes = vec![
        ("rate_limit", rate_limit()),
        ("expire_time", time()),
        ("revoke_time", time()),
        ("secret", about(string(), "The bearer token. Only the response that creates the key has it.")),
    ];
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
        ("scopes", scopes()),
        ("parent", parent()),
        ("display_name", text(0..=DISPLAY_NAME_BYTES_MAX)),
        ("create_time", time()),
    ];
    input(
        COPY_NAMES,
        must,
        vec![("expire_time", time()), ("revoke_time", time()), ("rate_limit", rate_limit())],
    )
}

fn key_input() -> Value {
    let may = vec![
        ("parent", parent()),
        ("display_name", text(0..=DISPLAY_NAME_BYTES_MAX)),
        ("ttl", duration_in(KEY_TTL_MIN..=ACCESS_KEY_TTL_MAX)),
        ("expire_time", about(time(), "A future time. Conflicts with `ttl`.")),
        ("rate_limit", rate_limit()),
    ];
    input(KEY_NAMES, vec![("scopes", scopes())], may)
}
