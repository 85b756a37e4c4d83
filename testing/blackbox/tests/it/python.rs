//! Installs third-party Python packages, each set in its own virtual environment under the build directory.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use millpond_blackbox::binary;

/// Creates a virtual environment with exactly the packages in a project's `requirements.txt`, unless it
/// exists. Returns its interpreter.
pub(crate) fn install(project: &Path, name: &str) -> PathBuf {
    install_from(&project.join("requirements.txt"), name)
}

/// Like [`install`], for any requirements file.
pub(crate) fn install_from(requirements: &Path, name: &str) -> PathBuf {
    install_by(Path::new("python3"), requirements, name)
}

/// Finds a Python 3 interpreter of at least this minor version, on the path or in pyenv.
pub(crate) fn since(minor: u32) -> PathBuf {
    let named = (minor..minor + 10).rev().map(|minor| PathBuf::from(format!("python3.{minor}")));
    let versions = std::env::var_os("PYENV_ROOT")
        .map(PathBuf::from)
        .or_else(|| std::env::home_dir().map(|home| home.join(".pyenv")))
        .and_then(|root| fs::read_dir(root.join("versions")).ok());
    let of_pyenv = versions.into_iter().flatten().flatten().map(|version| version.path().join("bin/python3"));
    let suits = |interpreter: &PathBuf| {
        let check = format!("import sys, venv; sys.exit(sys.version_info < (3, {minor}))");
        run(Command::new(interpreter).args(["-c", &check])).is_ok()
    };
    let found = ["python3".into()].into_iter().chain(named).chain(of_pyenv).find(suits);
    found.unwrap_or_else(|| {
        panic!("Python is missing: this test needs version 3.{minor} or later as python3, python3.{minor} or in pyenv")
    })
}

/// Like [`install_from`], with a specific interpreter.
pub(crate) fn install_by(interpreter: &Path, requirements: &Path, name: &str) -> PathBuf {
    // Tests that share an environment may run in separate processes.
    let lock = File::open(requirements).expect("the requirements exist");
    lock.lock().expect("they can be locked");
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/python-env"));
    script.arg(name).arg(requirements).arg(interpreter).env("CARGO_TARGET_DIR", binary::target());
    let environment = run(&mut script).expect("the packages can be installed");
    Path::new(environment.trim_end()).join("bin/python")
}

fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr))),
    }
}
