//! Sets JSON values aside while the rest of an input is validated, in a bounded amount of memory.

use std::io::{self, BufRead as _, BufReader, BufWriter, Seek as _, Write as _};

use tempfile::SpooledTempFile;

/// The size above which the values move to a temporary file. Smaller inputs need no writable directory.
const MEMORY_BYTES_MAX: usize = 16 << 20;
/// The byte after each value. JSON cannot contain it.
const SEPARATOR: u8 = 0;

/// A list of JSON values that is written once and then read once.
pub(crate) struct Spool(BufWriter<SpooledTempFile>);

/// An iterator over the values of a [`Spool`], in order.
pub(crate) struct Replay(io::Split<BufReader<SpooledTempFile>>);

impl Default for Spool {
    fn default() -> Self {
        Self(BufWriter::new(SpooledTempFile::new(MEMORY_BYTES_MAX)))
    }
}

impl Spool {
    pub(crate) fn push(&mut self, json: &str) -> io::Result<()> {
        self.0.write_all(json.as_bytes()).and_then(|()| self.0.write_all(&[SEPARATOR])).map_err(explain)
    }

    pub(crate) fn replay(self) -> io::Result<Replay> {
        let mut file = self.0.into_inner().map_err(|error| explain(error.into_error()))?;
        file.rewind()?;
        Ok(Replay(BufReader::new(file).split(SEPARATOR)))
    }
}

impl Iterator for Replay {
    type Item = io::Result<String>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.0.next()?.and_then(|bytes| String::from_utf8(bytes).map_err(io::Error::other)))
    }
}

fn explain(error: io::Error) -> io::Error {
    let directory = std::env::temp_dir();
    io::Error::other(format!(
        "its temporary copy cannot be written in {}: {error}; set TMPDIR to another directory",
        directory.display()
    ))
}
