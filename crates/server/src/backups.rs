//! On-demand backups, one at a time. The client selects the environments; only the server's configuration
//! selects the directory.
//!
//! No operation downloads, lists or deletes backups. Without a [`BackupRetention`] they accumulate.

mod retention;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond_api::backup::{BackedUpEnvironment, Backup, BackupProgress, BackupState};
use millpond_api::time;
use millpond_runtime::{Engine, EngineError};
use millpond_store::{BackedUp, RowKind};

pub use retention::BackupRetention;

/// The number of backups whose status is kept in memory.
const KEPT_MAX: usize = 100;

/// The name suffix of an incomplete backup.
const UNFINISHED: &str = ".part";

/// The service that writes backups to a directory.
#[derive(Debug)]
pub(crate) struct Backups {
    directory: PathBuf,
    retention: Option<BackupRetention>,
    /// Oldest first.
    known: Mutex<VecDeque<Backup>>,
}

/// The reason why a backup could not start.
pub(crate) enum BackupStartError {
    /// The backup with this name is still running.
    Running(String),
    /// The directory cannot be used.
    Directory(std::io::Error),
}

impl Backups {
    pub(crate) fn new(directory: PathBuf, retention: Option<BackupRetention>) -> Self {
        // The path is reported to clients, which may have another working directory.
        let directory = std::path::absolute(&directory).unwrap_or(directory);
        Self { directory, retention, known: Mutex::default() }
    }

    /// Starts a backup of these environments, or of all if the list is empty.
    pub(crate) fn begin(
        self: &Arc<Self>,
        engine: &Engine,
        environments: Vec<String>,
    ) -> Result<Backup, BackupStartError> {
        let create_time = engine.now().as_millis();
        let begun = {
            let mut known = self.lock();
            if let Some(running) = known.iter().find(|known| known.state == BackupState::Running) {
                return Err(BackupStartError::Running(running.name.clone()));
            }
            // No backup is running while the lock is held, so any incomplete one was left by a killed server.
            remove_unfinished(&self.directory).map_err(BackupStartError::Directory)?;
            let id = id_of(create_time, &self.directory);
            let begun = Backup {
                name: format!("backups/{id}"),
                directory: self.directory.join(id).display().to_string(),
                state: BackupState::Running,
                create_time,
                environments: Vec::new(),
                progress: None,
                error: None,
            };
            known.push_back(begun.clone());
            if known.len() > KEPT_MAX {
                known.pop_front();
            }
            begun
        };
        let (backups, engine, name) = (Arc::clone(self), engine.clone(), begun.name.clone());
        let directory = PathBuf::from(&begun.directory);
        tokio::spawn(async move {
            let mut note = |progress: millpond_runtime::BackupProgress| {
                backups.change(&name, |backup| backup.progress = Some(shown(progress)));
            };
            let made = engine.back_up(&directory, &environments, &mut note).await;
            // While it still counts as running, so that no other backup prunes at the same time.
            if made.is_ok()
                && let Some(retention) = backups.retention.clone()
            {
                // A panic has been reported already.
                drop(tokio::task::spawn_blocking(move || retention.apply(&directory, environments)).await);
            }
            backups.change(&name, |backup| end(backup, made));
        });
        Ok(begun)
    }

    /// Returns a backup that this process started.
    pub(crate) fn get(&self, id: &str) -> Option<Backup> {
        self.lock().iter().find(|known| known.name.strip_prefix("backups/") == Some(id)).cloned()
    }

    fn change(&self, name: &str, change: impl FnOnce(&mut Backup)) {
        if let Some(backup) = self.lock().iter_mut().find(|known| known.name == name) {
            change(backup);
        }
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Backup>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn end(backup: &mut Backup, made: Result<Vec<BackedUp>, EngineError>) {
    backup.progress = None;
    match made {
        Ok(made) => {
            backup.state = BackupState::Done;
            backup.environments = made.into_iter().map(environment).collect();
        }
        Err(error) => {
            tracing::error!(backup = %backup.name, %error, "backup failed");
            backup.state = BackupState::Failed;
            backup.error = Some(error.to_string());
        }
    }
}

fn environment(of: BackedUp) -> BackedUpEnvironment {
    BackedUpEnvironment {
        queue_count: of.counts.of(RowKind::Queue),
        delivery_count: of.counts.of(RowKind::Delivery),
        bytes: of.bytes,
        name: of.environment,
    }
}

fn shown(progress: millpond_runtime::BackupProgress) -> BackupProgress {
    BackupProgress {
        environment: progress.environment,
        done_count: u64::try_from(progress.done).unwrap_or(u64::MAX),
        total_count: u64::try_from(progress.total).unwrap_or(u64::MAX),
        pages: progress.copy.pages,
        pages_left: progress.copy.pages_left,
    }
}

/// Removes incomplete backups. It does not create a missing directory, because the store may not support backups.
fn remove_unfinished(directory: &Path) -> std::io::Result<()> {
    if !directory.try_exists()? {
        return Ok(());
    }
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let is_own = entry.file_name().to_string_lossy().strip_suffix(UNFINISHED).is_some_and(is_id);
        if is_own && entry.file_type()?.is_dir() {
            std::fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

/// Returns whether `name` has the form of [`id_of`]. The directory may hold the files of other programs too.
fn is_id(name: &str) -> bool {
    name.replace(|digit: char| digit.is_ascii_digit(), "0") == "00000000t000000000z"
}

/// Formats the time as an ID that is unique in the directory.
fn id_of(millis: i64, directory: &Path) -> String {
    let ids = (millis..).map(|millis| {
        let text = time::render_millis(millis);
        text.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_lowercase()
    });
    ids.into_iter().find(|id| !directory.join(id).exists()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use millpond_runtime::EngineSettings;
    use millpond_store::MemoryDisk;

    use super::*;

    #[tokio::test]
    async fn only_one_backup_runs_at_a_time() {
        let directory = tempfile::tempdir().expect("a directory");
        let engine = Engine::start(EngineSettings::default(), Arc::new(MemoryDisk::new()));
        let backups = Arc::new(Backups::new(directory.path().to_owned(), None));
        // The runtime has one thread, so the first backup makes no progress until the test awaits.
        let first = backups.begin(&engine, Vec::new()).unwrap_or_else(|_| panic!("none is being made"));
        let second = backups.begin(&engine, Vec::new());
        assert!(matches!(second, Err(BackupStartError::Running(name)) if name == first.name));
    }

    #[tokio::test]
    async fn no_directory_is_created_if_the_store_does_not_support_backups() {
        let directory = tempfile::tempdir().expect("a directory");
        let engine = Engine::start(EngineSettings::default(), Arc::new(MemoryDisk::new()));
        let data = directory.path().join("data");
        assert!(Arc::new(Backups::new(data.join("backups"), None)).begin(&engine, Vec::new()).is_ok());
        assert!(!data.exists());
    }

    #[test]
    fn a_backup_id_is_a_unique_timestamp() {
        let directory = tempfile::tempdir().expect("a directory");
        let first = id_of(1_796_095_363_091, directory.path());
        assert_eq!(first, "20261201t032243091z");
        std::fs::create_dir(directory.path().join(&first)).expect("it is made");
        assert_eq!(id_of(1_796_095_363_091, directory.path()), "20261201t032243092z");
    }
}
