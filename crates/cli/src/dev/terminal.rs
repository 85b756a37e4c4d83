//! Job control for the command of `millpond dev`, which has its own process group.
//!
//! The command gets the terminal once it has been stopped for using it. Until then, the programs that share this process's
//! group keep it, such as a pager or the other scripts of a launcher. Afterwards, the terminal signals only the command, and
//! Ctrl-C and Ctrl-Z are passed on to this process's group.

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use rustix::fs::{Mode, OFlags, open};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, getpgid, getpgrp, getpid, kill_current_process_group, kill_process,
    kill_process_group, setsid, test_kill_process_group, waitid,
};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Duration, sleep, timeout};

use crate::commands::work::watchdog;

/// No signal reports that a shell has brought a running job to the foreground.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// How long the SIGCONT that has ended a stop can take to be reported.
const CONTINUED_WITHIN: Duration = Duration::from_secs(1);

/// The controlling terminal before the command has started. From here on, a Ctrl-Z waits until it can be passed on.
pub(super) struct Opened {
    device: OwnedFd,
    witness: Option<Child>,
    children: unix::Signal,
    suspensions: unix::Signal,
}

impl Opened {
    /// Returns `None` if this process has no controlling terminal.
    pub(super) fn new() -> Option<Self> {
        let device = open("/dev/tty", OFlags::RDWR | OFlags::CLOEXEC, Mode::empty()).ok()?;
        let witness = start_witness().ok();
        let children = unix::signal(SignalKind::child()).ok()?;
        let suspensions = unix::signal(SignalKind::from_raw(Signal::TSTP.as_raw())).ok()?;
        Some(Self { device, witness, children, suspensions })
    }

    pub(super) fn share_with(self, command: Pid) -> Terminal {
        let Self { device, witness, children, suspensions } = self;
        let place = Place::Outside;
        Terminal { device, command, is_wanted: false, modes: None, witness, place, children, suspensions }
    }
}

/// Where the witness is, relative to the command's group.
#[derive(PartialEq)]
enum Place {
    Outside,
    Joining,
    Inside,
}

/// The controlling terminal. Dropping this takes it back from the command.
pub(super) struct Terminal {
    device: OwnedFd,
    /// The command's process, which leads its group.
    command: Pid,
    /// Whether the command has tried to use it.
    is_wanted: bool,
    /// Its modes before the command first had it. A command that is killed cannot restore them.
    modes: Option<Termios>,
    /// An idle process in the command's group, which shows the terminal's signals although the command may handle them.
    witness: Option<Child>,
    place: Place,
    children: unix::Signal,
    suspensions: unix::Signal,
}

impl Terminal {
    /// Keeps the terminal with the command, and returns the next SIGINT or SIGHUP that it has sent there.
    pub(super) async fn signalled(&mut self) -> Signal {
        loop {
            if let Some(status) = self.witness.as_mut().and_then(|witness| witness.try_wait().ok()?) {
                self.witness = None;
                if let Some(signal) = self.signal_that_ended(status) {
                    return signal;
                }
            }
            if self.witness.is_none() {
                self.witness = start_witness().ok();
                self.place = Place::Outside;
            }
            self.follow_stop().await;
            self.place_witness().await;
            self.lend();
            tokio::select! {
                _ = self.children.recv() => {}
                _ = self.suspensions.recv() => {
                    let _ = kill_process_group(self.command, Signal::TSTP);
                    let _ = with_default_sigtstp(|| kill_process(getpid(), Signal::TSTP));
                    self.resume();
                }
                () = sleep(CHECK_EVERY) => {}
            }
        }
    }

    /// Ends the witness, and returns the terminal's signal if that has ended it first, or does so within `wait`.
    pub(super) async fn stop_watching(&mut self, wait: Duration) -> Option<Signal> {
        let mut witness = self.witness.take()?;
        // Waiting would close it, which ends the witness.
        let _input = witness.stdin.take();
        let _ = timeout(wait, witness.wait()).await;
        let _ = witness.start_kill();
        self.signal_that_ended(witness.wait().await.ok()?)
    }

    /// Takes the witness a step towards the command's group. It joins by itself, since a stop before its `exec` would
    /// block this process.
    async fn place_witness(&mut self) {
        match self.place {
            Place::Outside => {
                let Some(input) = self.witness.as_mut().and_then(|witness| witness.stdin.as_mut()) else {
                    return;
                };
                // A failure means that it has ended, and it is replaced.
                let _ = input.write_all(format!("={}\n", self.command).as_bytes()).await;
                self.place = Place::Joining;
            }
            Place::Joining if self.witness_id().is_some_and(|id| getpgid(Some(id)) == Ok(self.command)) => {
                self.place = Place::Inside;
                // The group may have been stopped before the witness could show it. The witness must not continue it:
                // it may start only after a Ctrl-Z, which it would undo.
                self.resume();
            }
            Place::Joining | Place::Inside => {}
        }
    }

    /// Stops this process's group if the terminal has stopped the command, and afterwards continues the command.
    async fn follow_stop(&mut self) {
        let witnessed = self.witness_id().and_then(|witness| {
            let signal = new_stop(witness)?;
            // Whether Ctrl-Z stops the command is up to the command.
            let _ = kill_process(witness, Signal::CONT);
            Some(signal).filter(|signal| [Signal::TTIN, Signal::TTOU].contains(signal))
        });
        match new_stop(self.command).or(witnessed) {
            // A program that handles Ctrl-Z may stop itself with SIGSTOP.
            Some(Signal::TSTP | Signal::STOP) if self.take_back() => {
                let _ = with_default_sigtstp(|| kill_current_process_group(Signal::TSTP));
            }
            Some(signal @ (Signal::TTIN | Signal::TTOU)) => {
                self.is_wanted = true;
                let is_in_background = !self.is_held_by(getpgrp()) && !self.is_held_by(self.command);
                // Outside the session, the command's use of the terminal fails instead of stopping it for ever.
                if is_in_background && !stop_own_group(signal).await && setsid().is_err() {
                    let _ = kill_process_group(self.command, Signal::KILL);
                }
            }
            _ => return,
        }
        self.resume();
    }

    /// Returns the terminal's signal that has ended a witness. Without the terminal, only the command can have sent one.
    fn signal_that_ended(&self, witness: ExitStatus) -> Option<Signal> {
        let has_ended = |signal: &Signal| witness.signal() == Some(signal.as_raw());
        [Signal::INT, Signal::HUP].into_iter().find(has_ended).filter(|_| self.is_wanted)
    }

    fn witness_id(&self) -> Option<Pid> {
        Pid::from_raw(i32::try_from(self.witness.as_ref()?.id()?).ok()?)
    }

    fn resume(&mut self) {
        self.lend();
        let _ = kill_process_group(self.command, Signal::CONT);
    }

    /// Does nothing while this process's job is in the background. A failure means that the command has just ended.
    fn lend(&mut self) {
        let is_watched = self.witness.is_none() || self.place == Place::Inside;
        if self.is_wanted && is_watched && self.is_held_by(getpgrp()) {
            self.modes = self.modes.take().or_else(|| tcgetattr(&self.device).ok());
            let _ = tcsetpgrp(&self.device, self.command);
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

/// Returns once the shell has continued the job. Returns `false` if the system has discarded the signal, as it does when
/// the launcher has exited and no shell could continue the job.
async fn stop_own_group(signal: Signal) -> bool {
    let Ok(mut continued) = unix::signal(SignalKind::from_raw(Signal::CONT.as_raw())) else { return false };
    kill_current_process_group(signal).is_ok() && timeout(CONTINUED_WITHIN, continued.recv()).await.is_ok()
}

/// Returns the signal that has stopped a child since the last call.
fn new_stop(child: Pid) -> Option<Signal> {
    let status = waitid(WaitId::Pid(child), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG).ok()??;
    Signal::from_named_raw(status.stopping_signal()?)
}

/// Starts a watchdog that has nothing to watch.
fn start_witness() -> io::Result<Child> {
    Command::from(watchdog::command()?).spawn()
}

/// Runs a function that changes the terminal from the background, which would otherwise stop this process.
#[allow(unsafe_code, reason = "rustix has no stable way to block a signal")]
fn without_sigttou<T>(change: impl FnOnce() -> T) -> T {
    let mut blocked = MaybeUninit::uninit();
    let mut before = MaybeUninit::uninit();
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

/// Runs a function that suspends this process, which otherwise handles SIGTSTP. Unlike SIGSTOP, that signal is discarded
/// where no shell could continue the process.
#[allow(unsafe_code, reason = "tokio cannot remove a handler")]
fn with_default_sigtstp<T>(suspend: impl FnOnce() -> T) -> T {
    let mut handler = MaybeUninit::uninit();
    // SAFETY: an action of zeros is the default one, and the call cannot fail for this signal.
    unsafe { libc::sigaction(libc::SIGTSTP, MaybeUninit::zeroed().as_ptr(), handler.as_mut_ptr()) };
    let result = suspend();
    // SAFETY: the last call has written `handler`.
    unsafe { libc::sigaction(libc::SIGTSTP, handler.as_ptr(), std::ptr::null_mut()) };
    result
}
