//! Operations on the app, its batches and alerts.

use millpond_api::ErrorCode::{self, *};
use millpond_api::json_schema::text;
use serde_json::json;

use super::{GET, Handler, Operation, PATCH, POST};
use crate::operation::Mount::Environment;
use crate::operation::Permission::{self, Administers, Consumes, Deploys, Reads, Sends};
use crate::routes::handlers::{alerts, app, apps};

const APP: &str = "app";
const ALERTS: &str = "alerts";
const DEPLOY_ERRORS: &[ErrorCode] = &[QueueLimit, UnsuitedResource];

pub(super) fn all() -> Vec<Operation> {
    [versions(), shared(), messages(), alerting()].into_iter().flatten().map(Operation::uses_engine).collect()
}

fn read(path: &'static str, label: &'static str, permission: Permission, handler: Handler) -> Operation {
    Operation::new(GET, Environment, path, label, permission, handler)
}

fn post(path: &'static str, label: &'static str, permission: Permission, handler: Handler) -> Operation {
    Operation::new(POST, Environment, path, label, permission, handler).codes(&[MissingField])
}

fn newest(operation: Operation) -> Operation {
    operation.query("page_size", json!({ "type": "integer", "minimum": 0 }), "Default 50, at most 1,000.")
}

fn versions() -> Vec<Operation> {
    vec![
        read("app", "get_app", Reads, handler!(app::get))
            .named(APP, "app.get", "Get the current version, its queues and today's operations")
            .returns("App"),
        Operation::new(PATCH, Environment, "app", "update_app", Administers, handler!(app::update))
            .named(APP, "app.update", "Set the daily cap on operations")
            .optional_body("AppUpdateInput")
            .returns("App"),
        post("app:deploy", "deploy_app", Deploys, handler!(app::deploy))
            .named(APP, "app.deploy", "Deploy a version")
            .description("Atomic. Deploying what is already current returns that version.")
            .body("AppDeployInput")
            .returns("AppVersion")
            .codes(DEPLOY_ERRORS)
            .codes(&[InvalidState, StorageFull]),
        post("app:rollback", "rollback_app", Deploys, handler!(app::rollback))
            .named(APP, "app.rollback", "Restore a version's code and queues")
            .body("AppRollbackInput")
            .returns("AppVersion")
            .codes(DEPLOY_ERRORS)
            .codes(&[VersionNotFound]),
        read("app/versions", "list_app_versions", Reads, handler!(app::list_versions))
            .named(APP, "app.versions.list", "List the last 10 versions, newest first")
            .returns("AppVersionList"),
        read("app/versions/{version}", "get_app_version", Consumes, handler!(app::get_version))
            .named(APP, "app.versions.get", "Get a version with its code and variables")
            .returns("AppVersion")
            .codes(&[VersionNotFound]),
    ]
}

fn shared() -> Vec<Operation> {
    vec![
        read("apps", "list_apps", Reads, handler!(apps::list))
            .named(APP, "apps.list", "List every app's current version, with their queues")
            .returns("Apps"),
        post("apps:deploy", "deploy_shared_app", Deploys, handler!(apps::deploy))
            .named(APP, "apps.deploy", "Deploy a version beside the other apps")
            .description("Updates the app with this name, or adds a shared app. A queue has one consumer.")
            .body("AppsDeployInput")
            .returns("AppVersion")
            .codes(DEPLOY_ERRORS)
            .codes(&[StorageFull]),
        post("apps:rollback", "rollback_any_app", Deploys, handler!(apps::rollback))
            .named(APP, "apps.rollback", "Restore a version of any app")
            .body("AppRollbackInput")
            .returns("AppVersion")
            .codes(DEPLOY_ERRORS)
            .codes(&[VersionNotFound]),
        post("apps:remove", "remove_app", Deploys, handler!(apps::remove))
            .named(APP, "apps.remove", "Remove an app and its versions")
            .description("Its queues keep their messages.")
            .body("AppsRemoveInput")
            .returns("Apps"),
        read("apps/versions", "list_all_app_versions", Reads, handler!(apps::list_versions))
            .named(APP, "apps.versions.list", "List every app's versions, newest first")
            .returns("AppVersionList"),
    ]
}

fn messages() -> Vec<Operation> {
    vec![
        post("app/queues/{queue}:send", "app_send", Sends, handler!(app::send))
            .named(APP, "app.queues.send", "Send messages atomically")
            .keyed()
            .body("AppSendInput")
            .returns("AppMessagesSent")
            .codes(&[ByteLimit, MessageLimit, QueueNotFound, QueueOpsCap, StorageFull]),
        post("app/queues/{queue}:lease", "lease_batch", Consumes, handler!(app::lease))
            .named(APP, "app.queues.lease", "Wait for a batch")
            .description(
                "Returns at once, without a batch, if `version` is not or is no longer the current one.",
            )
            .body("AppLeaseInput")
            .returns("AppBatchLeased")
            .codes(&[QueueNotFound, UnsuitedResource]),
        post("app/queues/{queue}/batches/{batch}:settle", "settle_batch", Consumes, handler!(app::settle))
            .named(APP, "app.batches.settle", "End a batch")
            .description("Atomic, and safe to retry.")
            .body("AppSettleInput")
            .returns("AppBatch")
            .codes(&[LeaseStale, QueueNotFound]),
        newest(read("app/batches", "list_batches", Reads, handler!(app::list_batches)))
            .named(APP, "app.batches.list", "List recent batches, newest first")
            .query("queue", text(0..=63), "Lists only this queue's batches.")
            .returns("AppBatchList")
            .codes(&[QueueNotFound]),
    ]
}

fn alerting() -> Vec<Operation> {
    let update = handler!(alerts::update_settings);
    vec![
        read("alertSettings", "get_alert_settings", Administers, handler!(alerts::get_settings))
            .named(ALERTS, "alertSettings.get", "Get the recipients and thresholds of alerts")
            .returns("AlertSettings"),
        Operation::new(PATCH, Environment, "alertSettings", "update_alert_settings", Administers, update)
            .named(ALERTS, "alertSettings.update", "Replace the settings that the body names")
            .optional_body("AlertSettingsInput")
            .returns("AlertSettings")
            .codes(&[InvalidState, TargetNotAllowed, UnsuitedResource])
            .codes(&[GroupNotFound, PartitionNotFound, QueueNotFound, TopicNotFound, TriggerNotFound]),
        newest(read("alerts", "list_alerts", Administers, handler!(alerts::list)))
            .named(ALERTS, "alerts.list", "List alerts and their deliveries, newest first")
            .returns("AlertList"),
        Operation::new(POST, Environment, "alerts:test", "test_alert", Administers, handler!(alerts::test))
            .named(ALERTS, "alerts.test", "Raise a test alert")
            .optional_body("AlertTestInput")
            .returns("Alert")
            .codes(&[InvalidState]),
    ]
}
