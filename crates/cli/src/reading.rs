//! Reads a command's input from a file, or from stdin for `-`, up to a limit. It reads on another thread, so that
//! Ctrl-C works meanwhile.

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::path::Path;

use millpond_server::text;

use crate::exit::{Exit, Failure, Outcome};
use crate::records::{Layout, Records};

/// The server's limit on a request with jobs, which no single payload can exceed.
pub(crate) const REQUEST_MIB_MAX: u64 = 16;

/// Returns the name of an input for messages to the user.
pub(crate) fn name(path: &Path) -> String {
    if path == Path::new("-") { "stdin".to_owned() } else { path.display().to_string() }
}

/// Returns the failure for an input that cannot be read.
pub(crate) fn unreadable(name: &str, error: &io::Error) -> Failure {
    Failure::usage(format!("cannot read {name}"), error.to_string())
}

/// Reads one payload. One that is too large has the exit code of the server's refusal.
pub(crate) async fn bytes(path: &Path, mib_max: u64) -> Outcome<Vec<u8>> {
    let read = on_thread(path, mib_max, |mut input| {
        let mut bytes = Vec::new();
        input.read_to_end(&mut bytes)?;
        Ok(bytes)
    });
    read.await.map_err(|error| match error.kind() {
        ErrorKind::FileTooLarge => {
            Failure::new(Exit::Refused, format!("cannot send {}", name(path)), error.to_string())
        }
        _ => unreadable(&name(path), &error),
    })
}

/// Reads one payload of text from stdin.
pub(crate) async fn stdin_text() -> Outcome<String> {
    let payload = bytes(Path::new("-"), REQUEST_MIB_MAX).await?;
    text::read(payload.as_slice()).map_err(|error| unreadable("stdin", &error))
}

/// Passes the records of an input to `consume`. Each is limited to [`REQUEST_MIB_MAX`], and all to `mib_max`.
pub(crate) async fn records<T: Send + 'static>(
    path: &Path,
    layout: Layout,
    mib_max: u64,
    consume: impl FnOnce(Records<Box<dyn BufRead>>) -> Outcome<T> + Send + 'static,
) -> Outcome<T> {
    let read = on_thread(path, mib_max, move |input| {
        Ok(consume(Records::new(text::reader(BufReader::new(input))?, layout, REQUEST_MIB_MAX)))
    });
    read.await.map_err(|error| unreadable(&name(path), &error))?
}

async fn on_thread<T: Send + 'static>(
    path: &Path,
    mib_max: u64,
    consume: impl FnOnce(Limited) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let path = path.to_owned();
    let read = tokio::task::spawn_blocking(move || consume(Limited::open(&path, mib_max)?));
    read.await.unwrap_or_else(|error| Err(error.into()))
}

/// A reader that fails once its input exceeds a limit.
struct Limited {
    input: Box<dyn Read>,
    mib_max: u64,
    bytes_read: u64,
}

impl Limited {
    fn open(path: &Path, mib_max: u64) -> io::Result<Self> {
        if path == Path::new("-") {
            return Ok(Self { input: Box::new(io::stdin()), mib_max, bytes_read: 0 });
        }
        let file = File::open(path)?;
        check_size(file.metadata()?.len(), mib_max)?;
        Ok(Self { input: Box::new(file), mib_max, bytes_read: 0 })
    }
}

impl Read for Limited {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.bytes_read += count as u64;
        check_size(self.bytes_read, self.mib_max)?;
        Ok(count)
    }
}

fn check_size(bytes: u64, mib_max: u64) -> io::Result<()> {
    if bytes.div_ceil(1 << 20) > mib_max {
        return Err(io::Error::new(ErrorKind::FileTooLarge, format!("it is larger than {mib_max} MiB")));
    }
    Ok(())
}
