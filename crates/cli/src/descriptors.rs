//! Raises the soft limit on file descriptors and caps the number of connections to fit it.

use millpond_server::CONNECTIONS;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The descriptors reserved for the stores (several per open environment) and for the rest of the process.
const KEPT: u64 = 4_096;

/// Raises the soft descriptor limit to the hard limit. Returns the maximum number of connections: `wanted`,
/// or fewer if the limit is too low. If connections used up the descriptors, no environment could be opened.
pub(crate) fn connections_that_fit(wanted: usize) -> usize {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, ..limit };
    let limit = if setrlimit(Resource::Nofile, raised).is_ok() { raised } else { limit };
    let Some(descriptors) = limit.current else { return wanted };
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
}
