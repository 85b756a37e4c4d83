//! Lends the terminal to the command of `millpond dev`, as a shell does, so that it can prompt and read keys.
//!
//! The terminal then signals only the command's process group. Ctrl-C and Ctrl-Z are passed on to this process's group, which
//! can include a launcher such as `make`.

use std::io::{self, IsTerminal as _};
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use rustix::fs::{Mode, OFlags, open};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, getpgrp, kill_current_process_group, kill_process_group, setsid,
    test_kill_process_group, waitid,
};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp};
use tokio::process::{Child, Command};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Duration, sleep, timeout};

use crate::commands::work::watchdog;

/// No signal reports that a shell has brought a running job to the foreground.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// How long the SIGCONT that has ended a stop can take to be reported.
const CONTINUED_WITHIN: Duration = Duration::from_secs(1);

/// The controlling terminal. Dropping this takes it back from the command.
pub(super) struct Terminal {
    device: OwnedFd,
    /// The command's process, which leads its group.
    command: Pid,
    /// Whether it is the command's stdin and stdout, or the command has tried to use it. A pager in a pipeline needs it too.
    is_wanted: bool,
    /// Its modes before the command first had it. A command that is killed cannot restore them.
    modes: Option<Termios>,
    /// An idle process in the command's group, whose death shows that the terminal has sent a signal.
    witness: Option<Child>,
    children: unix::Signal,
}

impl Terminal {
    /// Returns `None` if this process has no controlling terminal.
    pub(super) fn open(command: Pid) -> Option<Self> {
        let device = open("/dev/tty", OFlags::RDWR | OFlags::CLOEXEC, Mode::empty()).ok()?;
        let children = unix::signal(SignalKind::child()).ok()?;
        let is_wanted = io::stdin().is_terminal() && io::stdout().is_terminal();
        Some(Self { device, command, is_wanted, modes: None, witness: None, children })
    }

    /// Keeps the terminal with the command, and returns the next SIGINT or SIGHUP that it has sent there.
    pub(super) async fn signalled(&mut self) -> Signal {
        loop {
            if let Some(status) = self.witness.as_mut().and_then(|witness| witness.try_wait().ok()?) {
                self.witness = None;
                if let Some(signal) = terminal_signal(status) {
                    return signal;
                }
            }
            self.follow_stop().await;
            self.lend();
            tokio::select! {
                _ = self.children.recv() => {}
                () = sleep(CHECK_EVERY) => {}
            }
        }
    }

    /// Ends the witness, and returns the terminal's signal if that has ended it first, or does so within `wait`.
    pub(super) async fn stop_watching(&mut self, wait: Duration) -> Option<Signal> {
        let mut witness = self.witness.take()?;
        let _ = timeout(wait, witness.wait()).await;
        let _ = witness.start_kill();
        terminal_signal(witness.wait().await.ok()?)
    }

    /// Stops this process's group if the terminal has stopped the command, and afterwards continues the command.
    async fn follow_stop(&mut self) {
        let stopped = waitid(WaitId::Pid(self.command), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG);
        let signal =
            stopped.ok().flatten().and_then(|status| Signal::from_named_raw(status.stopping_signal()?));
        let Some(signal @ (Signal::TSTP | Signal::TTIN | Signal::TTOU)) = signal else { return };
        if signal == Signal::TSTP {
            self.take_back();
            stop_own_group(signal).await;
        } else {
            self.is_wanted = true;
            let is_in_background = !self.is_held_by(getpgrp()) && !self.is_held_by(self.command);
            // Outside the session, the command's use of the terminal fails instead of stopping it for ever.
            if is_in_background && !stop_own_group(signal).await && setsid().is_err() {
                let _ = kill_process_group(self.command, Signal::KILL);
            }
        }
        self.lend();
        let _ = kill_process_group(self.command, Signal::CONT);
    }

    /// Does nothing while this process's job is in the background. A failure means that the command has just ended.
    fn lend(&mut self) {
        if !self.is_wanted {
            return;
        }
        if self.is_held_by(getpgrp()) {
            self.modes = self.modes.take().or_else(|| tcgetattr(&self.device).ok());
            let _ = tcsetpgrp(&self.device, self.command);
        }
        // In the background, it could be stopped with its group before it has started, and the start would never return.
        if self.witness.is_none() && self.is_held_by(self.command) {
            self.witness = start_witness(self.command).ok();
        }
    }

    /// Returns whether the command had the terminal. The shell has it already if a launcher has exited first.
    fn take_back(&self) -> bool {
        let has_ended = |group| test_kill_process_group(group) == Err(Errno::SRCH);
        tcgetpgrp(&self.device).is_ok_and(|holder| holder == self.command || has_ended(holder))
            && without_sigttou(|| tcsetpgrp(&self.device, getpgrp())).is_ok()
    }

    fn is_held_by(&self, group: Pid) -> bool {
        tcgetpgrp(&self.device) == Ok(group)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if self.take_back()
            && let Some(modes) = &self.modes
        {
            let _ = tcsetattr(&self.device, OptionalActions::Now, modes);
        }
    }
}

fn terminal_signal(status: ExitStatus) -> Option<Signal> {
    [Signal::INT, Signal::HUP].into_iter().find(|signal| status.signal() == Some(signal.as_raw()))
}

/// Returns once the shell has continued the job. Returns `false` if the system has discarded the signal, as it does when
/// the launcher has exited and no shell could continue the job.
async fn stop_own_group(signal: Signal) -> bool {
    let Ok(mut continued) = unix::signal(SignalKind::from_raw(Signal::CONT.as_raw())) else { return false };
    kill_current_process_group(signal).is_ok() && timeout(CONTINUED_WITHIN, continued.recv()).await.is_ok()
}

/// Starts a watchdog that is never given anything to watch, and so only waits for its stdin to close.
fn start_witness(group: Pid) -> io::Result<Child> {
    Command::from(watchdog::command()?).process_group(group.as_raw_nonzero().get()).spawn()
}

/// Runs a function that changes the terminal from the background, which would otherwise stop this process.
#[allow(unsafe_code, reason = "rustix has no stable way to block a signal")]
fn without_sigttou<T>(change: impl FnOnce() -> T) -> T {
    let mut blocked = std::mem::MaybeUninit::uninit();
    let mut before = std::mem::MaybeUninit::uninit();
    // SAFETY: each set is written before it is read, and these calls cannot fail with valid arguments.
    unsafe {
        libc::sigemptyset(blocked.as_mut_ptr());
        libc::sigaddset(blocked.as_mut_ptr(), libc::SIGTTOU);
        libc::pthread_sigmask(libc::SIG_BLOCK, blocked.as_ptr(), before.as_mut_ptr());
    }
    let result = change();
    // SAFETY: the last call has written `before`.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, before.as_ptr(), std::ptr::null_mut()) };
    result
}
