//! The servers that share a PostgreSQL schema.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::call::Call;
use crate::client::Client;
use crate::error::Error;
use crate::wire;

/// The running servers, and the state of the database's replication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ServerList {
    /// Oldest first. Empty if the server cannot share its store, as with SQLite.
    pub servers: Vec<Server>,
    /// The environment that `owner_id` refers to.
    pub environment: String,
    /// The ID of the environment's owner, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner_id: Option<String>,
    /// The number of database standbys that confirm each commit, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub synchronous_standbys: Option<u32>,
    /// With fewer synchronous standbys than this, sends are refused.
    pub required_synchronous_standbys: u32,
}

/// A running server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Server {
    /// Unique to one run of the server.
    pub server_id: String,
    /// The host name and process ID.
    pub process: String,
    /// Where the other servers reach it.
    pub url: String,
    /// Its version of Millpond.
    pub version: String,
    /// `active`, `joining` while it waits for its environments, `forwarding` for an attached server that is not the
    /// owner, or `overdue` after a missed heartbeat.
    pub state: String,
    /// The number of environments that it has in memory.
    pub open_environments: u32,
    /// When it joined, or last rejoined.
    #[serde(with = "wire::time")]
    pub start_time: SystemTime,
    /// When it last reported to the database.
    #[serde(with = "wire::time")]
    pub heartbeat_time: SystemTime,
}

impl Client {
    /// Lists the running servers, and names the owner of the client's environment.
    ///
    /// # Errors
    /// `credential_scope` without the `admin` scope on the whole server.
    pub async fn list_servers(&self) -> Result<ServerList, Error> {
        self.fetch(Call::get("/v1/servers").query_option("environment", self.environment_name())).await
    }
}
