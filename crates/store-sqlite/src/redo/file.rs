//! Access to the files of redo logs, which the simulated disk replaces.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::Arc;

use crate::recovery::{FileSystem, WalFiles};

pub(crate) trait RedoFiles: WalFiles {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Creates or empties a file, and makes its name durable.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn RedoFile>>;
    fn remove(&self, path: &Path) -> io::Result<()>;
}

pub(crate) trait RedoFile: Send + Sync + std::fmt::Debug {
    fn write_at(&self, bytes: &[u8], offset: usize) -> io::Result<()>;
    fn flush(&self) -> io::Result<()>;
}

impl RedoFiles for FileSystem {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn RedoFile>> {
        // It holds the same data as its database, so it gets the same permissions, as the WAL does.
        let mode = fs::metadata(path.with_extension("sqlite"))?.mode() & 0o777;
        let file = File::options().write(true).create(true).truncate(true).mode(mode).open(path)?;
        self.flush_directory_of(path)?;
        Ok(Arc::new(file))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }
}

impl RedoFile for File {
    fn write_at(&self, bytes: &[u8], offset: usize) -> io::Result<()> {
        self.write_all_at(bytes, offset as u64)
    }

    /// On macOS, this also flushes the drive's cache.
    fn flush(&self) -> io::Result<()> {
        self.sync_data()
    }
}
