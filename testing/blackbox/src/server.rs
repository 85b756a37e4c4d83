//! Starts, kills, stops and restarts a server process on the store under test.
//!
//! No wait is a fixed sleep: each ends on the ready line, the end of a pipe or the exit of the process.

use std::ffi::{OsStr, OsString};
use std::io::{BufRead as _, BufReader, Read as _};
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, ExitStatus, Output, Stdio};
use std::thread::JoinHandle;

use millpond_test_wait::eventually;
use rustix::process::{Pid, Signal, kill_process};

use crate::binary;
use crate::client::Client;
use crate::http::{Connection, Request};
use crate::store::Store;

const READY: &str = "listening on ";
/// The prefix of the data location, which the server prints together with the ready line.
const PLACE: &str = "serving the data in ";

/// How a server is started.
#[derive(Clone, Debug)]
pub struct Launch {
    program: PathBuf,
    /// A command that wraps the server, such as strace.
    wrapper: Vec<OsString>,
    store: Store,
    listen: String,
    arguments: Vec<OsString>,
}

impl Launch {
    /// Configures a server on a free port and on the store under test: this data directory, or the schema
    /// that it maps to.
    pub fn of(data_dir: &Path) -> Self {
        Self::on(Store::of(data_dir))
    }

    /// Configures a server on a data directory and a free port, for tests of its files.
    ///
    /// # Panics
    /// If the tests run on another store, where the calling test must be skipped.
    #[track_caller]
    pub fn on_files(data_dir: &Path) -> Self {
        Self::on(Store::files(data_dir))
    }

    /// Configures a server on a PostgreSQL schema and a free port, whichever store the other tests use.
    pub fn on_database(url: &str, schema: &str) -> Self {
        Self::on(Store::Schema { url: url.to_owned(), name: schema.to_owned() })
    }

    fn on(store: Store) -> Self {
        Self {
            program: binary::millpond(),
            wrapper: Vec::new(),
            store,
            listen: "127.0.0.1:0".to_owned(),
            arguments: Vec::new(),
        }
    }

    /// Runs another program with the same command line.
    pub fn program(mut self, program: PathBuf) -> Self {
        self.program = program;
        self
    }

    /// Sets the listen address.
    pub fn listen(mut self, listen: &str) -> Self {
        listen.clone_into(&mut self.listen);
        self
    }

    /// Adds an argument.
    pub fn argument(mut self, argument: &str) -> Self {
        self.arguments.push(argument.into());
        self
    }

    /// Wraps the server in another command, which must leave the server as the test's direct child (`strace
    /// -D`, `exec`).
    pub fn run_by<S: AsRef<OsStr>>(mut self, wrapper: &[S]) -> Self {
        self.wrapper = wrapper.iter().map(|word| word.as_ref().to_owned()).collect();
        self
    }

    fn command(&self) -> Command {
        let mut words = self.wrapper.iter();
        let mut command = match words.next() {
            Some(first) => {
                let mut command = Command::new(first);
                command.args(words).arg(&self.program);
                command
            }
            None => Command::new(&self.program),
        };
        command.arg("serve").arg("--listen").arg(&self.listen).args(self.store.arguments());
        clear_settings(&mut command);
        command.args(&self.arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Starts the server and waits until it is ready.
    ///
    /// # Panics
    /// If it exits first.
    pub fn start(&self) -> Server {
        let mut child = self.command().spawn().expect("the server can be run");
        let mut stderr = child.stderr.take().expect("stderr is a pipe");
        let log = std::thread::spawn(move || {
            let mut text = Vec::new();
            let _: std::io::Result<usize> = stderr.read_to_end(&mut text);
            String::from_utf8_lossy(&text).into_owned()
        });
        let mut stdout = BufReader::new(child.stdout.take().expect("stdout is a pipe"));
        let mut line = String::new();
        stdout.read_line(&mut line).expect("stdout can be read");
        let url = line.trim_end().strip_prefix(READY);
        let Some(address) = url.and_then(|url| url.split_once("://")?.1.parse().ok()) else {
            let status = child.wait().expect("it can be waited for");
            let log = log.join().expect("stderr can be read");
            panic!("the server said {line:?} and not that it is ready, {status}: {log}");
        };
        Server { child, address, stdout, log: Some(log) }
    }

    /// Runs an offline command, such as `check`, on the server's store.
    pub fn offline(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(&self.program);
        clear_settings(&mut command);
        command.args(arguments).args(self.store.arguments()).output().expect("the command can be run")
    }

    /// Runs a server that is expected to exit on its own.
    pub fn run(&self) -> Output {
        self.command().output().expect("the server can be run")
    }
}

/// Removes inherited settings, so that the caller's shell cannot affect the test.
fn clear_settings(command: &mut Command) {
    let inherited = std::env::vars_os().map(|(name, _)| name);
    for name in inherited.filter(|name| name.as_encoded_bytes().starts_with(b"MILLPOND_")) {
        command.env_remove(name);
    }
}

/// A running server. Dropping it kills the process.
#[derive(Debug)]
pub struct Server {
    child: Child,
    address: SocketAddr,
    stdout: BufReader<ChildStdout>,
    log: Option<JoinHandle<String>>,
}

/// The exit status and log of a server.
#[derive(Debug)]
pub struct Ended {
    /// The exit code, or the signal.
    pub status: ExitStatus,
    /// Its stderr output.
    pub log: String,
}

impl Server {
    /// Returns the listen address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the peak resident memory in bytes (VmHWM).
    pub fn peak_memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.id())).expect("it runs");
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("the kernel says");
        let kib: u64 = line.trim().trim_end_matches(" kB").parse().expect("a number");
        kib << 10
    }

    /// Returns a client with its own connection.
    pub fn client(&self) -> Client {
        Client::new(self.address)
    }

    /// Waits until the server has read everything sent on a connection, so that a long poll is waiting or about to.
    ///
    /// Polls the kernel's count of unread bytes, and lets the server run between polls.
    pub fn wait_until_read(&self, connection: &Connection) {
        let client = connection.local_address().expect("it is connected");
        let pair = format!(" {} {} ", hex(self.address), hex(client));
        eventually("the server has read the request", || {
            let table = std::fs::read_to_string("/proc/net/tcp").expect("/proc/net/tcp can be read");
            let line = table.lines().find(|line| line.contains(&pair)).expect("the connection is there");
            let queues = line.split_ascii_whitespace().nth(4).expect("the queues");
            queues.ends_with(":00000000")
        });
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(mut self) -> Ended {
        self.child.kill().expect("it can be killed");
        let ended = self.wait();
        assert_eq!(ended.status.signal(), Some(9), "it ended before it was killed: {}", ended.log);
        ended
    }

    /// Sends SIGTERM and waits for the exit, which must have code 0.
    pub fn stop(mut self) -> Ended {
        self.signal_stop();
        let ended = self.wait();
        assert_eq!(ended.status.code(), Some(0), "{}", ended.log);
        ended
    }

    /// Sends SIGTERM.
    pub fn signal_stop(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        let id = Pid::from_child(&self.child);
        kill_process(id, signal).expect("it can be signalled");
    }

    /// Waits until the process, and any other that holds its pipes, has exited.
    pub fn wait(&mut self) -> Ended {
        let status = self.child.wait().expect("it can be waited for");
        let mut rest = String::new();
        self.stdout.read_to_string(&mut rest).expect("stdout can be read");
        let is_place = rest.starts_with(PLACE) && rest.lines().count() == 1;
        assert!(is_place, "after the ready line stdout tells where the data is, and nothing else: {rest:?}");
        let log = self.log.take().expect("it is waited for once").join().expect("stderr can be read");
        Ended { status, log }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let fails = std::thread::panicking() && self.log.is_some();
        let report = fails.then(|| self.report());
        // It may have exited already.
        let _: std::io::Result<()> = self.child.kill();
        let _: std::io::Result<ExitStatus> = self.child.wait();
        if let (Some(report), Some(Ok(log))) = (report, self.log.take().map(JoinHandle::join)) {
            eprintln!("the server when the test failed: {report}; its log: {log}");
        }
    }
}

impl Server {
    /// Describes the server's state for a failure message.
    fn report(&mut self) -> String {
        match self.child.try_wait() {
            Ok(Some(status)) => format!("it had ended, {status}"),
            Ok(None) => {
                let request = Request { method: "GET", target: "/healthz", headers: &[], body: &[] };
                let health = Connection::open(self.address).and_then(|mut own| own.exchange(&request));
                format!("it ran on {}, health {:?}", self.address, health.map(|response| response.status))
            }
            Err(error) => format!("not known: {error}"),
        }
    }
}

/// Formats an address as in the kernel's socket tables.
fn hex(address: SocketAddr) -> String {
    let SocketAddr::V4(address) = address else { panic!("an IPv4 address") };
    format!("{:08X}:{:04X}", u32::from_le_bytes(address.ip().octets()), address.port())
}
