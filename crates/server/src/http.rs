//! The listener and its connections, and the reading and writing of bodies.

pub(crate) mod bodies;
pub(crate) mod client;
pub(crate) mod combined;
pub(crate) mod connection;
pub(crate) mod connections;
pub(crate) mod content_coding;
pub(crate) mod delivery;
pub(crate) mod extract;
pub(crate) mod idempotency;
pub(crate) mod linger;
pub(crate) mod long_polls;
pub(crate) mod payloads;
pub(crate) mod pieces;
pub(crate) mod pool;
pub(crate) mod preconditions;
pub(crate) mod probe;
pub(crate) mod problem;
pub(crate) mod reads;
pub(crate) mod responses;
pub(crate) mod serve;
pub(crate) mod stream;
pub(crate) mod tls;
