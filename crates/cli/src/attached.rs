//! `millpond serve --attached`: a server that lives as long as its parent keeps stdin open and its store exists.
//!
//! Several processes may start one for the same socket at once. A lock file next to the socket elects one of
//! them. A socket's name depends on the host name, which can change, so a data directory also records its server's socket.

// Explicit, because the `unflushed` example includes this file by its path.
#[path = "attached/socket.rs"]
mod socket;

use std::cell::{OnceCell, RefCell};
use std::ffi::OsString;
use std::fmt::{self, Display};
use std::fs::{self, File, TryLockError};
use std::io::{self, BufRead as _, Read as _, Write as _};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use millpond_runtime::EngineError;
use millpond_server::config::{DEFAULT_SCHEMA, Database};
use millpond_server::{Listener, RawSettings};
use millpond_store::StoreCause;
use serde::{Deserialize, Serialize};
use tokio::net::UnixListener;
use tokio::sync::{mpsc, watch};

use self::socket::SocketFiles;
use crate::services::StoreFailed;

/// The file in a data directory that holds the path of its attached server's socket. That server locks it, which tells it
/// from a copy or a leftover.
const SOCKET_FILE: &str = "attached-socket";
/// The maximum length of the line of settings, which can hold all of Node's certificate authorities.
const SETTINGS_BYTES_MAX: u64 = 4 << 20;
/// How long to wait for the holder of the lock to listen or to exit.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(60);
const LOCK_POLL: Duration = Duration::from_millis(10);
const STORE_POLL: Duration = Duration::from_millis(250);
/// How long deleted files stay missing. Creating them at once would fail a removal of their directory.
const RESTORE_AFTER: Duration = Duration::from_secs(1);

/// The settings on stdin, where other users cannot read the database password.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Input {
    socket: PathBuf,
    data_dir: Option<PathBuf>,
    database_url: Option<String>,
    database_schema: Option<String>,
}

/// The one line that the server writes to stdout.
#[derive(Serialize)]
#[serde(tag = "status", rename_all = "snake_case")]
pub(crate) enum Status {
    /// This server accepts connections.
    Listening,
    /// Another server accepts connections on the socket, so this one exits.
    Served,
    /// This server could not start. Released SDKs ignore `cause` and match phrases in `message`, which must stay.
    Failed { message: String, cause: Cause },
}

/// Why a server could not start, from which an SDK decides whether to retry and what to advise.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cause {
    InUse,
    /// The store opened, and then became unavailable.
    Interrupted,
    PoolExhausted,
    TooManyConnections,
    TransactionPooler,
    Unreachable,
    Other,
}

impl Cause {
    fn of(error: &anyhow::Error) -> Self {
        match error.downcast_ref::<StoreFailed>().and_then(|failed| failed.cause) {
            Some(StoreCause::InUse) => Self::InUse,
            Some(StoreCause::PoolExhausted) => Self::PoolExhausted,
            Some(StoreCause::TooManyConnections) => Self::TooManyConnections,
            Some(StoreCause::TransactionPooler) => Self::TransactionPooler,
            Some(StoreCause::Unreachable) => Self::Unreachable,
            _ if matches!(error.downcast_ref(), Some(EngineError::Unavailable(_))) => Self::Interrupted,
            _ => Self::Other,
        }
    }
}

impl Status {
    pub(crate) fn report(&self) -> io::Result<()> {
        let mut stdout = io::stdout().lock();
        writeln!(stdout, "{}", serde_json::to_string(self)?)?;
        stdout.flush()
    }
}

/// A failure that was reported to the parent, and is therefore not written to stderr.
#[derive(Debug)]
pub(crate) struct Reported;

impl Display for Reported {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the attached server did not start")
    }
}

/// Reports a failure to the parent. Returns it unchanged if stdout cannot be written.
pub(crate) fn report_failure(error: anyhow::Error) -> anyhow::Error {
    let status = Status::Failed { message: format!("{error:#}"), cause: Cause::of(&error) };
    if status.report().is_ok() { error.context(Reported) } else { error }
}

/// The exclusive right to listen on a socket. Dropping it removes the socket.
pub(crate) struct Attachment {
    files: RefCell<SocketFiles>,
    /// Closed when stdin is.
    parent: watch::Receiver<()>,
    /// Moves the listener to a new socket.
    replacements: OnceCell<mpsc::Sender<UnixListener>>,
}

impl Attachment {
    /// Reads the store's location from stdin into `settings` and acquires the socket's lock. Returns `None` if
    /// the socket leads to another server.
    pub(crate) fn acquire(settings: &mut RawSettings) -> anyhow::Result<Option<Self>> {
        let socket = read_settings(settings)?;
        let parent = watch_stdin()?;
        let mut files = SocketFiles::new(socket)?;
        let begun = Instant::now();
        while !files.try_lock()? {
            if UnixStream::connect(&files.path).is_ok() {
                return Ok(None);
            }
            std::thread::sleep(LOCK_POLL);
            ensure!(parent.has_changed().is_ok(), "stdin was closed");
            ensure!(
                begun.elapsed() < LOCK_WAIT_MAX,
                "the server that holds {} does not listen",
                files.lock_path().display()
            );
        }
        if settings.database.is_none()
            && let Some(running) = socket_in_use(&settings.data_dir)
            && files.link_to(&running)?
        {
            return Ok(None);
        }
        Ok(Some(Self { files: RefCell::new(files), parent, replacements: OnceCell::new() }))
    }

    pub(crate) fn listen(&self) -> anyhow::Result<Listener> {
        let (listener, replacements) = Listener::replaceable(self.files.borrow_mut().bind()?);
        self.replacements.set(replacements).expect("a server listens once");
        Ok(listener)
    }

    /// Writes the socket's path into a data directory, for [`socket_of`]. The file lasts as long as the result.
    pub(crate) fn record_in(&self, directory: &Path) -> SocketRecord {
        let path = directory.join(SOCKET_FILE);
        let write = || {
            let mut file = File::create(&path)?;
            file.write_all(self.files.borrow().path.as_os_str().as_bytes())?;
            file.lock().map(|()| file)
        };
        let lock = write().inspect_err(|error| {
            tracing::warn!(%error, path = %path.display(), "cannot record the socket for other processes");
        });
        SocketRecord { _lock: lock.ok(), path }
    }

    /// Waits until stdin closes or the store is removed. A server without a store has to leave the socket to one that
    /// creates it again. Meanwhile, restores the socket if it is deleted.
    pub(crate) async fn detached(&self, is_removed: &dyn Fn() -> bool) {
        let mut parent = self.parent.clone();
        let (mut missing_since, mut has_warned) = (None, false);
        // Nothing is ever sent, so `changed` returns only when the sender is dropped.
        while tokio::time::timeout(STORE_POLL, parent.changed()).await.is_err() && !is_removed() {
            if self.files.borrow().are_intact() {
                missing_since = None;
                has_warned = false;
            } else if missing_since.get_or_insert_with(Instant::now).elapsed() >= RESTORE_AFTER
                && let Err(error) = self.restore().await
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!(error = format!("{error:#}"), "cannot restore the deleted socket");
            }
        }
    }

    async fn restore(&self) -> anyhow::Result<()> {
        let listener = self.files.borrow_mut().restore()?;
        if let Some((listener, replacements)) = listener.zip(self.replacements.get()) {
            replacements.send(listener).await?;
            tracing::info!("bound the deleted socket again");
        }
        Ok(())
    }

    /// Leaves the socket to the next server while this one still drains, which only a shared store allows.
    pub(crate) fn release(&self) {
        self.files.borrow_mut().release();
    }
}

/// The file that names a socket. Dropping it removes the file.
pub(crate) struct SocketRecord {
    path: PathBuf,
    _lock: Option<File>,
}

impl Drop for SocketRecord {
    fn drop(&mut self) {
        // The directory may be gone, and the next server overwrites a file that stays.
        let _ = fs::remove_file(&self.path);
    }
}

/// Returns the socket of the attached server that last ran on a data directory.
pub(crate) fn socket_of(directory: &Path) -> io::Result<PathBuf> {
    Ok(OsString::from_vec(fs::read(directory.join(SOCKET_FILE))?).into())
}

/// Returns the socket of the attached server that runs on a data directory now, on this host or another.
fn socket_in_use(directory: &Path) -> Option<PathBuf> {
    let record = File::open(directory.join(SOCKET_FILE)).ok()?;
    matches!(record.try_lock_shared(), Err(TryLockError::WouldBlock)).then(|| socket_of(directory).ok())?
}

/// Applies the line on stdin to `settings` and returns the socket's path.
fn read_settings(settings: &mut RawSettings) -> anyhow::Result<PathBuf> {
    let mut line = String::new();
    io::stdin().lock().take(SETTINGS_BYTES_MAX).read_line(&mut line).context("cannot read stdin")?;
    let input: Input = serde_json::from_str(&line).with_context(|| {
        format!("expected one line of JSON settings on stdin, up to {SETTINGS_BYTES_MAX} bytes")
    })?;
    match (input.data_dir, input.database_url, input.database_schema) {
        (Some(directory), None, None) => settings.data_dir = directory,
        (None, Some(url), schema) => {
            settings.database =
                Some(Database { url, schema: schema.unwrap_or_else(|| DEFAULT_SCHEMA.to_owned()) });
        }
        _ => bail!("expected either data_dir, or database_url and an optional database_schema"),
    }
    Ok(input.socket)
}

/// Returns a channel that closes when stdin does. A plain thread reads it, because the async runtime would wait
/// for a blocked read at shutdown.
fn watch_stdin() -> anyhow::Result<watch::Receiver<()>> {
    let (sender, receiver) = watch::channel(());
    let read = move || {
        // A read error also means that the parent is gone.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        drop(sender);
    };
    std::thread::Builder::new()
        .name("millpond-stdin".to_owned())
        .spawn(read)
        .context("cannot start a thread")?;
    Ok(receiver)
}
