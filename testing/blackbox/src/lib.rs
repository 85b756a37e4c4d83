//! Black-box tests of the real binary, through a process, a socket, and a data directory or database. They
//! use only the server's command line and API, and no Millpond crate except test support.
//!
//! - [`binary`]: the binaries under test, built once.
//! - [`server`]: starting, killing, stopping and restarting a server process.
//! - [`http`], [`client`]: one connection, and native API requests over it.
//! - [`journal`], [`checker`]: what clients observed, and whether the guarantees held.
//! - [`random`]: seeded random numbers.
//! - `store`: the server's backend, selected by `MILLPOND_TEST_STORE`.
//! - [`terminal`]: a shell in a real terminal.
//! - [`trace`]: the server's system calls under strace, in order.
//!
//! The tests are in `tests/it`, one file per guarantee. None uses a fixed sleep.

pub mod binary;
pub mod checker;
pub mod client;
pub mod http;
pub mod journal;
pub mod random;
pub mod server;
mod store;
pub mod terminal;
pub mod trace;
