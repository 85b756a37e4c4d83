//! Runs the command of `millpond dev`, and leaves none of its processes behind.
//!
//! It has its own process group, which gets each signal once whether the terminal or another process has sent it.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use rustix::process::Signal;
use tokio::process::Command;
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Instant, sleep};

use crate::commands::work::groups::Groups;
use crate::commands::work::watchdog::Watchdog;

/// A launcher such as `npx` passes on a Ctrl-C that has arrived here too, and a worker takes a second one as an order to abort.
const REPEAT_WITHIN: Duration = Duration::from_millis(500);
/// How long a worker can outlive the shell or script that started it. It is just over the SDKs' default shutdown timeout.
const LINGER_MAX: Duration = Duration::from_secs(35);
const POLL: Duration = Duration::from_millis(20);

/// The signals that stop the command.
pub(super) struct Signals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
    last_at: Option<Instant>,
}

impl Signals {
    pub(super) fn install() -> io::Result<Self> {
        let interrupt = unix::signal(SignalKind::interrupt())?;
        let terminate = unix::signal(SignalKind::terminate())?;
        Ok(Self { interrupt, terminate, last_at: None })
    }

    async fn next(&mut self) -> Signal {
        loop {
            let signal = tokio::select! {
                _ = self.interrupt.recv() => Signal::INT,
                _ = self.terminate.recv() => Signal::TERM,
            };
            if self.last_at.is_none_or(|at| at.elapsed() >= REPEAT_WITHIN) {
                self.last_at = Some(Instant::now());
                return signal;
            }
        }
    }
}

/// Runs a command until all its processes have ended, and returns its exit code.
pub(super) async fn run(words: &[OsString], mut signals: Signals) -> anyhow::Result<ExitCode> {
    let (program, arguments) = words.split_first().context("there is no command")?;
    let _watchdog = Watchdog::start().context("cannot start the watchdog")?;
    let child = Command::new(program).args(arguments).stdin(input()?).process_group(0).spawn();
    let mut child = child.with_context(|| format!("cannot run {}", program.display()))?;
    let mut groups = Groups::of(&child);
    let status = loop {
        tokio::select! {
            status = child.wait() => break status?,
            signal = signals.next() => groups.signal_own(signal),
        }
    };
    if signals.last_at.is_none() {
        groups.signal_own(Signal::TERM);
    }
    let emptied = async {
        while groups.have_processes() {
            sleep(POLL).await;
        }
    };
    // Dropping the groups kills whatever is left.
    tokio::select! {
        () = emptied => {}
        () = sleep(LINGER_MAX) => {}
        _ = signals.next() => {}
    }
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Returns the command's stdin. Outside the terminal's foreground group, a read from the terminal itself would stop it.
fn input() -> io::Result<Stdio> {
    if !io::stdin().is_terminal() {
        return Ok(Stdio::inherit());
    }
    let (reader, mut writer) = io::pipe()?;
    std::thread::Builder::new().spawn(move || io::copy(&mut io::stdin(), &mut writer))?;
    Ok(OwnedFd::from(reader).into())
}
