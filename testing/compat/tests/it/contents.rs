//! Checks the contents of a fixture against what the release returned.

use serde_json::{Value, json};

use crate::Release;
use crate::server::Server;

/// Fields that hold prose for people, or state that was never stored. Later recordings omit them.
const NOT_COMPARED_IN_0_1: &[&str] = &["message", "why", "pushes"];

/// A way of opening the data.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Opening {
    /// Keeps everything.
    Restart,
    /// Invalidates leases.
    Restore,
    /// Invalidates leases, and has no access keys and only the default environment.
    Import,
}

impl Opening {
    pub(crate) fn keeps_leases(self) -> bool {
        self == Self::Restart
    }

    pub(crate) fn keeps_keys(self) -> bool {
        self != Self::Import
    }

    pub(crate) fn keeps_environments(self) -> bool {
        self != Self::Import
    }
}

/// Repeats the recorded calls.
pub(crate) fn assert_reads(server: &Server, opening: Opening) {
    let ignored = if server.release == Release::V0_1 { NOT_COMPARED_IN_0_1 } else { &[] };
    for call in server.expected["calls"].as_array().unwrap() {
        match call["needs"].as_str() {
            Some("leases") if !opening.keeps_leases() => continue,
            Some("keys") if !opening.keeps_keys() => continue,
            Some("environments") if !opening.keeps_environments() => continue,
            _ => {}
        }
        let [method, path, body, key] =
            ["method", "path", "body", "key"].map(|name| call[name].as_str().unwrap());
        let key = (!key.is_empty()).then_some(("idempotency-key", key));
        let response = server.call(method, path, key.as_slice(), body).parse().unwrap();
        if let Err(difference) = compare(&response, &call["response"], ignored) {
            panic!("{method} {path}: response{difference}");
        }
    }

    let large =
        format!("/v1/queues/files/messages/{}/data", server.expected["large_message"].as_str().unwrap());
    let sent: String = (0..700).map(|n| format!("{n:1000}")).collect();
    assert!(server.call("GET", &large, &[], "") == sent, "the chunked payload differs");
}

/// Leases and acks the messages that every release recorded.
pub(crate) fn assert_messages_flow(server: &Server, opening: Opening) {
    assert_eq!(server.lease("queues/mail", &json!({}))["event"]["id"], "ready");
    for (group, next) in [("billing", "second"), ("billing", "third"), ("new", "first")] {
        assert_eq!(server.lease("topics/orders", &json!({"group": group}))["event"]["id"], next);
    }

    let ack = server.post("queues/held:ack", &json!({"leases": [server.expected["lease"]]}));
    assert_eq!(ack["stale_leases"] == json!([]), opening.keeps_leases(), "{ack}");
    if !opening.keeps_leases() {
        assert_eq!(server.lease("queues/held", &json!({}))["event"]["id"], "leased");
    }
}

/// Asserts equality, except that objects may have gained fields.
#[track_caller]
pub(crate) fn assert_contains(actual: &Value, expected: &Value) {
    if let Err(difference) = compare(actual, expected, &[]) {
        panic!("value{difference}, in {actual}");
    }
}

/// Describes the first difference, other than an added field or one that is `ignored`.
pub(crate) fn compare(actual: &Value, expected: &Value, ignored: &[&str]) -> Result<(), String> {
    match (actual, expected) {
        (Value::Object(actual), Value::Object(expected)) => expected
            .iter()
            .filter(|(name, _)| !ignored.contains(&name.as_str()))
            .try_for_each(|(name, value)| {
                let found = actual.get(name).ok_or_else(|| format!(" lacks {name}"))?;
                compare(found, value, ignored).map_err(|difference| format!(".{name}{difference}"))
            }),
        (Value::Array(actual), Value::Array(expected)) if actual.len() == expected.len() => {
            actual.iter().zip(expected).enumerate().try_for_each(|(index, (actual, expected))| {
                compare(actual, expected, ignored).map_err(|difference| format!("[{index}]{difference}"))
            })
        }
        _ if actual == expected => Ok(()),
        _ => Err(format!(" is {actual}, expected {expected}")),
    }
}
