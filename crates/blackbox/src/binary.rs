//! Locates the binaries under test, next to the test's own: `CARGO_BIN_EXE_…` exists only within one package.
//!
//! Each test process runs `cargo build` so that it never tests a stale binary, unless `MILLPOND_TEST_BUILT` says that the caller
//! has just built them, as `scripts/parts` does. `MILLPOND_BINARY` names the binary to test instead of the debug
//! build; `make test` sets it to the one in the release archive.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// The product.
pub fn millpond() -> PathBuf {
    std::env::var_os("MILLPOND_BINARY").map_or_else(dynamic, PathBuf::from)
}

/// The debug build, for tests that preload a library: the release binary is static, and ignores `LD_PRELOAD`.
pub fn dynamic() -> PathBuf {
    built().join("millpond")
}

/// The product on a store that does not flush, for showing that a test notices.
pub fn unflushed() -> PathBuf {
    built().join("examples").join("unflushed")
}

/// `target`, where tests keep what they install.
pub fn target() -> PathBuf {
    profile().parent().expect("target").to_owned()
}

/// `target/PROFILE`.
fn profile() -> PathBuf {
    let test = std::env::current_exe().expect("the path of this test");
    test.parent().and_then(Path::parent).expect("target/PROFILE").to_owned()
}

/// `target/PROFILE`, after a build.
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
    // What cargo tells a test of its package: the build script of ring watches these, and all above it would be compiled again.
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
