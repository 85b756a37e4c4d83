//! Crates may depend on each other in one direction only.

use super::{Finding, SourceFile};

/// The workspace crates that each crate may list under `[dependencies]`. A new entry is an architectural change.
const ALLOWED: [(&str, &[&str]); 22] = [
    ("api", &[]),
    ("bench", &["client", "core", "engine", "load", "store", "store-sqlite"]),
    ("blackbox", &["api", "core", "store", "store-sqlite", "test-postgres", "test-wait"]),
    (
        "cli",
        &[
            "client",
            "core",
            "dashboard",
            "engine",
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
    ("core", &["recurrence"]),
    ("dashboard", &["api"]),
    ("engine", &["core", "store"]),
    ("export", &["api", "core", "store"]),
    ("load", &[]),
    ("push", &["api", "core", "engine"]),
    ("recurrence", &[]),
    ("server", &["api", "core", "engine", "push", "store"]),
    ("sim", &["core", "engine", "store", "store-sqlite"]),
    ("store", &["core"]),
    ("store-conformance", &["core", "store"]),
    ("store-postgres", &["core", "store"]),
    ("store-sqlite", &["core", "store"]),
    ("test-postgres", &["test-wait"]),
    ("test-stores", &["core", "store", "store-postgres", "store-sqlite", "test-postgres"]),
    ("test-wait", &[]),
];

pub(super) fn check(files: &[SourceFile], findings: &mut Vec<Finding>) {
    for file in files {
        let path = file.path.display().to_string();
        let Some(name) = member_name(file) else { continue };
        let Some((_, allowed)) = ALLOWED.iter().find(|(known, _)| *known == name) else {
            findings
                .push(Finding(format!("{path}:1: crate {name} is not in the list of allowed dependencies")));
            continue;
        };
        for dependency in our_dependencies(&file.text) {
            if !allowed.contains(&dependency) {
                findings.push(Finding(format!("{path}:1: {name} may not depend on {dependency}")));
            }
        }
    }
}

/// Returns the name of the package, without its prefix, if the file is the manifest of a member of the main workspace.
fn member_name(file: &SourceFile) -> Option<&str> {
    if !file.path.ends_with("Cargo.toml") || file.text.lines().any(|line| line == "[workspace]") {
        return None;
    }
    file.text.lines().find_map(|line| line.strip_prefix("name = \"millpond-")?.strip_suffix('"'))
}

/// Our crates in the section `[dependencies]`.
fn our_dependencies(manifest: &str) -> Vec<&str> {
    let section = manifest.split("\n[").find(|section| section.starts_with("dependencies]"));
    let lines = section.unwrap_or_default().lines();
    lines.filter_map(|line| line.strip_prefix("millpond-")?.split(['.', ' ', '=']).next()).collect()
}
