//! Starts the attached server of a data directory as the SDKs do, so that an application shares it.

use std::fs::{self, DirBuilder};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, bail, ensure};
use base16ct::HexDisplay;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::attached::socket_of;
use crate::wiring::{has_catalogue, has_current_layout};

/// The beginnings of the variables that configure a separate server, and conflict with an attached one.
const NOT_INHERITED: [&str; 15] = [
    "MILLPOND_ADMIN_KEY",
    "MILLPOND_ADVERTISE",
    "MILLPOND_ALLOW_HOST",
    "MILLPOND_DATABASE_",
    "MILLPOND_DATA_DIR",
    "MILLPOND_DIRECT_DATABASE_",
    "MILLPOND_EXPECT_VOLUME",
    "MILLPOND_LISTEN",
    "MILLPOND_MAX_CLIENT_",
    "MILLPOND_OIDC_",
    "MILLPOND_PORT_VARIABLE",
    "MILLPOND_REQUIRE_SYNC",
    "MILLPOND_TLS_",
    "MILLPOND_UNAUTHENTICATED_",
    "MILLPOND_WAIT_FOR_DATABASE",
];

/// The attached server of a data directory. If this process has started it, dropping this stops it.
pub(crate) struct Server {
    pub(crate) socket: PathBuf,
    child: Option<Child>,
}

impl Server {
    /// Finds or starts the server, and creates or migrates its store if necessary.
    pub(crate) fn creating(directory: &Path) -> anyhow::Result<Self> {
        Self::running(directory).map_or_else(|| Self::start(directory), Ok)
    }

    /// Finds or starts the server, but only on a store of this version, which the application's own can therefore still open.
    pub(crate) fn existing(directory: &Path) -> anyhow::Result<Self> {
        if let Some(server) = Self::running(directory) {
            return Ok(server);
        }
        let shown = directory.display();
        ensure!(
            has_catalogue(directory),
            "{shown} is not a data directory: check the path, or run the application, which creates it"
        );
        let is_current = match has_current_layout(directory) {
            Ok(is_current) => is_current,
            // A server that has just started holds the catalogue.
            Err(error) => {
                return Self::running(directory).ok_or(error).with_context(|| cannot_serve(directory));
            }
        };
        ensure!(
            is_current,
            "{shown} was written by an older version, and this command does not migrate it: start the application first"
        );
        Self::start(directory)
    }

    pub(crate) fn is_running(&self) -> bool {
        UnixStream::connect(&self.socket).is_ok()
    }

    fn running(directory: &Path) -> Option<Self> {
        Some(Self { socket: socket_of(directory).ok()?, child: None }).filter(Self::is_running)
    }

    fn start(directory: &Path) -> anyhow::Result<Self> {
        let start = || {
            DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
            let path = fs::canonicalize(directory)?;
            let mut server = Self { socket: socket_for(&path)?, child: Some(command()?.spawn()?) };
            server.configure(&path).map(|()| server)
        };
        start().with_context(|| cannot_serve(directory))
    }

    /// Sends the child its settings, and waits until it or another server listens.
    fn configure(&mut self, directory: &Path) -> anyhow::Result<()> {
        let pipes = self.child.as_mut().and_then(|child| child.stdin.as_mut().zip(child.stdout.as_mut()));
        let (input, output) = pipes.context("it has no pipes")?;
        let texts = self.socket.to_str().zip(directory.to_str());
        let (socket, directory) = texts.context("its path is not UTF-8")?;
        // A child that has failed already says why on its output.
        let _ = writeln!(input, "{}", json!({ "socket": socket, "data_dir": directory }));
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line)?;
        let status: Value = serde_json::from_str(&line).context("it exited")?;
        match status["message"].as_str() {
            Some(message) => bail!("{message}"),
            None => Ok(()),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // This closes its stdin first. The next command can then open the directory.
        let _ = self.child.as_mut().map(Child::wait);
    }
}

fn cannot_serve(directory: &Path) -> String {
    format!("cannot start a server on {}", directory.display())
}

fn command() -> anyhow::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    // In its own process group, Ctrl-Z or a group kill does not stop a server that other processes use.
    command.args(["serve", "--attached"]).stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
    for (name, _) in std::env::vars_os() {
        if NOT_INHERITED.iter().any(|start| name.as_encoded_bytes().starts_with(start.as_bytes())) {
            command.env_remove(name);
        }
    }
    Ok(command)
}

/// Returns the socket that the SDKs derive for a data directory's real path.
fn socket_for(directory: &Path) -> anyhow::Result<PathBuf> {
    let sockets = match std::env::var_os("MILLPOND_SOCKET_DIR").filter(|path| !path.is_empty()) {
        Some(path) => std::path::absolute(path)?,
        None => format!("/tmp/millpond-{}", rustix::process::geteuid().as_raw()).into(),
    };
    let store = json!([rustix::system::uname().nodename().to_string_lossy(), directory.to_string_lossy()]);
    let digest = format!("{:x}", HexDisplay(&Sha256::digest(store.to_string())));
    Ok(sockets.join(format!("{digest:.24}.sock")))
}
