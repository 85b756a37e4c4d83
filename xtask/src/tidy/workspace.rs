//! Checks the manifests: crates depend on each other in one direction only, and no unit test is turned off.

use super::{Finding, SourceFile};

/// The workspace crates that each crate may list under `[dependencies]`. A new entry is an architectural change.
const ALLOWED: [(&str, &[&str]); 24] = [
    ("api", &[]),
    ("blackbox", &["api", "rules", "store", "store-sqlite", "test-postgres", "test-wait"]),
    (
        "cli",
        &[
            "client",
            "rules",
            "dashboard",
            "runtime",
            "export",
            "load",
            "push",
            "server",
            "store",
            "store-postgres",
            "store-sqlite",
        ],
    ),
    ("client", &[]),
    ("compat", &[]),
    ("core", &["rules"]),
    ("engine", &["core", "rules", "runtime", "store"]),
    ("rules", &["recurrence"]),
    ("dashboard", &["api"]),
    ("runtime", &["rules", "store"]),
    ("export", &["api", "rules", "store"]),
    ("features", &[]),
    ("load", &[]),
    ("push", &["api", "rules", "runtime"]),
    ("recurrence", &[]),
    ("server", &["api", "rules", "runtime", "push", "store"]),
    ("sim", &["rules", "runtime", "store", "store-sqlite"]),
    ("store", &["rules"]),
    ("store-conformance", &["rules", "store"]),
    ("store-postgres", &["rules", "store"]),
    ("store-sqlite", &["rules", "store"]),
    ("test-postgres", &["test-wait"]),
    ("test-stores", &["rules", "store", "store-postgres", "store-sqlite", "test-postgres"]),
    ("test-wait", &[]),
];

/// The crates that keep the released embedding API, and those that may use them.
const FACADE: [&str; 2] = ["core", "engine"];
const FACADE_USERS: [&str; 3] = ["compat", "core", "engine"];

pub(super) fn check(files: &[SourceFile], findings: &mut Vec<Finding>) {
    for file in files {
        let path = file.path.display().to_string();
        let Some(name) = member_name(file) else { continue };
        let Some((_, allowed)) = ALLOWED.iter().find(|(known, _)| *known == name) else {
            findings
                .push(Finding(format!("{path}:1: crate {name} is not in the list of allowed dependencies")));
            continue;
        };
        if !FACADE_USERS.contains(&name) {
            for facade in FACADE.iter().filter(|facade| names_package(&file.text, facade)) {
                findings.push(Finding(format!(
                    "{path}:1: {name} may not use the facade {facade}, even in tests"
                )));
            }
        }
        if has_disabled_tests(file, files) {
            findings
                .push(Finding(format!("{path}:1: {name} has unit tests: remove `test = false` from [lib]")));
        }
        if has_disabled_assertions(file, name, files) {
            findings
                .push(Finding(format!("{path}:1: turn on {name}'s debug assertions in the root Cargo.toml")));
        }
        for dependency in our_dependencies(&file.text) {
            if !allowed.contains(&dependency) {
                findings.push(Finding(format!("{path}:1: {name} may not depend on {dependency}")));
            }
        }
    }
}

/// Libraries without unit tests turn that target off, which saves compiling them a second time.
fn has_disabled_tests(manifest: &SourceFile, files: &[SourceFile]) -> bool {
    let source = manifest.path.with_file_name("src");
    let has_tests =
        |file: &SourceFile| ["#[cfg(test)]", "#[test]"].iter().any(|mark| file.text.contains(mark));
    manifest
        .text
        .split("\n[")
        .any(|section| section.starts_with("lib]") && section.contains("\ntest = false"))
        && files.iter().any(|file| file.path.starts_with(&source) && has_tests(file))
}

fn has_disabled_assertions(manifest: &SourceFile, name: &str, files: &[SourceFile]) -> bool {
    let (package, key) = (manifest.path.with_file_name(""), format!("millpond-{name} = "));
    let root = files.iter().filter(|file| file.path.as_os_str() == "Cargo.toml");
    let mut settings = root.flat_map(|file| file.text.lines());
    let mut sources = files.iter().filter(|file| file.path.extension().is_some_and(|own| own == "rs"));
    !settings.any(|line| line.starts_with(&key) && line.contains("debug-assertions = true"))
        && sources.any(|file| file.path.starts_with(&package) && file.text.contains("debug_assert"))
}

/// Returns the name of the package, without its prefix, if the file is the manifest of a member of the main workspace.
fn member_name(file: &SourceFile) -> Option<&str> {
    if !file.path.ends_with("Cargo.toml") || file.text.lines().any(|line| line == "[workspace]") {
        return None;
    }
    file.text.lines().find_map(|line| line.strip_prefix("name = \"millpond-")?.strip_suffix('"'))
}

/// Returns whether any section of a manifest depends on one of our crates.
fn names_package(manifest: &str, name: &str) -> bool {
    manifest.lines().any(|line| {
        line.split(['.', ' ', '=']).next().and_then(|own| own.strip_prefix("millpond-")) == Some(name)
    })
}

/// Our crates in the section `[dependencies]`.
fn our_dependencies(manifest: &str) -> Vec<&str> {
    let section = manifest.split("\n[").find(|section| section.starts_with("dependencies]"));
    let lines = section.unwrap_or_default().lines();
    lines.filter_map(|line| line.strip_prefix("millpond-")?.split(['.', ' ', '=']).next()).collect()
}
