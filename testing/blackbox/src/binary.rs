//! Locates the binaries under test, next to the test's own: `CARGO_BIN_EXE_…` exists only within one package.
//!
//! Each test process runs `cargo build` so that it never tests a stale binary, unless `MILLPOND_TEST_BUILT` says that the caller
//! has just built them, as the test scripts do. `MILLPOND_BINARY` names the binary to test instead of the debug
//! build; `make test` sets it to the one in the release archive.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// Returns the path of the `millpond` binary under test.
pub fn millpond() -> PathBuf {
    std::env::var_os("MILLPOND_BINARY").map_or_else(dynamic, PathBuf::from)
}

/// Returns the debug build, for tests that preload a library. The release binary is static and ignores
/// `LD_PRELOAD`.
pub fn dynamic() -> PathBuf {
    built().join("millpond")
}

/// Returns a build whose store does not flush, to prove that a test detects missing flushes.
pub fn unflushed() -> PathBuf {
    built().join("examples").join("unflushed")
}

/// Returns the `target` directory, where tests install their dependencies.
pub fn target() -> PathBuf {
    profile().parent().expect("target").to_owned()
}

/// Returns `target/PROFILE`.
fn profile() -> PathBuf {
    let test = std::env::current_exe().expect("the path of this test");
    test.ancestors()
        .find(|directory| directory.join(".cargo-lock").exists())
        .expect("target/PROFILE")
        .to_owned()
}

/// Builds the binaries and returns `target/PROFILE`.
fn built() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| {
        let directory = profile();
        if std::env::var_os("MILLPOND_TEST_BUILT").is_none() {
            build(directory.file_name().and_then(|name| name.to_str()).expect("the profile's name"));
        }
        directory
    })
}

fn build(profile_directory: &str) {
    let profile = if profile_directory == "debug" { "dev" } else { profile_directory };
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    // Removes the package variables that Cargo sets for a test. ring's build script watches them, so
    // everything that depends on ring would be recompiled.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_MANIFEST_", "CARGO_PKG_"].iter().any(|own| name.to_string_lossy().starts_with(own)) {
            command.env_remove(name);
        }
    }
    let status = command
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .args(["build", "--quiet", "--workspace", "--bin", "millpond", "--example", "unflushed"])
        .args(["--all-features", "--profile", profile])
        .status()
        .expect("cargo can be run");
    assert!(status.success(), "the server cannot be built");
}
