//! Runs the command of `millpond dev`, and leaves none of its processes behind.
//!
//! It has its own process group, which gets each signal once whether the terminal or another process has sent it.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::future::OptionFuture;
use rustix::process::{Pid, Signal, kill_current_process_group, kill_process_group, test_kill_process_group};
use tokio::process::Command;
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Instant, sleep};

use super::terminal::{Opened, Terminal};
use crate::commands::work::groups::Groups;
use crate::commands::work::watchdog::Watchdog;
use crate::output::notice;

/// A launcher such as `npx` passes on a Ctrl-C that has arrived here too, and a worker takes a second one as an order to abort.
const REPEAT_WITHIN: Duration = Duration::from_millis(500);
/// How long a worker can outlive the shell or script that started it. It is just over the SDKs' default shutdown timeout.
const LINGER_MAX: Duration = Duration::from_secs(35);
const NOTICE_AFTER: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The first signal asks a worker to stop, and the second to abort.
const KILL_AT_SIGNAL: u32 = 3;

/// The signals that stop the command.
pub(super) struct Signals {
    hangup: unix::Signal,
    interrupt: unix::Signal,
    terminate: unix::Signal,
    /// Those that this process has received. A command that has the terminal may use Ctrl-C for something else.
    count: u32,
    last_at: Option<Instant>,
    /// Whether this process has yet to receive the SIGINT that it has sent to its own group.
    expects_echo: bool,
}

impl Signals {
    pub(super) fn install() -> io::Result<Self> {
        let hangup = unix::signal(SignalKind::hangup())?;
        let interrupt = unix::signal(SignalKind::interrupt())?;
        let terminate = unix::signal(SignalKind::terminate())?;
        Ok(Self { hangup, interrupt, terminate, count: 0, last_at: None, expects_echo: false })
    }

    /// Returns the next signal that is no repeat.
    async fn next(&mut self) -> Signal {
        loop {
            let signal = tokio::select! {
                _ = self.hangup.recv() => Signal::HUP,
                _ = self.interrupt.recv() => Signal::INT,
                _ = self.terminate.recv() => Signal::TERM,
            };
            let is_echo = signal == Signal::INT && std::mem::take(&mut self.expects_echo);
            if !is_echo && self.note_unless_repeated() {
                self.count += 1;
                return signal;
            }
        }
    }

    fn note_unless_repeated(&mut self) -> bool {
        let is_new = self.last_at.is_none_or(|at| at.elapsed() >= REPEAT_WITHIN);
        if is_new {
            self.last_at = Some(Instant::now());
        }
        is_new
    }

    /// Passes a signal that this process has received to the command, unless the terminal sends it there too.
    async fn pass_on(&self, signal: Signal, command: Pid, terminal: Option<&mut Terminal>) {
        // A closed terminal signals the shell first, and the group that holds it only when the shell has exited.
        let wait = if signal == Signal::HUP { REPEAT_WITHIN } else { Duration::ZERO };
        let received = OptionFuture::from(terminal.map(|terminal| terminal.stop_watching(wait))).await;
        match signal {
            _ if self.count >= KILL_AT_SIGNAL => send(command, Signal::KILL),
            _ if received.flatten() == Some(signal) => {}
            Signal::HUP => send(command, Signal::TERM),
            _ => send(command, signal),
        }
    }

    /// Notes a signal that the terminal has sent to the command alone, and passes a Ctrl-C to this process's group.
    fn follow_terminal(&mut self, signal: Signal) {
        if self.note_unless_repeated() && signal == Signal::INT {
            self.expects_echo = kill_current_process_group(signal).is_ok();
        }
    }
}

/// Runs a command until all its processes have ended, and returns its exit code.
pub(super) async fn run(words: &[OsString], mut signals: Signals) -> anyhow::Result<ExitCode> {
    let (program, arguments) = words.split_first().context("there is no command")?;
    let _watchdog = Watchdog::start().context("cannot start the watchdog")?;
    let opened = Opened::new();
    let child = Command::new(program).args(arguments).process_group(0).spawn();
    let mut child = child.with_context(|| format!("cannot run {}", program.display()))?;
    let mut groups = Groups::of(&child);
    let own =
        child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)).context("it has no process ID")?;
    let mut terminal = opened.map(|opened| opened.share_with(own));
    let status = loop {
        tokio::select! {
            biased;
            status = child.wait() => break status?,
            signal = signals.next() => {
                groups.find_descendants();
                signals.pass_on(signal, own, terminal.as_mut()).await;
            }
            Some(signal) = OptionFuture::from(terminal.as_mut().map(Terminal::signalled)) => {
                groups.find_descendants();
                signals.follow_terminal(signal);
            }
            () = keep_finding(&mut groups) => {}
        }
    };
    let last =
        OptionFuture::from(terminal.as_mut().map(|terminal| terminal.stop_watching(Duration::ZERO))).await;
    // Before a launcher can exit, and return the terminal to the shell.
    drop(terminal);
    if let Some(signal) = last.flatten() {
        signals.follow_terminal(signal);
    }
    if signals.last_at.is_none() {
        send(own, Signal::TERM);
    }
    // Dropping the groups kills whatever is left.
    if signals.count < KILL_AT_SIGNAL {
        tokio::select! {
            () = stop_the_rest(own, &mut groups) => {}
            () = linger() => {}
            _ = signals.next() => {}
        }
    }
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}

async fn linger() {
    sleep(NOTICE_AFTER).await;
    notice("waiting for the command's remaining processes; Ctrl-C kills them");
    sleep(LINGER_MAX.saturating_sub(NOTICE_AFTER)).await;
}

/// Never returns.
async fn keep_finding(groups: &mut Groups) {
    loop {
        sleep(CHECK_EVERY).await;
        groups.find_descendants();
    }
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
