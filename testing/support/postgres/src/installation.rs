//! Locates PostgreSQL's programs.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::bail;

use crate::account::Account;
use crate::namespace::Namespace;

/// The variable that names the directory of PostgreSQL's programs, such as `initdb` and `postgres`.
pub const BIN: &str = "MILLPOND_TEST_POSTGRES_BIN";
/// Where Debian has a directory for each version.
const DEBIAN: &str = "/usr/lib/postgresql";
const NEEDED: [&str; 2] = ["initdb", "postgres"];

/// A directory of PostgreSQL's programs, and the user that runs them.
#[derive(Debug)]
pub(crate) struct Installation {
    directory: PathBuf,
    pub(crate) account: Option<Account>,
    /// The namespace in which the programs run, if any.
    pub(crate) namespace: Option<Arc<Namespace>>,
}

impl Installation {
    /// Looks in [`BIN`], then for Debian's newest version, then on the path.
    pub(crate) fn find() -> anyhow::Result<Self> {
        let directory = match std::env::var_os(BIN) {
            Some(named) => is_one(Path::new(&named)).ok_or_else(|| {
                anyhow::anyhow!("{BIN} is {}, which has no {}", named.display(), NEEDED.join(" or no "))
            })?,
            None => match newest_of_debian().or_else(on_path) {
                Some(found) => found,
                None => bail!(
                    "PostgreSQL is missing: install it (on Debian and Ubuntu: apt-get install postgresql), or name the \
                     directory of initdb and postgres in {BIN}"
                ),
            },
        };
        Ok(Self { directory, account: Account::to_run_as()?, namespace: None })
    }

    /// Builds a command for one of the programs, with a non-root user and without the caller's PostgreSQL
    /// variables.
    pub(crate) fn command(&self, program: &str) -> Command {
        let program = self.directory.join(program);
        let mut command = match &self.namespace {
            Some(namespace) => self.within(namespace, &program),
            None => Command::new(program),
        };
        if let Some(account) = self.account.filter(|_| self.namespace.is_none()) {
            account.run(&mut command);
        }
        let inherited = std::env::vars_os().map(|(name, _)| name);
        for name in inherited.filter(|name| name.as_encoded_bytes().starts_with(b"PG")) {
            command.env_remove(name);
        }
        // This crate parses the log, so it must not be localised.
        command.env("LC_ALL", "C");
        command
    }

    /// Builds a command that enters the namespace as root and only then switches user.
    fn within(&self, namespace: &Namespace, program: &Path) -> Command {
        let mut words = namespace.words().into_iter();
        let mut command = Command::new(words.next().unwrap_or_default());
        command.args(words).args(self.account.iter().flat_map(Account::words)).arg(program);
        command
    }
}

fn is_one(directory: &Path) -> Option<PathBuf> {
    let has_all = NEEDED.iter().all(|program| directory.join(program).is_file());
    has_all.then(|| directory.to_owned())
}

fn newest_of_debian() -> Option<PathBuf> {
    let entries = fs::read_dir(DEBIAN).ok()?.flatten();
    let versions = entries.filter_map(|entry| {
        let version: u32 = entry.file_name().to_str()?.parse().ok()?;
        Some((version, is_one(&entry.path().join("bin"))?))
    });
    versions.max().map(|(_, directory)| directory)
}

fn on_path() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(OsStr::new(&path)).find_map(|directory| is_one(&directory))
}
