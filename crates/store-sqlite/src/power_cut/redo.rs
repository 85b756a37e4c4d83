//! Redo logs on the simulated disk.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::Disk;
use crate::redo::{RedoFile, RedoFiles};

#[derive(Debug)]
struct OpenFile {
    disk: Disk,
    generation: u64,
    number: u64,
}

impl RedoFiles for Disk {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let mut medium = self.medium();
        let number = medium.open(&path.to_string_lossy(), false)?;
        let generation = medium.generation;
        Ok(medium.file(generation, number)?.image.content().to_vec())
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn RedoFile>> {
        let mut medium = self.medium();
        let number = medium.open(&path.to_string_lossy(), true)?;
        let generation = medium.generation;
        medium.truncate(generation, number, 0)?;
        medium.flush_directory_of(path)?;
        Ok(Arc::new(OpenFile { disk: self.clone(), generation, number }))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        Ok(self.medium().delete(&path.to_string_lossy(), false)?)
    }
}

impl RedoFile for OpenFile {
    fn write_at(&self, bytes: &[u8], offset: usize) -> io::Result<()> {
        Ok(self.disk.medium().write(self.generation, self.number, offset, bytes)?)
    }

    fn flush(&self) -> io::Result<()> {
        Ok(self.disk.medium().flush(self.generation, self.number)?)
    }
}
