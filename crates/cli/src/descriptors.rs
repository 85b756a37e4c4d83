//! Raises the soft limit on file descriptors, and caps the number of connections and open environments to fit it.

use millpond_runtime::{EngineSettings, OpenLimits};
use millpond_server::CONNECTIONS;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The descriptors reserved for the stores (several per open environment) and for the rest of the process.
const KEPT: u64 = 4_096;
/// The descriptors of an open SQLite environment under load, and of one with a single reader.
const BUSY_ENVIRONMENT: usize = 16;
const QUIET_ENVIRONMENT: usize = 8;
/// The descriptors of the rest of the process, and of a few connections.
const PROCESS: usize = 64;

/// Raises the soft descriptor limit to the hard limit. Returns the limit, unless there is none.
fn raise_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, ..limit };
    if setrlimit(Resource::Nofile, raised).is_ok() { raised.current } else { limit.current }
}

/// Returns the limits on open SQLite environments, for a server that wants this many connections.
pub(crate) fn environments_that_fit(connections: usize) -> Option<OpenLimits> {
    let descriptors = raise_limit()?;
    let limits = open_limits(descriptors, connections);
    if limits.soft < EngineSettings::default().environments_open {
        tracing::info!(
            descriptors,
            environments = limits.soft,
            "idle environments are closed early: too few descriptors"
        );
    }
    Some(limits)
}

/// The soft limit leaves room for every connection. Environments that are in use may take most of that room too, since
/// few servers reach their connection limit.
fn open_limits(descriptors: u64, connections: usize) -> OpenLimits {
    let [all, for_connections] =
        [descriptors, fit(descriptors)].map(|count| count.try_into().unwrap_or(usize::MAX));
    let soft = (all.saturating_sub(connections.min(for_connections)) / BUSY_ENVIRONMENT).max(1);
    OpenLimits { soft, hard: soft.max(all.saturating_sub(PROCESS) / QUIET_ENVIRONMENT) }
}

/// Returns the maximum number of connections: `wanted`, or fewer if the limit is too low. If connections used up the
/// descriptors, no environment could be opened.
pub(crate) fn connections_that_fit(wanted: usize) -> usize {
    let Some(descriptors) = raise_limit() else { return wanted };
    let fit = usize::try_from(fit(descriptors)).unwrap_or(usize::MAX);
    if fit < wanted && wanted == CONNECTIONS {
        tracing::info!(
            descriptors,
            connections = fit,
            "default connection limit lowered: too few descriptors"
        );
    } else if fit < wanted {
        tracing::warn!(
            descriptors,
            wanted,
            connections = fit,
            "configured connection limit lowered: too few descriptors"
        );
    }
    wanted.min(fit)
}

/// Returns the number of descriptors left for connections after the reserve, which takes at most half.
fn fit(descriptors: u64) -> u64 {
    descriptors.saturating_sub(KEPT).max(descriptors / 2).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_are_kept_for_the_stores() {
        assert_eq!([1_024, 8_192, 10_000, 1_048_576].map(fit), [512, 4_096, 5_904, 1_044_480]);
        assert_eq!(fit(0), 1);
    }

    #[test]
    fn open_environments_follow_the_limit() {
        let limits = |descriptors| open_limits(descriptors, CONNECTIONS);
        assert_eq!(limits(0), OpenLimits { soft: 1, hard: 1 });
        assert_eq!(limits(1_024), OpenLimits { soft: 32, hard: 120 });
        assert_eq!(limits(8_192).soft, EngineSettings::default().environments_open);
        assert_eq!(open_limits(1_024, 64).soft, 60);
    }
}
