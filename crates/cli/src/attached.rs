//! `millpond serve --attached`: a server that lives as long as its parent keeps stdin open and its store exists.
//!
//! Several processes may start one for the same socket at once. A lock file next to the socket elects one of
//! them, and only the holder of the lock creates or removes the socket.

use std::cell::Cell;
use std::ffi::OsString;
use std::fmt::{self, Display};
use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io::{self, BufRead as _, Read as _, Write as _};
use std::mem::ManuallyDrop;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::{DirBuilderExt as _, FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use millpond_server::RawSettings;
use millpond_server::config::{DEFAULT_SCHEMA, Database};
use serde::{Deserialize, Serialize};
use tokio::net::UnixListener;
use tokio::sync::watch;

/// The file in a data directory that holds the path of its attached server's socket.
const SOCKET_FILE: &str = "attached-socket";
/// The maximum length of the line of settings.
const SETTINGS_BYTES_MAX: u64 = 64 << 10;
/// How long to wait for the holder of the lock to listen or to exit.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(60);
const LOCK_POLL: Duration = Duration::from_millis(10);
const STORE_POLL: Duration = Duration::from_millis(250);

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
    /// This server could not start.
    Failed { message: String },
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
    let status = Status::Failed { message: format!("{error:#}") };
    if status.report().is_ok() { error.context(Reported) } else { error }
}

/// The exclusive right to listen on a socket. Dropping it removes the socket.
pub(crate) struct Attachment {
    socket: PathBuf,
    /// Closed when stdin is.
    parent: watch::Receiver<()>,
    /// Held until the process exits: a data directory's threads can hold its own lock that long, and the
    /// next server would fail to open it.
    lock: ManuallyDrop<File>,
    is_released: Cell<bool>,
}

impl Attachment {
    /// Reads the store's location from stdin into `settings` and acquires the socket's lock. Returns `None` if
    /// another server listens on the socket.
    pub(crate) fn acquire(settings: &mut RawSettings) -> anyhow::Result<Option<Self>> {
        let socket = read_settings(settings)?;
        let parent = watch_stdin()?;
        let directory = socket.parent().filter(|_| socket.is_absolute());
        prepare_directory(
            directory.with_context(|| format!("socket is {socket:?}, expected an absolute path"))?,
        )?;

        let path = socket.with_extension("lock");
        let failed = || format!("cannot lock {}", path.display());
        let lock = File::options().create(true).append(true).open(&path).with_context(failed)?;
        let begun = Instant::now();
        loop {
            match lock.try_lock() {
                Ok(()) => {
                    return Ok(Some(Self {
                        socket,
                        parent,
                        lock: ManuallyDrop::new(lock),
                        is_released: Cell::default(),
                    }));
                }
                Err(TryLockError::Error(error)) => return Err(error).with_context(failed),
                Err(TryLockError::WouldBlock) if UnixStream::connect(&socket).is_ok() => return Ok(None),
                Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_POLL),
            }
            ensure!(parent.has_changed().is_ok(), "stdin was closed");
            ensure!(
                begun.elapsed() < LOCK_WAIT_MAX,
                "the server that holds {} does not listen",
                path.display()
            );
        }
    }

    pub(crate) fn listen(&self) -> anyhow::Result<UnixListener> {
        let bind = || {
            self.remove_socket()?;
            let listener = UnixListener::bind(&self.socket)?;
            fs::set_permissions(&self.socket, Permissions::from_mode(0o600))?;
            io::Result::Ok(listener)
        };
        bind().with_context(|| format!("cannot listen on {}", self.socket.display()))
    }

    /// Writes the socket's path into a data directory, for [`socket_of`]. The file lasts as long as the result.
    pub(crate) fn record_in(&self, directory: &Path) -> SocketRecord {
        let path = directory.join(SOCKET_FILE);
        if let Err(error) = fs::write(&path, self.socket.as_os_str().as_bytes()) {
            tracing::warn!(%error, path = %path.display(), "cannot record the socket for `millpond dashboard`");
        }
        SocketRecord(path)
    }

    /// Waits until stdin closes or the store is removed. A server without a store has to leave the socket to one that
    /// creates it again.
    pub(crate) async fn detached(&self, is_removed: &dyn Fn() -> bool) {
        let mut parent = self.parent.clone();
        // Nothing is ever sent, so `changed` returns only when the sender is dropped.
        while tokio::time::timeout(STORE_POLL, parent.changed()).await.is_err() && !is_removed() {}
    }

    /// Leaves the socket to the next server while this one still drains, which only a shared store allows.
    pub(crate) fn release(&self) {
        if let Err(error) = self.remove_socket().and_then(|()| self.lock.unlock()) {
            tracing::warn!(%error, socket = %self.socket.display(), "cannot release the socket");
        }
        self.is_released.set(true);
    }

    /// Removes this server's socket, or the one that a crashed server left. Other kinds of files stay.
    fn remove_socket(&self) -> io::Result<()> {
        let is_socket = fs::symlink_metadata(&self.socket).is_ok_and(|found| found.file_type().is_socket());
        if is_socket { fs::remove_file(&self.socket) } else { Ok(()) }
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        if !self.is_released.get()
            && let Err(error) = self.remove_socket()
        {
            tracing::warn!(%error, socket = %self.socket.display(), "cannot remove the socket");
        }
    }
}

/// The file that names a socket. Dropping it removes the file.
pub(crate) struct SocketRecord(PathBuf);

impl Drop for SocketRecord {
    fn drop(&mut self) {
        // The directory may be gone, and the next server overwrites a file that stays.
        let _ = fs::remove_file(&self.0);
    }
}

/// Returns the socket of the attached server that last ran on a data directory.
pub(crate) fn socket_of(directory: &Path) -> io::Result<PathBuf> {
    Ok(OsString::from_vec(fs::read(directory.join(SOCKET_FILE))?).into())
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

/// Creates the socket's directory and checks that no other user can connect to the socket or replace it.
fn prepare_directory(directory: &Path) -> anyhow::Result<()> {
    let shown = directory.display();
    let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    let found = created.and_then(|()| fs::symlink_metadata(directory));
    let found = found.with_context(|| format!("cannot create the socket directory {shown}"))?;
    let user = rustix::process::geteuid().as_raw();
    ensure!(
        found.is_dir() && found.uid() == user && found.mode() & 0o777 == 0o700,
        "the socket directory {shown} must be a directory, not a link, that user {user} owns with mode 0700"
    );
    Ok(())
}
