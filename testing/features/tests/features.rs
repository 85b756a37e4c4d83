//! Checks that this package enables every feature that the workspace does.

use std::collections::BTreeSet;
use std::process::Command;

/// Returns each package that the selection builds with any features, and those features.
fn features(selection: &str) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--all-features", "--prefix=none", "--format={p} [{f}]", selection])
        .output()
        .expect("cargo can be run");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout).replace(" (*)", "");
    text.lines().filter(|line| !line.is_empty() && !line.ends_with("[]")).map(str::to_owned).collect()
}

#[test]
fn selecting_this_package_enables_the_features_of_the_workspace() {
    let missing = &features("--workspace") - &features("--package=millpond-features");
    assert!(missing.is_empty(), "add what enables these to testing/features/Cargo.toml: {missing:#?}");
}
