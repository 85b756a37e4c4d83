//! Selects the Vercel configuration file to read, and reports the others.

use std::path::{Path, PathBuf};

use super::source::Source;
use crate::exit::{Failure, Outcome};

/// Files that can be read, in order of precedence.
const STATIC: [&str; 2] = ["vercel.json", "vercel.toml"];
/// Programs that compute the configuration.
const PROGRAMS: [&str; 5] = ["vercel.ts", "vercel.mts", "vercel.js", "vercel.mjs", "vercel.cjs"];

/// The selected configuration.
#[derive(Debug)]
pub(super) struct Config {
    /// The file, which may not exist.
    pub(super) source: Source,
    /// The directory that its paths are relative to.
    pub(super) base: PathBuf,
    /// Warnings about configuration files that are not read.
    pub(super) unread: Vec<String>,
}

/// Returns the file given with `--config`, else the first one in the project's or the app's directory.
pub(super) fn select(given: Option<&Path>, project: &Path, app: Option<&Path>) -> Outcome<Config> {
    if let Some(path) = given {
        return explicit(path, project);
    }
    let existing = |names: &'static [&'static str]| {
        let directories = std::iter::once(project).chain(app);
        let paths = directories.flat_map(move |base| names.iter().map(move |name| (base, base.join(name))));
        paths.filter(|(_, path)| path.exists())
    };
    let mut files = existing(&STATIC);
    let (base, path) = files.next().unwrap_or_else(|| (project, project.join(STATIC[0])));
    let shadowed = files.map(|(_, other)| {
        format!(
            "{} is not read, because {} exists; select one with --config",
            other.display(),
            path.display()
        )
    });
    let programs = existing(&PROGRAMS).map(|(_, program)| not_evaluated(&program));
    let unread = shadowed.chain(programs).collect();
    Ok(Config { source: Source::at(path), base: base.to_owned(), unread })
}

fn explicit(path: &Path, project: &Path) -> Outcome<Config> {
    let is_program = PROGRAMS.iter().any(|name| Path::new(name).extension() == path.extension());
    if is_program {
        return Err(Failure::usage("cannot use --config", not_evaluated(path)));
    }
    if !path.exists() {
        return Err(Failure::usage("cannot use --config", format!("{} does not exist", path.display())));
    }
    Ok(Config { source: Source::at(path.to_owned()), base: project.to_owned(), unread: Vec::new() })
}

fn not_evaluated(program: &Path) -> String {
    format!(
        "{} is not evaluated: configuration programs are not supported; save the exported configuration as \
         JSON and pass it with --config FILE",
        program.display()
    )
}
