//! Resolves a key of `functions` to one file, by exact path or by a unique glob match.

use std::path::Path;

use walkdir::{DirEntry, WalkDir};

use super::route::{self, UrlStyle};

/// The maximum number of directory entries that are searched for a glob match.
const ENTRIES_MAX: usize = 100_000;
/// The number of files that are listed when too many match.
const LISTED: usize = 10;
/// Directories of third-party or generated code.
const FOREIGN: [&str; 3] = ["__pycache__", "node_modules", "venv"];
/// Directories that frameworks also find below `src/`, although their keys omit that prefix.
const MOVABLE: [&str; 3] = ["app/", "pages/", "server/"];
/// Directories whose subdirectories are the apps of a monorepo.
pub(super) const WORKSPACES: [&str; 3] = ["apps", "packages", "services"];
/// Files that mark the root of an app.
const MANIFESTS: [&str; 3] = ["package.json", "pyproject.toml", "go.mod"];
/// The maximum depth of an app in a monorepo.
const APP_DEPTH_MAX: usize = 3;

/// The reason that a key does not resolve to exactly one file, and the candidates.
#[derive(Debug, PartialEq)]
pub(super) struct NoFile {
    pub(super) why: String,
    pub(super) found: Vec<String>,
}

/// Returns the file's path relative to `directory`, with forward slashes.
pub(super) fn find(directory: &Path, key: &str) -> Result<String, NoFile> {
    let failed = |why: String| Err(NoFile { why, found: Vec::new() });
    let plain = key.trim_start_matches("./");
    if plain.is_empty() || plain.starts_with('/') || plain.split('/').any(|segment| segment == "..") {
        return failed("is not a path inside the project".to_owned());
    }
    if plain.contains('\\') && !plain.contains('/') {
        return failed("contains backslashes, expected / between directories".to_owned());
    }
    let below_source = MOVABLE.iter().any(|folder| plain.starts_with(folder)).then(|| format!("src/{plain}"));
    let named = [Some(plain.to_owned()), below_source].into_iter().flatten();
    if let Some(file) = named.into_iter().find(|file| directory.join(file).is_file()) {
        return Ok(file);
    }
    if !plain.contains(['*', '?', '[', '{']) {
        return failed(format!("matches no file: {} does not exist", directory.join(plain).display()));
    }
    let mut found = handlers(directory, matching(directory, plain)?);
    match found.len() {
        0 => failed(format!("matches no file in {}", directory.display())),
        1 => Ok(found.remove(0)),
        count => {
            let more = count.saturating_sub(LISTED);
            found.truncate(LISTED);
            found.extend((more > 0).then(|| format!("and {more} more")));
            Err(NoFile { why: format!("matches {count} files, expected exactly one"), found })
        }
    }
}

/// Returns whether a directory is the root of an app.
pub(super) fn is_app(directory: &Path) -> bool {
    let parent = directory.parent().and_then(Path::file_name).unwrap_or_default();
    WORKSPACES.iter().any(|name| parent == *name) || has_manifest(directory)
}

pub(super) fn has_manifest(directory: &Path) -> bool {
    MANIFESTS.iter().any(|name| directory.join(name).is_file())
}

/// Returns the apps of a monorepo in which a key matches any file, relative to `directory`.
pub(super) fn apps_with(directory: &Path, key: &str) -> Vec<String> {
    let walk = WalkDir::new(directory).min_depth(1).max_depth(APP_DEPTH_MAX).sort_by_file_name().into_iter();
    let directories = walk.filter_entry(|entry| entry.file_type().is_dir() && is_of_project(entry));
    let has_match = |app: &Path| find(app, key).map_or_else(|error| !error.found.is_empty(), |_| true);
    let apps = directories.flatten().filter(|entry| is_app(entry.path()) && has_match(entry.path()));
    apps.filter_map(|entry| Some(entry.path().strip_prefix(directory).ok()?.to_str()?.to_owned())).collect()
}

/// Narrows a glob's matches to the files that can handle a push. Each filter applies only if it leaves a file.
fn handlers(directory: &Path, mut files: Vec<String>) -> Vec<String> {
    let is_route = |file: &str| {
        route::derive(directory, file, UrlStyle::default()).is_ok_and(|route| route.is_conventional)
    };
    let is_public = |file: &str| !file.split('/').any(|name| name.starts_with('_'));
    let filters: [&dyn Fn(&str) -> bool; 3] = [&|file| !is_auxiliary(file), &is_route, &is_public];
    for keep in filters {
        if files.iter().any(|file| keep(file)) {
            files.retain(|file| keep(file));
        }
    }
    files
}

/// Returns whether a file is a test or a type declaration.
fn is_auxiliary(file: &str) -> bool {
    let name = file.rsplit('/').next().unwrap_or(file);
    let is_python_test = name.ends_with("_test.py") || (name.starts_with("test_") && name.ends_with(".py"));
    let has_infix = [".test.", ".spec."].iter().any(|infix| name.contains(infix));
    is_python_test || has_infix || name.ends_with("_test.go") || name.ends_with(".d.ts")
}

/// Returns the files that a glob matches, sorted.
fn matching(directory: &Path, glob: &str) -> Result<Vec<String>, NoFile> {
    let mut found = Vec::new();
    let walk = WalkDir::new(directory).min_depth(1).sort_by_file_name();
    for (count, entry) in walk.into_iter().filter_entry(is_of_project).enumerate() {
        if count >= ENTRIES_MAX {
            let why = format!("is a glob, and {} has more than {ENTRIES_MAX} files", directory.display());
            return Err(NoFile { why, found: Vec::new() });
        }
        let entry = entry.map_err(|error| NoFile { why: error.to_string(), found: Vec::new() })?;
        let relative = entry.path().strip_prefix(directory).ok().and_then(Path::to_str);
        let Some(relative) = relative.filter(|_| entry.path().is_file()) else { continue };
        let without_source = relative.strip_prefix("src/");
        let without_source =
            without_source.filter(|path| MOVABLE.iter().any(|folder| path.starts_with(folder)));
        if [Some(relative), without_source]
            .into_iter()
            .flatten()
            .any(|path| fast_glob::glob_match(glob, path))
        {
            found.push(relative.to_owned());
        }
    }
    Ok(found)
}

/// Returns whether an entry is the project's own: neither hidden nor third-party.
fn is_of_project(entry: &DirEntry) -> bool {
    let name = entry.file_name().to_string_lossy();
    !name.starts_with('.') && !FOREIGN.contains(&&*name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn project(files: &[&str]) -> tempfile::TempDir {
        let directory = tempfile::tempdir().expect("a directory");
        for file in files {
            let path = directory.path().join(file);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("made");
            std::fs::write(path, "").expect("written");
        }
        directory
    }

    #[test]
    fn a_key_resolves_by_exact_path_or_unique_glob_match() {
        let project = project(&[
            "app/api/[id]/route.ts",
            "app/api/i/route.ts",
            "app/(group)/a/route.ts",
            "jobs/run.py",
            "src/app/jobs/route.ts",
            "api/a.js",
            "api/b.ts",
            "node_modules/x/api/c.mjs",
            ".next/api/c.mjs",
        ]);
        for (key, file) in [
            ("app/api/[id]/route.ts", "app/api/[id]/route.ts"),
            ("app/jobs/route.ts", "src/app/jobs/route.ts"),
            ("./api/a.js", "api/a.js"),
            ("api/*.ts", "api/b.ts"),
            ("app/api/?/route.ts", "app/api/i/route.ts"),
            ("app/jobs/*", "src/app/jobs/route.ts"),
            ("**/a.{js,mjs}", "api/a.js"),
            ("app/api/[ix]/*", "app/api/i/route.ts"),
            ("app/(group)/*/route.ts", "app/(group)/a/route.ts"),
            ("jobs/**/*.py", "jobs/run.py"),
            ("jobs/**", "jobs/run.py"),
        ] {
            assert_eq!(find(project.path(), key).as_deref(), Ok(file), "{key}");
        }
    }

    #[test]
    fn a_glob_skips_tests_helpers_and_other_methods() {
        for (key, handler, others) in [
            ("app/api/q/**", "app/api/q/route.ts", &["app/api/q/route.test.ts", "app/api/q/schema.ts"][..]),
            ("src/routes/q/*", "src/routes/q/+server.ts", &["src/routes/q/+page.svelte"]),
            ("server/api/q.*", "server/api/q.post.ts", &["server/api/q.get.ts", "server/api/q.spec.ts"]),
            ("api/**", "api/q.go", &["api/q_test.go", "api/README.md", "api/_lib/db.go", "api/q.d.ts"]),
            ("jobs/*.py", "jobs/run.py", &["jobs/test_run.py", "jobs/__init__.py"]),
        ] {
            let project = project(&[&[handler][..], others].concat());
            assert_eq!(find(project.path(), key).as_deref(), Ok(handler), "{key}");
        }
    }

    #[test]
    fn a_key_that_matches_no_file_or_several_is_refused() {
        let names: Vec<String> = (10..22).map(|number| format!("api/{number}.ts")).collect();
        let project = project(&names.iter().map(String::as_str).collect::<Vec<_>>());
        let shown = project.path().display();
        for (key, why) in [
            ("api/a.ts", format!("matches no file: {shown}/api/a.ts does not exist")),
            ("app/[id]/route.ts", format!("matches no file in {shown}")),
            ("**/c.mjs", format!("matches no file in {shown}")),
            ("/etc/passwd", "is not a path inside the project".to_owned()),
            ("../x.ts", "is not a path inside the project".to_owned()),
            ("./", "is not a path inside the project".to_owned()),
            ("api\\10.ts", "contains backslashes, expected / between directories".to_owned()),
        ] {
            assert_eq!(find(project.path(), key), Err(NoFile { why, found: Vec::new() }), "{key}");
        }
        let NoFile { why, found } = find(project.path(), "api/*.ts").expect_err("too many");
        assert_eq!(why, "matches 12 files, expected exactly one");
        assert_eq!(found.first().map(String::as_str), Some("api/10.ts"));
        assert_eq!((found.len(), found.last().map(String::as_str)), (11, Some("and 2 more")));
    }
}
