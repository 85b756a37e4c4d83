//! Locates each function's file, in a monorepo too, and derives the URL path for its pushes.

use std::path::{Path, PathBuf};

use super::files::{NoFile, apps_with, find};
use super::route;
use super::source::Source;
use super::vercel_json::Function;
use crate::exit::{Failure, Outcome};

/// The directories that the keys of a configuration file are relative to.
#[derive(Debug)]
pub(super) struct Functions<'a> {
    pub(super) source: &'a Source,
    pub(super) base: &'a Path,
    /// The directory given with `--app-dir`.
    pub(super) app: Option<&'a Path>,
}

impl Functions<'_> {
    /// Returns a function's URL path, and adds a note for anything about it that the user should check.
    pub(super) fn path(&self, function: &Function, notes: &mut Vec<String>) -> Outcome<String> {
        let (directory, file) = self.locate(function, notes)?;
        let option = format!("--route '{}=/PATH'", function.name());
        let route = route::derive(&directory, &file, function.style).map_err(|why| {
            let failure = self.source.refuse(&function.place, format!("matches {file}, but {why}"));
            failure.advise(format!("name the file that handles the pushes, or set the path with {option}"))
        })?;
        let pushed = format!("messages are pushed to {}", route.path);
        if route.is_dynamic() {
            notes.push(format!("{file} is a dynamic route: {pushed}"));
        }
        if !route.is_conventional {
            notes
                .push(format!("{file} is in no known routing layout: {pushed}; override that with {option}"));
        }
        if let Some(setting) = &route.unevaluated {
            notes.push(format!("{setting} is not evaluated: {pushed}; override that with {option}"));
        }
        Ok(route.path)
    }

    /// Returns a directory, and the function's file relative to it.
    fn locate(&self, function: &Function, notes: &mut Vec<String>) -> Outcome<(PathBuf, String)> {
        let key = function.key.as_str();
        let within = |directory: PathBuf, key: &str| match find(&directory, key) {
            Ok(file) => Ok((directory, file)),
            Err(no_file) => Err(self.no_file(function, no_file)),
        };
        if let Some(service) = &function.service {
            return within(self.base.join(&service.root), key);
        }
        if let Some(app) = self.app {
            // A key can include the app's directory.
            let path = self.base.join(key);
            return within(app.to_owned(), path.strip_prefix(app).ok().and_then(Path::to_str).unwrap_or(key));
        }
        let no_file = match find(self.base, key) {
            Ok(file) => return Ok((self.base.to_owned(), file)),
            Err(no_file) => no_file,
        };
        let apps = if no_file.found.is_empty() { apps_with(self.base, key) } else { Vec::new() };
        match apps.as_slice() {
            [] => Err(self.no_file(function, no_file)),
            [app] => {
                notes.push(format!("{key} was found in {app}"));
                within(self.base.join(app), key)
            }
            _ => {
                let failure =
                    self.source.refuse(&function.place, format!("matches files in {} apps", apps.len()));
                Err(failure.detail(apps).advise("select one with --app-dir"))
            }
        }
    }

    fn no_file(&self, function: &Function, NoFile { why, found }: NoFile) -> Failure {
        let advice = match (found.is_empty(), &function.service) {
            (false, _) => "specify exactly one file",
            (true, None) => "correct the key, name the app's directory with --app-dir",
            (true, Some(_)) => "correct the key or the service's root",
        };
        let advice = format!("{advice}, or set the URL path with --route '{}=/PATH'", function.name());
        self.source.refuse(&function.place, why).detail(found).advise(advice)
    }
}
