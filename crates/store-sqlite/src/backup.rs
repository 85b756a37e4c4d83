//! Writes backups: a directory with one database per environment and a `backup.json` manifest.
//!
//! A backup is written under a temporary name, flushed, and renamed once complete. It is never served
//! directly: `restore.rs` copies it into a data directory and `snapshot.rs` reads it for export. Verifying a
//! copy (`integrity_check` and SHA-256) reads it twice.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use millpond_rules::id::CommitSequence;
use millpond_store::{
    AccessKey, BackedUp, Backup, CopyProgress, RowCounts, RowKind, StoreCause, StoreError, StoreErrorKind,
};
use rusqlite::{Connection, OpenFlags};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::connection::{Database, set, sync_directory};
use crate::copying::Copying;
use crate::directory::create_private;
use crate::error::{before_commit, log_removal, of_file, opening};
use crate::factory::FactoryState;
use crate::migrate::{self, LAYOUT, Schema};
use crate::{lineage, redo, snapshot};

/// The format identifier in `backup.json`. Increment the version when the format changes.
const FORMAT: &str = "millpond backup, sqlite, version 1";

/// The manifest's file name.
pub(crate) const MANIFEST: &str = "backup.json";

/// The suffix of a backup directory's name until the backup is complete.
pub const UNFINISHED: &str = ".part";

/// The pages copied per step for a closed environment, where no commit is waiting.
const PAGES: u32 = 4_096;

/// A backup of a data directory, in progress.
pub(crate) struct NewBackup {
    shared: Arc<FactoryState>,
    to: PathBuf,
    unfinished: PathBuf,
    entries: Vec<Entry>,
    /// All environments when the backup began.
    all: Vec<String>,
    has_all_keys: bool,
    loss: Option<String>,
}

/// The contents of `backup.json`.
#[derive(Debug)]
pub(crate) struct Manifest {
    pub(crate) entries: Vec<Entry>,
    pub(crate) access_keys: Vec<AccessKey>,
    /// The data directory that was backed up, if it is known.
    pub(crate) data_dir: Option<PathBuf>,
}

/// An environment in a backup.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) file: String,
    pub(crate) sha256: String,
    pub(crate) of: BackedUp,
}

impl NewBackup {
    pub(crate) fn begin(shared: Arc<FactoryState>, to: &Path) -> Result<Self, StoreError> {
        let mut unfinished = to.as_os_str().to_owned();
        unfinished.push(UNFINISHED);
        let unfinished = PathBuf::from(unfinished);
        for (path, cause) in
            [(to, StoreCause::BackupExists), (unfinished.as_path(), StoreCause::BackupUnfinished)]
        {
            if path.exists() {
                let context = format!("{} already exists", path.display());
                return Err(StoreError::new(StoreErrorKind::Unavailable, context).with_cause(cause));
            }
        }
        let all = shared.catalogue.names()?;
        create_private(&unfinished).map_err(of_file(format!("creating {}", unfinished.display())))?;
        Ok(Self {
            shared,
            to: to.to_owned(),
            unfinished,
            entries: Vec::new(),
            all,
            has_all_keys: false,
            loss: None,
        })
    }

    fn next_name(&self) -> String {
        format!("{}.sqlite", self.entries.len() + 1)
    }

    fn access_keys(&self) -> Result<Vec<AccessKey>, StoreError> {
        let has = |name: &String| self.entries.iter().any(|entry| entry.of.environment == *name);
        let mut keys = self.shared.catalogue.access_keys()?;
        keys.retain(|key| self.has_all_keys || has(&key.parent));
        Ok(keys)
    }

    fn write_manifest(&self, access_keys: &[AccessKey]) -> std::io::Result<()> {
        let environments: Vec<Value> = self.entries.iter().map(Entry::to_json).collect();
        let made = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let data_dir = fs::canonicalize(self.shared.environments.join("..")).ok();
        let manifest = json!({
            "format": FORMAT,
            "layout": LAYOUT,
            "made_at_ms": u64::try_from(made.as_millis()).unwrap_or(u64::MAX),
            "data_dir": data_dir.as_deref().and_then(Path::to_str),
            "environments": environments,
            "access_keys": access_keys,
        });
        let path = self.unfinished.join(MANIFEST);
        fs::write(&path, format!("{manifest:#}\n"))?;
        File::open(&path)?.sync_all()?;
        sync_directory(&self.unfinished)?;
        fs::rename(&self.unfinished, &self.to)?;
        let parent = self.to.parent().filter(|parent| !parent.as_os_str().is_empty());
        sync_directory(parent.unwrap_or(Path::new(".")))
    }
}

impl Backup for NewBackup {
    fn include_all_keys(&mut self) {
        self.has_all_keys = true;
    }

    fn environments(&self) -> Result<Vec<String>, StoreError> {
        Ok(self.all.clone())
    }

    fn next_file(&self) -> PathBuf {
        self.unfinished.join(self.next_name())
    }

    fn copy_closed(
        &mut self,
        environment: &str,
        progress: &mut dyn FnMut(CopyProgress),
    ) -> Result<(), StoreError> {
        let context = "copying a database";
        let to = self.next_file();
        self.loss = None;
        let Some(from) = self.shared.database_of(environment)? else {
            // The environment was never opened, so it has no database yet.
            let empty = Database { path: to, vfs: None, synchronous: self.shared.settings.synchronous };
            let connection = empty.open(crate::connection::Missing::Create, 0, Schema::Environment)?;
            return set(&connection, "journal_mode", "delete").map_err(before_commit(context));
        };
        // Read first: if the environment opens meanwhile, its records move from the log to the database.
        let mark = self.shared.mark_of(&from)?;
        let redo_log = redo::read(&*self.shared.files, &from.path)?;
        let connection = from.open_reader(self.shared.settings.cache_other_kib)?;
        let mut copy = || {
            let mut copying = Copying::begin(&connection, &to)?;
            loop {
                let now = copying.step(PAGES)?;
                progress(now);
                if now.pages_left == 0 {
                    return Ok(());
                }
            }
        };
        copy().map_err(before_commit(context))?;
        let copy = Connection::open(&to).map_err(opening(&to))?;
        redo::recover(&copy, &redo_log)?;
        // A database without a marker may not have its tables yet.
        if mark.is_some() {
            self.loss = lineage::loss(mark.as_ref(), &copy)?;
        }
        Ok(())
    }

    fn loss(&self) -> Option<String> {
        self.loss.clone()
    }

    fn add(&mut self, environment: &str) -> Result<BackedUp, StoreError> {
        let path = self.next_file();
        let connection = open_copy(&path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
        // Leaving WAL mode makes the copy a single file that can be read without a WAL.
        set(&connection, "journal_mode", "delete").map_err(before_commit("finishing a copy"))?;
        let (commit, counts) = check(&connection, &path)?;
        connection.close().map_err(|(_, error)| before_commit("closing a copy")(error))?;
        let context = format!("flushing {}", path.display());
        File::open(&path).and_then(|file| file.sync_all()).map_err(of_file(context))?;
        let (sha256, bytes) = digest(&path)?;
        let of = BackedUp { environment: environment.to_owned(), commit, counts, bytes };
        self.entries.push(Entry { file: self.next_name(), sha256, of: of.clone() });
        Ok(of)
    }

    fn finish(self: Box<Self>) -> Result<(), StoreError> {
        self.write_manifest(&self.access_keys()?).map_err(of_file(format!("finishing {}", self.to.display())))
    }
}

impl Drop for NewBackup {
    fn drop(&mut self) {
        // A finished backup has been renamed. If removal fails, the suffix still marks the directory as incomplete.
        log_removal(&self.unfinished, fs::remove_dir_all(&self.unfinished));
    }
}

/// Opens a copy of an environment in the current layout. A writable copy is migrated in place.
pub(crate) fn open_copy(path: &Path, flags: OpenFlags) -> Result<Connection, StoreError> {
    let connection = Connection::open_with_flags(path, flags | OpenFlags::SQLITE_OPEN_NO_MUTEX);
    let connection = connection.map_err(opening(path))?;
    if flags.contains(OpenFlags::SQLITE_OPEN_READ_ONLY) {
        return migrate::for_reading(connection, path, &[]);
    }
    Schema::Environment.migrate(&connection, Some(migrate::layout(&connection, path)?))?;
    Ok(connection)
}

/// Runs SQLite's integrity check and counts the rows.
pub(crate) fn check(connection: &Connection, path: &Path) -> Result<(CommitSequence, RowCounts), StoreError> {
    let failed = |error| before_commit("checking a copy")(error);
    let found: String =
        connection.query_row("pragma integrity_check(1)", [], |row| row.get(0)).map_err(failed)?;
    if found != "ok" {
        let context = format!("{} is damaged: {found}", path.display());
        return Err(StoreError::new(StoreErrorKind::Corrupt, context));
    }
    let head = snapshot::head(connection)?;
    Ok((head.commit, head.counts))
}

/// Returns a file's SHA-256 and length.
pub(crate) fn digest(path: &Path) -> Result<(String, u64), StoreError> {
    let read = || {
        let (mut file, mut hash, mut bytes) = (File::open(path)?, Sha256::new(), 0);
        let mut buffer = vec![0; 1 << 16];
        loop {
            let count = file.read(&mut buffer)?;
            if count == 0 {
                return Ok((hex(&hash.finalize()), bytes));
            }
            hash.update(buffer.get(..count).unwrap_or_default());
            bytes += u64::try_from(count).unwrap_or(0);
        }
    };
    read().map_err(of_file(format!("reading {}", path.display())))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

impl Entry {
    fn to_json(&self) -> Value {
        let counts = self.of.counts.iter().map(|(kind, count)| (kind.word().to_owned(), count.into()));
        json!({
            "name": self.of.environment,
            "file": self.file,
            "commit": self.of.commit.0,
            "bytes": self.of.bytes,
            "sha256": self.sha256,
            "rows": counts.collect::<serde_json::Map<_, _>>(),
        })
    }

    fn from_json(value: &Value) -> Option<Self> {
        let text = |name: &str| value.get(name)?.as_str().map(str::to_owned);
        let number = |name: &str| value.get(name)?.as_u64();
        let mut counts = RowCounts::default();
        for kind in RowKind::ALL {
            // An older backup lacks the kinds that were added since.
            counts.add(kind, value.get("rows")?.get(kind.word()).map_or(Some(0), Value::as_u64)?);
        }
        let of = BackedUp {
            environment: text("name")?,
            commit: CommitSequence(number("commit")?),
            counts,
            bytes: number("bytes")?,
        };
        // Only a bare file name is accepted, to prevent path traversal.
        let file = text("file").filter(|file| Path::new(file).file_name() == Some(file.as_ref()))?;
        Some(Self { file, sha256: text("sha256")?, of })
    }
}

/// Reads a backup's manifest.
pub(crate) fn manifest(directory: &Path) -> Result<Manifest, StoreError> {
    let path = directory.join(MANIFEST);
    let text = fs::read_to_string(&path).map_err(of_file(format!("reading {}", path.display())))?;
    let corrupt = |why: &str| StoreError::new(StoreErrorKind::Corrupt, format!("{} {why}", path.display()));
    let value: Value = serde_json::from_str(&text).map_err(|_| corrupt("is not JSON"))?;
    let format = value.get("format").and_then(Value::as_str);
    if format != Some(FORMAT) {
        return Err(corrupt(&format!("has an unsupported format: {}", format.unwrap_or("none"))));
    }
    if let Some(layout) = value.get("layout").and_then(Value::as_i64) {
        migrate::check_supported(layout, directory)?;
    }
    let environments = value.get("environments").and_then(Value::as_array);
    let entries = environments.and_then(|all| all.iter().map(Entry::from_json).collect::<Option<Vec<_>>>());
    let entries = entries.ok_or_else(|| corrupt("has no valid list of environments"))?;
    let keys = value.get("access_keys").cloned().map_or(Ok(Vec::new()), serde_json::from_value);
    let access_keys = keys.map_err(|_| corrupt("has invalid access keys"))?;
    Ok(Manifest {
        entries,
        access_keys,
        data_dir: value.get("data_dir").and_then(Value::as_str).map(PathBuf::from),
    })
}
