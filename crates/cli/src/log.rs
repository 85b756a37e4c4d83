//! Logging to stderr. Write errors are ignored so that a broken log cannot stop the server.

use std::io::{self, Write};

use tracing_subscriber::EnvFilter;

use crate::serve_arguments::LogFormat;

/// Installs the logger.
pub(crate) fn start(filter: EnvFilter, format: LogFormat) {
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| Lossy(io::stderr()))
        // Its internal errors would go to stderr too, and would panic if that write failed.
        .log_internal_errors(false);
    match format {
        // Put fields at the top level, where log readers expect them. The request is in `span`.
        LogFormat::Json => log.json().flatten_event(true).with_span_list(false).init(),
        LogFormat::Text => log.init(),
    }
}

/// A writer that ignores write errors.
struct Lossy<W>(W);

impl<W: Write> Write for Lossy<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // The pipe may be closed or the disk full, and there is nowhere else to report that.
        let _ = self.0.write_all(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let _ = self.0.flush();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_errors_are_ignored() {
        struct Broken;

        impl Write for Broken {
            fn write(&mut self, _: &[u8]) -> io::Result<usize> {
                Err(io::ErrorKind::BrokenPipe.into())
            }

            fn flush(&mut self) -> io::Result<()> {
                Err(io::ErrorKind::BrokenPipe.into())
            }
        }

        let mut lossy = Lossy(Broken);
        assert_eq!(lossy.write(b"line").ok(), Some(4));
        assert!(lossy.flush().is_ok());
    }
}
