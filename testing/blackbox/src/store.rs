//! The server's store: a data directory, unless `MILLPOND_TEST_STORE` selects another.
//!
//! A test always names a data directory. On PostgreSQL, each directory maps to one schema for the lifetime of
//! the test process. The schemas are not dropped, so use a disposable database, such as the one from
//! `with-postgres`.

use std::collections::HashMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use millpond_test_postgres::{Kind, STORE, unique_name};

/// The store arguments of `millpond serve`.
#[derive(Clone, Debug)]
pub(crate) enum Store {
    Files(PathBuf),
    Schema { url: String, name: String },
}

impl Store {
    /// Maps a directory to the store under test.
    pub(crate) fn of(data_dir: &Path) -> Self {
        match kind() {
            Kind::Postgres(url) => Self::Schema { url, name: schema(data_dir) },
            Kind::Memory | Kind::Sqlite => Self::Files(data_dir.to_owned()),
        }
    }

    /// Uses the directory itself, for a test of its files.
    ///
    /// # Panics
    /// If the tests run on another store. The test is meaningless there and must be skipped by name.
    #[track_caller]
    pub(crate) fn files(data_dir: &Path) -> Self {
        let kind = kind();
        assert!(
            kind == Kind::Sqlite,
            "about files: on {kind} it has to be in tests/left-out-on-postgres.txt"
        );
        Self::Files(data_dir.to_owned())
    }

    pub(crate) fn arguments(&self) -> Vec<OsString> {
        match self {
            Self::Files(directory) => vec!["--data-dir".into(), directory.into()],
            Self::Schema { url, name } => {
                vec!["--database-url".into(), url.into(), "--database-schema".into(), name.into()]
            }
        }
    }
}

/// Returns the store under test. The default is SQLite, because the binary has no in-memory store.
fn kind() -> Kind {
    let kind = match std::env::var_os(STORE) {
        None => Kind::Sqlite,
        Some(_) => Kind::of_tests(),
    };
    assert!(kind != Kind::Memory, "{STORE}: the binary has no store in memory");
    kind.announce();
    kind
}

fn schema(data_dir: &Path) -> String {
    static NAMES: Mutex<Option<HashMap<PathBuf, String>>> = Mutex::new(None);
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    let names = names.get_or_insert_default();
    names.entry(data_dir.to_owned()).or_insert_with(unique_name).clone()
}
