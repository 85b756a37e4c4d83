//! Settings of a server that is one of several regions.

use std::path::PathBuf;

use millpond_runtime::environment::EnvironmentSettings;

use super::access::read_key;
use super::sharing::check_url;
use super::{Secret, SettingsError, is_region};

/// The environment in which a server holds the sends of other regions.
pub const HOLDING_ENVIRONMENT: &str = "orgs/millpond/projects/regions/envs/deferred";
/// The maximum number of other regions.
pub const PEER_REGIONS_MAX: usize = 100;
/// The default size of all the sends that are held.
const DEFERRED_BYTES: u64 = 1 << 30;

/// Unvalidated [`RegionSettings`].
#[derive(Clone, Debug, Default)]
pub struct RawRegions {
    /// This server's region.
    pub name: String,
    /// The others, each as `REGION=URL`.
    pub peers: Vec<String>,
    /// The regions whose sends are held while they are down.
    pub defer_for: Vec<String>,
    /// See [`RegionSettings::deferred_bytes`]. Default: 1 GiB.
    pub deferred_bytes: Option<u64>,
    /// See [`RegionSettings::key`].
    pub key: Option<Secret>,
    /// A file that holds that key.
    pub key_file: Option<PathBuf>,
}

/// A server's region, and the others that it knows.
#[derive(Clone, Debug)]
pub struct RegionSettings {
    /// This server's region.
    pub name: String,
    /// The others.
    pub peers: Vec<PeerRegion>,
    /// The maximum size of the sends that are held for all regions together: 1 or more.
    pub deferred_bytes: u64,
    /// The key with which sends are relocated.
    pub key: Option<Secret>,
}

/// Another region.
#[derive(Clone, Debug)]
pub struct PeerRegion {
    /// Its name.
    pub name: String,
    /// The origin of its servers.
    pub url: String,
    /// Whether its sends are held while it is down.
    pub defers: bool,
}

impl RawRegions {
    /// Validates the settings.
    pub fn resolve(self) -> Result<RegionSettings, SettingsError> {
        self.check().map_err(SettingsError::Regions)
    }

    fn check(self) -> Result<RegionSettings, String> {
        check_name("region", &self.name)?;
        if self.peers.len() > PEER_REGIONS_MAX {
            return Err(format!(
                "peer-region has {} regions, expected at most {PEER_REGIONS_MAX}",
                self.peers.len()
            ));
        }
        let mut peers: Vec<PeerRegion> = Vec::new();
        for text in &self.peers {
            let expected = "expected REGION=URL with only http:// or https://, a host and a port, like fra1=https://fra1.internal:8400";
            let (name, url) =
                text.trim().split_once('=').ok_or_else(|| format!("peer-region has no `=`, {expected}"))?;
            check_name("peer-region", name)?;
            let url = check_url(url.to_owned())
                .map_err(|shown| format!("peer-region {name} is {shown:?}, {expected}"))?;
            if peers.iter().any(|peer| peer.name == name) {
                return Err(format!("peer-region names {name} twice, expected one URL for each region"));
            }
            let defers = self.defer_for.iter().any(|own| own.trim() == name);
            peers.push(PeerRegion { name: name.to_owned(), url, defers });
        }
        if let Some(name) =
            self.defer_for.iter().find(|name| peers.iter().all(|peer| peer.name != name.trim()))
        {
            return Err(format!("defer-for is {name:?}, expected a region that --peer-region names"));
        }
        // So that all regions can be given the same lists.
        peers.retain(|peer| peer.name != self.name);
        if self.deferred_bytes == Some(0) {
            return Err("max-deferred-bytes is 0, expected 1 or more".to_owned());
        }
        let key = read_key(("MILLPOND_REGION_KEY", self.key), ("region-key-file", self.key_file.as_deref()))?;
        Ok(RegionSettings {
            name: self.name,
            peers,
            deferred_bytes: self.deferred_bytes.unwrap_or(DEFERRED_BYTES),
            key,
        })
    }
}

impl RegionSettings {
    /// Returns the name and the settings of the holding environment, to which the tenants' quotas do not apply.
    pub fn holding_environment(&self) -> (String, EnvironmentSettings) {
        let mut settings = millpond_runtime::EngineSettings::default().environment;
        settings.core.bytes = self.deferred_bytes;
        (HOLDING_ENVIRONMENT.to_owned(), settings)
    }

    /// Checks that a server which defers sends requires keys exactly if it has one for the other regions. Otherwise it
    /// would acknowledge sends that it cannot relocate.
    pub fn check_keys(&self, are_required: bool) -> Result<(), SettingsError> {
        let needed = match (are_required, &self.key) {
            _ if !self.peers.iter().any(|peer| peer.defers) => return Ok(()),
            (true, None) => {
                "MILLPOND_REGION_KEY or --region-key-file: a key with events:publish on '*' in those regions"
            }
            (false, Some(_)) => "MILLPOND_ADMIN_KEY, to check the callers of regions that require keys",
            (true, Some(_)) | (false, None) => return Ok(()),
        };
        Err(SettingsError::Regions(format!("defer-for needs {needed}")))
    }
}

fn check_name(flag: &str, name: &str) -> Result<(), String> {
    if is_region(name) {
        return Ok(());
    }
    Err(format!(
        "{flag} is {name:?}, expected two to five lower-case letters and one or two digits, like iad1"
    ))
}
