//! The files of an attached server: its socket, the lock beside it, and their directory.
//!
//! A cleaner of `/tmp` can delete any of them, after which another server can create its own. Each is therefore
//! recognised by its inode, and only the holder of the current lock replaces a socket that it did not bind.

use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io;
use std::mem::ManuallyDrop;
use std::os::unix::fs::{DirBuilderExt as _, FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use tokio::net::UnixListener;

/// Dropping it removes the socket.
pub(super) struct SocketFiles {
    pub(super) path: PathBuf,
    directory: PathBuf,
    /// A shared lock, for which `systemd-tmpfiles` skips the directory.
    directory_lock: Option<File>,
    /// Held until the process exits: a data directory's threads can hold its own lock that long, and the
    /// next server would fail to open it.
    lock: ManuallyDrop<Option<File>>,
    /// The inode of the socket that this server bound.
    bound: Option<u64>,
}

impl SocketFiles {
    /// Creates the socket's directory.
    pub(super) fn new(path: PathBuf) -> anyhow::Result<Self> {
        let directory = path.parent().filter(|_| path.is_absolute()).map(Path::to_owned);
        let directory =
            directory.with_context(|| format!("socket is {path:?}, expected an absolute path"))?;
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&directory);
        created.with_context(|| format!("cannot create the socket directory {}", directory.display()))?;
        Ok(Self { path, directory, directory_lock: None, lock: ManuallyDrop::new(None), bound: None })
    }

    pub(super) fn lock_path(&self) -> PathBuf {
        self.path.with_extension("lock")
    }

    /// Returns whether this server now holds the lock.
    pub(super) fn try_lock(&mut self) -> anyhow::Result<bool> {
        check_private(&self.directory)?;
        if !is_at(self.directory_lock.as_ref(), &self.directory) {
            // Optional, because a cleaner may hold the lock just now, and some file systems have none.
            self.directory_lock =
                File::open(&self.directory).ok().filter(|file| file.try_lock_shared().is_ok());
        }
        let path = self.lock_path();
        if is_at(self.lock.as_ref(), &path) {
            return Ok(true);
        }
        let failed = || format!("cannot lock {}", path.display());
        let file = File::options().create(true).append(true).open(&path).with_context(failed)?;
        match file.try_lock() {
            Ok(()) => *self.lock = Some(file),
            Err(TryLockError::WouldBlock) => return Ok(false),
            Err(TryLockError::Error(error)) => return Err(error).with_context(failed),
        }
        Ok(true)
    }

    /// Makes the socket's path another name for that of a running server, and returns whether it did. It does not for
    /// another host's server, whose socket accepts no connection here, or for a socket outside the private directory.
    ///
    /// A hard link outlives that server as an ordinary stale socket, which every release replaces.
    pub(super) fn link_to(&self, running: &Path) -> anyhow::Result<bool> {
        if running.parent() != Some(&self.directory) || UnixStream::connect(running).is_err() {
            return Ok(false);
        }
        if inode(running) == inode(&self.path) {
            return Ok(true);
        }
        match self.remove_stale().and_then(|()| fs::hard_link(running, &self.path)) {
            // The server has just stopped.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            linked => linked
                .map(|()| true)
                .with_context(|| format!("cannot link {} to {}", self.path.display(), running.display())),
        }
    }

    /// Removes the socket that a crashed server left. Other kinds of files stay.
    fn remove_stale(&self) -> io::Result<()> {
        let is_socket = fs::symlink_metadata(&self.path).is_ok_and(|found| found.file_type().is_socket());
        if is_socket { fs::remove_file(&self.path) } else { Ok(()) }
    }

    pub(super) fn bind(&mut self) -> anyhow::Result<UnixListener> {
        let bind = || {
            self.remove_stale()?;
            let listener = UnixListener::bind(&self.path)?;
            fs::set_permissions(&self.path, Permissions::from_mode(0o600))?;
            io::Result::Ok(listener)
        };
        let listener = bind().with_context(|| format!("cannot listen on {}", self.path.display()))?;
        self.bound = inode(&self.path);
        Ok(listener)
    }

    pub(super) fn are_intact(&self) -> bool {
        self.is_bound() && is_at(self.lock.as_ref(), &self.lock_path()) && self.directory_lock.is_some()
    }

    /// Creates deleted files again, and returns the listener of a new socket. A deleted directory is left to the
    /// next client, so that a test's cleanup is not undone.
    pub(super) fn restore(&mut self) -> anyhow::Result<Option<UnixListener>> {
        if !self.directory.exists() {
            return Ok(None);
        }
        // The holder of a new lock may be waiting for this server's data directory, and then never listens.
        let may_bind = self.try_lock()? || inode(&self.path).is_none();
        (may_bind && !self.is_bound()).then(|| self.bind()).transpose()
    }

    /// Leaves the socket to the next server.
    pub(super) fn release(&mut self) {
        self.remove();
        *self.lock = None;
    }

    fn is_bound(&self) -> bool {
        self.bound.is_some() && self.bound == inode(&self.path)
    }

    fn remove(&mut self) {
        if self.is_bound()
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::warn!(%error, socket = %self.path.display(), "cannot remove the socket");
        }
        self.bound = None;
    }
}

impl Drop for SocketFiles {
    fn drop(&mut self) {
        self.remove();
    }
}

fn inode(path: &Path) -> Option<u64> {
    fs::symlink_metadata(path).ok().map(|found| found.ino())
}

fn is_at(file: Option<&File>, path: &Path) -> bool {
    file.and_then(|file| file.metadata().ok()).is_some_and(|open| Some(open.ino()) == inode(path))
}

/// Checks that no other user can connect to a socket in the directory, or replace it.
fn check_private(directory: &Path) -> anyhow::Result<()> {
    let shown = directory.display();
    let found = fs::symlink_metadata(directory);
    let found = found.with_context(|| format!("cannot read the socket directory {shown}"))?;
    let user = rustix::process::geteuid().as_raw();
    ensure!(
        found.is_dir() && found.uid() == user && found.mode() & 0o777 == 0o700,
        "the socket directory {shown} must be a directory, not a link, that user {user} owns with mode 0700"
    );
    Ok(())
}
