//! Runs the command of `millpond dev`, and leaves none of its processes behind.
//!
//! It has its own process group, which gets each signal once whether the terminal or another process has sent it.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, PipeWriter, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use rustix::fs::{Mode, OFlags, open};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, getpgrp, kill_process, kill_process_group, test_kill_process_group,
    waitid,
};
use tokio::process::Command;
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Instant, sleep};

use crate::commands::work::groups::Groups;
use crate::commands::work::watchdog::Watchdog;
use crate::output::notice;

/// A launcher such as `npx` passes on a Ctrl-C that has arrived here too, and a worker takes a second one as an order to abort.
const REPEAT_WITHIN: Duration = Duration::from_millis(500);
/// How long a worker can outlive the shell or script that started it. It is just over the SDKs' default shutdown timeout.
const LINGER_MAX: Duration = Duration::from_secs(35);
const POLL: Duration = Duration::from_millis(20);
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The first signal asks a worker to stop, and the second to abort.
const KILL_AT_SIGNAL: u32 = 3;
const PROMPTED: &str = "the command has stopped to prompt on the terminal: press Ctrl-C, and put what prompts before `millpond dev`";

/// The signals that stop the command.
pub(super) struct Signals {
    hangup: unix::Signal,
    interrupt: unix::Signal,
    terminate: unix::Signal,
    count: u32,
    last_at: Option<Instant>,
}

impl Signals {
    pub(super) fn install() -> io::Result<Self> {
        let hangup = unix::signal(SignalKind::hangup())?;
        let interrupt = unix::signal(SignalKind::interrupt())?;
        let terminate = unix::signal(SignalKind::terminate())?;
        Ok(Self { hangup, interrupt, terminate, count: 0, last_at: None })
    }

    /// Returns the next signal for the command.
    async fn next(&mut self) -> Signal {
        loop {
            let signal = tokio::select! {
                _ = self.hangup.recv() => Signal::TERM,
                _ = self.interrupt.recv() => Signal::INT,
                _ = self.terminate.recv() => Signal::TERM,
            };
            if self.last_at.is_none_or(|at| at.elapsed() >= REPEAT_WITHIN) {
                self.last_at = Some(Instant::now());
                self.count += 1;
                return if self.count < KILL_AT_SIGNAL { signal } else { Signal::KILL };
            }
        }
    }
}

/// Runs a command until all its processes have ended, and returns its exit code.
pub(super) async fn run(words: &[OsString], mut signals: Signals) -> anyhow::Result<ExitCode> {
    let (program, arguments) = words.split_first().context("there is no command")?;
    let _watchdog = Watchdog::start().context("cannot start the watchdog")?;
    // Outside the terminal's foreground group, a read from the terminal itself would stop it.
    let (reader, writer) = io::stdin().is_terminal().then(io::pipe).transpose()?.unzip();
    let input = reader.map_or_else(Stdio::inherit, Stdio::from);
    let child = Command::new(program).args(arguments).stdin(input).process_group(0).spawn();
    let mut child = child.with_context(|| format!("cannot run {}", program.display()))?;
    let mut groups = Groups::of(&child);
    let own =
        child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)).context("it has no process ID")?;
    if let Some(writer) = writer {
        std::thread::Builder::new().spawn(move || pass_input(writer))?;
    }
    let status = loop {
        tokio::select! {
            status = child.wait() => break status?,
            signal = signals.next() => {
                groups.find_descendants();
                send(own, signal);
            }
            () = sleep(CHECK_EVERY) => {
                groups.find_descendants();
                match (has_prompted(own), signals.count) {
                    (false, _) => {}
                    (true, 0) => notice(PROMPTED),
                    // It would stop again. The rest of its group may be draining, and continues.
                    (true, _) => {
                        let _ = kill_process(own, Signal::KILL);
                        let _ = kill_process_group(own, Signal::CONT);
                    }
                }
            }
        }
    };
    if signals.count == 0 {
        send(own, Signal::TERM);
    }
    // Dropping the groups kills whatever is left.
    if signals.count < KILL_AT_SIGNAL {
        tokio::select! {
            () = stop_the_rest(own, &mut groups) => {}
            () = sleep(LINGER_MAX) => {}
            _ = signals.next() => {}
        }
    }
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Signals only the command's own group, as a terminal does. It may be empty already.
fn send(group: Pid, signal: Signal) {
    let _ = kill_process_group(group, signal);
    let _ = kill_process_group(group, Signal::CONT);
}

/// Waits for the command's own group, which may be stopping the other groups itself, and then stops those.
async fn stop_the_rest(own: Pid, groups: &mut Groups) {
    while test_kill_process_group(own).is_ok() {
        sleep(POLL).await;
    }
    groups.signal(Signal::TERM);
    while groups.have_processes() {
        sleep(POLL).await;
    }
}

/// Returns whether the command has been stopped for using the terminal since the last call.
fn has_prompted(command: Pid) -> bool {
    let stopped = waitid(WaitId::Pid(command), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG).ok().flatten();
    let signal = stopped.and_then(|status| status.stopping_signal());
    [Signal::TTIN, Signal::TTOU].iter().any(|own| Some(own.as_raw()) == signal)
}

/// Copies what the user types to the command. It polls, because a read that lasted into the background would stop this process.
fn pass_input(mut command: PipeWriter) -> io::Result<()> {
    let terminal = open("/dev/tty", OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?;
    let mut buffer = [0; 1024];
    loop {
        let is_foreground = rustix::termios::tcgetpgrp(&terminal)? == getpgrp();
        match if is_foreground { rustix::io::read(&terminal, &mut buffer) } else { Err(Errno::AGAIN) } {
            Ok(0) => return Ok(()),
            Ok(count) => command.write_all(&buffer[..count])?,
            Err(Errno::AGAIN | Errno::INTR) => std::thread::sleep(POLL),
            Err(error) => return Err(error.into()),
        }
    }
}
