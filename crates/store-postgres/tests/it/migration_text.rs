//! Generates the parts of a migration that are copies of files in `sql/`. Only the newest migration follows those files,
//! and only until it is released, so every other migration keeps the definitions that it was written for.

use std::fs;
use std::path::{Path, PathBuf};

/// Starts a generated part. The rest of the line is the path of its source.
const BEGIN: &str = "\n-- Generated from ";
/// Ends a generated part. It is missing until the part is first generated.
const END: &str = "-- End of generated text.";

/// Returns the path and the new text of the newest migration, if it is unreleased and differs from its sources.
pub(crate) fn stale_migration(package: &Path) -> Option<(PathBuf, String)> {
    let path = files(&package.join("migrations")).pop().filter(|path| !is_released(package, path))?;
    let old = read(&path);
    let new = generate(package, &old);
    (new != old).then_some((path, new))
}

/// Returns whether the record of a release has the migration's checksum.
fn is_released(package: &Path, migration: &Path) -> bool {
    let name = migration.file_name().expect("it is a file").to_string_lossy();
    files(&package.join("../../testing/compat/fixtures"))
        .iter()
        .map(|release| release.join("SHA256SUMS"))
        .any(|sums| sums.exists() && read(&sums).contains(&format!("/migrations/{name}")))
}

fn generate(package: &Path, migration: &str) -> String {
    let mut parts = migration.split(BEGIN);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (path, rest) = part.split_at(part.find('\n').unwrap_or(part.len()));
        let handwritten = rest.split_once(END).map_or(rest, |(_, after)| after);
        let source = read(&package.join(path));
        text.extend([BEGIN, path, "\n", source.trim_end(), "\n", END, handwritten]);
    }
    text
}

/// Returns the entries of a folder, sorted by name.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).expect("the folder exists");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("the folder can be read").path()).collect();
    paths.sort();
    paths
}

pub(crate) fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
