//! A second process that kills the running commands when the worker dies, even by SIGKILL.
//!
//! The worker writes `+GROUP` to the watchdog's stdin when a command starts, and `-GROUP` when it has ended. Only the
//! worker holds that pipe, so it closes when the worker exits. Linux's `PR_SET_PDEATHSIG` would reach only the command
//! itself, and none of its children.
//!
//! `=GROUP` makes it join a group, so that its parent sees the signals that a terminal sends there.

use std::collections::HashSet;
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::process::{Pid, setpgid};

use super::groups::{Groups, parse_id};

/// The first argument that makes the binary run as a watchdog.
pub(crate) const ARGUMENT: &str = "__watchdog";
/// Its process name. Without `millpond` in it, the watchdog survives a kill of the worker by name.
const NAME: &str = "work-watchdog";

/// The watchdog of this process, which runs one worker at a time.
static PROCESS: Mutex<Option<Child>> = Mutex::new(None);

/// The worker's handle on its watchdog. Dropping it ends the watchdog and waits for it.
pub(crate) struct Watchdog(());

impl Watchdog {
    pub(crate) fn start() -> io::Result<Self> {
        let child = command()?.spawn()?;
        *process() = Some(child);
        Ok(Self(()))
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        let Some(mut child) = process().take() else { return };
        // This closes its stdin first. In a container without an init, an orphan would remain as a zombie.
        let _ = child.wait();
    }
}

pub(crate) fn command() -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command
        .arg0(NAME)
        .arg(ARGUMENT)
        .env_remove(crate::access_arguments::ADMIN_KEY)
        .env_remove(crate::region_arguments::REGION_KEY);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    // It must survive Ctrl-C, and a kill of the worker's process group.
    command.process_group(0);
    Ok(command)
}

/// Has a process group killed if the worker dies.
pub(super) fn watch(group: Pid) {
    send(&format!("+{group}\n"));
}

/// Reverses [`watch`], before another process can get the same ID.
pub(super) fn forget(group: Pid) {
    send(&format!("-{group}\n"));
}

fn send(line: &str) {
    if let Some(pipe) = process().as_mut().and_then(|child| child.stdin.as_mut()) {
        // The worker continues if its watchdog has been killed.
        let _ = pipe.write_all(line.as_bytes());
    }
}

fn process() -> MutexGuard<'static, Option<Child>> {
    PROCESS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs the watchdog until the worker has exited.
pub(crate) fn run() -> ExitCode {
    // `pkill` and `killall` match this name on Linux. Other systems have no such file.
    let _ = std::fs::write("/proc/self/comm", NAME);
    let mut running = HashSet::new();
    for line in io::stdin().lines().map_while(Result::ok) {
        if let Some(group) = line.strip_prefix('+').and_then(parse_id) {
            running.insert(group);
        } else if let Some(group) = line.strip_prefix('-').and_then(parse_id) {
            running.remove(&group);
        } else if let Some(group) = line.strip_prefix('=').and_then(parse_id) {
            let _ = setpgid(None, Some(group));
        }
    }
    // There is no grace period, because the leases are no longer extended and a payload may have been cut short.
    for group in running {
        drop(Groups::adopt(group));
    }
    ExitCode::SUCCESS
}
