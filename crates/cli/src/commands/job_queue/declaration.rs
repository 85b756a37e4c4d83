//! Formats a job queue's settings with their sources, and its declared tasks. Values are shown as flags accept them.

use std::collections::BTreeMap;

use millpond_client::jobs::{CircuitBreaker, JobDeclaration, JobQueue, JobQueueUpdate, RateLimit};
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::commands::job::options;
use crate::output::{Table, count_of, duration, notice, setting};

/// The settings that are listed before the others.
const FIRST: [&str; 5] = ["rate_limit", "group_rate_limit", "limit", "circuit_breaker", "tier_weights"];

/// Returns the name and text of each setting that is set, declared or overridden.
pub(super) fn settings(queue: &JobQueue) -> Vec<(String, String)> {
    let Value::Object(mut values) = json!(queue.spec) else { unreachable!("a struct is an object") };
    let declaration = queue.declaration.as_ref();
    if let Some(JobDeclaration { options, overrides, .. }) = declaration {
        // A spec omits what is turned off, and has no priority.
        for name in overrides.iter().chain(options.keys()) {
            let declared = options.get(name).filter(|_| !overrides.contains(name));
            values.entry(name).or_insert_with(|| declared.cloned().unwrap_or_default());
        }
    }
    let describe = |(name, value): (&String, &Value)| {
        let source = declaration.map(|declaration| source(declaration, name)).unwrap_or_default();
        (name.clone(), text(name, value) + &source)
    };
    let mut settings: Vec<_> = values.iter().map(describe).collect();
    settings.sort_by_key(|(name, _)| FIRST.iter().position(|first| first == name).unwrap_or(FIRST.len()));
    settings
}

fn source(declaration: &JobDeclaration, name: &str) -> String {
    let is_overridden = declaration.overrides.iter().any(|other| other == name);
    match (is_overridden, declaration.options.get(name)) {
        (true, Some(declared)) => format!(" (overrides the declared {})", text(name, declared)),
        (true, None) => " (overrides the default)".to_owned(),
        (false, Some(_)) => " (declared)".to_owned(),
        (false, None) => String::new(),
    }
}

fn text(name: &str, value: &Value) -> String {
    match (name, value) {
        (_, Value::Null) => "none".to_owned(),
        ("rate_limit" | "group_rate_limit", _) => {
            let Ok(rate) = RateLimit::deserialize(value) else { return value.to_string() };
            let option = if rate.count_resumes { "" } else { ",count_resumes=false" };
            format!("{}/{}{option}", rate.max, duration(rate.per))
        }
        ("circuit_breaker", _) => {
            let Ok(breaker) = CircuitBreaker::deserialize(value) else { return value.to_string() };
            format!("failures={},max_open={}", breaker.failures, duration(breaker.max_open))
        }
        ("tier_weights", Value::Object(weights)) if !weights.is_empty() => {
            weights.iter().map(|(tier, weight)| format!("{tier}={weight}")).collect::<Vec<_>>().join(",")
        }
        _ => setting(name, value),
    }
}

/// Returns the notes on overrides and the table of tasks, each after a blank line.
pub(super) fn appendix(queue: &JobQueue) -> String {
    let Some(declaration) = &queue.declaration else { return String::new() };
    let mut appendix = String::new();
    if !declaration.overrides.is_empty() {
        let mut notes: Vec<_> =
            declaration.overrides.iter().flat_map(|name| caveats(declaration, name)).collect();
        notes.push(format!(
            "remove an override with `millpond job-queue update {} --reset SETTING`",
            queue.id
        ));
        appendix += &format!("\n\n{}", notes.join("\n"));
    }
    if !declaration.tasks.is_empty() {
        let mut table = Table::new(&["TASK", "OPTIONS"]);
        for (name, options) in &declaration.tasks {
            table.row([name.clone(), task_options(options)]);
        }
        appendix += &format!("\n\n{}", table.render());
    }
    appendix
}

fn task_options(options: &BTreeMap<String, Value>) -> String {
    options.iter().map(|(name, value)| format!("{name}={}", text(name, value))).collect::<Vec<_>>().join(", ")
}

/// Warns of the new jobs that the overrides of an update do not reach. `queue` is its result.
pub(super) fn warn_of_caveats(queue: &JobQueue, update: &JobQueueUpdate) {
    let Some(declaration) = &queue.declaration else { return };
    let changes = json!(update);
    let changed = declaration.overrides.iter().filter(|name| changes.get(name).is_some());
    for caveat in changed.flat_map(|name| caveats(declaration, name)) {
        notice(&format!("warning: {caveat}"));
    }
}

/// Returns a sentence for each kind of new job that the override of a setting does not reach.
fn caveats(declaration: &JobDeclaration, name: &str) -> Vec<String> {
    let mut caveats = Vec::new();
    if options::FIELDS.contains(&name) && declaration.options.contains_key(name) {
        caveats
            .push(format!("senders that declare {name} still send their own value, which takes precedence"));
    }
    let task_count = declaration.tasks.values().filter(|options| options.contains_key(name)).count();
    if task_count > 0 {
        caveats
            .push(format!("the {name} declared by {} takes precedence", count_of(task_count as u64, "task")));
    }
    caveats
}
