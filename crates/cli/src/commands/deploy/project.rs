//! Reads a project directory: its Vercel configuration, and the `pyproject.toml` of the project and each service.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::app::{App, Apps};
use super::config::{self, Config};
use super::functions::Functions;
use super::group_name::group_name;
use super::plan::{Planned, Trigger};
use super::policy::Policy;
use super::python::Python;
use super::route_override::{self, RouteOverride};
use super::topic::is_name;
use super::vercel_json::{Declared, Document, Function, Service};
use super::{pyproject, unsupported, vercel_json};
use crate::exit::{Failure, Outcome};

/// The project to read, and the settings that apply to all its triggers.
#[derive(Debug)]
pub(super) struct Project<'a> {
    pub(super) directory: &'a Path,
    pub(super) apps: &'a [App],
    pub(super) app_dir: Option<&'a Path>,
    pub(super) routes: &'a [RouteOverride],
    pub(super) config: Option<&'a Path>,
    pub(super) deployment: &'a str,
    pub(super) python: Option<&'a Path>,
    pub(super) subscriber_path: &'a str,
    pub(super) lease: Duration,
    pub(super) dead_letter_queue: Option<&'a str>,
}

/// The triggers of a project.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) planned: Vec<Planned>,
    /// Human-readable notes on skipped entries and surprising results.
    pub(super) notes: Vec<String>,
    /// Warnings about queue consumers that are not deployed.
    pub(super) unsupported: Vec<String>,
}

impl Project<'_> {
    /// Discovers the triggers. Finding none is an error.
    pub(super) async fn read(&self) -> Outcome<Found> {
        if !self.directory.is_dir() {
            let why = format!("{} is not a directory", self.directory.display());
            return Err(Failure::usage("cannot read the project", why));
        }
        let app = self.app_directory()?;
        let Config { source, base, unread } = config::select(self.config, self.directory, app.as_deref())?;
        let document = vercel_json::read(&source)?;
        let has_document = document.is_some();
        let Document { functions, services, notes, unsupported } = document.unwrap_or_default();
        let apps = Apps::of(self.apps, &services)?;
        route_override::check(self.routes, &functions)?;
        let mut found = Found { planned: Vec::new(), notes, unsupported: [unread, unsupported].concat() };
        let locator = Functions { source: &source, base: &base, app: app.as_deref() };
        for function in &functions {
            self.function(&locator, &apps, function, &mut found)?;
        }
        if app.is_some() && !services.is_empty() && functions.iter().all(|one| one.service.is_some()) {
            found.notes.push("--app-dir does not apply to services, which have their own root".to_owned());
        }
        let mut has_project = false;
        for (service, folder) in self.folders(app, &base, &services) {
            has_project |= self.subscribers(&apps, service, &folder, &mut found).await?;
            found.unsupported.extend(unsupported::generated(&folder));
        }
        if found.planned.is_empty() {
            return Err(self.nothing(has_document.then(|| source.path()), has_project, found));
        }
        Ok(found)
    }

    /// Returns the directory given with `--app-dir`, unless it is the project's own.
    fn app_directory(&self) -> Outcome<Option<PathBuf>> {
        let Some(app) = self.app_dir.map(|app| self.directory.join(app)) else { return Ok(None) };
        if !app.is_dir() {
            let failure =
                Failure::usage("cannot use --app-dir", format!("{} is not a directory", app.display()));
            return Err(failure.advise("pass the app's path relative to the project directory"));
        }
        Ok((!is_one(&app, self.directory)).then_some(app))
    }

    /// Returns the distinct directories of the project, the app and the services, each with its service's name.
    fn folders<'a>(
        &self,
        app: Option<PathBuf>,
        base: &Path,
        services: &'a [Service],
    ) -> Vec<(Option<&'a str>, PathBuf)> {
        let mut folders: Vec<(Option<&str>, PathBuf)> = vec![(None, self.directory.to_owned())];
        folders.extend(app.map(|app| (None, app)));
        for service in services {
            let folder = base.join(&service.root);
            // A service at the project's root shares the project's file.
            match folders.iter_mut().find(|(_, other)| is_one(other, &folder)) {
                Some((name, _)) if name.is_none() => *name = Some(&service.name),
                Some(_) => {}
                None => folders.push((Some(&service.name), folder)),
            }
        }
        folders
    }

    fn function(
        &self,
        locator: &Functions,
        apps: &Apps,
        function: &Function,
        found: &mut Found,
    ) -> Outcome<()> {
        let Function { service, place, triggers, .. } = function;
        let source = locator.source;
        let path = match route_override::path_of(self.routes, function) {
            Some(path) => path.to_owned(),
            None => locator.path(function, &mut found.notes)?,
        };
        let target = apps.target(service.as_ref().map(|service| service.name.as_str()), &path)?;
        for Declared { consumer, topic, policy } in triggers {
            let group = consumer.clone().unwrap_or_else(|| group_name(&function.name()));
            if !is_name(&group) {
                let why = format!("produces a group name of {} characters, limit 255", group.len());
                return Err(source.refuse(place, why).advise("shorten the path of the function"));
            }
            let trigger = self.trigger(topic, &group, &target, policy.clone());
            found.planned.push(Planned { trigger, source: format!("{}: {place}", source.name()) });
        }
        Ok(())
    }

    /// Adds the subscriptions of a folder's Python code, and returns whether the folder has a `pyproject.toml`.
    async fn subscribers(
        &self,
        apps: &Apps,
        service: Option<&str>,
        folder: &Path,
        found: &mut Found,
    ) -> Outcome<bool> {
        let source = pyproject::source(folder);
        let Some(project) = pyproject::read(&source)? else { return Ok(false) };
        found.unsupported.extend(project.workflows);
        if project.subscribers.is_empty() {
            return Ok(true);
        }
        let target = apps.target(service, self.subscriber_path)?;
        let python = Python::of(self.python, &[folder, self.directory], self.deployment)?;
        for subscriber in &project.subscribers {
            let warnings = &mut found.unsupported;
            for one in python.subscriptions(&source, subscriber, &project.adapters, warnings).await? {
                let trigger = self.trigger(&one.topic, &one.group, &target, one.policy);
                let source = format!("pyproject.toml: {}", subscriber.entrypoint);
                found.planned.push(Planned { trigger, source });
            }
        }
        Ok(true)
    }

    fn trigger(&self, topic: &str, group: &str, target: &str, policy: Policy) -> Trigger {
        Trigger {
            topic: topic.to_owned(),
            group: group.to_owned(),
            target: target.to_owned(),
            policy,
            dead_letter_queue: self.dead_letter_queue.map(str::to_owned),
            lease: self.lease,
        }
    }

    fn nothing(&self, document: Option<&Path>, has_project: bool, found: Found) -> Failure {
        const GUIDE: &str = "see docs/guides/deploy-a-vercel-app.md";
        if !found.unsupported.is_empty() {
            let failure =
                Failure::usage("cannot find triggers", "the project has only unsupported declarations");
            return failure.detail(found.unsupported).detail(found.notes).advise(GUIDE);
        }
        let here = self.directory.display();
        let why = match (document.map(Path::display), has_project) {
            (None, false) => format!("{here} has neither vercel.json nor pyproject.toml"),
            (Some(file), false) => format!("no function in {file} has experimentalTriggers for queues"),
            (None, true) => format!("{here}/pyproject.toml has no [[tool.vercel.subscribers]]"),
            (Some(file), true) => {
                format!(
                    "there are no queue experimentalTriggers in {file} and no subscribers in pyproject.toml"
                )
            }
        };
        let advice = format!("pass the directory that declares the triggers; {GUIDE}");
        Failure::usage("cannot find triggers", why).detail(found.notes).advise(advice)
    }
}

/// Returns whether two paths refer to the same directory.
fn is_one(one: &Path, other: &Path) -> bool {
    let full = |path: &Path| path.canonicalize().ok();
    full(one).is_some_and(|one| full(other) == Some(one))
}
