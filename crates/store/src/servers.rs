//! The servers that share a store. Each environment is owned by one of them.

/// One server's view of all of them. Every method reads only memory, so it can be called for each request.
pub trait Servers: Send + Sync {
    /// Returns this server's ID.
    fn own_id(&self) -> &str;

    /// Returns this server's state.
    fn standing(&self) -> Standing;

    /// Returns the owner of an environment, whether or not the environment exists.
    fn owner(&self, environment: &str) -> Owner;

    /// Returns whether this server owns every environment.
    fn is_alone(&self) -> bool;

    /// Returns a number that changes whenever this server may have lost an environment, or `None` without the
    /// ownership lease.
    fn generation(&self) -> Option<u64>;

    /// Returns whether a server has joined or left within the last minute.
    fn has_changed_lately(&self) -> bool;

    /// Returns whether the server with this ID is still running, or `None` if the store cannot be read.
    fn is_running(&self, id: &str) -> Option<bool>;

    /// Returns the running servers, oldest first.
    fn list(&self) -> Vec<ServerEntry>;

    /// Returns whether a full disk has just kept this server from forwarding through the store, or from taking over.
    fn is_disk_full(&self) -> bool {
        false
    }

    /// Returns how many database standbys must confirm a commit and are able to, or `None` if that is unknown.
    fn synchronous_standbys(&self) -> Option<u32>;
}

/// The state of this server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It serves its environments, or can forward requests to servers that do.
    Ready,
    /// It cannot read the store.
    CutOff,
    /// It can read the store but has not renewed its ownership lease.
    Lapsed,
    /// It only forwards, because the store is in the format of another version, and no server of that one is running.
    OtherVersion,
    /// The store is held by a process without an address or a relay, such as an import, an embedded engine or a server of
    /// release 0.1.0. The text is its host and process ID.
    Excluded(String),
}

/// The owner of an environment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    /// This server.
    Own,
    /// Another server.
    Other {
        /// Its ID.
        id: String,
        /// Where it can be reached.
        url: String,
        /// It has missed a renewal or has not been seen to make one, so it may not be serving this store.
        is_overdue: bool,
    },
    /// No server, or this one once the others have handed over.
    Pending,
}

/// A running server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerEntry {
    /// Unique to one run of the server.
    pub id: String,
    /// Its host and process ID.
    pub name: String,
    /// Where the other servers reach it.
    pub url: String,
    /// Its version of Millpond.
    pub version: String,
    /// It is waiting for other servers to hand over its environments.
    pub is_joining: bool,
    /// It has no ownership lease, and passes requests on through the store.
    pub is_forwarding: bool,
    /// It has missed a renewal, or keeps running late.
    pub is_overdue: bool,
    /// The number of environments that it has in memory.
    pub open_environments: u32,
    /// When it last joined, in Unix milliseconds.
    pub started_at_ms: i64,
    /// Its last heartbeat, in Unix milliseconds.
    pub seen_at_ms: i64,
}
