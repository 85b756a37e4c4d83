//! Operations on environments and access keys.

use millpond_api::ErrorCode::*;
use millpond_api::json_schema::{boolean, id};

use super::{DELETE, GET, Operation, POST};
use crate::operation::Mount::{Project, Server};
use crate::operation::Permission::{Administers, Authenticated};
use crate::operation::errors;
use crate::routes::handlers::{environments, keys};

const ENVIRONMENTS: &str = "environments";
const KEYS: &str = "keys";

pub(super) fn all() -> Vec<Operation> {
    environments().into_iter().chain(keys()).map(Operation::uses_engine).collect()
}

fn environments() -> Vec<Operation> {
    let list = |mount, path| {
        Operation::new(GET, mount, path, "list_environments", Administers, handler!(environments::list))
            .description("Sorted by name. Includes only the environments within the credential's parent.")
            .paged("1,000")
            .returns("EnvironmentList")
    };
    vec![
        list(Server, "environments").named(ENVIRONMENTS, "environments.listAll", "List all environments"),
        list(Project, "envs").named(ENVIRONMENTS, "environments.list", "List a project's environments"),
        Operation::new(
            POST,
            Project,
            "envs",
            "create_environment",
            Administers,
            handler!(environments::create),
        )
        .named(ENVIRONMENTS, "environments.create", "Create an environment")
        .description("Succeeds without changes if the environment already exists.")
        .query("env_id", id(), "The id of the environment.")
        .required()
        .ignores_key("Not stored: the request is safe to repeat.")
        .optional_body("Empty")
        .returns("Environment"),
        Operation::new(
            DELETE,
            Project,
            "envs/{env}",
            "delete_environment",
            Administers,
            handler!(environments::delete),
        )
        .named(ENVIRONMENTS, "environments.delete", "Delete an environment")
        .description("Permanently deletes everything in it, and revokes the keys that are bound to it.")
        .query("force", boolean(), "Delete it even if it has queues or topics.")
        .allow_missing()
        .ignores_key("Not stored: with `allow_missing` the request is safe to repeat.")
        .returns("Empty")
        .codes(errors::BODY)
        .codes(&[InvalidState]),
    ]
}

fn keys() -> Vec<Operation> {
    vec![
        Operation::new(
            GET,
            Server,
            "credential",
            "get_credential",
            Authenticated,
            handler!(keys::credential),
        )
        .named(KEYS, "credential.get", "Describe the credential of this request")
        .returns("Credential"),
        Operation::new(GET, Server, "keys", "list_keys", Administers, handler!(keys::list))
            .named(KEYS, "keys.list", "List access keys")
            .description("Sorted by id. Includes expired and revoked keys, within the credential's parent.")
            .paged("1,000")
            .returns("KeyList"),
        Operation::new(POST, Server, "keys", "create_key", Administers, handler!(keys::create))
            .named(KEYS, "keys.create", "Create an access key")
            .description(
                "Returns the secret, which cannot be retrieved again. The server must already require keys. \
                 If the parent is an environment, this creates it too.",
            )
            .ignores_key("Not stored: a repeated request creates another key.")
            .body("KeyInput")
            .returns("Key")
            .codes(&[InvalidState, KeyLimit]),
        Operation::new(
            POST,
            Server,
            "keys/{key_id}:revoke",
            "revoke_key",
            Administers,
            handler!(keys::revoke),
        )
        .named(KEYS, "keys.revoke", "Revoke an access key")
        .description("New requests with the key are refused at once, and within five seconds by other servers on the same schema. Requests in flight finish.")
        .ignores_key("Not stored: the request is safe to repeat.")
        .optional_body("Empty")
        .returns("Key")
        .codes(&[InvalidState, KeyNotFound]),
    ]
}
