//! Recognizes queue consumers that Vercel deploys and `millpond deploy` does not, so that each is reported.

use std::path::Path;

use serde_json::{Map, Value};

use super::package::{ToolConfig, depends_on};

const WORKFLOWS: &str =
    "Vercel Workflows are not supported; keep them on Vercel, or rewrite them as queue consumers";
const USE_FUNCTION: &str = "declare the trigger under functions in vercel.json";

/// Formats the warning for a declaration in a file.
pub(super) fn warning(file: &Path, place: &str, reason: &str) -> String {
    format!("{}: {place} is not deployed: {reason}", file.display())
}

/// Returns why a service is not deployed, if the service itself is a queue consumer.
pub(super) fn service(fields: &Map<String, Value>) -> Option<&'static str> {
    let text = |name: &str| fields.get(name).and_then(Value::as_str);
    match (text("type"), text("trigger")) {
        (Some("job"), Some("workflow")) => Some(WORKFLOWS),
        (Some("worker"), _) | (Some("job"), Some("queue")) => Some(
            "worker services are not supported; declare the consumer in [[tool.vercel.subscribers]] in \
             pyproject.toml, or as a function with experimentalTriggers",
        ),
        _ => None,
    }
}

/// Returns warnings for the entries of the legacy `builds` list that have triggers.
pub(super) fn builds(file: &Path, top: &Map<String, Value>) -> Vec<String> {
    let builds = top.get("builds").and_then(Value::as_array).into_iter().flatten().enumerate();
    let reason = format!("triggers in builds are not supported; {USE_FUNCTION}");
    let with_triggers = builds.filter(|(_, build)| has_triggers(build));
    with_triggers.map(|(index, _)| warning(file, &format!("builds[{index}]"), &reason)).collect()
}

fn has_triggers(value: &Value) -> bool {
    let Some(fields) = value.as_object() else { return false };
    fields.contains_key("experimentalTriggers") || fields.values().any(has_triggers)
}

/// Returns the warning for the workflows in a `pyproject.toml`.
pub(super) fn python_workflows(file: &Path, document: &Value) -> Option<String> {
    let workflows = document.pointer("/tool/vercel/workflows")?;
    let is_empty = workflows.as_array().is_some_and(Vec::is_empty);
    (!is_empty).then(|| warning(file, "[[tool.vercel.workflows]]", WORKFLOWS))
}

/// Returns the warning for a subscriber whose entrypoint is an APScheduler scheduler.
pub(super) fn scheduler(file: &Path, place: &str, entrypoint: &str) -> String {
    let reason = "Vercel's APScheduler integration is not supported; run the scheduler as its own process";
    warning(file, &format!("the scheduler of {place} ({entrypoint})"), reason)
}

/// Returns warnings for the triggers that a JavaScript app generates during its build.
pub(super) fn generated(directory: &Path) -> Vec<String> {
    let workflows = depends_on(directory, "workflow")
        .then(|| warning(&directory.join("package.json"), "the workflow dependency", WORKFLOWS));
    let configs = ["nitro", "nuxt", "vite"].into_iter().filter_map(|tool| ToolConfig::read(directory, tool));
    let with_triggers = configs.filter(|config| {
        config.mentions("experimentalTriggers") || (config.mentions("queues") && config.mentions("triggers"))
    });
    let reason = format!("triggers in a framework's configuration are not supported; {USE_FUNCTION}");
    let configured =
        with_triggers.map(|config| warning(&directory.join(config.name), "its queue trigger", &reason));
    workflows.into_iter().chain(configured).collect()
}
