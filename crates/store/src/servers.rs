//! The servers that share a store. One of them, the active server, holds the ownership lease; the others stand by.

/// One server's view of the others. Every method answers from memory, so it can be called for each request.
pub trait Servers: Send + Sync {
    /// Returns this server's ID.
    fn own_id(&self) -> &str;

    /// Returns the number of this server's hold on the ownership lease, if it holds it now. See
    /// [`StoreFactory::hold`](crate::StoreFactory::hold).
    fn hold(&self) -> Option<u64>;

    /// Returns who had the ownership lease when the store was last read.
    fn active(&self) -> Active;

    /// Returns whether the store was read within the last few seconds.
    fn is_current(&self) -> bool;

    /// Returns the running servers, oldest first.
    fn list(&self) -> Vec<ServerEntry>;

    /// Returns how many database standbys must confirm a commit and are able to, or `None` if that is unknown.
    fn synchronous_standbys(&self) -> Option<u32>;
}

/// The holder of the ownership lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Active {
    /// Nobody, or this server while it is still taking over.
    #[default]
    Vacant,
    /// This server.
    Own,
    /// A server that accepts forwarded requests.
    Other {
        /// Its ID.
        id: String,
        /// Where it can be reached.
        url: String,
        /// It has missed a renewal, so it may have crashed.
        is_overdue: bool,
    },
    /// A process without an address, such as an import, an embedded engine or a server of release 0.1.0.
    Unlisted {
        /// Its host and process ID.
        name: String,
    },
}

/// A running server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerEntry {
    /// Unique to one run of the server.
    pub id: String,
    /// Its host and process ID.
    pub name: String,
    /// Where the other servers reach it.
    pub url: String,
    /// Its version of Millpond.
    pub version: String,
    /// When it started, in Unix milliseconds.
    pub started_at_ms: i64,
    /// Its last heartbeat, in Unix milliseconds.
    pub seen_at_ms: i64,
}
