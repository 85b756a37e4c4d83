//! Identifies this process so that a successor on the same machine can detect that it has exited.

use std::fs;

/// Returns the host name and process ID, for display.
pub(crate) fn name() -> String {
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!("{} process {}", host.trim(), std::process::id())
}

/// Returns this process's boot ID, PID namespace, PID and start time, or an empty string if they are unavailable.
pub(crate) fn this() -> String {
    let told = || {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        let namespace = fs::read_link("/proc/self/ns/pid").ok()?;
        let number = std::process::id();
        Some(format!("{} {} {number} {}", boot.trim(), namespace.display(), state_of(number)?.1))
    };
    told().unwrap_or_default()
}

/// Returns whether a process that [`this`] described ran on this machine and has exited. Returns `false` if
/// in doubt.
pub(crate) fn is_gone(described: &str) -> bool {
    let (this, other) = (this(), parts(described));
    let (Some((place, ..)), Some((other_place, number, start))) = (parts(&this), other) else { return false };
    place == other_place
        && (state_of(number).is_some_and(|(lives, running)| !lives || running != start) || is_unknown(number))
}

/// Returns whether a process that [`this`] described is known to be on another machine or in another container.
pub(crate) fn is_elsewhere(described: &str) -> bool {
    parts(&this()).zip(parts(described)).is_some_and(|(own, other)| own.0 != other.0)
}

/// Returns whether no process has this PID. An unreadable `/proc` entry proves nothing, because some systems
/// hide other users' processes.
fn is_unknown(number: u32) -> bool {
    let number = i32::try_from(number).ok().and_then(rustix::process::Pid::from_raw);
    number.is_some_and(|number| rustix::process::test_kill_process(number) == Err(rustix::io::Errno::SRCH))
}

fn parts(described: &str) -> Option<(&str, u32, u64)> {
    let (rest, start) = described.rsplit_once(' ')?;
    let (place, number) = rest.rsplit_once(' ')?;
    Some((place, number.parse().ok()?, start.parse().ok()?))
}

/// Returns whether a process is alive rather than a zombie, and its start time in ticks since boot. Returns
/// `None` if they are unavailable.
fn state_of(number: u32) -> Option<(bool, u64)> {
    // The main thread's file has the same values as the process's. qemu-user fakes the process's with the start of the
    // calling thread, so a server would take itself for a process that has exited.
    let status = fs::read_to_string(format!("/proc/{number}/task/{number}/stat")).ok()?;
    // The name, in parentheses, can contain any character.
    let mut fields = status.rsplit_once(')')?.1.split_whitespace();
    let lives = fields.next()? != "Z";
    Some((lives, fields.nth(18)?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exited_process_is_gone_and_a_remote_one_may_be_running() {
        assert!(!is_gone(&this()));
        let mut child = std::process::Command::new("true").spawn().expect("it starts");
        let (place, ..) = parts(&this()).map(|(place, ..)| (place.to_owned(),)).expect("this system tells");
        let described = format!("{place} {} {}", child.id(), u64::MAX);
        assert!(is_gone(&described), "another process has its number, or none");
        child.wait().expect("it ends");
        assert!(is_gone(&described));
        assert!(!is_gone(&format!("elsewhere {} 1", u32::MAX)));
        assert!(!is_gone("") && !is_gone("nonsense"));
    }

    #[test]
    fn a_process_that_cannot_be_inspected_is_not_gone() {
        assert!(!is_unknown(std::process::id()));
        // PID 1 belongs to another user, unless the test runs as root.
        assert!(!is_unknown(1));
        assert!(!is_unknown(0), "no number of a process");
    }
}
