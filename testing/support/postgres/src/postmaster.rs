//! A PostgreSQL server process. Its log shows when it is ready, and EOF on the log's pipe shows that its last
//! process has exited.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, ChildStderr, Command, Stdio};
use std::sync::mpsc::{self, Sender};
use std::thread::JoinHandle;

use anyhow::{Context as _, bail};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

/// The log message of a server that accepts connections.
pub(crate) const READY: &str = "database system is ready to accept connections";
/// The log message of a standby that accepts read-only connections.
pub(crate) const READY_TO_READ: &str = "database system is ready to accept read-only connections";

/// A running server: the postmaster and its children.
#[derive(Debug)]
pub(crate) struct Postmaster {
    process: Child,
    log: Option<JoinHandle<io::Result<()>>>,
}

impl Postmaster {
    /// Starts the server and waits until it logs `phrase`. Its log is appended to a file.
    pub(crate) fn start(command: &mut Command, log: &Path, phrase: &str) -> anyhow::Result<Self> {
        let file =
            File::options().create(true).append(true).open(log).context("the log cannot be written")?;
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        // Ctrl-C should reach only the tests. The guard then stops the server.
        command.process_group(0);
        let mut process = command.spawn().with_context(|| format!("{command:?} cannot be run"))?;
        let lines = process.stderr.take().context("stderr is a pipe")?;
        let (ready, until_ready) = mpsc::channel();
        let phrase = phrase.to_owned();
        let log = std::thread::spawn(move || keep(lines, file, &phrase, &ready));
        let mut own = Self { process, log: Some(log) };
        // A closed channel means that the log has ended, so the server has exited.
        if until_ready.recv().is_err() {
            own.wait()?;
            bail!("the server has ended before it was ready");
        }
        Ok(own)
    }

    /// Returns the process ID.
    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    /// Performs a fast shutdown, which closes connections and rolls back open transactions.
    pub(crate) fn stop(mut self) -> anyhow::Result<()> {
        kill_process(Pid::from_child(&self.process), Signal::INT).context("it cannot be stopped")?;
        self.wait()
    }

    /// Sends SIGKILL to all of the server's processes and waits for them to exit.
    pub(crate) fn kill(mut self) -> anyhow::Result<()> {
        let own = Pid::from_child(&self.process);
        // Freeze the postmaster first, so that it neither forks nor signals its children. It may be in the
        // middle of a fork, and a missed child would wait forever for locks that the others held.
        kill_process(own, Signal::STOP).context("it cannot be stopped")?;
        let stopped = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(own), stopped).context("it cannot be waited for")?;
        for child in children(self.process.id())? {
            // The child may have exited already.
            let _: Result<(), rustix::io::Errno> = kill_process(child, Signal::KILL);
        }
        kill_process(own, Signal::KILL).context("it cannot be killed")?;
        self.wait()
    }

    /// Waits until all of the server's processes have exited.
    pub(crate) fn wait(&mut self) -> anyhow::Result<()> {
        self.process.wait().context("it cannot be waited for")?;
        match self.log.take().map(JoinHandle::join) {
            Some(Ok(kept)) => kept.context("the log cannot be written"),
            Some(Err(_)) => bail!("the thread of the log has panicked"),
            None => Ok(()),
        }
    }
}

/// Copies the server's log to a file, and signals when the server is ready.
fn keep(lines: ChildStderr, mut file: File, phrase: &str, ready: &Sender<()>) -> io::Result<()> {
    for line in BufReader::new(lines).split(b'\n') {
        let line = line?;
        file.write_all(&[&line, b"\n".as_slice()].concat())?;
        if line.ends_with(phrase.as_bytes()) {
            // The phrase recurs when PostgreSQL restarts after a child crashes, and nothing is waiting then.
            let _: Result<(), mpsc::SendError<()>> = ready.send(());
        }
    }
    Ok(())
}

/// Lists the children of a process.
fn children(parent: u32) -> anyhow::Result<Vec<Pid>> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc").context("/proc cannot be read")?.flatten() {
        let Some(id) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        // The process name before the fields may contain any character.
        let stat = fs::read_to_string(entry.path().join("stat")).unwrap_or_default();
        let of = stat.rsplit(')').next().and_then(|fields| fields.split_ascii_whitespace().nth(1));
        if of.and_then(|of| of.parse().ok()) == Some(parent) {
            found.extend(Pid::from_raw(id));
        }
    }
    Ok(found)
}
