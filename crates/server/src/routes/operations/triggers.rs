//! Operations on triggers, deployments and the signing secret.

use millpond_api::ErrorCode::{self, *};
use millpond_api::json_schema::topic_id;
use millpond_api::schema::deployment_id;

use super::parameters::GENERATED_ID;
use super::{DELETE, GET, Operation, POST};
use crate::operation::Mount::Environment;
use crate::operation::Permission::*;
use crate::operation::errors;
use crate::routes::handlers::{deployments, signing_secret, triggers};

const TRIGGERS: &str = "triggers";
const DEPLOYMENTS: &str = "deployments";

const CREATE_ERRORS: &[ErrorCode] = &[TargetNotAllowed, TriggerAlreadyExists, TriggerLimit, TriggerOverlaps];
const REPEATED_DELETE: &str = "Not stored: with `allow_missing` the request is safe to repeat.";

pub(super) fn all() -> Vec<Operation> {
    [triggers(), deployments(), signing_secret()].into_iter().flatten().map(Operation::uses_engine).collect()
}

fn triggers() -> Vec<Operation> {
    vec![
        Operation::new(GET, Environment, "triggers", "list_triggers", Reads, handler!(triggers::list))
            .named(TRIGGERS, "triggers.list", "List triggers")
            .description("Returns all triggers, including those of deployments, sorted by id.")
            .returns("TriggerList"),
        Operation::new(POST, Environment, "triggers", "create_trigger", Deploys, handler!(triggers::create))
            .named(TRIGGERS, "triggers.create", "Create a trigger")
            .description("It belongs to no deployment. Triggers are immutable: to change one, recreate it.")
            .query("trigger_id", topic_id(), GENERATED_ID)
            .ignores_key("Not stored: a repeated request with the same `trigger_id` is refused.")
            .validate_only()
            .body("TriggerInput")
            .returns("Trigger")
            .codes(CREATE_ERRORS),
        Operation::new(GET, Environment, "triggers/{trigger}", "get_trigger", Reads, handler!(triggers::get))
            .named(TRIGGERS, "triggers.get", "Get a trigger")
            .description("Includes its delivery status.")
            .returns("Trigger")
            .codes(&[TriggerNotFound]),
        Operation::new(
            DELETE,
            Environment,
            "triggers/{trigger}",
            "delete_trigger",
            Manages,
            handler!(triggers::delete),
        )
        .named(TRIGGERS, "triggers.delete", "Delete a trigger")
        .description("Pushes stop before the response is sent. Its messages are kept.")
        .ignores_key(REPEATED_DELETE)
        .allow_missing()
        .returns("Empty")
        .codes(errors::BODY)
        .codes(&[TriggerNotFound]),
        Operation::new(
            GET,
            Environment,
            "triggers/{trigger}/pushes",
            "get_trigger_pushes",
            Reads,
            handler!(triggers::pushes),
        )
        .named(TRIGGERS, "triggers.pushes", "List recent pushes")
        .description("Returns the last 100, newest first, and totals since the server started.")
        .returns("TriggerPushes")
        .codes(&[TriggerNotFound]),
    ]
}

fn deployments() -> Vec<Operation> {
    vec![
        Operation::new(
            GET,
            Environment,
            "deployments",
            "list_deployments",
            Reads,
            handler!(deployments::list),
        )
        .named(DEPLOYMENTS, "deployments.list", "List deployments")
        .description("Sorted by id and not paged: an environment has at most 1,000 triggers.")
        .returns("DeploymentList"),
        Operation::new(POST, Environment, "deployments", "deploy", Deploys, handler!(deployments::create))
            .named(DEPLOYMENTS, "deployments.create", "Deploy")
            .description("Atomically replaces the deployment's triggers and makes it the current deployment.")
            .query("deployment_id", deployment_id(), "The id of the deployment and of its partition.")
            .required()
            .ignores_key("Not stored: a repeated request deploys the same triggers again.")
            .validate_only()
            .body("DeploymentInput")
            .returns("Deployment")
            .codes(CREATE_ERRORS),
        Operation::new(
            GET,
            Environment,
            "deployments/{deployment}",
            "get_deployment",
            Reads,
            handler!(deployments::get),
        )
        .named(DEPLOYMENTS, "deployments.get", "Get a deployment")
        .description("Includes its triggers.")
        .returns("Deployment")
        .codes(&[DeploymentNotFound]),
        Operation::new(
            DELETE,
            Environment,
            "deployments/{deployment}",
            "delete_deployment",
            Manages,
            handler!(deployments::delete),
        )
        .named(DEPLOYMENTS, "deployments.delete", "Delete a deployment")
        .description(
            "Also deletes its triggers, whose pushes stop before the response is sent. Messages that \
             it sent are kept until they expire.",
        )
        .ignores_key(REPEATED_DELETE)
        .allow_missing()
        .returns("Empty")
        .codes(errors::BODY)
        .codes(&[DeploymentNotFound]),
    ]
}

fn signing_secret() -> Vec<Operation> {
    vec![
        Operation::new(
            GET,
            Environment,
            "signing-secret",
            "get_signing_secret",
            Administers,
            handler!(signing_secret::get),
        )
        .named(TRIGGERS, "signingSecret.get", "Get the push signing secret")
        .description("The secret is generated on first use.")
        .returns("SigningSecret"),
        Operation::new(
            POST,
            Environment,
            "signing-secret:rotate",
            "rotate_signing_secret",
            Administers,
            handler!(signing_secret::rotate),
        )
        .named(TRIGGERS, "signingSecret.rotate", "Rotate the signing secret")
        .description(
            "Pushes are signed with the old and the new secret until the grace period ends. Any \
             earlier secret is retired immediately.",
        )
        .ignores_key("Not stored: a repeated request rotates the secret again.")
        .optional_body("RotateInput")
        .returns("SigningSecret"),
    ]
}
