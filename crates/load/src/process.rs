//! CPU time and memory use of processes, read from `/proc`.

use std::fs;

/// A set of processes whose resource use is summed.
#[derive(Clone, Copy, Debug)]
pub enum Processes {
    /// The current process.
    Own,
    /// One process, by ID.
    One(u32),
    /// A process group, for a server that is started by scripts or has several processes.
    Group(u32),
    /// A process and its children, including those that have exited, such as PostgreSQL's postmaster.
    Tree(u32),
    /// A server, and the postmaster of its PostgreSQL.
    WithDatabase(u32, u32),
}

impl Processes {
    /// Returns the queue server alone, or `None` if the queue consists only of PostgreSQL and its clients.
    pub fn server(self) -> Option<Self> {
        match self {
            Self::Tree(_) => None,
            Self::WithDatabase(server, _) => Some(Self::One(server)),
            other => Some(other),
        }
    }

    /// Returns PostgreSQL alone, if it is part of the set.
    pub fn database(self) -> Option<Self> {
        match self {
            Self::Tree(first) | Self::WithDatabase(_, first) => Some(Self::Tree(first)),
            _ => None,
        }
    }

    /// Returns the CPU time so far, in microseconds. The kernel counts in ticks, usually of 10 ms.
    pub fn cpu_micros(self) -> u64 {
        let ended = match self {
            Self::Tree(first) | Self::WithDatabase(_, first) => ticks_of_ended(&first.to_string()),
            _ => 0,
        };
        let ticks: u64 = self.ids().iter().map(|id| ticks(id)).sum::<u64>() + ended;
        ticks * 1_000_000 / rustix::param::clock_ticks_per_second().max(1)
    }

    /// Returns the sum of each process's peak resident memory (`VmHWM`), in KiB.
    pub fn peak_memory_kib(self) -> u64 {
        self.ids().iter().map(|id| status_kib(id, "VmHWM:")).sum()
    }

    /// Returns the current resident memory (`VmRSS`), in KiB.
    pub fn memory_kib(self) -> u64 {
        self.ids().iter().map(|id| status_kib(id, "VmRSS:")).sum()
    }

    fn ids(self) -> Vec<String> {
        match self {
            Self::Own => vec!["self".to_owned()],
            Self::One(id) => vec![id.to_string()],
            Self::Group(group) => those_with(GROUP, group),
            Self::Tree(first) => tree(first),
            Self::WithDatabase(server, first) => [vec![server.to_string()], tree(first)].concat(),
        }
    }
}

/// Field indexes in the result of [`stat`].
const PARENT: usize = 1;
const GROUP: usize = 2;

fn tree(first: u32) -> Vec<String> {
    [vec![first.to_string()], those_with(PARENT, first)].concat()
}

fn those_with(field: usize, value: u32) -> Vec<String> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let processes = names.filter(|name| name.bytes().all(|byte| byte.is_ascii_digit()));
    processes.filter(|id| stat_field(&stat(id), field) == Some(u64::from(value))).collect()
}

/// Returns the fields of `/proc/ID/stat` after the process name, which may contain any character.
fn stat(id: &str) -> String {
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
    stat.rsplit(')').next().unwrap_or_default().to_owned()
}

fn stat_field(stat: &str, index: usize) -> Option<u64> {
    stat.split_ascii_whitespace().nth(index)?.parse().ok()
}

/// Returns utime plus stime.
fn ticks(id: &str) -> u64 {
    let stat = stat(id);
    stat_field(&stat, 11).unwrap_or(0) + stat_field(&stat, 12).unwrap_or(0)
}

/// Returns cutime plus cstime, the CPU time of reaped children.
fn ticks_of_ended(id: &str) -> u64 {
    let stat = stat(id);
    stat_field(&stat, 13).unwrap_or(0) + stat_field(&stat, 14).unwrap_or(0)
}

fn status_kib(id: &str, name: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|line| line.split_ascii_whitespace().next()?.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_is_found_by_its_id_and_in_its_group() {
        let group = rustix::process::getpgrp().as_raw_nonzero().get();
        let group = Processes::Group(u32::try_from(group).expect("ids are positive"));
        assert!(group.ids().contains(&std::process::id().to_string()));
        let parent = std::os::unix::process::parent_id();
        assert!(Processes::Tree(parent).ids().contains(&std::process::id().to_string()));
        assert!(Processes::One(std::process::id()).peak_memory_kib() > 0);
        assert!(Processes::Own.memory_kib() > 0);
    }
}
