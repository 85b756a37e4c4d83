//! Discovers subscriptions by importing each subscriber in the app's Python, with Vercel's build variables.

use std::io;
use std::path::{Path, PathBuf, absolute};
use std::process::{Output, Stdio};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::process::Command;

use super::policy::{Names, Policy};
use super::pyproject::{Adapter, Subscriber};
use super::source::Source;
use super::topic::{is_name, is_pattern};
use super::unsupported;
use crate::exit::{Failure, Outcome};

const SCRIPT: &str = include_str!("subscriptions.py");
/// The timeout for importing a module.
const IMPORT_MAX: Duration = Duration::from_secs(120);
/// The default region. Vercel's clients require one.
const REGION: &str = "iad1";
const NAMES: Names = Names {
    retry_after: "retry_after_seconds",
    initial_delay: "initial_delay_seconds",
    max_deliveries: "max_attempts",
    max_concurrency: "max_concurrency",
};

/// An interpreter and the settings with which it runs.
#[derive(Debug)]
pub(super) struct Python {
    program: PathBuf,
    directory: PathBuf,
    deployment: String,
}

/// One subscription of a module.
#[derive(Debug, PartialEq)]
pub(super) struct Subscription {
    pub(super) topic: String,
    pub(super) group: String,
    pub(super) policy: Policy,
}

/// The output of the discovery script.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Answer {
    Failed(Failed),
    Subscriptions(Vec<Map<String, Value>>),
    /// The entrypoint is an APScheduler scheduler, and its module has these subscriptions too.
    Scheduler(Vec<Map<String, Value>>),
}

/// A Python exception.
#[derive(Debug, Deserialize)]
struct Failed {
    /// The module that was imported or activated.
    step: String,
    /// The missing module, if that is the cause.
    missing: Option<String>,
    /// The end of the traceback.
    lines: Vec<String>,
}

impl Python {
    /// Selects the given interpreter, else the `.venv` in one of the folders, else `python3` on `PATH`.
    /// Modules are imported from the first folder.
    pub(super) fn of(given: Option<&Path>, folders: &[&Path], deployment: &str) -> Outcome<Self> {
        let full = |path: &Path| {
            let failed = |error: io::Error| Failure::usage("cannot run Python", error.to_string());
            absolute(path).map_err(failed)
        };
        let own = || folders.iter().map(|folder| folder.join(".venv/bin/python")).find(|path| path.is_file());
        // A path is relative to the current directory, not the one that Python runs in. A bare name is looked
        // up on `PATH`.
        let program = match given.map(Path::to_owned).or_else(own) {
            Some(path) if path.components().count() > 1 => full(&path)?,
            Some(name) => name,
            None => PathBuf::from("python3"),
        };
        let directory = full(folders.first().copied().unwrap_or(Path::new(".")))?;
        Ok(Self { program, directory, deployment: deployment.to_owned() })
    }

    /// Returns a subscriber's subscriptions that pass its topic filter, and adds a warning for a scheduler.
    pub(super) async fn subscriptions(
        &self,
        source: &Source,
        subscriber: &Subscriber,
        adapters: &[&Adapter],
        warnings: &mut Vec<String>,
    ) -> Outcome<Vec<Subscription>> {
        let output = self.run(source, subscriber, adapters).await?;
        match serde_json::from_slice(&output.stdout) {
            Ok(Answer::Subscriptions(found)) => self::read(source, subscriber, &found),
            Ok(Answer::Scheduler(found)) => {
                warnings.push(unsupported::scheduler(
                    source.path(),
                    &subscriber.place,
                    &subscriber.entrypoint,
                ));
                if found.is_empty() { Ok(Vec::new()) } else { self::read(source, subscriber, &found) }
            }
            Ok(Answer::Failed(failed)) => Err(self.failure(source, subscriber, adapters, failed)),
            Err(_) => {
                let why = format!("{} exited without a result: {}", self.program.display(), output.status);
                let advice = "select the app's interpreter with --python PATH";
                Err(source.refuse(&subscriber.place, format!("cannot be read: {why}")).advise(advice))
            }
        }
    }

    async fn run(&self, source: &Source, subscriber: &Subscriber, adapters: &[&Adapter]) -> Outcome<Output> {
        let asked: Vec<[&str; 2]> =
            adapters.iter().map(|adapter| [adapter.module, adapter.installer]).collect();
        let asked =
            json!({ "module": subscriber.module, "entrypoint": subscriber.entrypoint, "adapters": asked });
        let region = std::env::var_os("VERCEL_REGION").filter(|region| !region.is_empty());
        let mut command = Command::new(&self.program);
        command
            .args(["-c", SCRIPT, &asked.to_string()])
            .current_dir(&self.directory)
            .env("VERCEL", "1")
            .env("VERCEL_DEPLOYMENT_ID", &self.deployment)
            .env("VERCEL_REGION", region.unwrap_or_else(|| REGION.into()))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        let failed = |why: String, advice: &str| {
            let why = format!("cannot be read: {} {why}", self.program.display());
            source.refuse(&subscriber.place, why).advise(advice)
        };
        let advice = "select the app's interpreter with --python PATH, or create a virtualenv in .venv";
        let child = command.spawn().map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => failed("was not found".to_owned(), advice),
            _ => failed(format!("cannot be run: {error}"), advice),
        })?;
        match tokio::time::timeout(IMPORT_MAX, child.wait_with_output()).await {
            Ok(output) => output.map_err(|error| failed(format!("cannot be read from: {error}"), advice)),
            Err(_) => {
                let why = format!(
                    "timed out importing {} after {} seconds",
                    subscriber.module,
                    IMPORT_MAX.as_secs()
                );
                Err(failed(why, "import the module manually to see where it blocks"))
            }
        }
    }

    fn failure(
        &self,
        source: &Source,
        subscriber: &Subscriber,
        adapters: &[&Adapter],
        failed: Failed,
    ) -> Failure {
        let Failed { step, missing, lines } = failed;
        let python = self.program.display();
        let missing = missing.as_deref();
        let is_own = missing.is_some_and(|name| {
            subscriber.module == name || subscriber.module.starts_with(&format!("{name}."))
        });
        let advice = if let (true, Some(name)) = (is_own, missing) {
            format!("fix the entrypoint: module {name} was not found in {}", self.directory.display())
        } else if let Some(package) = missing.and_then(|name| package_of(&step, name, adapters)) {
            format!("install it where the app runs: {python} -m pip install {package}")
        } else if let Some(name) = missing {
            format!(
                "install the package that provides {name} for {python}, or select another interpreter with --python PATH"
            )
        } else {
            let here = self.directory.display();
            format!(
                "fix the error; to reproduce it: cd {here} && VERCEL=1 {python} -c 'import {}'",
                subscriber.module
            )
        };
        let why = format!("cannot be read: {python} failed at {step}");
        source.refuse(&subscriber.place, why).detail(lines).advise(advice)
    }
}

/// Returns the package that provides a missing Vercel module.
fn package_of(step: &str, missing: &str, adapters: &[&Adapter]) -> Option<String> {
    let is_vercel = missing == "vercel" || missing.starts_with("vercel.");
    let adapter = adapters.iter().find(|adapter| adapter.module == step || adapter.module == missing);
    match missing.strip_prefix("vercel.integrations.") {
        _ if !is_vercel => None,
        _ if adapter.is_some() => adapter.map(|adapter| adapter.package.to_owned()),
        Some("django") => Some("vercel-django-tasks".to_owned()),
        Some(name) => Some(format!("vercel-{name}")),
        None => Some("vercel-queue".to_owned()),
    }
}

/// Parses the script's results. A value that is out of range comes from the Python code, so the error names that.
fn read(
    source: &Source,
    subscriber: &Subscriber,
    found: &[Map<String, Value>],
) -> Outcome<Vec<Subscription>> {
    let refuse = |why: String| source.refuse(&subscriber.place, format!("({}) {why}", subscriber.entrypoint));
    let mut subscriptions = Vec::new();
    for fields in found {
        let text = |name: &str| fields.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
        let (topic, group) = (text("topic"), text("consumer_group"));
        if !is_pattern(&topic) || !is_name(&group) {
            let why = format!("subscribes to {topic} as {group}: invalid topic or group name");
            return Err(refuse(why));
        }
        let policy = Policy::read(fields, &NAMES);
        let policy = policy.map_err(|wrong| {
            refuse(format!("subscribes to {topic} as {group}, and its {} {}", wrong.name, wrong.why))
        })?;
        subscriptions.push(Subscription { topic, group, policy });
    }
    if subscriptions.is_empty() {
        let advice = "subscribe with @subscribe(topic=…) in that module or in one that it imports";
        return Err(refuse("subscribes to nothing".to_owned()).advise(advice));
    }
    chosen(source, subscriber, subscriptions)
}

/// Returns the subscriptions that pass the topic filter. Each of its patterns must match at least one.
fn chosen(source: &Source, subscriber: &Subscriber, all: Vec<Subscription>) -> Outcome<Vec<Subscription>> {
    let Some(topics) = &subscriber.topics else { return Ok(all) };
    let fits = |pattern: &String| all.iter().any(|one| super::topic::overlap(pattern, &one.topic));
    if let Some(number) = topics.iter().position(|pattern| !fits(pattern)) {
        let there: Vec<&str> = all.iter().map(|one| one.topic.as_str()).collect();
        let pattern = topics.get(number).map_or("", String::as_str);
        let why = format!("is {pattern}, to which {} does not subscribe", subscriber.entrypoint);
        let failure = source.refuse(&format!("{}.topics[{number}]", subscriber.place), why);
        return Err(failure.advise(format!("it subscribes to {}", there.join(", "))));
    }
    let wanted = |one: &Subscription| topics.iter().any(|pattern| super::topic::overlap(pattern, &one.topic));
    Ok(all.into_iter().filter(wanted).collect())
}

#[cfg(test)]
mod tests;
