//! The process groups of a running command. They are killed unless the command ends first, by the
//! [watchdog](super::watchdog) if the worker cannot.
//!
//! A command has its own group, and its descendants can start others, as `setsid` and `timeout` do. Those are found
//! through Linux's `/proc`, as long as their parents live.

use std::fs;
use std::path::Path;

use rustix::process::{Pid, Signal, getpgid, kill_process_group, test_kill_process_group};
use tokio::process::Child;

use super::watchdog;

/// A command's process groups, killed on drop unless `let_go` was called.
pub(crate) struct Groups(Vec<Pid>);

impl Groups {
    pub(crate) fn of(child: &Child) -> Self {
        let mut groups = Self(Vec::new());
        if let Some(own) = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)) {
            groups.add(own);
        }
        groups
    }

    /// Takes over a group of a worker that has died.
    pub(super) fn adopt(group: Pid) -> Self {
        Self(vec![group])
    }

    fn add(&mut self, group: Pid) {
        watchdog::watch(group);
        self.0.push(group);
    }

    /// Adds the groups that descendants have started. This precedes a signal, because a process loses its children when it exits.
    pub(crate) fn find_descendants(&mut self) {
        self.forget_empty();
        for group in self.started_by_descendants() {
            self.add(group);
        }
    }

    pub(crate) fn signal(&mut self, signal: Signal) {
        self.find_descendants();
        for group in &self.0 {
            // The group may already be empty.
            let _ = kill_process_group(*group, signal);
        }
    }

    pub(crate) fn have_processes(&mut self) -> bool {
        self.forget_empty();
        !self.0.is_empty()
    }

    /// Drops the groups without a process, because another process can get their IDs.
    fn forget_empty(&mut self) {
        self.0.retain(|group| {
            let has_processes = test_kill_process_group(*group).is_ok();
            if !has_processes {
                watchdog::forget(*group);
            }
            has_processes
        });
    }

    pub(super) fn let_go(&mut self) {
        self.0.drain(..).for_each(watchdog::forget);
    }

    /// Returns the further groups that descendants of these groups' leaders lead.
    fn started_by_descendants(&self) -> Vec<Pid> {
        let (mut parents, mut found) = (self.0.clone(), Vec::new());
        while let Some(parent) = parents.pop() {
            for child in children(parent).into_iter().filter(|child| !self.0.contains(child)) {
                // Other processes may use it, and it drains and exits by itself once its parent has.
                if is_attached_server(child) {
                    continue;
                }
                if getpgid(Some(child)) == Ok(child) {
                    found.push(child);
                }
                parents.push(child);
            }
        }
        found
    }
}

impl Drop for Groups {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        self.let_go();
    }
}

/// Returns the children of all threads of a process, or none if the system does not list them.
fn children(parent: Pid) -> Vec<Pid> {
    // The `/proc` of another PID namespace has other processes under the same IDs.
    let own_id = std::process::id().to_string();
    if !fs::read_link("/proc/self").is_ok_and(|target| target == Path::new(&own_id)) {
        return Vec::new();
    }
    let Ok(threads) = fs::read_dir(format!("/proc/{parent}/task")) else { return Vec::new() };
    let mut children = Vec::new();
    for thread in threads.flatten() {
        let list = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        children.extend(list.split_whitespace().filter_map(parse_id));
    }
    children
}

fn is_attached_server(process: Pid) -> bool {
    fs::read(format!("/proc/{process}/cmdline")).is_ok_and(|line| line.ends_with(b"\0serve\0--attached\0"))
}

/// Parses the ID of a process or group. It is never 1, because a signal to that group reaches every process.
pub(super) fn parse_id(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse::<i32>().ok().filter(|id| *id > 1)?)
}

#[cfg(test)]
mod tests {
    use std::mem::ManuallyDrop;
    use std::os::unix::process::CommandExt as _;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_group_is_forgotten_once_it_is_empty() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).process_group(0).spawn().expect("it runs");
        // A failure must not signal an ID that is free again.
        let mut groups = ManuallyDrop::new(Groups::adopt(Pid::from_child(&child)));
        assert!(groups.have_processes());
        // Waiting closes its stdin.
        child.wait().expect("it ends");
        assert!(!groups.have_processes() && groups.0.is_empty());
    }

    #[test]
    fn only_the_id_of_an_ordinary_process_is_parsed() {
        assert_eq!(parse_id("4711"), Pid::from_raw(4711));
        assert!(["1", "0", "-1", "-4711", "", "x"].into_iter().all(|text| parse_id(text).is_none()));
    }
}
