//! The options of `millpond serve` that suit it to a container: a platform's port, a late database and a missing volume.

use std::path::Path;
use std::time::{Duration, Instant};

use clap::Args;
use millpond_server::StopSignals;
use millpond_server::config::{DEFAULT_LISTEN, Database};
use millpond_store::{Outage, StoreCause, StoreError};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::serve_arguments::ArgumentError;
use crate::wiring;

const CONNECT_EVERY: Duration = Duration::from_millis(500);
/// The causes that end without a change of the settings.
const PASSING: [StoreCause; 4] = [
    StoreCause::LockTimeout,
    StoreCause::PoolExhausted,
    StoreCause::TooManyConnections,
    StoreCause::Unreachable,
];

#[derive(Debug, Args)]
pub(crate) struct ListenArguments {
    /// Address to listen on; any but a loopback address needs an admin key; port 0 picks a free port
    #[arg(long, env = "MILLPOND_LISTEN", default_value = DEFAULT_LISTEN, value_name = "ADDRESS:PORT")]
    listen: String,

    /// Environment variable, such as PORT, that replaces the port of --listen if it is set
    #[arg(long, env = "MILLPOND_PORT_VARIABLE", value_name = "NAME")]
    port_variable: Option<String>,
}

impl ListenArguments {
    pub(crate) fn address(&self) -> Result<String, ArgumentError> {
        let given = self.port_variable.as_ref().and_then(|name| Some((name, std::env::var_os(name)?)));
        let (Some((name, value)), Some((host, _))) = (given, self.listen.rsplit_once(':')) else {
            return Ok(self.listen.clone());
        };
        let port = value.to_str().and_then(|text| text.parse::<u16>().ok());
        let refusal =
            || ArgumentError(format!("{name} is {:?}, expected a port up to 65535", value.to_string_lossy()));
        Ok(format!("{host}:{}", port.ok_or_else(refusal)?))
    }
}

/// How a wait for the database has ended.
pub(crate) enum Waited {
    /// The server can try to start. It reports any error itself.
    Enough,
    UntilStopped,
    /// The schema is still locked, and starting would only wait once more.
    InVain(StoreError),
}

/// Waits for up to `longest` while the database is unreachable, starting, at its connection limit or being migrated.
pub(crate) async fn wait_for_database(
    database: &Database,
    longest: Duration,
    signals: &mut StopSignals,
) -> Waited {
    let wait = async {
        let (begun, mut outage) = (Instant::now(), Outage::default());
        while begun.elapsed() < longest {
            let database = database.clone();
            let Ok(Err(error)) = spawn_blocking(move || wiring::prepare_database(&database)).await else {
                return Waited::Enough;
            };
            if !error.known_cause().is_some_and(|cause| PASSING.contains(&cause)) {
                return Waited::Enough;
            }
            if error.known_cause() == Some(StoreCause::LockTimeout)
                && begun.elapsed() + CONNECT_EVERY >= longest
            {
                return Waited::InVain(error);
            }
            if outage.failed(begun.elapsed()).is_some() {
                tracing::warn!(error = error.detail(), "waiting for the database");
            }
            sleep(CONNECT_EVERY).await;
        }
        Waited::Enough
    };
    tokio::select! {
        waited = wait => waited,
        () = signals.received() => Waited::UntilStopped,
    }
}

pub(crate) fn warn_without_volume(directory: &Path) {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let absolute = std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
    let existing = absolute.ancestors().find_map(|path| path.canonicalize().ok());
    if !existing.is_some_and(|path| is_on_volume(&path, &mounts)) {
        tracing::warn!(
            directory = %directory.display(),
            "the data directory is not on a volume, so its jobs are lost with the container: mount one there, or set \
             MILLPOND_DATABASE_URL"
        );
    }
}

/// Returns whether the innermost mount that contains `path` is neither the root nor in memory.
fn is_on_volume(path: &Path, mountinfo: &str) -> bool {
    let mounts = mountinfo.lines().filter_map(|line| {
        let (mount, source) = line.split_once(" - ")?;
        Some((mount.split(' ').nth(4)?.replace(r"\040", " "), source.split(' ').next()?))
    });
    let innermost = mounts.filter(|(point, _)| path.starts_with(point)).max_by_key(|(point, _)| point.len());
    innermost.is_some_and(|(point, kind)| point != "/" && kind != "tmpfs")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mount_that_outlives_the_container_is_a_volume() {
        let mounts = r"1 0 0:1 / / rw - overlay overlay rw
2 1 8:1 /volumes/a /var/lib/mill\040pond rw shared:1 - ext4 /dev/sda1 rw
3 2 0:2 / /var/lib/mill\040pond/memory rw - tmpfs tmpfs rw";
        for (path, expected) in [
            ("/var/lib/mill pond", true),
            ("/var/lib/mill pond/data", true),
            ("/var/lib/mill pond/memory", false),
            ("/var/lib/mill pond2", false),
        ] {
            assert_eq!(is_on_volume(Path::new(path), mounts), expected, "{path}");
        }
        assert!(!is_on_volume(Path::new("/data"), ""));
    }
}
