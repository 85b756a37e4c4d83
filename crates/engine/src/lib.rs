//! Runs Millpond inside a Rust process.

pub use millpond_runtime::*;
