//! A temporary server process, started on a free port and killed on drop.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, bail};

use crate::process::Processes;

const READY: &str = "listening on ";

/// A running server. Dropping it kills the process.
#[derive(Debug)]
pub struct OwnServer {
    child: Child,
    url: String,
}

impl OwnServer {
    /// Starts `binary` on a data directory and waits until it is ready.
    ///
    /// # Errors
    /// The binary cannot be run, or exits before it is ready.
    pub fn start(binary: &Path, data_dir: &Path) -> anyhow::Result<Self> {
        Self::start_with(binary, |command| command.arg("--data-dir").arg(data_dir))
    }

    /// Starts `binary` on a PostgreSQL database and waits until it is ready.
    ///
    /// # Errors
    /// As [`OwnServer::start`].
    pub fn on_database(binary: &Path, url: &str) -> anyhow::Result<Self> {
        Self::start_with(binary, |command| command.arg("--database-url").arg(url))
    }

    /// Starts `binary` with the arguments and variables that `place` adds.
    fn start_with(binary: &Path, place: impl FnOnce(&mut Command) -> &mut Command) -> anyhow::Result<Self> {
        let mut command = Command::new(binary);
        command.args(["serve", "--listen", "127.0.0.1:0"]);
        // Server settings in the caller's environment must not affect the measurement.
        let inherited = std::env::vars_os().map(|(name, _)| name);
        for name in inherited.filter(|name| name.as_encoded_bytes().starts_with(b"MILLPOND_")) {
            command.env_remove(name);
        }
        place(&mut command);
        let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
        let child = child.with_context(|| format!("cannot run {}", binary.display()))?;
        let mut server = Self { child, url: String::new() };
        let stdout = server.child.stdout.take().context("stdout is a pipe")?;
        let mut line = String::new();
        BufReader::new(stdout).read_line(&mut line).context("cannot read the server's output")?;
        let Some(url) = line.trim_end().strip_prefix(READY) else {
            bail!("the server exited before it was ready");
        };
        url.clone_into(&mut server.url);
        Ok(server)
    }

    /// Returns the server's URL.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the process to measure.
    pub fn processes(&self) -> Processes {
        Processes::One(self.child.id())
    }
}

impl Drop for OwnServer {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
