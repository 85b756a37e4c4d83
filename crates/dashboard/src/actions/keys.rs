//! The table of actions on access keys.

use super::field::{Field, Kind};
use super::{ACTION, Action, Affects};

const ADMIN: &[&str] = &["admin"];
const SCOPES: &[&str] = &["events:read", "events:publish", "events:write", "admin"];
const DESCRIPTION: Field = Field::input("display_name", "Description", "Who or what uses it.");
const PARENT: Field = Field::input(
    "parent",
    "Parent",
    "ORG/PROJECT/ENV, ORG/PROJECT, ORG, their full names, or * for the whole server.",
)
.of(Kind::Parent)
.required();
const LIFETIME: Field = Field::input("ttl", "Lifetime", "Such as 90d. By default, it never expires.");
const RATE_LIMIT: Field = Field::input("rate_limit", "Rate limit", "Requests per second.").of(Kind::Number);

pub(super) const ACTIONS: &[Action] = &[
    Action {
        name: "create-role-key",
        title: "Create access key",
        explanation: "A sender sends jobs and follows them by ID, and a worker runs them. A viewer reads. An \
                      operator also retries, cancels, redrives, signals and pauses.",
        scopes: ADMIN,
        request: "POST /v1/keys",
        body: r#"{"display_name":$display_name,"role":$role,"queues":$queues,"limits":$limits,"allow":$allow,
            "no_payloads":$no_payloads,"parent":$parent,"ttl":$ttl,"rate_limit":$rate_limit}"#,
        fields: &[
            DESCRIPTION,
            Field::input("role", "Role", "The dashboard needs viewer or operator.")
                .among(Kind::Select, &["viewer", "operator", "sender", "worker"])
                .required(),
            Field::input("queues", "Queues", "Separated by commas, such as mail, ocr-*. Default: all.")
                .of(Kind::List)
                .never_null(),
            Field::input("limits", "Limits", "With queues, the named limits that it may use. Default: none.")
                .of(Kind::List)
                .never_null(),
            Field::input("allow", "Also allow", "Only for a sender.")
                .among(Kind::Checkboxes, &["signal", "cancel"]),
            Field::input(
                "no_payloads",
                "Hide payloads",
                "Also hides results, progress, logs, errors and streams. Not for a worker.",
            )
            .of(Kind::Flag),
            PARENT,
            LIFETIME,
            RATE_LIMIT,
        ],
        ..ACTION
    },
    Action {
        name: "create-key",
        title: "Create access key",
        scopes: ADMIN,
        request: "POST /v1/keys",
        body: r#"{"display_name":$display_name,"scopes":$scopes,"parent":$parent,"ttl":$ttl,"rate_limit":$rate_limit}"#,
        fields: &[
            DESCRIPTION,
            Field::input(
                "scopes",
                "Scopes",
                "The dashboard needs events:read. Only admin implies the others.",
            )
            .among(Kind::Checkboxes, SCOPES)
            .required(),
            PARENT,
            LIFETIME,
            RATE_LIMIT,
        ],
        ..ACTION
    },
    Action {
        name: "revoke-key",
        title: "Revoke access key",
        explanation: "Requests with this key are refused immediately. A copy in another region stays valid.",
        scopes: ADMIN,
        request: "POST /v1/keys/$id:revoke",
        fields: &[Field::given("id", "Key")],
        noun: "key",
        done: "Revoked the key",
        is_destructive: true,
        affects: Affects::One,
        ..ACTION
    },
];
