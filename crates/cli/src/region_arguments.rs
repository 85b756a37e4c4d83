//! The options of `millpond serve` for regions.

use std::path::PathBuf;

use clap::Args;
use millpond_server::config::{RawRegions, Secret};

/// There is no flag for this, because other users can read a process's arguments.
pub(crate) const REGION_KEY: &str = "MILLPOND_REGION_KEY";

#[derive(Debug, Args)]
#[command(next_help_heading = "Regions")]
pub(crate) struct RegionArguments {
    /// Name of this server's region, such as iad1
    #[arg(long, env = "MILLPOND_REGION", value_name = "REGION")]
    region: Option<String>,

    /// Another region, to which requests for /r/REGION are forwarded; can be repeated
    #[arg(
        long,
        env = "MILLPOND_PEER_REGION",
        value_delimiter = ',',
        value_name = "REGION=URL",
        requires = "region"
    )]
    peer_region: Vec<String>,

    /// Hold the Vercel sends of this region while it is down, and relocate them afterwards; can be repeated
    #[arg(
        long,
        env = "MILLPOND_DEFER_FOR",
        value_delimiter = ',',
        value_name = "REGION",
        requires = "peer_region"
    )]
    defer_for: Vec<String>,

    /// Maximum total size of the sends held for other regions; exceeding it fails with deferred_limit [default: 1 GiB]
    #[arg(long, env = "MILLPOND_MAX_DEFERRED_BYTES", value_name = "BYTES", requires = "peer_region")]
    max_deferred_bytes: Option<u64>,

    /// File that holds the key with which sends are relocated, instead of MILLPOND_REGION_KEY
    #[arg(long, env = "MILLPOND_REGION_KEY_FILE", value_name = "FILE", requires = "peer_region")]
    region_key_file: Option<PathBuf>,
}

impl RegionArguments {
    pub(crate) fn settings(self) -> Option<RawRegions> {
        Some(RawRegions {
            name: self.region?,
            peers: self.peer_region,
            defer_for: self.defer_for,
            deferred_bytes: self.max_deferred_bytes,
            key: std::env::var_os(REGION_KEY).map(|key| Secret(key.to_string_lossy().into_owned())),
            key_file: self.region_key_file,
        })
    }
}
