//! A cluster: a data directory and the server on it.

mod recovery;
mod standby;
mod template;

use std::ffi::OsStr;
use std::fs;
use std::io::Write as _;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context as _, bail, ensure};

use crate::guard::Guard;
use crate::installation::Installation;
use crate::namespace::Namespace;
use crate::postmaster::{Postmaster, READY, READY_TO_READ};
use crate::{Rows, run_on_thread};

/// The role of all connections, which needs no password.
const ROLE: &str = "postgres";
/// Ports below the ephemeral range, so that an outgoing connection cannot take one during a restart.
const PORTS: std::ops::Range<u32> = 20_000..30_000;
/// Another process may take a port between the check and the start.
const TRIES: u32 = 10;
const TAKEN: &str = "Address already in use";
const INITDB_OPTIONS: [&str; 8] =
    ["--username", ROLE, "--auth", "trust", "--encoding", "UTF8", "--locale", "C"];

pub use recovery::{Base, RestorePoint};

/// The part of a cluster that is on a small file system.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    /// Everything except the write-ahead log.
    Data,
    /// The write-ahead log.
    Log,
}

/// A temporary PostgreSQL cluster. Dropping it stops the server and deletes its data.
#[derive(Debug)]
pub struct Cluster {
    postmaster: Option<Postmaster>,
    // Declared after the server, which it stops.
    guard: Option<Guard>,
    installation: Installation,
    directory: PathBuf,
    data: PathBuf,
    port: u16,
    settings: Vec<(String, String)>,
    /// Whether it replicates another cluster and has not been promoted.
    is_standby: bool,
}

impl Cluster {
    /// Creates a cluster and starts it with PostgreSQL's default settings.
    ///
    /// # Errors
    /// PostgreSQL is missing or cannot be run.
    pub fn start() -> anyhow::Result<Self> {
        Self::start_with(&[])
    }

    /// Creates a cluster and starts it with extra `postgresql.conf` settings.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn start_with(settings: &[(&str, &str)]) -> anyhow::Result<Self> {
        let mut own = Self::without_data(settings)?;
        own.initialize()?;
        own.run_on_free_port()?;
        Ok(own)
    }

    /// Starts a cluster in a network namespace, where it also listens on the veth address.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn start_within(namespace: Arc<Namespace>, settings: &[(&str, &str)]) -> anyhow::Result<Self> {
        let mut own = Self::without_data(settings)?;
        own.installation.namespace = Some(namespace);
        own.settings.push(("listen_addresses".to_owned(), "*".to_owned()));
        own.initialize()?;
        let known = own.data_dir().join("pg_hba.conf");
        let known = fs::OpenOptions::new().append(true).open(known).context("pg_hba.conf is there")?;
        writeln!(&known, "host all all samenet trust")?;
        own.run_on_free_port()?;
        Ok(own)
    }

    /// Starts a cluster with only its data, or only its WAL, on a file system of `mebibytes` MiB.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn start_on_small_disk(
        part: Part,
        mebibytes: u32,
        settings: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let mut own = Self::without_data(settings)?;
        let room = own.room();
        fs::create_dir(&room).context("a directory cannot be made")?;
        own.installation.namespace = Some(Arc::new(Namespace::with_room(&room, mebibytes)?));
        let log = match part {
            Part::Data => {
                own.data = room.join("data");
                own.directory.join("wal")
            }
            Part::Log => room.join("wal"),
        };
        own.initialize_with(&["--waldir".as_ref(), log.as_os_str()])?;
        own.run_on_free_port()?;
        Ok(own)
    }

    /// Creates an empty directory and its guard.
    fn without_data(settings: &[(&str, &str)]) -> anyhow::Result<Self> {
        let installation = Installation::find()?;
        let directory = tempfile::Builder::new().prefix("millpond-postgres-").tempdir();
        let directory = directory.context("no directory can be made")?.keep();
        let guard = Guard::start(&directory, &[directory.join("data"), directory.join("room/data")]);
        let data = directory.join("data");
        let settings = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let own = Self {
            postmaster: None,
            guard: Some(guard.context("sh cannot be run")?),
            installation,
            directory,
            data,
            port: 0,
            settings: settings.collect(),
            is_standby: false,
        };
        if let Some(account) = own.installation.account {
            account.give(&own.directory).context("the directory cannot be given away")?;
        }
        Ok(own)
    }

    /// Returns the port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.data.clone()
    }

    /// Returns the caller's path to a file on the file system of [`Cluster::start_on_small_disk`].
    ///
    /// # Errors
    /// The cluster has no such file system.
    pub fn on_small_disk(&self, name: &str) -> anyhow::Result<PathBuf> {
        let namespace = self.installation.namespace.as_ref().context("it has no room of its own")?;
        Ok(namespace.seen_from_outside(&self.room().join(name)))
    }

    fn room(&self) -> PathBuf {
        self.directory.join("room")
    }

    /// Returns the server's log since the cluster was created.
    pub fn log(&self) -> String {
        let log = fs::read(self.log_file()).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// Returns the URL of a database. `postgres` always exists.
    pub fn url(&self, database: &str) -> String {
        format!("postgres://{ROLE}@127.0.0.1:{}/{database}", self.port)
    }

    /// Creates a database and returns its URL.
    ///
    /// # Errors
    /// The server is not running, or the statement fails.
    pub fn create_database(&self, name: &str) -> anyhow::Result<String> {
        self.sql("postgres", &format!("create database {name}"))?;
        Ok(self.url(name))
    }

    /// Runs statements in a database and returns their rows.
    ///
    /// # Errors
    /// The server is not running, or a statement fails.
    pub fn sql(&self, database: &str, sql: &str) -> anyhow::Result<Rows> {
        run_on_thread(&self.url(database), sql)
    }

    /// Stops the server with a fast shutdown.
    ///
    /// # Errors
    /// It is not running.
    pub fn stop(&mut self) -> anyhow::Result<()> {
        self.postmaster.take().context("it does not run")?.stop()
    }

    /// Simulates a crash by sending SIGKILL to all of the server's processes.
    ///
    /// # Errors
    /// It is not running.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        self.postmaster.take().context("it does not run")?.kill()
    }

    /// Returns the postmaster's process ID while the server is running.
    pub fn process_id(&self) -> Option<u32> {
        self.postmaster.as_ref().map(Postmaster::id)
    }

    /// Starts the server again, on the same port and data.
    ///
    /// # Errors
    /// It is already running, or fails to start. The error includes its output.
    pub fn run(&mut self) -> anyhow::Result<()> {
        self.run_with(&[])
    }

    /// Starts the server with settings for this run only.
    fn run_with(&mut self, settings: &[(&str, &str)]) -> anyhow::Result<()> {
        ensure!(self.postmaster.is_none(), "it runs already");
        let begun = self.log().len();
        let mut command = self.postgres();
        for (name, value) in settings {
            command.arg("-c").arg(format!("{name}={value}"));
        }
        let phrase = if self.is_standby { READY_TO_READ } else { READY };
        let started = Postmaster::start(&mut command, &self.log_file(), phrase);
        let said = || self.log().get(begun..).unwrap_or_default().trim_end().to_owned();
        self.postmaster = Some(started.with_context(said)?);
        Ok(())
    }

    /// Copies the data directory to a new directory. Nothing may write to it meanwhile.
    ///
    /// # Errors
    /// The server is running, or the directory cannot be created.
    pub fn copy_of_data(&self, to: &Path) -> anyhow::Result<()> {
        ensure!(self.postmaster.is_none(), "it runs: stop it first");
        copy(&self.data_dir(), to)
    }

    /// Replaces the data directory with a copy, like a restore from a backup.
    ///
    /// # Errors
    /// The server is running, or `from` is not a copy.
    pub fn restore_data(&mut self, from: &Path) -> anyhow::Result<()> {
        ensure!(self.postmaster.is_none(), "it runs: stop it first");
        ensure!(from.join("PG_VERSION").is_file(), "{} is no copy of data", from.display());
        fs::remove_dir_all(self.data_dir()).context("the data cannot be removed")?;
        copy(from, &self.data_dir())
    }

    fn log_file(&self) -> PathBuf {
        self.directory.join("log")
    }

    fn initialize_with(&self, further: &[&OsStr]) -> anyhow::Result<()> {
        let mut initdb = self.installation.command("initdb");
        initdb.current_dir(&self.directory).arg("--pgdata").arg(self.data_dir());
        initdb.args(INITDB_OPTIONS);
        // There is no data yet that a power failure could lose.
        initdb.args(["--no-sync"]).args(further);
        let output = initdb.output().with_context(|| format!("{initdb:?} cannot be run"))?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "initdb has failed in {}: {said}", self.directory.display());
        Ok(())
    }

    fn run_on_free_port(&mut self) -> anyhow::Result<()> {
        for tries in 1.. {
            self.port = free_port()?;
            match self.run() {
                Err(error) if tries < TRIES && format!("{error:#}").contains(TAKEN) => {}
                other => return other,
            }
        }
        Ok(())
    }

    /// Builds the server's command line. Later settings override earlier ones.
    fn postgres(&self) -> Command {
        let mut command = self.installation.command("postgres");
        command.current_dir(&self.directory).arg("-D").arg(self.data_dir());
        command.args(["-p", &self.port.to_string()]);
        let own = [
            ("listen_addresses", "127.0.0.1"),
            ("unix_socket_directories", ""),
            ("fsync", "on"),
            ("max_connections", "200"),
            ("lc_messages", "C"),
        ];
        let further = self.settings.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        for (name, value) in own.into_iter().chain(further) {
            command.arg("-c").arg(format!("{name}={value}"));
        }
        command
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // The guard goes first, because it stops the server and waits for the exit.
        drop(self.guard.take());
        if let Some(Err(error)) = self.postmaster.take().map(|mut postmaster| postmaster.wait()) {
            eprintln!("the end of a PostgreSQL: {error:#}");
        }
    }
}

/// Copies with `cp -a`, which preserves the ownership of the server's files.
fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    ensure!(!to.exists(), "{} is there already", to.display());
    let status = Command::new("cp").arg("-a").arg(from).arg(to).status().context("cp cannot be run")?;
    ensure!(status.success(), "{} cannot be copied to {}", from.display(), to.display());
    Ok(())
}

pub(crate) fn free_port() -> anyhow::Result<u16> {
    static TRIED: AtomicU32 = AtomicU32::new(0);
    // Each process starts its search at a different port.
    let first = std::process::id().wrapping_mul(61);
    for _ in PORTS {
        let next = first.wrapping_add(TRIED.fetch_add(1, Ordering::Relaxed));
        let port = u16::try_from(PORTS.start + next % (PORTS.end - PORTS.start))?;
        if TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok() {
            return Ok(port);
        }
    }
    bail!("no port from {} to {} is free", PORTS.start, PORTS.end - 1)
}
